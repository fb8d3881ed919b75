"""The end of a semaphore's run: the workers take all permits at once, which shows that none was lost."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from kingslayer.addons.libraries.library.board import ScriptBoard
from kingslayer.generator.script import Script
from kingslayer.history.op import Call

POLL_S: Final = 0.01
REST_S: Final = 0.08
"""The time between two attempts, in which the holders release their permits and nobody asks."""


@dataclass(slots=True)
class Filling:
    """Workers ask in turn and keep what they get, as the checker AllPermits needs it.

    Permits may expire, so all holders release them at the same time, and then the next attempt begins.

    Attributes:
        board: shared with the clients.
        permits: the capacity of the semaphore.
        attempt_s: how long a worker may keep a permit.
        now_s: returns the time since the start of the run.
        is_patient: returns whether to go on.
    """

    board: ScriptBoard
    permits: int
    attempt_s: float
    now_s: Callable[[], float]
    is_patient: Callable[[], bool]
    _line: list[str] = field(default_factory=list)
    _holders: set[str] = field(default_factory=set)
    _end_s: float = -REST_S
    _was_full: bool = False

    def steps(self, slot: str) -> Script:
        """Queue up and ask for a permit, again and again, until all permits have been held at once."""
        # The slot's previous worker may still be listed as a holder, or as waiting.
        self._holders.discard(slot)
        self._line = [*(waiting for waiting in self._line if waiting != slot), slot]
        while not self._was_full and self.is_patient():
            # Wait for this slot's turn, and for the end of the rest between two attempts.
            if self._line[0] != slot or self._end_s <= self.now_s() < self._end_s + REST_S:
                yield POLL_S
                continue

            if self.now_s() >= self._end_s:
                self._end_s = self.now_s() + self.attempt_s
            end_s = self._end_s
            has_won = (yield Call("acquire")) == "ok"
            if not has_won:
                yield POLL_S
            self._line.remove(slot)
            if has_won:
                yield from self._hold(slot, end_s)
            self._line.append(slot)

    def _hold(self, slot: str, end_s: float) -> Script:
        """Keep a permit until the semaphore has been full or the attempt ends, and then release it."""
        self.board.granted(slot)
        self._holders.add(slot)
        self._was_full |= len(self._holders) >= self.permits
        while not self._was_full and self.now_s() < end_s:
            yield POLL_S
        self._holders.remove(slot)
        yield Call("release")
