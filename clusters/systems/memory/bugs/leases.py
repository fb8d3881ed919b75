"""Bugs of the leases in memory."""

from __future__ import annotations

from random import Random
from typing import Final

from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.coordinator.machine.leases import LeaseTable
from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome, outcome


class RemembersEnded(MemoryMachine):
    """The base of bugs that remember ended leases.

    Attributes:
        ended: by lease, its time to live and the values of its keys.
        revoked: the leases that ended before their time was over.
    """

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.ended: dict[int, tuple[int, dict[str, str]]] = {}
        self.revoked: set[int] = set()

    def _end(self, lease: int) -> None:
        record = self.leases.all[lease]
        self.ended[lease] = record.ttl, {key: self._read(key) for key in record.keys}
        if self.time < record.end:
            self.revoked.add(lease)
        super()._end(lease)


class EndsEarly(MemoryMachine):
    """A renewed lease lives for half of its time to live."""

    def _renew(self, lease: int, ttl: int | None) -> RequestOutcome:
        result = super()._renew(lease, ttl)
        self.halve(lease)
        return result

    def halve(self, lease: int) -> None:
        """Let a valid lease end half of its time to live from now."""
        if record := self.leases.get(lease):
            backdated_time = self.time - record.ttl // 2
            self.leases.renew(lease, backdated_time)


class _Endless(LeaseTable):
    def next_ended(self, now: int) -> None:
        return None


class LeaseNeverEnds(MemoryMachine):
    """A lease ends only when it is revoked."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.leases = _Endless()


class FollowersForget(MemoryMachine):
    """A renewal through a follower is acknowledged, but has no effect."""

    def _renew(self, lease: int, ttl: int | None) -> RequestOutcome:
        is_lost = self.asked.role != "leader" and lease in self.leases.all
        return outcome(DONE) if is_lost else super()._renew(lease, ttl)


class LeaderForgets(MemoryMachine):
    """A new leader knows when the leases were granted, but not that they were renewed."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._granted: dict[int, int] = {}
        self._term = 0

    def _grant(self, ttl: int) -> RequestOutcome:
        next_lease_id = self.keys.revision + 1
        self._granted[next_lease_id] = self.time
        return super()._grant(ttl)

    def _end_what_is_due(self) -> None:
        has_new_leader = self._term != self.asked.term
        if has_new_leader:
            self._term = self.asked.term
            # A renewal that is dated to the time of the grant undoes all real renewals.
            for lease in self.leases.all.keys() & self._granted.keys():
                self.leases.renew(lease, self._granted[lease])
        super()._end_what_is_due()


class RevokeKeepsKeys(MemoryMachine):
    """The keys of a revoked lease exist until its time to live is over."""

    def _revoke(self, lease: int) -> RequestOutcome:
        if record := self.leases.get(lease):
            # Move the keys to a new lease with the negated id, which no client knows.
            remaining_ttl = record.end - self.time
            self.leases.grant(-lease, remaining_ttl, self.time)
            for key in list(record.keys):
                self._set(key, self._read(key), -lease, None)
        return super()._revoke(lease)


class Revives(RemembersEnded):
    """A renewal that comes too late brings a lease and its keys back."""

    def _renew(self, lease: int, ttl: int | None) -> RequestOutcome:
        if lease in self.ended:
            old_ttl, values = self.ended.pop(lease)
            self.leases.grant(lease, old_ttl, self.time)
            for key, text in values.items():
                self._set(key, text, lease, None)
        return super()._renew(lease, ttl)


LEASE_BUGS: Final = {
    "lease-ends-early": EndsEarly,
    "lease-never-ends": LeaseNeverEnds,
    "lease-followers-forget": FollowersForget,
    "lease-leader-forgets": LeaderForgets,
    "lease-revoke-keeps-keys": RevokeKeepsKeys,
    "lease-revives": Revives,
}
