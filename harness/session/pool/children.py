"""Executes the run of a Maelstrom program in a child process, by its own command with `--json`."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.clusters.processes.trees import die_with
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from kingslayer.platforms.scratch import scratch_folder

COMMAND: Final = (sys.executable, "-P", "-c", "from kingslayer.harness.cli.main import main; main()")


def ending_with_us() -> Callable[[], None]:
    """Return a `preexec_fn` that makes the child receive SIGTERM when this thread dies, even by `kill -9`."""
    return partial(die_with, os.getpid(), signal.SIGTERM)


def processor_s(pid: int) -> float:
    """Return the CPU time of a process, with that of the children that it has reaped; 0 if that is not known."""
    with suppress(OSError):
        fields_after_name = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        ticks = fields_after_name[11:15]  # utime, stime, cutime, cstime
        return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
    return 0.0


class _Timed(subprocess.Popen[bytes]):
    """A process that notes its CPU time before it is reaped."""

    processor_s = 0.0

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            self.processor_s = processor_s(self.pid)
        return super().wait(timeout)


class Child:
    """The subprocess of one run. It runs in its own process session, so the terminal's Ctrl-C does not reach it.

    Args:
        store: the folder in which the run is saved; None saves nothing.
        shows_progress: the process writes to this process's stderr.
    """

    def __init__(self, config: RunConfig, store: Path | None, *, shows_progress: bool = False) -> None:
        self._config = config
        self._files = ExitStack()
        folder, scratch_fds = (str(store), ()) if store else self._files.enter_context(scratch_folder())
        words = config.words()[1:]  # COMMAND replaces the program's name
        options_end = words.index("--") if "--" in words else len(words)  # what follows belongs to another program
        argv = [*COMMAND, *words[:options_end], "--store", folder, "--json", *words[options_end:]]

        stderr = None if shows_progress else subprocess.PIPE
        self.process = _Timed(
            argv,
            stdout=subprocess.PIPE,
            stderr=stderr,
            pass_fds=scratch_fds,
            start_new_session=True,
            preexec_fn=ending_with_us(),
        )

    def outcome(self, timeout_s: float) -> Outcome:
        """Wait for the end of the run, and return its outcome.

        Raises:
            TimeoutError: the run is still active.
        """
        try:
            output, errors = self.process.communicate(timeout=timeout_s)
        except subprocess.TimeoutExpired:
            raise TimeoutError from None
        code = self.process.returncode
        try:
            summary = msgspec.json.decode(output, type=Summary)
        except msgspec.DecodeError:
            error_lines = (errors or b"").decode(errors="replace").strip().splitlines()
            last_line = (error_lines or ["it printed nothing"])[-1]
            return Outcome.of_error(self._config, f"the run's process ended with code {code}: {last_line}")
        return Outcome(
            self._config, summary, is_refused=code == UsageError.exit_code, processor_s=self.process.processor_s
        )

    def has_progressed(self) -> bool:
        """Return False: such a run plans nothing after its start, so its time limit says how long it may take."""
        return False

    def close(self) -> None:
        """Kill the process if it is still running, and remove its temporary store."""
        with self._files, self.process:
            self.process.kill()
