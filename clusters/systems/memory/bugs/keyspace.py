"""Bugs of the key space in memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from random import Random
from typing import Any, Final

from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.coordinator.machine.keys import StoredValue
from kingslayer.coordinator.machine.outcome import RequestOutcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.raft.members import Configuration

MISHAP: Final = 0.05
"""How often a transaction goes wrong."""
PAST: Final = 5
"""This many of the last states are remembered."""


class _Past(MemoryMachine):
    """Remembers snapshots of the last states."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.past = deque([self.dump()], maxlen=PAST)

    def _commit(self, parts: Sequence[Sequence[Any]]) -> RequestOutcome:
        revision_before = self.keys.revision
        result = super()._commit(parts)
        if self.keys.revision != revision_before:
            self.keys.drop_before(self.keys.revision)  # this keeps the snapshots small
            self.past.append(self.dump())
        return result


def _loaded(snapshot: bytes) -> ReplicatedState:
    state = ReplicatedState()
    state.load(snapshot, Configuration())
    return state


def _commit_on(snapshot: bytes, parts: Sequence[Sequence[Any]]) -> RequestOutcome:
    """Return the outcome of a transaction on a snapshot."""
    state = _loaded(snapshot)
    request = (0, "commit", parts)  # the request's number, 0, does not matter
    _, result = state.apply(state.time, [request])[-1]
    assert result is not None
    return result


class StaleRanges(_Past):
    """Sometimes a transaction that only reads gets the keys of an old revision."""

    def _commit(self, parts: Sequence[Sequence[Any]]) -> RequestOutcome:
        is_old = self.sometimes(MISHAP) and all(part[0] == "range" for part in parts)
        return _commit_on(self.past[0], parts) if is_old else super()._commit(parts)


class TornRanges(_Past):
    """Sometimes the keys of a range are read at two moments."""

    def _seen(self, part: str, first: str, end: str) -> list[tuple[str, StoredValue]]:
        """Return the keys of a range. Sometimes, the first half comes from the oldest snapshot."""
        entries = super()._seen(part, first, end)
        if part == "delete" or not self.sometimes(MISHAP):
            return entries

        middle_key = entries[len(entries) // 2][0] if entries else end
        old_half = _loaded(self.past[0]).keys.between(first, middle_key)
        current_half = self.keys.between(middle_key, end)
        return old_half + current_half


class LostPuts(_Past):
    """Sometimes an acknowledged transaction has changed nothing."""

    def _commit(self, parts: Sequence[Sequence[Any]]) -> RequestOutcome:
        # A commit on a throwaway snapshot answers correctly, but leaves this state unchanged.
        return _commit_on(self.dump(), parts) if self.sometimes(MISHAP) else super()._commit(parts)


class UncheckedCompares(MemoryMachine):
    """Sometimes a transaction succeeds although a key has changed since."""

    def _commit(self, parts: Sequence[Sequence[Any]]) -> RequestOutcome:
        # A part that begins with "if" is a comparison.
        return super()._commit([part for part in parts if part[0] != "if" or not self.sometimes(MISHAP)])


KEYSPACE_BUGS: Final = {
    "keyspace-stale-ranges": StaleRanges,
    "keyspace-torn-ranges": TornRanges,
    "keyspace-lost-puts": LostPuts,
    "keyspace-unchecked-compares": UncheckedCompares,
}
