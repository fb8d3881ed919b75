"""A command under a supervisor, as the harness sees it. supervisor.py says what the supervisor promises."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TypeVar

from kingslayer import platforms
from kingslayer.clusters.agent.processes import parents
from kingslayer.clusters.processes.trees import signal_below, state_below
from kingslayer.platforms.needs import require_posix

T = TypeVar("T")

_PROGRAM: Final = (
    "import sys; sys.modules['kingslayer'] = sys.modules['kingslayer.clusters'] = package = type(sys)(''); "
    "package.__path__ = sys.argv[1:3]; from kingslayer.clusters.processes.supervisor import main; main(*sys.argv[3:])"
)
"""It skips the package's own imports, which would double the time of the start."""


class Supervised:
    """One start of a command, with all the processes that come of it.

    The process that `spawn` or `popen` returns is the supervisor. It has the command's streams and exit status. Whoever
    has made this object calls `end`, and then waits for that process.

    Args:
        argv: the command; empty if there is only a folder to remove.
        until_last: the command has ended when its last process has, so it may be a daemon. By default it has ended with
            its first process, and the others are killed.
        folder: is removed by `end`, and when the harness dies.
        etc: a folder whose files cover those of /etc for the command; see own_hosts.py.

    Attributes:
        pid: the PID of the command's first process; 0 until it has started.
    """

    def __init__(self, argv: Sequence[str], *, until_last: bool = False, folder: str = "", etc: str = "") -> None:
        require_posix("running a program under test")
        self.pid = 0
        self._supervisor_pid = 0
        self._program = argv[0] if argv else ""
        self._socket, self._supervisor_socket = socket.socketpair()
        self._socket.setblocking(False)
        # The arguments of `main` in supervisor.py, and the folders from which _PROGRAM imports it.
        settings = (str(self._supervisor_socket.fileno()), str(os.getpid()), "last" if until_last else "first", folder)
        packages = (str(Path(file).parents[1]) for file in (__file__, platforms.__file__))
        self._argv = [sys.executable, "-ISc", _PROGRAM, *packages, *settings, etc, *argv]
        self._options = {
            "pass_fds": [self._supervisor_socket.fileno()],
            "start_new_session": True,  # Ctrl-C must reach only the harness
        }

    async def spawn(self, start: Callable[..., Awaitable[T]], **options: Any) -> T:
        """Start the supervisor by a function such as asyncio.create_subprocess_exec, and return the result."""
        with self._supervisor_socket:
            return await start(*self._argv, **self._options, **options)

    async def started(self) -> None:
        """Wait until the command runs.

        Raises:
            OSError: it cannot be executed.
        """
        self._take(await asyncio.get_running_loop().sock_recv(self._socket, 64))

    def popen(self, **options: Any) -> subprocess.Popen[bytes]:
        """Start the supervisor without an event loop. A command that cannot be executed ends with the code 127."""
        with self._supervisor_socket:
            return subprocess.Popen(self._argv, **self._options, **options)  # type: ignore[call-overload,no-any-return]  # noqa: S603

    def signal(self, number: int) -> None:
        """Send a signal to all processes of the command."""
        if self._is_alive():
            signal_below(self._supervisor_pid, number)

    def signal_main(self, number: int) -> None:
        """Send a signal to the processes that have no parent in the command: its first one, or else its daemons.

        This needs Linux.
        """
        pids_with_parents = parents().items() if self._is_alive() else ()
        for pid, parent in pids_with_parents:
            if parent == self._supervisor_pid:
                with suppress(ProcessLookupError):
                    os.kill(pid, number)

    def state(self) -> str:
        """Return running, paused or dead."""
        return state_below(self._supervisor_pid) if self._is_alive() else "dead"

    def end(self) -> None:
        """Let the supervisor kill all processes of the command, also paused ones, and end."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)  # a fork of this process may have a copy
        self._socket.close()
        self._supervisor_socket.close()

    def _take(self, report: bytes) -> None:
        """Store the PIDs from the supervisor's first message. Raise OSError if the command did not start."""
        if not report:
            raise ChildProcessError(0, "the supervisor process that starts the program has exited")
        self._supervisor_pid, self.pid, error = map(int, report.split())
        if error:
            raise OSError(error, os.strerror(error), self._program)

    def _is_alive(self) -> bool:
        """Return whether the supervisor runs. Afterwards its pid may belong to another process."""
        # The supervisor writes only once. After that, a read would block for as long as its end of the socket is open.
        try:
            self._socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError) and bool(self._supervisor_pid)
        return False
