"""Semaphores and read-write locks: each anomaly beside its valid twin, and a search through all orders."""

import math

from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.addons.libraries.checkers.delivery import NextHolder
from kingslayer.addons.libraries.checkers.permits import AllPermits
from kingslayer.addons.libraries.checkers.shared import READ, WRITE, AtMostHolders, ReadersOrWriter
from tests.addons.libraries.test_function_checkers import REFUSALS, did, gone, kinds
from tests.checkers.histories import fault, history, outage
from tests.seeds import examples


def hold(process, begin, end, mode=None):
    """Return a grant and its release."""
    ops = did(process, "acquire", begin, begin + 0.1)._replace(value=mode), did(process, "release", end, end + 0.1)
    return [each._replace(node=f"w{process}") for each in ops]


def test_one_holder_too_many(wording):
    """The third grant is an anomaly unless a permit may have been given back, or may have expired."""
    two = hold(0, 0, 9), hold(1, 1, 5)
    (found,) = AtMostHolders(2).check(history([*two, hold(2, 3, 4)])).anomalies
    assert found.kind == "too many holders"
    wording(found.summary, "w0", "w1", "w2", 2)
    assert kinds(AtMostHolders(2), *two, hold(2, 5, 6)) == kinds(AtMostHolders(3), *two, hold(2, 3, 4)) == []
    assert kinds(AtMostHolders(2, 3, checks_owner=True), *two, hold(2, 3, 4)) == []


def test_a_late_release_may_add_a_permit_for_good():
    """A late release ends the check with a remark, unless the owner is checked."""
    ops = hold(0, 0, 6), hold(1, 50, 54), hold(2, 51, 54), hold(3, 52, 54)
    assert kinds(AtMostHolders(2, 5, checks_owner=True), *ops) == ["too many holders"]
    verdict = AtMostHolders(2, 5).check(history(ops))
    assert (verdict.status, any("checks_owner=True" in each for each in verdict.reasons)) == ("unknown", True)


def test_a_semaphore_that_is_never_full_has_missed_a_situation():
    """Its limit was not tested."""
    turns = [hold(number % 3, 2 * number, 2 * number + 3) for number in range(6)]
    verdicts = [AtMostHolders(permits).check(history(turns)) for permits in (2, 3)]
    assert [each.situations["grants_of_the_last_permit"] for each in verdicts] == [5, 0]


def test_a_writer_is_alone(wording):
    """Only readers may share the lock."""
    for first, second in ((READ, WRITE), (WRITE, READ), (WRITE, WRITE)):
        (found,) = ReadersOrWriter().check(history([hold(0, 0, 5, first), hold(1, 1, 2, second)])).anomalies
        assert (found.kind, kinds(ReadersOrWriter(), hold(0, 0, 5, first), hold(1, 5, 6, second))) == (
            "writer not alone",
            [],
        )
    wording(found.summary, "w0", "w1")
    assert kinds(ReadersOrWriter(), hold(0, 0, 5, READ), hold(1, 1, 2, READ)) == []


def test_readers_and_writers_need_their_turns():
    """Readers alone are no evidence."""
    readers = [hold(number % 3, 2 * number, 2 * number + 3, READ) for number in range(6)]
    writers = [hold(number % 2, 20 + 2 * number, 21 + 2 * number, WRITE) for number in range(5)]
    assert [ReadersOrWriter().check(history(ops)).status for ops in (readers, readers + writers)] == [
        "unknown",
        "valid",
    ]


def test_a_shared_lock_is_stuck_only_if_all_have_given_it_back():
    """A reader that was killed may keep the writers out."""
    shared, first, last = NextHolder(10, expires=False, is_shared=True), hold(0, 0, 1, READ), hold(1, 2, 3, READ)
    assert (kinds(shared, first, last, *REFUSALS), kinds(shared, first[0], last, *REFUSALS)) == (["stuck"], [])


def refused(slot, at):
    """Return a refused request."""
    return did(slot, "acquire", at, at + 0.1, "fail")._replace(node=f"w{slot}", answer=None)


LASTING, EXPIRING = (AllPermits(2, NextHolder(10, expires, is_shared=True)) for expires in (False, True))
ONE_OF_TWO = [hold(1, 9, 30), *(refused(2 + at % 2, at) for at in range(10, 22))]
"""One worker holds a permit, and two others are refused in turn."""


def test_a_lost_permit(wording):
    """A permit is not lost if the semaphore is full, fills up later, or was asked too briefly after the heal."""
    (found,) = LASTING.check(history(ONE_OF_TWO)).anomalies
    assert found.kind == "stuck"
    wording(found.summary, 2, 12, 1)
    for twin in (hold(0, 8, 30), hold(0, 25, 26), fault("reset", 1, 15), outage(14, 15)):
        verdict = LASTING.check(history([*ONE_OF_TWO, twin]))
        assert (verdict.status, verdict.anomalies) == ("valid", ())


