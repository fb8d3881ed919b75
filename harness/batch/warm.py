"""A process that does one simulated run after another. Such a run is too short to start Python for it."""

from __future__ import annotations

import gc
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Final, NoReturn

from kingslayer.api.errors import UsageError, problem_of
from kingslayer.clusters.processes.trees import die_with
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.subjects.cluster import session
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
_CODE: Final = f"import sys; sys.path[:] = sys.argv[3:]; from {__name__} import serve; serve(*map(int, sys.argv[1:3]))"


class Warm:
    """The handle of such a process. The process finds the modules that this one finds, such as a user's system.

    It ends with the thread that made it, also after `kill -9`.
    """

    def __init__(self) -> None:
        self._connection, theirs = Pipe()
        argv = [sys.executable, "-c", _CODE, str(theirs.fileno()), str(os.getpid()), *map(str, sys.path)]
        before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])  # or its imports could print a traceback
        try:
            with theirs:
                self.process = subprocess.Popen(  # noqa: S603
                    argv, stdout=subprocess.DEVNULL, pass_fds=[theirs.fileno()], start_new_session=True
                )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)

    def start(self, config: RunConfig, store: Path | None) -> None:
        """Begin a run. Without a store, it keeps no files and writes no report."""
        self._config = config
        with suppress(OSError):  # `outcome` tells that the process has died
            self._connection.send((config, store))

    def outcome(self, timeout_s: float) -> Outcome:
        """Wait for the end of the run, and return its outcome.

        Raises:
            TimeoutError: the run goes on.
        """
        if not self._connection.poll(timeout_s):
            raise TimeoutError
        try:
            summary, is_refused, processor_s = self._connection.recv()
        except (EOFError, OSError):
            return Outcome.of_error(self._config, f"the process of the run ended with code {self.process.wait()}")
        return Outcome(self._config, summary, is_refused=is_refused, processor_s=round(processor_s, 2))

    def close(self) -> None:
        """End the process."""
        with self.process, self._connection:
            self.process.kill()


def serve(descriptor: int, parent_pid: int) -> None:
    """In the process: do runs for as long as somebody asks for them."""
    gc.freeze()  # modules live as long as the process, so the collector need never visit them
    scratch = Path(tempfile.gettempdir(), f"kingslayer-{secrets.token_hex(8)}")

    def end(*_: object) -> NoReturn:
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)  # a parent that dies sends one for each of its threads
        shutil.rmtree(scratch, ignore_errors=True)
        os._exit(0)

    for number in _SIGNALS:  # a run has handlers of its own. Around it, a KeyboardInterrupt could hang the event loop
        signal.signal(number, end)
    connection = Connection(descriptor)
    with suppress(EOFError, OSError, KeyboardInterrupt):
        die_with(parent_pid, signal.SIGTERM)  # then the run ends early, and removes its files
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])
        while True:
            start_s = time.process_time()
            config, store = connection.recv()
            connection.send((*_run(config, store, scratch), time.process_time() - start_s))
    end()


def _run(config: RunConfig, store: Path | None, scratch: Path) -> tuple[Summary, bool]:
    """Return the summary of a run, and whether it was refused. Without a store, `scratch` has its files."""
    try:
        if store is None:
            scratch.mkdir(0o700)
        return session.run(config, store or scratch, Quiet(), has_report=store is not None).summary, False
    except Exception as error:  # the replay line shows it in full
        return Summary.of_problem(problem_of(error, with_hint=True), config.seed), isinstance(error, UsageError)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
