"""Life cycles are counted from the history: fixed cases, and a replay of drawn ones."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.checkers.leases.holds import LOCKS, holds
from kingslayer.checkers.life_cycles import (
    NOTHING,
    PREFIX,
    Cycle,
    LifeCycles,
    State,
    cycles_of,
    is_of_cycle,
    late_calls,
    played,
)
from kingslayer.history.op import AGAIN, FORMER
from tests.checkers.histories import NEVER, Did, fault, history

TTL_S = 10


def take(process, at):
    return Did("try_acquire", "l", {}, "ok", {"token": None, "ttl_s": TTL_S}, at, at + 0.1, process)


def call(f, at, *, held=False, process=0, mark=None):
    return Did(f, "l", mark, "ok", {"held": held}, at, at + 0.1, process)


def lives(events):
    return [hold for same in holds(events, LOCKS).values() for hold in same]


def cycles_in(done):
    events = history(done)
    return played(events, lives(events))


def of_extend(*done):
    return [state for state, f in cycles_in([take(0, 0), *done]) if f == "extend"]


@pytest.mark.parametrize(
    ("done", "states"),
    [
        ([call("extend", 6)], [State.HELD]),
        ([call("extend", 8)], [State.EXPIRING]),
        ([call("extend", 11)], [State.EXPIRED]),
        ([call("extend", 6, held=True), call("extend", 11)], [State.HELD, State.HELD]),
        ([take(1, 11), call("extend", 12)], [State.TAKEN]),
        ([take(1, 12), call("extend", 11.95)], [State.EXPIRED]),
        ([take(0, 11), call("extend", 12, mark=FORMER)], [State.RETAKEN]),
        ([take(0, 11), call("extend", 12)], [State.HELD]),
        ([call("release", 1, held=True), take(1, 2), call("extend", 3, mark=AGAIN)], [State.FINISHED]),
        ([call("extend", 11)._replace(kind="info", error="status 500")], []),
        ([call("extend", 11)._replace(kind="info", error="status 500"), take(1, 12)], [State.EXPIRED]),
        ([call("extend", 1)._replace(kind="info", error="status 500"), take(1, 12)], []),
        ([call("extend", 11)._replace(kind="fail", error="no connection: refused")], []),
    ],
)
def test_a_call_finds_its_hold_in_one_state(done, states):
    """Process 0 has the lock from 0 s on."""
    assert of_extend(*done) == states


@pytest.mark.parametrize(
    ("expires", "has_successors", "is_named", "states"),
    [
        (False, True, False, [State.HELD]),
        (False, True, True, [State.HELD, State.FINISHED]),
        (True, False, True, [State.HELD, State.FINISHED, State.EXPIRING, State.EXPIRED]),
        (True, True, False, [State.TAKEN, State.TAKEN, State.HELD, State.EXPIRING, State.EXPIRED]),
        (True, True, True, [State.TAKEN, *set(State) - {State.LONG_EXPIRED}]),
    ],
)
def test_the_service_decides_which_states_there_are(expires, has_successors, is_named, states):
    """A hold that another client takes has one more cycle: its holder does nothing."""
    cycles = cycles_of(["release"], expires=expires, has_successors=has_successors, named=["release"] * is_named)
    assert sorted(each.state for each in cycles) == sorted(states)


def test_the_verdict_names_what_occurred(wording):
    """Each state is a check with its counts."""
    cycles = cycles_of(["extend", "release"], expires=True, has_successors=True, named=[])
    done = [take(0, 0), call("extend", 1), call("extend", 2), call("release", 3), take(1, 11), call("extend", 12)]
    verdict = LifeCycles(cycles, lives).check(history(done))
    assert [check.counts for check in verdict.checks] == [{"extend": 2, "release": 1}, {NOTHING: 1, "extend": 1}, {}]
    wording(verdict.proved[0], 4, 9)
    wording(verdict.checks[-1].why, "release")
    empty = LifeCycles(cycles, lives).check(history([take(0, 0)]))
    assert empty.proved == ()
    wording(empty.checks[-1].why, "held", "expired")


def test_a_note_says_when_holds_come_back_late(wording):
    """The quickest return counts, and a hold that was renewed or released does not."""

    def notes(*done):
        return LifeCycles([], lives).check(history([take(0, 0), *done])).reasons

    (note,) = notes(take(1, 30), take(2, 70))
    wording(note, "30.1", 10)
    assert notes(call("release", 1, held=True), take(1, 2), take(2, 32)) == (note,)
    brief = take(1, 15)._replace(answer={"token": None, "ttl_s": 1})
    assert notes(brief, take(2, 20)) == ()
    assert notes(take(1, 30), take(2, 45)) == notes(call("extend", 9, held=True), take(1, 30)) == ()


def test_a_missing_cycle_withholds_the_verdict_only_where_it_is_required():
    """A life cycle is required only in a run without faults, and for states that an event shows."""
    cycles = cycles_of(["release"], expires=True, has_successors=False, named=[])
    held, expired = [take(0, 0), call("release", 1)], [take(1, 2), call("release", 20, process=1)]
    required = LifeCycles(cycles, lives, is_required=True)
    assert required.check(history([held])).status == "unknown"
    for checker, done in ((LifeCycles(cycles, lives), []), (required, fault("kill", 3, 4)), (required, expired)):
        verdict = checker.check(history([held, done]))
        assert (verdict.status, verdict.checks[-1].result) == ("valid", "not checked")


@given(
    st.lists(st.tuples(st.sampled_from(["take", "extend", "release"]), st.integers(0, 2), st.sampled_from([1, 4, 8])))
)
def test_the_counts_agree_with_a_replay(steps):
    """The replay keeps the state of each client's last hold, while the checker looks back from each call."""
    done, wanted, now, last, newest = [], Counter(), 0, {}, None
    for f, process, pause in steps:
        now += pause + 0.001
        if f == "take":
            wanted[Cycle(State.TAKEN, NOTHING)] += newest not in (None, process) and not last[newest]["is_over"]
            last[process], newest = {"since": now, "is_over": False}, process
            done.append(take(process, now))
        elif hold := last.get(process):
            age = now - hold["since"]
            by_age = State.EXPIRED if age > TTL_S + 0.1 else State.EXPIRING if age > 0.7 * TTL_S else State.HELD
            state = State.FINISHED if hold["is_over"] else by_age if newest == process else State.TAKEN
            is_held = state in (State.HELD, State.EXPIRING)
            wanted[Cycle(state, f)] += 1
            hold |= {} if not is_held else {"since": now} if f == "extend" else {"is_over": True}
            done.append(call(f, now, held=is_held, process=process))
    assert Counter(cycles_in(done)) == +wanted


