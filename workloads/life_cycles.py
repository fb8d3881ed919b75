"""Plays the life cycles of locks, leaderships and leases: each operation of a holder, in each state of its hold.

Each one gets a fresh key. Afterwards the current holder and a third client probe the key until the old timers must
have fired. No event shows when a server notices an expiry, so the times before a hold comes back are swept.
"""

from __future__ import annotations

import itertools
import math
from abc import ABC
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import Checker
from kingslayer.checkers.leases.lifetimes import CLOCKS_AGREE
from kingslayer.checkers.life_cycles import NOTHING, PREFIX, Cycle, LifeCycles, State
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.races import Races
from kingslayer.history.history import History
from kingslayer.history.op import AGAIN, FORMER, Call, EventType
from kingslayer.promises.facts import AWAITED_S
from kingslayer.workloads.stage import AWAITED, ONLY_CYCLE, RACES, TICK_S, Actor, Do, Play, Script, Stage, Until

USUAL_S: Final = 5.0
"""Unless a run is about the life cycles, all its clients keep the usual load for so long."""
DECIDING_S: Final = 6.0
"""Scripts ask this much longer than a key may be withheld: the specification's grace period, and a few refusals."""
SWEEP: Final = (-0.6, -0.3, -0.1, 0.2)
"""When the holder of an expired hold acts, in times to live after the moment at which an abandoned one comes back."""
_VARIANT_OF: Final = {State.LONG_EXPIRED: State.EXPIRED, State.RETAKEN: State.TAKEN}
"""The states that the trigger of a bug does not tell from another one."""