def test_refusals_that_prove_no_loss_get_a_remark():
    """They may have lost a race, or the permit may be reserved for a worker that has not asked again."""
    races = [refused(4, at + 0.05) for at in range(10, 22)]
    for twin in (races, refused(4, 5)):
        verdict = LASTING.check(history([*ONE_OF_TWO, twin]))
        assert (verdict.status, [check.required for check in verdict.checks]) == ("valid", [False])


def test_a_semaphore_that_is_never_full_again_is_undecided():
    """Its workers have shown that they can fill it, so a permit may be lost."""
    assert LASTING.check(history([hold(5, 0, 1), hold(6, 0, 1), *ONE_OF_TWO, refused(4, 5)])).status == "unknown"


def test_a_permit_in_doubt_is_lost_only_if_it_must_expire():
    """A worker died with it, or had a call of unknown outcome and is gone."""
    grant, release = hold(0, 0, 1)
    for ops in ([grant], [grant._replace(kind="info")], [grant, release._replace(kind="info")]):
        assert kinds(EXPIRING, *ONE_OF_TWO, ops, gone("w0", 2, 2)) == ["stuck"]
        assert kinds(EXPIRING, *ONE_OF_TWO, ops, gone("w0", 2, 15)) == []
        assert LASTING.check(history([*ONE_OF_TWO, ops, gone("w0", 2, 2), fault("reset", 0, 3)])).status == "unknown"


OUTCOMES = st.sampled_from(["ok", "ok", "fail", "info"])


@given(st.lists(st.tuples(OUTCOMES, OUTCOMES), max_size=4), st.integers(0, 3), st.integers(2, 3))
@settings(max_examples=examples(100), deadline=None)
def test_permits_agree_with_a_search(turns, holders, permits):
    """A permit is lost only if one is free whatever the calls did; and always then, if all of them were clear."""
    ops, taken = [hold(10 + number, 9 + number / 5, 30) for number in range(holders)], {holders}
    for process, (got, given_back) in enumerate(turns):
        grant, release = hold(process, 2 * process, 2 * process + 1)
        ops += [grant._replace(kind=got), *[release._replace(kind=given_back)] * (got == "ok")]
        ops.append(gone(f"w{process}", 2 * process + 1.5, 2 * process + 1.5))
        left = {"ok": {"ok": [0], "fail": [1], "info": [0, 1]}[given_back], "fail": [0], "info": [0, 1]}[got]
        taken = {count + more for count in taken for more in left}
    ops += [fault("reset", 0, 8), *(refused(20, at) for at in range(10, 22))]
    if kinds(AllPermits(permits, LASTING.succession), *ops):
        assert max(taken) < permits
    else:
        assert max(taken) >= permits or taken != {holders}


def explained(left, fits, timeout, now=0, held=frozenset()):
    """Return whether a correct lock can do these operations in some order. `fits` says which holders it allows."""
    for op in left:
        if op.f == "release":
            if any(other.process == op.process for other in left - {op}):
                continue
            at = max(now, op.begin)
            if at <= op.end and explained(left - {op}, fits, timeout, at, {e for e in held if e.process != op.process}):
                return True
            continue
        alive = {each for each in held if op.end < each.begin + timeout}  # it waits for as long as it may
        for at in {max(now, op.begin), *(max(now, op.begin, each.begin + timeout) for each in {*held} - alive)}:
            holders = {each for each in held if at < each.begin + timeout} | {op}
            if at <= op.end and fits(holders) and explained(left - {op}, fits, timeout, at, holders):
                return True
    return not left


TIMES = st.lists(st.integers(0, 20), min_size=4, max_size=4, unique=True).map(sorted)


@given(
    st.lists(st.tuples(TIMES, st.booleans()), min_size=2, max_size=4), st.sampled_from([None, 4, 9]), st.integers(0, 2)
)
@settings(max_examples=examples(150), deadline=None)
def test_shared_locks_agree_with_a_search(turns, timeout, permits):
    """No order explains an anomaly; and without a timeout, every history without such an order has one."""
    ops = []
    for process, ((a, b, c, d), _) in enumerate(turns):
        ops += [did(process, "acquire", a, b), did(process, "release", c, d)]

    def fits(holders):
        return len(holders) <= max(1, permits) or (not permits and all(turns[each.process][1] for each in holders))

    checker = AtMostHolders(permits, timeout, True) if permits else ReadersOrWriter(timeout, True)
    drawn = [op._replace(value=READ if turns[op.process][1] else WRITE) for op in ops]
    if kinds(checker, *drawn):
        assert not explained(frozenset(ops), fits, timeout or math.inf)
    elif timeout is None:
        assert explained(frozenset(ops), fits, math.inf)
