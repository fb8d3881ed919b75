"""A thread that watches the event loop of a run, because code in the loop cannot watch itself.

It receives the signals that stop a run. It interrupts code that blocks the event loop, such as `time.sleep` in a user's
client. If the run does not end in time after a stop, it ends the process.
"""

from __future__ import annotations

import asyncio
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from traceback import FrameSummary
from types import FrameType
from typing import Any, ClassVar, Final

from kingslayer.api.errors import ContractError, place_of_frame
from kingslayer.harness.run.signals.computing import is_computing
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.platforms.signals import BREAK, STOPPING, interrupt_main

TICK_S: Final = 0.1
BLOCKED_S: Final = 10.0
"""How long the code of a user's system may block the event loop."""

BLOCKED_AFTER_STOP_S: Final = 0.5
VERDICT_S: Final = 7.5
"""How long after a stop the run may need for its verdict."""

CUT_AGAIN_S: Final = 1.0
"""After that, what follows the verdict is cut off, too, such as the work on a long report."""

QUIT_S: Final = 9.5
"""How long after a stop the process lives at most."""

_CLEAN: Final = """
import os, sys, time
for _ in range(100):
    if os.getppid() == int(sys.argv[1]):
        time.sleep(0.1)
from kingslayer.clusters.backends.leftovers import clean
clean()
"""


class Blocked(asyncio.CancelledError):
    """Raised in code that blocks the event loop. Like a cancellation, it passes through `except Exception`.

    Args:
        place: the line that blocked.
        blocked_s: for how long.
    """

    def __init__(self, place: FrameSummary, blocked_s: float) -> None:
        where = f"{Path(place.filename).name}:{place.lineno}"
        super().__init__(f"{place.name} blocked the event loop for {blocked_s:.0f} s at {where}")
        self.place = place