class Timed(Stage, ABC):
    """A stage whose scripts take their times from the service.

    Args:
        delay_s: how long a script waits for an expired hold to come back.
        wanted: the option `cycles`.

    Attributes:
        only: the one life cycle to play, if not all.
        return_s: the shortest time from the request for a hold that was abandoned to its successor's grant.
    """

    def __init__(
        self, cycles: Sequence[Cycle], ttl_s: float, delay_s: float, roles: int, *, is_shared: bool, wanted: str
    ) -> None:
        after_s = 0 if wanted in AWAITED else USUAL_S
        share = 0.25 if roles > 1 else 0.5
        super().__init__(roles, is_shared=is_shared, usual_share=share, after_s=after_s, patience_s=3 * ttl_s + delay_s)
        self.cycles = cycles
        self._wanted = wanted
        self._required = cycles
        self.only: Cycle | None = None
        self._missed: list[tuple[Cycle, float | None]] = []
        self.expires = any(cycle.state is State.EXPIRED for cycle in cycles)
        self.ttl_s = ttl_s if self.expires else min(ttl_s, 1.0)
        self.return_s = math.inf if any(cycle.state is State.TAKEN for cycle in cycles) else self.ttl_s

    def limit_to(self, name: str | None) -> None:
        """Play only the life cycle of this name, and the takeover by which scripts measure the service's pace.

        Raises:
            UsageError: no life cycle has that name.
        """
        if name is None:
            return
        if self._wanted == RACES:
            raise UsageError(f"{ONLY_CYCLE} does not work with cycles={RACES}", "remove one of the two options")
        possible = [Cycle(state, cycle.f) for cycle in self.cycles for state in State if state not in _VARIANT_OF]
        by_name = {str(cycle): cycle for cycle in possible}
        if name not in by_name:
            raise UsageError(f"{ONLY_CYCLE}={name} is not valid", f"choose one of {', '.join(by_name)}")

        # If the service lacks it, the run ends without a verdict, because the required cycle did not occur.
        self._required = [by_name[name]]
        if by_name[name] in self.cycles:
            self.only = by_name[name]
            self.cycles = [cycle for cycle in self.cycles if self.plays(*cycle) or cycle.f == NOTHING]

    def checker(self, holds: Callable[[History], Iterable[Hold]], late_ns: float = math.inf) -> Checker:
        """Return the checker that counts from a history what was played."""
        if self._wanted == RACES:
            return Races()
        return LifeCycles(self._required, holds, is_required=self._wanted == "all", late_ns=late_ns)

    def plays(self, state: State, f: str) -> bool:
        """Return whether a script is wanted in which a holder calls `f` in this state."""
        return self.only in (None, Cycle(_VARIANT_OF.get(state, state), f))

    def pace(self) -> str:
        """Say when an abandoned hold comes back, if that takes longer than a few seconds."""
        if self.return_s == math.inf:
            return f"no abandoned hold has come back yet, and clients wait for up to {self.patience_s:.0f} s"
        return f"an abandoned hold comes back after {self.return_s:.0f} s" * (self.return_s > USUAL_S)

    def moments(self) -> list[tuple[Cycle, float | None]]:
        """Return each cycle, and those of expired holds again for each time of the sweep."""
        swept = [(cycle, at) for at in SWEEP for cycle in self.cycles if cycle.state is State.EXPIRED]
        return [*((cycle, None) for cycle in self.cycles), *swept]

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
            self.ttl_s = ttl_s
            self.return_s = ttl_s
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
        brief_ttl_s: a shorter time to live that clients may ask for.
        granted_s: returns the time to live of a key's last grant, if the service may choose another than was asked for.
    """

    take: Callable[[str], Sequence[Call]]
    looks: Sequence[str]
    renewal: str
    end: str
    is_contended: bool = True
    blocks: bool = False
    brief_ttl_s: float | None = None
    granted_s: Callable[[str], float | None] = lambda key: None


class HoldCycles(Timed):
    """The life cycles of locks, leaderships or leases.

    Args:
        late_s: a hold has certainly expired this long after its time to live.

    Attributes:
        blocked: the keys that no successor has got, however long it asked.
    """

    def __init__(
        self, cycles: Sequence[Cycle], calls: Calls, ttl_s: float, delay_s: float, wanted: str, late_s: float = 0.0
    ) -> None:
        self._is_named = any(cycle.state is State.FINISHED for cycle in cycles)
        super().__init__(cycles, ttl_s, delay_s, 2, is_shared=self._is_named and not calls.blocks, wanted=wanted)
        self.blocked: list[str] = []
        self._calls = calls
        self._late_s = late_s
        self._keys = (f"{PREFIX}{number}" for number in itertools.count(1))

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return all cycles as one phase, because they have no key in common. The longest ones begin first."""
        calls = self._calls
        scripts: list[Script] = []
        if questions := [f for state, f in self.cycles if state is State.LONG_EXPIRED]:
            scripts.append(partial(self._oversleep, questions))
        late_state = State.FINISHED if self._is_named else State.TAKEN
        if self.expires and calls.renewal and calls.is_contended and self.plays(late_state, calls.renewal):
            scripts.append(self._outwait)
        for cycle, at in self.moments():
            if cycle.state is not State.LONG_EXPIRED:
                scripts.append(partial(self._play, cycle, at))
        return [scripts]

    def _take_fresh_key(self, holder: Actor, ttl_s: float | None = None) -> Play[str | None]:
        key = next(self._keys)
        for call in self._calls.take(key):
            asked = replace(call, value={"ttl_s": ttl_s}) if ttl_s else call
            if (yield Do(holder, asked)) != "ok":
                return None
        return key

    def _play(self, cycle: Cycle, at: float | None, holder: Actor, successor: Actor) -> Play[bool]:
        """Bring a hold into the cycle's state, let its holder call, and probe what the call did."""
        state, f = cycle
        calls = self._calls
        if not (yield from self.lead_in(at)):
            return True
        asked_s = self.now_s
        key = yield from self._take_fresh_key(holder)
        if key is None:
            return False
        got_s = self.now_s
        yield from self.age(state, at, asked_s, got_s)

        call = Call(f, key, {State.RETAKEN: FORMER, State.FINISHED: AGAIN}.get(state))
        current = None
        if state is State.FINISHED:
            if (yield Do(holder, Call(calls.end, key), is_owners=True)) != "ok":
                return False
            if (yield Do(holder, call, is_owners=True)) is None:  # also while nobody else has the key
                return False
            current = yield from self._succeed(successor, key)
        elif state in (State.TAKEN, State.RETAKEN):
            yield Until(asked_s + 0.9 * self.ttl_s)
            current = yield from self._succeed(successor if state is State.TAKEN else holder, key)
            self.note_return(asked_s)

        outcome = None
        if f != NOTHING:
            outcome = yield Do(holder, call, is_owners=True)
            if outcome is None:  # an earlier error has replaced the holder's client
                return key in self.blocked or state is State.FINISHED
            if outcome != "ok" and state is State.HELD:
                return False
            if state is State.EXPIRED and f == calls.renewal:  # a refusal must not have renewed it
                yield Do(holder, call, is_owners=True)

        needs_successor = f == calls.end and calls.is_contended and not current and key not in self.blocked
        if needs_successor and not calls.blocks and (yield Do(successor, calls.take(key)[0])) == "ok":
            current = successor
        has_missed = self.has_missed(cycle, at, got_s)
        if needs_successor and not current:
            current = yield from self._succeed(successor, key)
        if f in (NOTHING, calls.renewal, calls.end) or outcome == "info":  # a mere check has no effect to probe
            yield from self._probe(key, current, asked_s)
        if calls.end and (current or f != calls.end) and state is not State.FINISHED:
            yield Do(current or holder, Call(calls.end, key), is_owners=True)
        if state is State.TAKEN and current and f not in (NOTHING, calls.end):
            yield from self._ask_when_free(holder, call)
        return not has_missed

    def _oversleep(self, fs: Sequence[str], *holders: Actor) -> Play[bool]:
        """Let each actor leave a hold alone until it must have expired, and then ask about it with one of `fs`.

        Nobody else asks meanwhile, because a service may notice the expiry only when another client wants the key.
        """
        questions = []
        for f, holder in zip(itertools.cycle(fs), holders):
            key = (yield from self._take_fresh_key(holder, self._calls.brief_ttl_s)) or (
                yield from self._take_fresh_key(holder)
            )
            if key is None:
                return False
            if holder is holders[0]:  # a renewal may remove the expiry
                yield Do(holder, Call(self._calls.renewal, key), is_owners=True)
            ttl_s = min(self._calls.granted_s(key) or self.ttl_s, AWAITED_S)
            questions.append((holder, Call(f, key), self.now_s + ttl_s * (1 + CLOCKS_AGREE) + self._late_s + TICK_S))

        for holder, call, due_s in questions:
            yield Until(due_s)
            outcome = yield Do(holder, call, is_owners=True)
            if outcome is None:
                return False
            if outcome == "info":
                yield from self._probe(call.key, None, self.now_s)
        return True

    def _outwait(self, holder: Actor, successor: Actor) -> Play[bool]:
        """Let a former holder keep renewing while its successor is silent. The key must become free all the same."""
        calls = self._calls
        key = yield from self._take_fresh_key(holder)
        if key is None:
            return False
        if self._is_named:
            yield Do(holder, Call(calls.end, key), is_owners=True)
        else:
            yield Until(self.now_s + 0.9 * self.ttl_s)
        if not (yield from self._succeed(successor, key)):
            return True

        yield Do(successor, Call(calls.renewal, key), is_owners=True)  # a renewal may remove the expiry
        silent_until_s = self.now_s + self.ttl_s
        end_s = silent_until_s + self.patience_s + DECIDING_S
        requests = 0
        outcomes: list[EventType] = []
        while self.now_s < end_s and "ok" not in outcomes:
            yield Do(holder, Call(calls.renewal, key, AGAIN if self._is_named else None), is_owners=True)
            if self.now_s > silent_until_s and len(outcomes) == requests:
                requests += 1
                yield Do(successor, self._patient_request(key), on_end=outcomes.append)
            yield Until(self.now_s + min(0.2 * self.ttl_s, 1.0), lambda: "ok" in outcomes)
        return True

    def _ask_when_free(self, holder: Actor, call: Call) -> Play[None]:
        """Repeat a former holder's call after its successor has gone. The second answer shows what the first did."""
        if not self._calls.end:
            yield Until(self.now_s + min(self.return_s, self.patience_s) + TICK_S)
        for _ in range(2):
            yield Do(holder, call, is_owners=True)

    def _patient_request(self, key: str) -> Call:
        (call,) = self._calls.take(key)
        return replace(call, lasts_s=2 * self.ttl_s) if self._calls.blocks else call

    def _succeed(self, actor: Actor, key: str) -> Play[Actor | None]:
        """Ask for a key until it is granted. Return the actor, or None if that did not happen."""
        begin_s = self.now_s
        while self._calls.is_contended and self.now_s < begin_s + self.patience_s + DECIDING_S:
            if (yield Do(actor, self._patient_request(key))) == "ok":
                return actor
            yield Until(self.now_s + self.ttl_s / 25 + (self.now_s - begin_s) / 100)
        if self._calls.is_contended:
            self.blocked.append(key)
        return None

    def _probe(self, key: str, current: Actor | None, asked_s: float) -> Play[None]:
        """Let a third client ask for a key, which its current holder keeps until the first hold's timers are over."""
        calls = self._calls
        begin_s = self.now_s
        pause_s = 0.3 * self.ttl_s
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
