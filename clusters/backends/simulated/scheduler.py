"""An event loop whose time passes only while nobody can go on.

It keeps its calls in queues of its own, and works through them inside a callback of asyncio's loop. That is
faster, and timers with the same time come in the order in which they were set. asyncio's loop is left with what is
real: signals, and the results of threads.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextvars import Context, copy_context
from heapq import heappop, heappush
from typing import Any, Final

from kingslayer.clusters.backends.simulated.process import PROCESS, Call

ROUNDS: Final = 100
"""The loop looks for signals once in so many rounds."""


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """An event loop in virtual time. The calls of a simulated process are made only while it lives and runs."""

    def __init__(self) -> None:
        super().__init__()
        self._now_s = 1000.0
        self._calls: deque[Call] = deque()
        self._timers: dict[float, list[Call]] = {}
        self._times: list[float] = []  # those of the timers, as a heap
        self._is_awake = self._must_stop = False

    def time(self) -> float:
        return self._now_s

    def call_soon(self, callback: Callable[..., Any], *args: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        call = Call(callback, args, copy_context() if context is None else context, None)
        self.add(call)
        return call

    def call_at(self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        call = Call(callback, args, copy_context() if context is None else context, when)
        self.add_at(when, call)
        return call

    def call_later(self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None) -> Any:  # type: ignore[override]
        when = self._now_s + delay
        call = Call(callback, args, copy_context() if context is None else context, when)
        self.add_at(when, call)
        return call

    def add(self, call: Call) -> None:
        """Make a call in the next round."""
        self._calls.append(call)
        if not self._is_awake:
            self._wake()

    def add_at(self, when: float, call: Call) -> None:
        """Make a call at a time."""
        if when in self._timers:
            self._timers[when].append(call)
            return
        self._timers[when] = [call]
        heappush(self._times, when)
        if not self._is_awake:
            self._wake()

    def add_first(self, calls: Sequence[Call]) -> None:
        """Make some calls next, in their order. Only a call of this loop may ask for that."""
        self._calls.extendleft(reversed(calls))

    def stop(self) -> None:
        self._must_stop = True
        super().stop()

    def _wake(self) -> None:
        self._is_awake = True
        super().call_soon(self._work, context=Context())

    def _work(self) -> None:
        calls, timers, times = self._calls, self._timers, self._times
        try:
            for _ in range(ROUNDS):
                if self._must_stop or not (calls or timers):
                    break
                while times and (not calls or times[0] <= self._now_s):
                    when = heappop(times)
                    for call in timers.pop(when):
                        if not call.is_cancelled:
                            calls.append(call)
                    if calls and when > self._now_s:
                        self._now_s = when
                self._round()
        finally:
            self._is_awake = self._must_stop = False
            if calls or timers:
                self._wake()

    def _round(self) -> None:
        calls = self._calls
        for _ in range(len(calls)):
            call = calls.popleft()
            if call.is_cancelled:
                continue
            if (process := call.context.get(PROCESS)) is not None:
                process.run(call)
                continue
            try:
                call.context.run(call.callback, *call.args)
            except (Exception, asyncio.CancelledError) as error:
                self.call_exception_handler({"message": f"Exception in callback {call.callback}", "exception": error})
