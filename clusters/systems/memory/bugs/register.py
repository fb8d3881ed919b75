"""Bugs of the registers in memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from random import Random
from typing import Any, Final

from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.clusters.systems.coordinator.connection import path_of
from kingslayer.clusters.systems.memory.machine import MemoryMachine, Query
from kingslayer.clusters.systems.memory.replicas import Replicas
from kingslayer.coordinator.machine.outcome import DONE, REFUSED, RequestOutcome, outcome
from kingslayer.coordinator.machine.state import Results

LAG_WRITES: Final = 8
"""How many writes the followers lag behind under the bug stale-reads."""

MISHAP: Final = 0.02
"""How often a write goes wrong under the bugs lost-writes and dirty-reads."""

BETWEEN_US: Final = 10_000
"""How long the two steps of a compare-and-set are apart under the bug non-atomic-cas."""


def _value(text: str) -> RequestOutcome:
    """Return the outcome of a read that finds this JSON text."""
    return RequestOutcome(DONE, f'{{"value": {text}}}')


class StaleReads(MemoryMachine):
    """Followers answer reads from a copy that lags by a few writes."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._replaced: deque[tuple[str, str]] = deque(maxlen=LAG_WRITES)

    def answer(self, target: str, query: Query) -> RequestOutcome:
        unseen_writes = self._replaced if self.asked.role != "leader" else ()
        for path, old_text in unseen_writes:
            if path == target:
                return _value(old_text)
        return query(self)

    def _set(self, key: str, text: str, lease: int, expected: str | None) -> RequestOutcome:
        old_text = self._read(key)
        if (result := super()._set(key, text, lease, expected)).status == DONE:
            self._replaced.append((path_of(key), old_text))
        return result


class LostWrites(MemoryMachine):
    """Sometimes an acknowledged write is lost."""

    def _set(self, key: str, text: str, lease: int, expected: str | None) -> RequestOutcome:
        would_succeed = expected in (None, self._read(key))
        if would_succeed and self.sometimes(MISHAP):
            return outcome(DONE, revision=self.keys.revision)
        return super()._set(key, text, lease, expected)


class SplitBrain(Replicas):
    """Every side of a partition goes on serving, and the writes of one side are lost afterwards."""

    def __init__(self, nodes: Sequence[MemoryNode], random: Random) -> None:
        super().__init__(nodes, random)
        self.quorum = 1


class DirtyReads(MemoryMachine):
    """Readers see a refused write until the next write."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._refused: dict[str, str] = {}

    def answer(self, target: str, query: Query) -> RequestOutcome:
        return _value(self._refused[target]) if target in self._refused else query(self)

    def _set(self, key: str, text: str, lease: int, expected: str | None) -> RequestOutcome:
        would_succeed = expected in (None, self._read(key))
        if would_succeed:
            if self.sometimes(MISHAP):
                self._refused[path_of(key)] = text
                return outcome(REFUSED, error="refused")
            self._refused.pop(path_of(key), None)
        return super()._set(key, text, lease, expected)


class NonAtomicCas(MemoryMachine):
    """A compare-and-set compares and sets in two steps."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._compared: deque[tuple[int, str, str]] = deque()  # the delayed writes, as (due time, key, value)

    def apply(self, time: int, requests: Iterable[Sequence[Any]]) -> Results:
        """Perform the delayed writes that are due, and then the requests."""
        while self._compared and self._compared[0][0] <= time:
            _, key, text = self._compared.popleft()
            no_lease = 0
            super()._set(key, text, no_lease, None)
        return super().apply(time, requests)

    def _set(self, key: str, text: str, lease: int, expected: str | None) -> RequestOutcome:
        """Acknowledge a matching compare-and-set at once, but delay its write by BETWEEN_US."""
        if expected != self._read(key):
            return super()._set(key, text, lease, expected)
        self._compared.append((self.time + BETWEEN_US, key, text))
        return outcome(DONE, revision=self.keys.revision)


REGISTER_BUGS: Final = {
    "stale-reads": StaleReads,
    "lost-writes": LostWrites,
    "split-brain": SplitBrain,
    "dirty-reads": DirtyReads,
    "non-atomic-cas": NonAtomicCas,
}
