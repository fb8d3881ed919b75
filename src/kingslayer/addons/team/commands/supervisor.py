"""The process between an agent and its command. It ends the command when the agent dies, or when its lease may end.

    python -m kingslayer.addons.team.commands.supervisor STOP_S UNTIL_S THEN TERMINAL MARK COMMAND…

Each line on stdin is a new UNTIL_S: the time, on a clock that goes on while the machine sleeps, at which no process of
the command may be left. The agent sends it with each renewal of its lease. If the agent stands still, no line comes,
and the command ends in time all the same. When stdin closes, the command has to end at once.

THEN is "end", or "pause": at UNTIL_S the command only gets SIGSTOP, and a later UNTIL_S lets it go on. If a paused
command has to end, it is killed without a further step.

TERMINAL is the descriptor of the terminal from which the command reads, or "-". MARK is the name of a variable that
every process of the command inherits; see orphans.py.

The command gets SIGTERM, and STOP_S seconds later SIGKILL. Its exit code is that of this process.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress
from functools import partial
from math import inf

from kingslayer.addons.team.commands import orphans
from kingslayer.clusters.processes.trees import die_with, keep_together, signal_below
from kingslayer.platforms import clock

TICK_S = 0.1
"""Timers stand still while a machine sleeps. So the clock is looked at as often as this."""
CANNOT_START = 127
_signal_all = partial(signal_below, os.getpid())


class Supervisor:
    """Watches one command.

    Args:
        stop_s: how long the command may take to end.
        until_s: when it must have ended.
        terminal: the descriptor from which the command reads.
        mark: the marker that identifies the command's processes.
        command: its arguments.
        pauses: at `until_s` it is only paused.
    """

    def __init__(
        self, stop_s: float, until_s: float, terminal: int, mark: str, command: list[str], *, pauses: bool
    ) -> None:
        self._pauses = pauses
        self._is_paused = False
        self._stop_s = stop_s
        self._until_s = until_s
        self._kill_s = inf
        self._half_line = b""

        # Each signal that has a handler writes to this pipe, which wakes the select() in `watch`.
        self._wake, waker = os.pipe()
        for descriptor in (self._wake, waker):
            os.set_blocking(descriptor, False)
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        for number in (signal.SIGCHLD, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, lambda *_: None)
        signal.signal(signal.SIGTERM, lambda *_: self._end())

        keep_together()
        dies_with_us = partial(die_with, os.getpid(), signal.SIGKILL)
        self._watchdog = orphans.start_watchdog(mark)
        environment = {**os.environ, mark: "1"}
        self._process = subprocess.Popen(command, stdin=terminal, env=environment, preexec_fn=dies_with_us)  # noqa: S603

    def watch(self) -> int:
        """Return the exit code of the command when all of its processes have ended."""
        # Descriptor 0 is stdin. It closes when the agent dies, or wants the command to end.
        inputs = [0, self._wake]
        while (code := self._reap()) is None:
            ready, _, _ = select.select(inputs, [], [], TICK_S)
            if self._wake in ready:
                os.read(self._wake, 4096)
            if 0 in ready and not self._read_deadline():
                inputs.remove(0)
                self._end()

            now_s = clock.now_s()
            may_pause = self._pauses and self._kill_s == inf  # not after SIGTERM
            if may_pause:
                self._pause(is_due=now_s >= self._until_s - TICK_S)
                continue
            if now_s >= self._until_s - self._stop_s:
                self._end()
            if self._is_paused or now_s >= min(self._kill_s, self._until_s):
                _signal_all(signal.SIGKILL)

        # Kill the processes that the command has left behind.
        while _signal_all(signal.SIGKILL):
            self._reap()
            time.sleep(0.001)
        return code

    def _read_deadline(self) -> bool:
        """Take new deadlines from stdin. Return False at its end."""
        received = os.read(0, 4096)
        *lines, self._half_line = (self._half_line + received).split(b"\n")
        if lines:
            self._until_s = float(lines[-1])
        return bool(received)

    def _pause(self, *, is_due: bool) -> None:
        """Stop every process of the command, or let them go on. The watchdog must stay awake."""
        if is_due and not self._is_paused:
            _signal_all(signal.SIGSTOP, spared={self._watchdog.pid})
        elif self._is_paused and not is_due:
            _signal_all(signal.SIGCONT)
        self._is_paused = is_due

    def _end(self) -> None:
        """Ask every process of the command to end, once."""
        if self._kill_s == inf:
            self._kill_s = clock.now_s() + self._stop_s
            _signal_all(signal.SIGTERM)

    def _reap(self) -> int | None:
        """Take note of all children that have ended. Return the command's exit code if it is one of them."""
        code = None
        with suppress(ChildProcessError):
            while (pid_and_status := os.waitpid(-1, os.WNOHANG))[0]:
                if pid_and_status[0] == self._process.pid:
                    code = os.waitstatus_to_exitcode(pid_and_status[1])

        # Report a death by a signal as a shell does: 128 plus the signal's number.
        return code if code is None or code >= 0 else 128 - code


def main() -> None:
    """Run the command."""
    stop_s, until_s, then, terminal, mark, *command = sys.argv[1:]
    source = subprocess.DEVNULL if terminal == "-" else int(terminal)
    try:
        supervisor = Supervisor(float(stop_s), float(until_s), source, mark, command, pauses=then == "pause")
    except OSError as error:
        print(f"cannot start {command[0]}: {error.strerror}", file=sys.stderr)
        _signal_all(signal.SIGKILL)
        sys.exit(CANNOT_START)
    sys.exit(supervisor.watch())


if __name__ == "__main__":
    main()
