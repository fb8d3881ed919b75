"""Plays the life cycles of locks, leaderships and leases: each operation of a holder, in each state of its hold.

Each one gets a fresh key. Afterwards the current holder and a third client probe the key until the old timers must
have fired. No event shows when a server notices an expiry, so the times before a hold comes back are swept.
"""

from __future__ import annotations

import itertools
import math
from abc import ABC
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.life_cycles import NOTHING, Cycle, State
from kingslayer.history.op import AGAIN, FORMER, Call
from kingslayer.workloads.stage import Actor, Do, Play, Script, Stage, Until

AWAITED_S: Final = 60.0
"""The longest time to live for which a run waits."""
USUAL_S: Final = 5.0
"""Unless a run is about the life cycles, all its clients keep the usual load for so long."""
SWEEP: Final = (-0.6, -0.3, -0.1, 0.2)
"""When the holder of an expired hold acts, in times to live after the moment at which an abandoned one comes back."""


class Timed(Stage, ABC):
    """A stage whose scripts take their times from the service.

    Args:
        delay_s: how long a script waits for an expired hold to come back.
        wanted: the option `cycles`.

    Attributes:
        return_s: the shortest time from the request for a hold that was abandoned to its successor's grant.
    """

    def __init__(
        self, cycles: Sequence[Cycle], ttl_s: float, delay_s: float, roles: int, *, is_shared: bool, wanted: str
    ) -> None:
        after_s, share = 0 if wanted == "all" else USUAL_S, 0.25 if roles > 1 else 0.5
        super().__init__(roles, is_shared=is_shared, usual_share=share, after_s=after_s, patience_s=3 * ttl_s + delay_s)
        self.cycles = cycles
        self._missed: list[tuple[Cycle, float | None]] = []
        self.expires = any(each.state is State.EXPIRED for each in cycles)
        self.ttl_s = ttl_s if self.expires else min(ttl_s, 1.0)
        self.return_s = math.inf if any(each.state is State.TAKEN for each in cycles) else self.ttl_s

    def pace(self) -> str:
        """Say when an abandoned hold comes back, if that takes longer than a few seconds."""
        if self.return_s == math.inf:
            return f"no abandoned hold has come back yet, and clients wait for up to {self.patience_s:.0f} s"
        return f"an abandoned hold comes back after {self.return_s:.0f} s" * (self.return_s > USUAL_S)

    def moments(self) -> list[tuple[Cycle, float | None]]:
        """Return each cycle, and those of expired holds again for each time of the sweep."""
        swept = [(each, at) for at in SWEEP for each in self.cycles if each.state is State.EXPIRED]
        return [*((each, None) for each in self.cycles), *swept]

    def lead_in(self, at: float | None) -> Play[bool]:
        """Delay a hold, so that it has its age when the first one comes back. Return whether its time is of use."""
        if at is not None and at < 0 and self.return_s == math.inf:
            yield Until(self.now_s - at * self.ttl_s)
        return at is None or self.return_s + at * self.ttl_s > self.ttl_s

    def age(self, state: State, at: float | None, asked_s: float, got_s: float) -> Play[None]:
        """Wait until a hold that was asked for and granted at these times is about to expire, or has expired."""
        if state is State.EXPIRING:
            yield Until(asked_s + 0.8 * self.ttl_s)
        elif state is State.EXPIRED and at is None:
            yield Until(got_s + 1.1 * self.ttl_s)
        elif at is not None:
            yield Until(got_s + self.patience_s, lambda: self.return_s < math.inf)
            yield Until(got_s + min(self.return_s + at * self.ttl_s, self.patience_s))

    def has_missed(self, cycle: Cycle, at: float | None, got_s: float) -> bool:
        """Return whether a stall has delayed a sweep until the hold was back, so that it needs its one more attempt."""
        is_late = at is not None and at <= SWEEP[1] and self.now_s > got_s + self.return_s
        has_missed = is_late and (cycle, at) not in self._missed
        self._missed += [(cycle, at)] * has_missed
        return has_missed

    def note_ttl(self, ttl_s: float) -> None:
        """Follow a service that has granted a longer time to live than was asked for, and has no successors."""
        if self.expires and self.ttl_s < ttl_s <= AWAITED_S:
            self.ttl_s = self.return_s = ttl_s
            self.patience_s = 3 * ttl_s

    def note_return(self, asked_s: float) -> None:
        """Note that the hold that was asked for at this time has come back, or that clients have given it up."""
        self.return_s = min(self.return_s, max(self.ttl_s, self.now_s - asked_s))


