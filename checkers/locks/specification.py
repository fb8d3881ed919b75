"""The specification of a hold: which answers and effects a lock, a leadership or a lease allows in each state.

A hold is valid for its time to live. It may expire at any moment after that, and has expired after a grace period.
Whatever has become free must be granted: soon after a release, and after the lock delay if it has expired.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from typing import Final, NamedTuple

from kingslayer.checkers.leases.lifetimes import longest_life_ns
from kingslayer.checkers.specifications import GRACE_NS, NO, REFUSALS_MAX, UNKNOWN, YES, AnsweredRequest, Rule, Rules
from kingslayer.promises.facts import RETURN_S
from kingslayer.promises.row import Promised
from kingslayer.units import SECOND_NS

TAKE: Final = "take"
RENEW: Final = "renew"
CHECK: Final = "check"
RELEASE: Final = "release"


class GrantState(StrEnum):
    """How a request finds its key, from the point of view of the grant that it names."""

    VALID = "valid"
    EXPIRED = "expired"  # and nobody has had the key since
    TAKEN = "taken by another"
    FREE = "free"  # any grant that the request names was released or replaced


class HoldEffect(StrEnum):
    """What a request does, whatever it answers."""

    NONE = "nothing"
    GRANT = "starts a time to live"
    FREE = "frees the key"
    FORGET = "forgets the expired grant"
    WITHHOLD = "nothing, but only for a limited time"


VALID, EXPIRED, TAKEN, FREE = GrantState

RULES: Final = (
    Rule(TAKE, (FREE,), YES, HoldEffect.GRANT),
    Rule(TAKE, (FREE,), NO, HoldEffect.WITHHOLD),
    Rule(TAKE, (TAKEN,), NO, HoldEffect.NONE),
    Rule(RENEW, (VALID,), YES, HoldEffect.GRANT),
    Rule(RENEW, (EXPIRED, TAKEN, FREE), NO, HoldEffect.NONE),
    Rule(RENEW, (EXPIRED,), YES, HoldEffect.GRANT, unless="final_expiry"),
    Rule(CHECK, (VALID,), YES, HoldEffect.NONE),
    Rule(CHECK, (EXPIRED, TAKEN, FREE), NO, HoldEffect.NONE),
    Rule(CHECK, (EXPIRED,), YES, HoldEffect.NONE, unless="final_expiry"),
    Rule(RELEASE, (VALID,), YES, HoldEffect.FREE),
    Rule(RELEASE, (EXPIRED, TAKEN, FREE), NO, HoldEffect.NONE),
    Rule(RELEASE, (EXPIRED,), YES, HoldEffect.FORGET),
    Rule(RELEASE, (TAKEN, FREE), YES, HoldEffect.NONE),
)


class KeyState(NamedTuple):
    """One key.

    Attributes:
        owner: the last grant, unless it was released.
        valid_until_ns: the grant does not expire before this time.
        changed_ns: when the last grant, renewal or release had returned.
        expired_after_ns, granted_after_ns: this long after that change, the grant has expired, and a request for the
            key must succeed.
        refusals: how many requests for the key were refused although they had to succeed.
    """

    owner: int | None = None
    is_valid: bool = False
    valid_until_ns: int = 0
    changed_ns: int = 0
    expired_after_ns: int = 0
    granted_after_ns: int = 0
    refusals: int = 0

    def standing(self, step: AnsweredRequest) -> GrantState:
        """Return how a request finds the key."""
        if step.request != TAKE and step.grant == self.owner:
            return VALID if self.is_valid else EXPIRED
        return TAKEN if self.is_valid else FREE


class HoldSpecification:
    """The specification for one service.

    Args:
        late_s: how much later than its time to live a hold may expire.
        delay_s: the lock delay that the service declares. Some services apply it after a release, too.
    """

    def __init__(self, promised: Promised, late_s: float, delay_s: float | None) -> None:
        self.rules = Rules(rule for rule in RULES if rule.unless not in promised.facts)
        self.delay_ns = int((delay_s or 0) * SECOND_NS)
        self.late_ns = int(late_s * SECOND_NS) + self.delay_ns
        # A service that declares no lock delay may still have one, which is no anomaly.
        self._undeclared_delay_ns = 0 if delay_s else int(RETURN_S * SECOND_NS)

    def step(self, state: KeyState, step: AnsweredRequest) -> Iterator[KeyState]:
        """Yield each state that may follow a request and its answer.

        It yields nothing if the answer is not allowed. An overdue key may still be refused REFUSALS_MAX times, because
        a request can lose a race against others that lose, too.
        """
        # No event shows an expiry, so try both: that the hold has expired, and, unless it is overdue, that it has not.
        if state.is_valid and step.may_be_after(state.valid_until_ns):
            yield from self.step(state._replace(is_valid=False), step)
            if step.calm_ns(state.changed_ns) > state.expired_after_ns:
                return

        for effect in self.rules.effects(state.standing(step), step):
            match effect:
                case HoldEffect.NONE:
                    yield state
                case HoldEffect.GRANT:
                    yield self._granted(step)
                case HoldEffect.FREE | HoldEffect.FORGET if step.answer == UNKNOWN:
                    # It may take effect at any time, but only once, so it explains one lock delay.
                    yield KeyState(changed_ns=step.latest_ns, granted_after_ns=self.delay_ns + GRACE_NS)
                case HoldEffect.FREE:
                    yield KeyState(changed_ns=step.end_ns, granted_after_ns=self.delay_ns + GRACE_NS)
                case HoldEffect.FORGET:  # the lock delay may begin again
                    yield state._replace(owner=None, changed_ns=max(state.changed_ns, step.end_ns))
                case HoldEffect.WITHHOLD if step.calm_ns(state.changed_ns) <= state.granted_after_ns:
                    yield state
                case HoldEffect.WITHHOLD if state.refusals < REFUSALS_MAX:
                    yield state._replace(refusals=state.refusals + 1)

    def granted_after_ns(self, ttl_ns: int) -> int:
        """Return how long after its last renewal an abandoned hold must go to the next client.

        GRACE_NS allows for replication and a busy machine.
        """
        return self._expired_after_ns(ttl_ns) + self._undeclared_delay_ns + GRACE_NS

    def _expired_after_ns(self, ttl_ns: int) -> int:
        """Return how long after its last renewal a hold must have expired."""
        return longest_life_ns(ttl_ns, self.late_ns - self.delay_ns) + self.delay_ns

    def _granted(self, step: AnsweredRequest) -> KeyState:
        """Return the state after a grant or a renewal, each of which starts all timers anew."""
        return KeyState(
            owner=step.grant,
            is_valid=True,
            valid_until_ns=step.valid_until_ns,
            changed_ns=step.end_ns,
            expired_after_ns=self._expired_after_ns(step.ttl_ns),
            granted_after_ns=self.granted_after_ns(step.ttl_ns),
        )
