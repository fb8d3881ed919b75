"""Bugs of the elections in memory."""

from __future__ import annotations

import json
from collections import defaultdict, deque
from collections.abc import Sequence
from random import Random
from typing import Final

from kingslayer.clusters.systems.coordinator.connection import path_of
from kingslayer.clusters.systems.memory.bugs.lock import DoubleGrant, EarlyExpiry, NeverExpires, OldTokens
from kingslayer.clusters.systems.memory.machine import MemoryMachine, Query
from kingslayer.coordinator.machine.keys import StoredValue
from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome, outcome

MISHAP: Final = 0.2
"""How often something goes wrong under the bugs that happen sometimes."""

LAG: Final = 3
"""How many leaders the followers lag behind under the bug stale-leader."""


class SameTerm(OldTokens):
    """Sometimes a new leader gets the term of the last one."""

    def old_token(self, tokens: Sequence[int]) -> int | None:
        return tokens[-1] if self.sometimes(MISHAP) else None


class TermsRestart(OldTokens):
    """Sometimes the terms start again from the first one."""

    def old_token(self, tokens: Sequence[int]) -> int | None:
        return tokens[0] if self.sometimes(MISHAP) else None


class Usurper(MemoryMachine):
    """When nobody leads, an observer may be told a leader that never campaigned."""

    def answer(self, target: str, query: Query) -> RequestOutcome:
        correct = query(self)
        nobody_leads = correct.status != DONE
        if nobody_leads and self.sometimes(MISHAP):
            return outcome(DONE, value="usurper", revision=self.keys.revision + 1)
        return correct


class _Past(MemoryMachine):
    """Remembers the last leaders of each election, and the present one."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.past: dict[str, deque[StoredValue]] = defaultdict(lambda: deque(maxlen=LAG + 1))

    def _occupy(self, key: str, text: str, ttl: int) -> RequestOutcome:
        """Record the new leader, whose term is the next revision, and then give it the election's key."""
        self.past[path_of(key)].append(StoredValue(text, self.keys.revision + 1, 0))
        return super()._occupy(key, text, ttl)


class StaleLeader(_Past):
    """Followers tell a leader of a few elections ago."""

    def answer(self, target: str, query: Query) -> RequestOutcome:
        if self.asked.role != "leader" and (past := self.past[target]):
            return outcome(DONE, value=json.loads(past[0].text), revision=past[0].revision)
        return query(self)


class WatchGoesBack(_Past):
    """Sometimes a watch is told an older leader after a newer one."""

    def watched(self, key: str, before: StoredValue | None) -> StoredValue | None:
        current = super().watched(key, before)
        past = self.past[path_of(key)]
        can_go_back = current and current == before and len(past) > 1
        if can_go_back and self.sometimes(MISHAP):
            return past[-2]  # the leader before the current one
        return current


class ResignIgnored(MemoryMachine):
    """A resignation is acknowledged, but the leader goes on leading until its time is over."""

    def _revoke(self, lease: int) -> RequestOutcome:
        return outcome(DONE) if lease in self.leases.all else super()._revoke(lease)


class ShortLived(EarlyExpiry):
    """A leadership ends after half of its time to live."""


class TwoAtOnce(DoubleGrant):
    """Sometimes a candidate is elected although another one leads."""

    mishap = MISHAP


class RenewIgnored(MemoryMachine):
    """A renewal is acknowledged, but the leadership does not live any longer."""

    def _renew(self, lease: int, ttl: int | None) -> RequestOutcome:
        return outcome(DONE) if lease in self.leases.all else super()._renew(lease, ttl)


class NeverEnds(NeverExpires):
    """A leadership ends only when its leader resigns."""


ELECTION_BUGS: Final = {
    "same-term": SameTerm,
    "terms-restart": TermsRestart,
    "usurper": Usurper,
    "stale-leader": StaleLeader,
    "watch-goes-back": WatchGoesBack,
    "resign-ignored": ResignIgnored,
    "short-lived-leaders": ShortLived,
    "two-leaders": TwoAtOnce,
    "renew-ignored": RenewIgnored,
    "leader-never-ends": NeverEnds,
}