class Calls(NamedTuple):
    """How a service's holds are used.

    Attributes:
        take: returns the calls that get a new hold of a key.
        looks: the names of the calls by which any client can see who has a key.
        renewal: the operation that keeps a hold or, failing that, asks about it; empty if there is none.
        end: the operation that gives a hold back; empty if there is none.
        is_contended: whether other clients can ask for the same key.
        blocks: whether such a request may wait.
    """

    take: Callable[[str], Sequence[Call]]
    looks: Sequence[str]
    renewal: str
    end: str
    is_contended: bool = True
    blocks: bool = False


class HoldCycles(Timed):
    """The life cycles of locks, leaderships or leases.

    Attributes:
        blocked: the keys that no successor has got, however long it asked.
    """

    def __init__(self, cycles: Sequence[Cycle], calls: Calls, ttl_s: float, delay_s: float, wanted: str) -> None:
        is_shared = any(each.state is State.FINISHED for each in cycles) and not calls.blocks
        super().__init__(cycles, ttl_s, delay_s, 2, is_shared=is_shared, wanted=wanted)
        self.blocked: list[str] = []
        self._calls, self._keys = calls, (f"cycle{number}" for number in itertools.count(1))

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return all cycles as one phase, because they have no key in common."""
        return [[partial(self._play, cycle, at) for cycle, at in self.moments()]]

    def _play(self, cycle: Cycle, at: float | None, holder: Actor, successor: Actor) -> Play[bool]:
        if not (yield from self.lead_in(at)):
            return True
        (state, f), calls, key, asked_s = cycle, self._calls, next(self._keys), self.now_s
        for call in calls.take(key):
            if (yield Do(holder, call)) != "ok":
                return False
        got_s = self.now_s
        yield from self.age(state, at, asked_s, got_s)
        call, current = Call(f, key, {State.RETAKEN: FORMER, State.FINISHED: AGAIN}.get(state)), None
        if state is State.FINISHED:
            if (yield Do(holder, Call(calls.end, key), True)) != "ok":
                return False
            if f != calls.end and (yield Do(holder, call, True)) is None:  # also while nobody else has the key
                return False
            current = yield from self._succeed(successor, key)
        elif state in (State.TAKEN, State.RETAKEN):
            yield Until(asked_s + 0.9 * self.ttl_s)
            current = yield from self._succeed(successor if state is State.TAKEN else holder, key)
            self.note_return(asked_s)
        if f != NOTHING and (yield Do(holder, call, True)) is None:  # an error is an answer, too
            return key in self.blocked or (state is State.FINISHED and f != calls.end)
        needs_successor = f == calls.end and calls.is_contended and not current and key not in self.blocked
        if needs_successor and not calls.blocks and (yield Do(successor, calls.take(key)[0])) == "ok":
            current = successor
        has_missed = self.has_missed(cycle, at, got_s)
        if needs_successor and not current:
            current = yield from self._succeed(successor, key)
        yield from self._probe(key, current, asked_s)
        if calls.end and (current or f != calls.end) and state is not State.FINISHED:
            yield Do(current or holder, Call(calls.end, key), True)
        return not has_missed

    def _succeed(self, actor: Actor, key: str) -> Play[Actor | None]:
        """Ask for a key until it is granted. Return the actor, or None if that did not happen."""
        begin_s = self.now_s
        while self._calls.is_contended and self.now_s < begin_s + self.patience_s:
            (call,) = self._calls.take(key)
            if (yield Do(actor, replace(call, lasts_s=2 * self.ttl_s * self._calls.blocks))) == "ok":
                return actor
            yield Until(self.now_s + self.ttl_s / 25 + (self.now_s - begin_s) / 100)
        self.blocked += [key] * self._calls.is_contended
        return None

    def _probe(self, key: str, current: Actor | None, asked_s: float) -> Play[None]:
        """Let a third client ask for a key, which its current holder keeps until the first hold's timers are over."""
        calls, begin_s, pause_s = self._calls, self.now_s, 0.3 * self.ttl_s
        for turn in itertools.count():
            for call in [*(Call(f, key) for f in calls.looks), *(calls.take(key) if calls.is_contended else ())]:
                if (yield Do(None, call, before_s=self.now_s + pause_s)) == "ok" and call.f not in calls.looks:
                    break
            keeps = current and calls.renewal
            if keeps and turn % 2 == 0 and (yield Do(current, Call(calls.renewal, key), True)) != "ok":
                return
            timers_s = asked_s + min(self.return_s, self.patience_s) + pause_s if keeps else 0
            if self.now_s >= max(begin_s + 3 * pause_s, timers_s):
                return
            yield Until(begin_s + (turn + 1) * pause_s)