class Watchdog:
    """Watches one event loop until `close`. Create it in the main thread, in a task of the loop.

    Args:
        loop: the running loop.
        task: the task of the run. It is cancelled if the run must end.
        stop: ends the run if code blocks the loop for longer than `blocked_s`.
        stopped: called in the loop at each signal.
        blocked_s: how long code may block the loop.
    """

    stops_by_signal: ClassVar[int] = 0
    """Counts the runs that got a stop signal. Callers compare it to notice a signal that came after the verdict."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        task: asyncio.Task[Any],
        stop: Stop,
        stopped: Callable[[], None],
        blocked_s: float,
    ) -> None:
        self._loop = loop
        self._task = task
        self._stop = stop
        self._stopped = stopped
        self._blocked_s = blocked_s
        self._only_interrupt = False
        self._stopped_s: float | None = None
        self._undelivered_signals = 0
        self._silent_ticks = 0
        self._next_cancel_s = VERDICT_S  # after a stop

        # The thread gets the stop signals through the wakeup fd, so their Python handlers do nothing.
        reader, self._writer = socket.socketpair()  # Windows cannot wait for a pipe
        self._writer.setblocking(False)
        self._wakeup = signal.set_wakeup_fd(self._writer.fileno(), warn_on_full_buffer=False)
        self._handlers = {number: signal.signal(number, lambda *_: None) for number in STOPPING}
        self._handlers[BREAK] = signal.signal(BREAK, self._break)
        self._thread = threading.Thread(target=self._run, args=(reader,), name="kingslayer watchdog", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the thread, and restore the handlers of signals."""
        signal.set_wakeup_fd(self._wakeup)
        self._writer.close()
        self._thread.join()
        for number, handler in self._handlers.items():
            signal.signal(number, handler)

    def only_interrupt(self, blocked_s: float) -> None:
        """From now on, interrupt code that blocks the loop for longer than this, and let the run go on."""
        self._blocked_s = blocked_s
        self._only_interrupt = True

    def _run(self, reader: socket.socket) -> None:
        """Pass stop signals on to the loop, and check the loop after each quiet tick. This is the watchdog's thread."""
        while True:
            readable = select.select([reader], [], [], TICK_S)[0]
            if readable:
                numbers = reader.recv(64)  # the wakeup fd gets one byte for each signal
                if not numbers:  # `close` has closed the writer
                    break
                for number in numbers:
                    if number in STOPPING:
                        self._receive()
                continue
            self._look()
        reader.close()

    def _receive(self) -> None:
        """Note a stop signal, and pass it on to the loop."""
        if self._stopped_s is None:
            self._stopped_s = time.monotonic()
            Watchdog.stops_by_signal += 1
        self._undelivered_signals += 1
        self._in_loop(self._deliver)

    def _look(self) -> None:
        """Interrupt code that blocks the loop, and end what takes too long after a stop."""
        # Count the ticks since the loop last ran `_beat`, which resets the count.
        self._silent_ticks = 0 if is_computing() or self._excuses_import() else self._silent_ticks + 1
        self._in_loop(self._beat)
        allowed_s = self._blocked_s if self._stopped_s is None else BLOCKED_AFTER_STOP_S
        # Ticks measure the time, and not a clock, because this thread may have been stopped as well.
        if self._silent_ticks * TICK_S > allowed_s:
            interrupt_main(BREAK)

        if self._stopped_s is None:
            return
        since_stop_s = time.monotonic() - self._stopped_s
        if since_stop_s > QUIT_S:
            self._quit()
        if since_stop_s > self._next_cancel_s:
            self._next_cancel_s += CUT_AGAIN_S
            if is_computing():
                interrupt_main(signal.SIGINT)
            else:
                self._in_loop(self._task.cancel)

    def _excuses_import(self) -> bool:
        """Return whether to tolerate a blocked loop because of an import, which happens once and can take long."""
        if not self._only_interrupt or self._stopped_s is not None:
            return False
        frames = sys._current_frames()  # noqa: SLF001 - documented, in spite of its name
        return _is_importing(frames.get(threading.main_thread().ident or 0))

    def _in_loop(self, call: Callable[[], object]) -> None:
        with suppress(RuntimeError):  # the loop may be closed
            self._loop.call_soon_threadsafe(call)

    def _deliver(self) -> None:
        """Call the callback `stopped` once for each stop signal that it has not received yet."""
        while self._undelivered_signals:
            self._undelivered_signals -= 1
            self._stopped()

    def _beat(self) -> None:
        """Note that the event loop still runs callbacks."""
        self._silent_ticks = 0

    def _break(self, number: int, frame: FrameType | None) -> None:
        """Interrupt the code that blocks the loop, if it is still there. This runs in the main thread."""
        place = None if frame is None else place_of_frame(frame)
        if place is None or not self._silent_ticks:
            return
        blocked = Blocked(place, self._silent_ticks * TICK_S)
        self._silent_ticks = 0
        should_fail_run = self._stopped_s is None and not self._only_interrupt
        if should_fail_run:
            hint = f"use async libraries, or `await asyncio.to_thread(…)`. It blocked here: {place.line}"
            self._stopped_s = time.monotonic()
            self._stop.fail(ContractError(str(blocked), hint))
        self._deliver()  # deliver pending stop signals now, before another client blocks the loop
        raise blocked

    def _quit(self) -> None:
        """End the process with the code of the verdict, unless it is 0. Another process removes what is left."""
        code = self._stop.exit_code
        with suppress(OSError):
            if code is None:
                text = (
                    "the run did not end in time after it was stopped; check its history with "
                    "`kingslayer check store/latest`"
                )
                os.write(2, f"error: {text}\n".encode())
            subprocess.Popen(  # noqa: S603
                [sys.executable, "-c", _CLEAN, str(os.getpid())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        os._exit(code or 130)  # never 0, because this may be pytest with other tests that failed or did not run


def _is_importing(frame: FrameType | None) -> bool:
    """Return whether this code runs because a module is being imported."""
    while frame is not None:
        if frame.f_code.co_filename == "<frozen importlib._bootstrap>":
            return True
        frame = frame.f_back
    return False
