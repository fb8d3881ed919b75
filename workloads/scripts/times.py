"""The times of a service, as far as scripts have measured them."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final, NamedTuple

from kingslayer.api.features import Features
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.workloads.scripts.script import Milestone, ScriptWait, Ttl

TICK_S: Final = 0.05
"""How often a wait checks its condition."""
INSTANT_S: Final = 0.0005
"""Orders two events that would have the same time on a virtual clock."""
BRIEF_S: Final = 0.5
LONG_MAX_S: Final = 60.0
"""The longest time to live in a run with faults. After a restart, a correct server may grant nothing for so long."""
AGED_S: Final = 1.5
"""If a server loses a renewal at this age, the hold ends so much too early. That exceeds a reaper's usual period."""
IN_TIME_S: Final = 0.5
"""A request that must meet a valid hold is sent so long before the expiry, or a fifth of a shorter time to live."""
DECIDING_S: Final = 6.0
"""Scripts ask this much longer than a key may be withheld: the specification's grace period, and a few refusals."""
SLOW_S: Final = 10.0
"""If an abandoned hold takes longer to come back, scripts wait for that only once in a run with faults."""


def now_s() -> float:
    """Return the clients' own monotonic time, which is that of the event loop."""
    return asyncio.get_running_loop().time()


async def until(condition: Callable[[], object], within_s: float = math.inf) -> bool:
    """Wait until a condition holds, and return whether it did in time."""
    end_s = now_s() + within_s
    while not condition():
        if now_s() >= end_s:
            return False
        await asyncio.sleep(TICK_S)
    return True


class Timer(NamedTuple):
    """A time to live that the server started between a request and its answer."""

    asked_s: float
    answered_s: float
    ttl_s: float

    @property
    def is_running(self) -> bool:
        """Whether it has certainly not run out."""
        return now_s() < self.asked_s + self.ttl_s


class Times:
    """Turns the words of a script into seconds.

    Args:
        late_s: a hold has expired this long after its time to live.
        delay_s: how long the service may withhold a hold after that.
        expires: whether a run can wait for a hold to expire.

    Attributes:
        longest_s, briefest_s: the limits of what the service accepts.
        reported_max_s: the time to which a grant says that it was shortened.
        lag_s: how long after its expiry an abandoned hold has come back at best; infinite until one has.
        patience_s: the longest wait for a grant.
        beat_s: the unit of pauses.
        awaits_expiry: whether the present round has the time to wait for an expiry.
    """

    def __init__(self, features: Features, usual_s: float, late_s: float, delay_s: float, *, expires: bool) -> None:
        self.expires = expires
        self.awaits_expiry = expires
        self.usual_s = usual_s
        self.short_s = usual_s
        self.medium_s = 3.0
        self.long_s = usual_s
        self.late_s = late_s
        self.lag_s = math.inf
        self.reported_max_s = math.inf
        self.beat_s = min(usual_s, 3.0 if expires else 1.0)
        self.patience_s = 3 * (usual_s if expires else self.beat_s) + delay_s + DECIDING_S

        can_choose = expires and not features.ttl_s and features.ttl_unit != "none"
        self.longest_s = max(usual_s, features.ttl_max_s or math.inf) if can_choose else usual_s
        self.briefest_s = BRIEF_S if can_choose and features.ttl_unit == "ms" else usual_s

    @property
    def is_slow(self) -> bool:
        """Whether a wait for an abandoned hold takes long."""
        return self.short_s + (self.lag_s if self.lag_s < math.inf else 0) > SLOW_S

    def seconds(self, ttl: Ttl | None) -> float:
        """Return the time to live to ask for. Longer ones are whole seconds, which every service can read."""
        match ttl:
            case Ttl.BRIEF:
                return min(self.briefest_s, self.short_s)
            case Ttl.SHORT:
                return self.short_s
            case Ttl.MEDIUM | Ttl.LONG:
                wanted_s = float(math.ceil(self.medium_s if ttl is Ttl.MEDIUM else self.long_s))
                return max(self.usual_s, min(wanted_s, self.longest_s))
        return self.usual_s

    def note_return(self, abandoned: Timer) -> None:
        """Note that a successor has just got an abandoned hold. The shortest lag counts, since slow polls add to it."""
        self.lag_s = min(self.lag_s, max(0.0, now_s() - abandoned.asked_s - abandoned.ttl_s))

    async def due_s(self, wait: ScriptWait, timer: Timer) -> float:
        """Return the time of a moment in the life of a hold.

        The server started the timer between request and answer. So moments before the expiry count from the request,
        and moments after the expiry count from the answer.
        """
        ttl_s = timer.ttl_s
        expiry_s = timer.answered_s + ttl_s
        match wait.moment:
            case Milestone.AGED:
                return timer.asked_s + min(AGED_S, ttl_s / 2)
            case Milestone.EXPIRING:
                return timer.asked_s + ttl_s - min(IN_TIME_S, ttl_s / 5)
            case Milestone.EXPIRED:
                return expiry_s + ttl_s * CLOCKS_AGREE + self.beat_s / 10
            case Milestone.OVERDUE:
                return expiry_s + ttl_s * (CLOCKS_AGREE + wait.offset_ttls) + self.late_s + TICK_S

        assert wait.moment is Milestone.RETURNED
        if not await until(lambda: self.lag_s < math.inf, self.patience_s):  # another script measures it
            return now_s()
        return expiry_s + self.lag_s + wait.offset_ttls * ttl_s
