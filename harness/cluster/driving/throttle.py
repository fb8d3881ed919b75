"""Shares a low rate among many clients, without letting their locks and claims expire in the queue.

A client counts as a holder from a successful operation in TAKES until one in roles.ENDS.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from kingslayer.generator.base import Context, Source, Wait
from kingslayer.history.op import Call, EventType
from kingslayer.primitives import roles
from kingslayer.units import SECOND_NS

TAKES: Final = frozenset(roles.TAKES) - {"offer"}  # an offer makes another worker the holder
HOLDER_CALLS_MAX: Final = 6
"""How many calls a holder may make out of turn. A client that abandons its hold never ends it."""
WAIT_MIN_NS: Final = 1000
"""Added to each wait, so that rounding never makes it end before the turn has come."""


class Throttle(Source):
    """Lets clients take turns at `rate` calls a second. Whoever raises it must wake the waiting clients.

    With 20 clients and 8 calls a second, a client's turn comes every 2.5 s, and no claim of one second would ever be
    completed. So a holder does not wait. Its calls delay the turns of the others.
    """

    def __init__(self, inner: Source, rate: float) -> None:
        self.rate = rate
        self._inner = inner
        self._tickets: dict[int, int] = {}
        self._issued = 0
        self._now_serving = 0.0
        self._last_ns = 0
        self._calls_left: dict[int, int] = {}

    def next(self, context: Context) -> Call | Wait | None:
        """Return a worker's next call if its turn has come."""
        worker = context.worker
        # As at a counter, each worker draws a numbered ticket, and the number being served rises at `rate`.
        earned = self.rate * (context.time_ns - self._last_ns) / SECOND_NS
        self._now_serving = min(self._now_serving + earned, self._issued)  # unused time earns no burst
        self._last_ns = context.time_ns

        is_holder = self._calls_left.get(worker, 0) > 0
        if not is_holder:
            if worker not in self._tickets:
                self._tickets[worker] = self._issued
                self._issued += 1
            wait_s = (self._tickets[worker] - self._now_serving) / self.rate
            if wait_s > 0:
                return Wait(context.time_ns + WAIT_MIN_NS + int(wait_s * SECOND_NS))

        action = self._inner.next(context)
        if type(action) is Call:
            if is_holder:
                self._calls_left[worker] -= 1
                self._now_serving -= 1  # a call out of turn delays every waiting worker by one turn
            else:
                del self._tickets[worker]
            context.on_end.append(partial(self._track_hold, worker, action.f, was_holder=is_holder))
        return action

    def _track_hold(self, worker: int, f: str, outcome: EventType, *, was_holder: bool) -> None:
        """Let a worker skip the queue once it has taken a lease, until it ends the lease or a call goes wrong."""
        if outcome != "ok" or f in roles.ENDS:
            self._calls_left[worker] = 0
        elif f in TAKES and not was_holder:
            self._calls_left[worker] = HOLDER_CALLS_MAX
