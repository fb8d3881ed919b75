"""Semaphores and read-write locks: each anomaly beside its valid twin, and a search through all orders."""

import math

from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.checkers.locks.shared import READ, WRITE, AtMostHolders, ReadersOrWriter
from kingslayer.checkers.tasks.delivery import Succession
from tests.unit.checkers.histories import history
from tests.unit.checkers.test_function_checkers import REFUSALS, did, kinds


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
    """It ends the check with a remark, unless the owner is checked."""
    ops = hold(0, 0, 6), hold(1, 50, 54), hold(2, 51, 54), hold(3, 52, 54)
    assert kinds(AtMostHolders(2, 5, checks_owner=True), *ops) == ["too many holders"]
    verdict = AtMostHolders(2, 5).check(history(ops))
    assert (verdict.status, any("checks_owner=True" in each for each in verdict.reasons)) == ("unknown", True)


def test_a_semaphore_that_is_never_full_gets_a_remark():
    """Its limit was not tested."""
    turns = [hold(number % 3, 2 * number, 2 * number + 3) for number in range(6)]
    verdicts = [AtMostHolders(permits).check(history(turns)) for permits in (2, 3)]
    assert [(each.status, len(each.reasons)) for each in verdicts] == [("valid", 0), ("valid", 1)]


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
    shared, first, last = Succession(10, expires=False, is_shared=True), hold(0, 0, 1, READ), hold(1, 2, 3, READ)
    assert (kinds(shared, first, last, *REFUSALS), kinds(shared, first[0], last, *REFUSALS)) == (["stuck"], [])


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
@settings(max_examples=150, deadline=None)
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