@pytest.mark.parametrize(("at", "states"), [(114, [State.EXPIRED]), (116, [State.LONG_EXPIRED, State.EXPIRED])])
def test_a_long_expiry_counts_from_the_grant(at, states):
    events = history([take(0, 100), call("extend", at)])
    assert [cycle.state for cycle in played(events, lives(events), late_ns=5e9)] == states


@pytest.mark.parametrize(
    ("done", "late"),
    [
        ([call("extend", 109)], []),
        ([call("extend", 109.95)], [(State.EXPIRED, False)]),
        ([call("extend", 106, held=True), call("extend", 111)], []),
        ([call("extend", 111)._replace(end=NEVER)], [(State.EXPIRED, False)]),
        ([call("extend", 111)._replace(kind="fail", error="no connection: refused")], []),
        ([call("extend", 111), take(1, 112)], [(State.EXPIRED, False)]),
        ([call("extend", 111.95), take(1, 112)], [(State.EXPIRED, False), (State.TAKEN, False)]),
        ([take(1, 111), call("extend", 112)], [(State.TAKEN, False)]),
        ([take(1, 101), call("extend", 102)], [(State.TAKEN, True)]),
        ([call("release", 101, held=True), call("extend", 102)], [(State.FINISHED, False)]),
    ],
)
def test_a_call_is_late_if_it_may_have_arrived_after_the_end(done, late):
    """Process 0 has the lock from 100 s on."""
    assert [(each.state, each.is_timely) for each in late_calls(lives(history([take(0, 100), *done])))] == late


def test_only_a_name_with_the_prefix_belongs_to_a_cycle():
    assert [*map(is_of_cycle, (f"{PREFIX}-1", "l", 7, None))] == [True, False, False, False]


@pytest.mark.parametrize(
    ("done", "is_taken"),
    [([take(1, 11)], True), ([take(0, 11)], False), ([call("release", 1, held=True), take(1, 11)], False)],
)
def test_a_takeover_needs_a_silent_holder_and_another_client(done, is_taken):
    assert (Cycle(State.TAKEN, NOTHING) in cycles_in([take(0, 0), *done])) == is_taken
