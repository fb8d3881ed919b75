"""Forks the processes of runs from one that has imported the harness, because that import takes a second of CPU time.

The harness itself has threads, and cannot fork. multiprocessing's fork server would run the user's main script again.
The forker imports no code of the user's, so each child gets a fresh copy of that.

The forker ends when its harness does, even by `kill -9`. On Linux, its children then get SIGTERM.
"""

from __future__ import annotations

import gc
import importlib
import os
import pkgutil
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Sequence
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import Final, NamedTuple, NoReturn

from kingslayer.api.errors import HarnessError
from kingslayer.clusters.processes.trees import die_with

DESCRIPTORS_MAX: Final = 8
"""The size of the buffer that receives the descriptors of a child. The process of a run gets three."""
_CODE: Final = (
    "import gc, sys; gc.disable(); modules = sys.argv[2].split(); sys.path[:] = sys.argv[3:]; "
    f"from {__name__} import serve; serve(int(sys.argv[1]), modules)"
)


class _Start(NamedTuple):
    """What a child is to call, and what it would inherit if the harness started it now."""

    function: str
    environment: dict[str, str]
    folder: str
    path: list[str]
    shows_errors: bool


class Forked:
    """A child of the forker. Its methods are those of `subprocess.Popen`.

    Args:
        news: brings the child's pid, and later its exit code.
    """

    def __init__(self, news: Connection) -> None:
        self._news = news
        self.pid: int = news.recv()
        self.returncode: int | None = None

    def wait(self, timeout: float | None = None) -> int:
        """Return the exit code. Raise `subprocess.TimeoutExpired` if the child goes on."""
        if self.returncode is None:
            if not self._news.poll(timeout):
                raise subprocess.TimeoutExpired(str(self.pid), timeout or 0)
            try:
                self.returncode = self._news.recv()
            except EOFError:  # the forker is gone
                self.returncode = -signal.SIGTERM
            self._news.close()
        return self.returncode

    def send_signal(self, number: int, /) -> None:
        """Send a signal, unless the child has ended. Its pid may then be another's."""
        with suppress(OSError):
            if not self._news.poll():
                os.kill(self.pid, number)


class Forker:
    """The harness's side. Its process starts with the first child.

    Args:
        modules: what the process imports for all children.
    """

    def __init__(self, modules: Sequence[str]) -> None:
        # The system libraries of macOS may crash in a child if they were loaded before the fork.
        self._modules = modules if sys.platform == "linux" else ()
        self._process: subprocess.Popen[bytes] | None = None
        self._lock = threading.Lock()

    def fork(self, function: str, descriptors: Sequence[int], *, shows_errors: bool) -> Forked:
        """Start a child, which calls "module:function" with its copies of the descriptors.

        The child has a process session of its own, and begins with SIGINT blocked.

        Raises:
            HarnessError: the forker has ended.
        """
        start = _Start(function, dict(os.environ), os.getcwd(), sys.path, shows_errors)
        news, their_end = Pipe()
        with self._lock:
            if self._process is None or self._process.poll() is not None:
                self.close()
                self._process = self._start()
            try:
                with their_end:
                    socket.send_fds(self._requests, [b"."], [their_end.fileno(), *descriptors])
                news.send(start)
                return Forked(news)
            except (EOFError, OSError):
                news.close()
                raise HarnessError(f"the process that starts runs ended with code {self.close()}") from None

    def _start(self) -> subprocess.Popen[bytes]:
        self._requests, their_end = socket.socketpair()
        argv = [sys.executable, "-c", _CODE, str(their_end.fileno()), " ".join(self._modules), *sys.path]
        with their_end:
            return subprocess.Popen(  # noqa: S603
                argv, stdout=subprocess.DEVNULL, pass_fds=[their_end.fileno()], start_new_session=True
            )

    def close(self) -> int | None:
        """End the process, and return its exit code; None if there was none."""
        process = self._process
        if process is None:
            return None
        self._process = None
        with self._requests, suppress(OSError):
            self._requests.shutdown(socket.SHUT_RDWR)  # a fork of this process may have a copy
        return process.wait()


def serve(descriptor: int, modules: Sequence[str]) -> NoReturn:
    """The main loop of the forker: start a child for each request, and report its end."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    for module in modules:
        importlib.import_module(module)
    gc.freeze()  # modules live as long as the process, so the collector need never visit them

    requests = socket.socket(fileno=descriptor)
    news_by_pid: dict[int, Connection] = {}
    signal.signal(signal.SIGCHLD, lambda *_: _report_ends(news_by_pid))
    with suppress(EOFError, OSError):
        while descriptors := socket.recv_fds(requests, 1, DESCRIPTORS_MAX)[1]:
            news = Connection(descriptors.pop(0))
            start: _Start = news.recv()
            forker_pid = os.getpid()

            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])  # until its end can be reported
            pid = os.fork()
            if pid == 0:
                requests.close()
                for channel in (news, *news_by_pid.values()):
                    channel.close()
                _be_child(start, descriptors, forker_pid)
            news_by_pid[pid] = news
            news.send(pid)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])

            for passed in descriptors:
                os.close(passed)
    os._exit(0)


def _report_ends(news_by_pid: dict[int, Connection]) -> None:
    """Reap the children that have ended, and send their exit codes."""
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            pid, status = ended
            with suppress(KeyError, OSError), news_by_pid.pop(pid) as news:
                news.send(os.waitstatus_to_exitcode(status))


def _be_child(start: _Start, descriptors: Sequence[int], forker_pid: int) -> NoReturn:
    """Become like a new process of the harness, and call the function."""
    try:
        os.setsid()
        die_with(forker_pid, signal.SIGTERM)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        gc.enable()

        if not start.shows_errors:
            os.dup2(sys.stdout.fileno(), sys.stderr.fileno())  # the null device
        os.environ.clear()
        os.environ.update(start.environment)
        os.chdir(start.folder)
        sys.path[:] = start.path

        pkgutil.resolve_name(start.function)(*descriptors)
        os._exit(0)
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(1)
