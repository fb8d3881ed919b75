"""Plays the life cycles of locks, leaderships and leases: each operation of a holder, in each state of its hold.

Each one gets a fresh key. Afterwards the current holder and a third client probe the key until the old timers must
have fired. No event shows when a server notices an expiry, so the times before a hold comes back are swept.

A *hold* is one grant of a key. An abandoned hold *comes back* when the service grants its key to a *successor*. A
*sweep* repeats a life cycle at several offsets from that moment. A service has *named* grants if each request says
which grant it is about.

The scripts are those of stage.py: a yielded `Request` evaluates to its outcome ("ok", "fail", or "info" for unknown),
or to None if it was not sent, as when an error has replaced the client that had the grant. `f` is the name of an
operation. AGAIN marks a call about a grant that its client has ended. FORMER marks one about the grant before its
current one.

A `Cycle` is a state and an operation; NOTHING stands for a silent holder. The state TAKEN means that a successor has
the key, RETAKEN that the same client has got it anew, and FINISHED that the holder has released it. The *usual load* is
the workload's random operations, which go on beside the scripts.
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
from kingslayer.workloads.stage import (
    AWAITED,
    ONLY_CYCLE,
    RACES,
    TICK_S,
    Actor,
    Play,
    Played,
    Request,
    Script,
    Stage,
    Until,
)

USUAL_S: Final = 5.0
"""Unless a run is about the life cycles, all its clients keep the usual load for so long."""
DECIDING_S: Final = 6.0
"""Scripts ask this much longer than a key may be withheld: the specification's grace period, and a few refusals."""
SWEEP: Final = (-0.6, -0.3, -0.1, 0.2)
"""When the holder of an expired hold acts, in times to live after the moment at which an abandoned one comes back."""
_VARIANT_OF: Final = {State.LONG_EXPIRED: State.EXPIRED, State.RETAKEN: State.TAKEN}
"""The states that the option `only_cycle` cannot name. Each is played together with the state that it maps to."""

EXPIRING_TTLS: Final = 0.8
"""The age, in times to live, at which a hold is about to expire, but a request still arrives in time."""
CONTENDED_TTLS: Final = 0.9
"""The age at which a successor begins to ask. It is below 1, so that a grant that comes too early shows."""
EXPIRED_TTLS: Final = 1.1
"""The age at which a hold has expired, with a margin for the server's clock."""
_PATIENCE_TTLS: Final = 3
"""Scripts wait this long for a hold to come back, plus the lock delay: its time to live, and two more of grace."""
_PROBE_PAUSE_TTLS: Final = 0.3
"""The pause between two probes. A holder that renews at every other probe stays well within its time to live."""
_PROBE_PAUSES_MIN: Final = 3
"""A key is probed for nearly a whole time to live at least."""

_MARKS: Final = {State.RETAKEN: FORMER, State.FINISHED: AGAIN}


class Moment(NamedTuple):
    """A life cycle to play, and its offset from SWEEP; None if it is not part of the sweep."""

    cycle: Cycle
    offset: float | None


