"""The clocks of a simulated machine, which faults can set wrong."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextvars import Context
from typing import Final

from kingslayer.api.parts import ProcessClocks, Reading
from kingslayer.clusters._kernels.events import Agenda

EPOCH_S: Final = 1_700_000_000.0
"""The time of day at the virtual time 0."""
_ERROR_NS: Final = 1000
"""A float holds the time of day no more exactly."""


class Clock:
    """Implements kingslayer.api.parts.Clock. Timers of asyncio keep the true time.

    Args:
        loop: has the true time.
        boot_s: what the monotonic clock shows at the virtual time 0.
        server: returns the context of the server's process; None if it is dead.
    """

    def __init__(self, loop: Agenda, boot_s: float, server: Callable[[], Context | None]) -> None:
        self._loop = loop
        self._server = server
        self._zeros_s = {"realtime": EPOCH_S, "monotonic": boot_s}
        self._steps: Sequence[tuple[float, int, float]] = ()
        self._skewed: Sequence[str] = ()
        self._since_s = 0.0

    def show_s(self, name: str) -> float:
        """Return what the clock "realtime" or "monotonic" shows."""
        true_s = self._loop.now_s + self._zeros_s[name]
        return true_s + self._offset_ns(name) / 1e9 if self._skewed else true_s

    async def skew(self, steps: Sequence[tuple[float, int, float]], clocks: Sequence[str]) -> None:
        self._steps = steps
        self._skewed = clocks
        self._since_s = self._loop.now_s

    async def restore(self) -> None:
        self._skewed = ()

    async def read(self) -> list[ProcessClocks]:
        if (context := self._server()) is None:
            return []
        readings = {}
        for name, read in (("realtime", time.time), ("monotonic", time.monotonic)):
            offset_s = context.run(read) - self._zeros_s[name] - self._loop.now_s
            readings[name] = Reading(round(offset_s * 1e9), _ERROR_NS, self._offset_ns(name))
        return [ProcessClocks(1, not self._skewed, readings)]

    def _offset_ns(self, name: str) -> int:
        """Return a clock's present skew. Several steps repeat in a cycle; a single step lasts for ever."""
        if name not in self._skewed:
            return 0
        elapsed_s = self._loop.now_s - self._since_s
        if len(self._steps) > 1:
            elapsed_s %= sum(length_s for length_s, _, _ in self._steps)
        step = 0
        while step + 1 < len(self._steps) and elapsed_s >= self._steps[step][0]:
            elapsed_s -= self._steps[step][0]
            step += 1
        _, offset_ns, drift = self._steps[step]
        return offset_ns + round(drift * elapsed_s * 1e9)
