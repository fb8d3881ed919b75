"""Bugs of the locks in memory."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from random import Random
from typing import Final

from kingslayer.clusters.systems.memory.bugs.leases import EndsEarly, LeaseNeverEnds, RemembersEnded, Revives
from kingslayer.clusters.systems.memory.machine import MemoryMachine, Query
from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome, outcome

MISHAP: Final = 0.05
"""How often a held lock is granted again under the bug lock-double-grant."""


class OldTokens(RemembersEnded):
    """The base of bugs that give out a token or a term again."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._tokens: dict[str, list[int]] = defaultdict(list)

    def old_token(self, tokens: Sequence[int]) -> int | None:
        """Return which of a key's earlier tokens its next holder gets; None: a new one."""
        raise NotImplementedError

    def _occupy(self, key: str, text: str, ttl: int) -> RequestOutcome:
        """Grant a key, with the token that `old_token` chooses. A token is also the id of the grant's lease."""
        tokens = self._tokens[key]
        next_revision = self.keys.revision + 1
        token = (self.old_token(tokens) if tokens else None) or next_revision
        tokens.append(token)
        self.revoked.discard(token)

        self.keys.revision = token - 1  # the next revision becomes the token
        result = super()._occupy(key, text, ttl)
        self.keys.revision = next_revision
        return result


class DoubleGrant(MemoryMachine):
    """Sometimes a lock is granted although another client holds it."""

    mishap = MISHAP

    def _take(self, key: str, text: str, ttl: int, wait: int) -> RequestOutcome | None:
        return self._occupy(key, text, ttl) if self.sometimes(self.mishap) else super()._take(key, text, ttl, wait)


class ForgottenExtends(MemoryMachine):
    """A client that wants a lock sees the end of its first TTL, and not its extensions."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._first_end: dict[str, int] = {}

    def _occupy(self, key: str, text: str, ttl: int) -> RequestOutcome:
        self._first_end[key] = self.time + ttl
        return super()._occupy(key, text, ttl)

    def _take(self, key: str, text: str, ttl: int, wait: int) -> RequestOutcome | None:
        if key in self._first_end and self.time >= self._first_end[key]:
            return self._occupy(key, text, ttl)
        return super()._take(key, text, ttl, wait)


class TokensGoBack(OldTokens):
    """After a release, the lock's tokens start again from the first one."""

    def old_token(self, tokens: Sequence[int]) -> int | None:
        was_released = tokens[-1] in self.revoked
        return tokens[0] if was_released else None


class TokenReused(OldTokens):
    """A client that takes over an expired lock gets the token of the client before."""

    def old_token(self, tokens: Sequence[int]) -> int | None:
        was_released = tokens[-1] in self.revoked
        return None if was_released else tokens[-1]


class Revived(Revives):
    """A client that extends a lost lock gets it back, whoever holds it now."""


class ForeignRelease(RemembersEnded):
    """A release frees the lock, whoever holds it."""

    def _revoke(self, lease: int) -> RequestOutcome:
        if lease not in self.ended:
            return super()._revoke(lease)
        former_keys = self.ended[lease][1]
        for key in former_keys:
            if holder := self.keys.get(key):
                self._end(holder.lease)
        return outcome(DONE)


class EarlyExpiry(EndsEarly):
    """A lock ends after half of its TTL."""

    def _occupy(self, key: str, text: str, ttl: int) -> RequestOutcome:
        result = super()._occupy(key, text, ttl)
        new_lease = self.keys.revision
        self.halve(new_lease)
        return result


class NeverExpires(LeaseNeverEnds):
    """A lock ends only when it is released."""


class LostWithLeader(MemoryMachine):
    """A new leader does not know the locks that the last one granted."""

    _term = 0

    def _end_what_is_due(self) -> None:
        super()._end_what_is_due()
        has_new_leader = self._term != self.asked.term
        if has_new_leader:
            self._term = self.asked.term
            for lease in list(self.leases.all):
                self._end(lease)


class BlindIsHeld(RemembersEnded):
    """A follower says that a grant is valid until the lock is released, although its TTL is over."""

    def answer(self, target: str, query: Query) -> RequestOutcome:
        is_blind = self.asked.role != "leader" and target.startswith("/leases/")
        looks_valid = is_blind and int(target.removeprefix("/leases/")) not in self.revoked
        return outcome(DONE) if looks_valid else query(self)


LOCK_BUGS: Final = {
    "lock-double-grant": DoubleGrant,
    "lock-forgotten-extends": ForgottenExtends,
    "lock-tokens-go-back": TokensGoBack,
    "lock-token-reused": TokenReused,
    "lock-revived": Revived,
    "lock-foreign-release": ForeignRelease,
    "lock-early-expiry": EarlyExpiry,
    "lock-never-expires": NeverExpires,
    "lock-lost-with-leader": LostWithLeader,
    "lock-blind-is-held": BlindIsHeld,
}