class TimedStage(Stage, ABC):
    """A stage whose scripts take their times from the service.

    Args:
        delay_s: how long a script waits for an expired hold to come back.
        wanted: the option `cycles`. "some" plays what fits into the run, "all" requires each life cycle, and "races"
            plays concurrent requests instead.

    Attributes:
        only: the one life cycle to play, if not all.
        return_s: the shortest time from the request for a hold that was abandoned to its successor's grant.
    """

    def __init__(
        self, cycles: Sequence[Cycle], ttl_s: float, delay_s: float, roles: int, *, is_shared: bool, wanted: str
    ) -> None:
        # With "all" or "races", the run waits for the scripts, so they begin at once.
        after_s = 0 if wanted in AWAITED else USUAL_S
        # A script with one role gets its successors from the usual load, which then needs more clients.
        share = 0.25 if roles > 1 else 0.5
        super().__init__(
            roles, is_shared=is_shared, usual_share=share, after_s=after_s, patience_s=_PATIENCE_TTLS * ttl_s + delay_s
        )
        self.cycles = cycles
        self._wanted = wanted
        self._required = cycles
        self.only: Cycle | None = None
        self._missed: list[Moment] = []
        self.expires = any(cycle.state is State.EXPIRED for cycle in cycles)
        # If no script waits for an expiry, the time to live only sets the length of pauses.
        self.ttl_s = ttl_s if self.expires else min(ttl_s, 1.0)
        # Infinity means "not measured yet". Without successors nothing can measure it, so the TTL stands in.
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
        if self.return_s > USUAL_S:
            return f"an abandoned hold comes back after {self.return_s:.0f} s"
        return ""

    def moments(self) -> list[Moment]:
        """Return each cycle, and those of expired holds again for each time of the sweep."""
        swept = [Moment(cycle, offset) for offset in SWEEP for cycle in self.cycles if cycle.state is State.EXPIRED]
        return [Moment(cycle, None) for cycle in self.cycles] + swept

    def stagger(self, offset: float | None) -> Play[None]:
        """Start a hold later, so that `return_s` has been measured on another hold before this one needs it.

        Only a negative offset needs that: its call is due before its own hold comes back.
        """
        if offset is None or offset >= 0:
            return
        if self.return_s == math.inf:
            yield Until(self.now_s - offset * self.ttl_s)

    def is_before_expiry(self, offset: float | None) -> bool:
        """Return whether a hold is still valid at an offset of the sweep, so that the offset tests nothing new."""
        return offset is not None and self.return_s + offset * self.ttl_s <= self.ttl_s

    def age(self, state: State, offset: float | None, asked_s: float, granted_s: float) -> Play[None]:
        """Wait until a hold that was asked for and granted at these times is about to expire, or has expired.

        The server's timer started between the two times. So the earlier one counts for a call that must be in time, and
        the later one for a call that must be too late. Other states need no wait.
        """
        if state is State.EXPIRING:
            yield Until(asked_s + EXPIRING_TTLS * self.ttl_s)
        elif state is State.EXPIRED and offset is None:
            yield Until(granted_s + EXPIRED_TTLS * self.ttl_s)
        elif offset is not None:
            # The offset counts from `return_s`, so first wait until another script has measured that.
            yield Until(granted_s + self.patience_s, lambda: self.return_s < math.inf)
            yield Until(granted_s + min(self.return_s + offset * self.ttl_s, self.patience_s))

    def note_if_missed(self, moment: Moment, granted_s: float) -> bool:
        """Return whether a call that was due well before its hold came back was too late, for the first time.

        A stall may have delayed it, so each such moment gets one more attempt.
        """
        # Only the first two offsets count. The others are so close to the return that they may fall on either side.
        was_due_early = moment.offset is not None and moment.offset <= SWEEP[1]
        is_late = was_due_early and self.now_s > granted_s + self.return_s
        if not is_late or moment in self._missed:
            return False
        self._missed.append(moment)
        return True

    def note_ttl(self, ttl_s: float) -> None:
        """Follow a service that has granted a longer time to live than was asked for, and has no successors.

        A TTL above AWAITED_S is ignored, because no run waits that long.
        """
        if self.expires and self.ttl_s < ttl_s <= AWAITED_S:
            self.ttl_s = ttl_s
            self.return_s = ttl_s
            self.patience_s = _PATIENCE_TTLS * ttl_s

    def note_return(self, asked_s: float) -> None:
        """Note that the hold that was asked for at this time has come back, or that clients have given it up.

        The shortest time counts, since a slow poll or a stall only adds to it. But it is never less than the TTL.
        """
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


class _Trial(NamedTuple):
    """The call that a life cycle tests, its outcome, and when its hold was asked for and granted."""

    moment: Moment
    call: Call
    outcome: EventType | None
    asked_s: float
    granted_s: float


class HoldCycles(TimedStage):
    """The life cycles of locks, leaderships or leases.

    Args:
        late_s: a hold has certainly expired this long after its time to live.

    Attributes:
        blocked: the keys that no successor has got, however long it asked.
    """

    def __init__(
        self, cycles: Sequence[Cycle], calls: Calls, ttl_s: float, delay_s: float, wanted: str, late_s: float = 0.0
    ) -> None:
        # Only services with named grants have cycles after a release. A client of such a service can act in several
        # scripts at once, unless its requests block. The two roles are the holder and its successor.
        self._is_named = any(cycle.state is State.FINISHED for cycle in cycles)
        super().__init__(cycles, ttl_s, delay_s, roles=2, is_shared=self._is_named and not calls.blocks, wanted=wanted)
        self.blocked: list[str] = []
        self._calls = calls
        self._late_s = late_s
        self._keys = (f"{PREFIX}{number}" for number in itertools.count(1))

    def phases(self) -> Sequence[Sequence[Script]]:
        """Return all cycles as one phase, because they have no key in common. The longest ones begin first."""
        calls = self._calls
        scripts: list[Script] = []
        if questions := [f for state, f in self.cycles if state is State.LONG_EXPIRED]:
            scripts.append(partial(self._ask_long_after_expiry, questions))
        # This is the state in which `_renew_as_former_holder` sends its renewals.
        late_state = State.FINISHED if self._is_named else State.TAKEN
        can_renew_late = self.expires and calls.renewal and calls.is_contended
        if can_renew_late and self.plays(late_state, calls.renewal):
            scripts.append(self._renew_as_former_holder)
        for cycle, offset in self.moments():
            if cycle.state is not State.LONG_EXPIRED:
                scripts.append(partial(self._play, cycle, offset))
        return [scripts]

    def _take_fresh_key(self, holder: Actor, ttl_s: float | None = None) -> Play[str | None]:
        """Take a key that nobody has used, and return it; None if that failed. `ttl_s` overrides the time to live."""
        key = next(self._keys)
        for call in self._calls.take(key):
            asked = replace(call, value={"ttl_s": ttl_s}) if ttl_s else call
            if (yield Request(holder, asked)) != "ok":
                return None
        return key

    def _play(self, cycle: Cycle, offset: float | None, holder: Actor, successor: Actor) -> Play[Played]:
        """Bring a hold into the cycle's state, let its holder call, and probe what the call did."""
        state, f = cycle
        yield from self.stagger(offset)
        if self.is_before_expiry(offset):
            return Played.DONE

        asked_s = self.now_s
        key = yield from self._take_fresh_key(holder)
        if key is None:
            return Played.TRY_AGAIN
        granted_s = self.now_s
        yield from self.age(state, offset, asked_s, granted_s)

        call = Call(f, key, _MARKS.get(state))
        new_holder = None
        if state is State.FINISHED:
            if (yield Request(holder, Call(self._calls.end, key), needs_grant=True)) != "ok":
                return Played.TRY_AGAIN
            # Send the call once while the key is free. It is sent again below, when the successor has the key.
            if (yield Request(holder, call, needs_grant=True)) is None:
                return Played.TRY_AGAIN
            new_holder = yield from self._await_grant(successor, key)
        elif state in (State.TAKEN, State.RETAKEN):
            yield Until(asked_s + CONTENDED_TTLS * self.ttl_s)
            new_holder = yield from self._await_grant(successor if state is State.TAKEN else holder, key)
            self.note_return(asked_s)

        outcome = None
        if f != NOTHING:
            outcome = yield Request(holder, call, needs_grant=True)
            if outcome is None:
                # An error has replaced the holder's client. Another attempt is of no use if the service does not free
                # the key, or if the call was already sent above.
                is_settled = key in self.blocked or state is State.FINISHED
                return Played.DONE if is_settled else Played.TRY_AGAIN
            # Each operation must be seen to work for a rightful holder, and one error may be bad luck.
            if outcome != "ok" and state is State.HELD:
                return Played.TRY_AGAIN
            if state is State.EXPIRED and f == self._calls.renewal:
                # A second renewal shows whether the first one has revived the hold although it was refused.
                yield Request(holder, call, needs_grant=True)

        trial = _Trial(Moment(cycle, offset), call, outcome, asked_s, granted_s)
        return (yield from self._observe_effect(trial, holder, successor, new_holder))

    def _observe_effect(self, trial: _Trial, holder: Actor, successor: Actor, new_holder: Actor | None) -> Play[Played]:
        """Make the effect of a holder's call visible to the checkers, and then give the key back.

        Args:
            new_holder: the actor that has got the key since the first grant, if any.
        """
        calls = self._calls
        state, f = trial.moment.cycle
        key = trial.call.key

        # Only the next grant shows that a release has freed the key. The first request is the one that must be on
        # time; the wait that may follow does not count as a delay of the sweep.
        is_release = f == calls.end
        needs_successor = is_release and calls.is_contended and not new_holder and key not in self.blocked
        if needs_successor and not calls.blocks:
            outcome = yield Request(successor, calls.take(key)[0])
            if outcome == "ok":
                new_holder = successor
        has_missed = self.note_if_missed(trial.moment, trial.granted_s)
        if needs_successor and not new_holder:
            new_holder = yield from self._await_grant(successor, key)

        # A mere check that was answered has no effect to probe.
        if f in (NOTHING, calls.renewal, calls.end) or trial.outcome == "info":
            yield from self._probe(key, new_holder, trial.asked_s)

        may_be_held = new_holder is not None or not is_release
        if calls.end and may_be_held and state is not State.FINISHED:
            yield Request(new_holder or holder, Call(calls.end, key), needs_grant=True)

        was_replaced = state is State.TAKEN and new_holder is not None
        if was_replaced and f not in (NOTHING, calls.end):
            yield from self._ask_when_free(holder, trial.call)
        return Played.TRY_AGAIN if has_missed else Played.DONE

    def _ask_long_after_expiry(self, fs: Sequence[str], *holders: Actor) -> Play[Played]:
        """Let each actor leave a hold alone until it must have expired, and then ask about it with one of `fs`.

        Nobody else asks meanwhile, because a service may notice the expiry only when another client wants the key.
        """
        questions = []
        for f, holder in zip(itertools.cycle(fs), holders):
            key = yield from self._take_fresh_key(holder, self._calls.brief_ttl_s)
            if key is None:  # a brief time to live saves time, but the service may refuse it
                key = yield from self._take_fresh_key(holder)
            if key is None:
                return Played.TRY_AGAIN
            if holder is holders[0]:  # one actor renews first, because a faulty renewal may remove the expiry
                yield Request(holder, Call(self._calls.renewal, key), needs_grant=True)
            # Wait for the granted TTL, the drift of the server's clock (CLOCKS_AGREE), and the grace period.
            ttl_s = min(self._calls.granted_s(key) or self.ttl_s, AWAITED_S)
            due_s = self.now_s + ttl_s * (1 + CLOCKS_AGREE) + self._late_s + TICK_S
            questions.append((holder, Call(f, key), due_s))

        for holder, call, due_s in questions:
            yield Until(due_s)
            outcome = yield Request(holder, call, needs_grant=True)
            if outcome is None:
                return Played.TRY_AGAIN
            if outcome == "info":  # without an answer, only another client can show what the call did
                yield from self._probe(call.key, None, self.now_s)
        return Played.DONE

    def _renew_as_former_holder(self, holder: Actor, successor: Actor) -> Play[Played]:
        """Let a former holder keep renewing while its successor is silent. The key must become free all the same."""
        calls = self._calls
        key = yield from self._take_fresh_key(holder)
        if key is None:
            return Played.TRY_AGAIN

        # Make the holder a former one. A release is quicker than an expiry, but only a named grant can be renewed after
        # it.
        if self._is_named:
            yield Request(holder, Call(calls.end, key), needs_grant=True)
        else:
            yield Until(self.now_s + CONTENDED_TTLS * self.ttl_s)
        if not (yield from self._await_grant(successor, key)):
            return Played.DONE

        # The successor renews once, because a faulty renewal may remove the expiry.
        yield Request(successor, Call(calls.renewal, key), needs_grant=True)
        silent_until_s = self.now_s + self.ttl_s
        end_s = silent_until_s + self.patience_s + DECIDING_S
        requests = 0
        outcomes: list[EventType] = []
        while self.now_s < end_s and "ok" not in outcomes:
            yield Request(holder, Call(calls.renewal, key, AGAIN if self._is_named else None), needs_grant=True)
            # Once its own hold has expired, the successor asks for the key, one request at a time. The script does not
            # wait for the answer, so that the renewals go on.
            if self.now_s > silent_until_s and len(outcomes) == requests:
                requests += 1
                yield Request(successor, self._patient_request(key), on_end=outcomes.append)
            yield Until(self.now_s + min(0.2 * self.ttl_s, 1.0), lambda: "ok" in outcomes)
        return Played.DONE

    def _ask_when_free(self, holder: Actor, call: Call) -> Play[None]:
        """Repeat a former holder's call after its successor has gone. The second answer shows what the first did."""
        # Without a release, the successor is gone only when its own hold has expired.
        if not self._calls.end:
            yield Until(self.now_s + min(self.return_s, self.patience_s) + TICK_S)
        for _ in range(2):
            yield Request(holder, call, needs_grant=True)

    def _patient_request(self, key: str) -> Call:
        """Return a request for a key. If it may block, its timeout is long enough for the present hold to expire."""
        (call,) = self._calls.take(key)
        return replace(call, lasts_s=2 * self.ttl_s) if self._calls.blocks else call

    def _await_grant(self, actor: Actor, key: str) -> Play[Actor | None]:
        """Ask for a key until it is granted. Return the actor, or None if that did not happen.

        Plain leases have no successors, so nothing is sent for them.
        """
        if not self._calls.is_contended:
            return None

        begin_s = self.now_s
        while self.now_s < begin_s + self.patience_s + DECIDING_S:
            if (yield Request(actor, self._patient_request(key))) == "ok":
                return actor
            # Ask often, because this measures `return_s`. Slow down, so that a long lock delay causes no flood.
            waited_s = self.now_s - begin_s
            yield Until(self.now_s + self.ttl_s / 25 + waited_s / 100)
        self.blocked.append(key)
        return None

    def _probe(self, key: str, new_holder: Actor | None, asked_s: float) -> Play[None]:
        """Let a third client keep asking for a key, so that a wrong release or renewal shows.

        A timer of the first hold, which was asked for at `asked_s`, may wrongly end the new one. So the new holder
        renews until those timers must have fired.
        """
        begin_s = self.now_s
        pause_s = _PROBE_PAUSE_TTLS * self.ttl_s
        is_renewed = new_holder is not None and bool(self._calls.renewal)
        for turn in itertools.count():
            yield from self._ask_as_outsider(key, pause_s)
            # After a renewal that failed, the new hold may rightly expire, and further probes would prove nothing.
            if is_renewed and turn % 2 == 0:
                outcome = yield Request(new_holder, Call(self._calls.renewal, key), needs_grant=True)
                if outcome != "ok":
                    return

            end_s = begin_s + _PROBE_PAUSES_MIN * pause_s
            if is_renewed:
                end_s = max(end_s, asked_s + min(self.return_s, self.patience_s) + pause_s)
            if self.now_s >= end_s:
                return
            yield Until(begin_s + (turn + 1) * pause_s)

    def _ask_as_outsider(self, key: str, within_s: float) -> Play[None]:
        """Let any other client look who has a key, and try to take it. Skip a call if nobody is free in time."""
        probes = [Call(f, key) for f in self._calls.looks]
        if self._calls.is_contended:
            probes += self._calls.take(key)
        for call in probes:
            outcome = yield Request(None, call, before_s=self.now_s + within_s)
            if outcome == "ok" and call.f not in self._calls.looks:
                return
