"""The checkers of users' own functions: each anomaly beside its valid twin, and a search through all orders."""

from __future__ import annotations

import math

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import UNSET

from kingslayer.addons.libraries.checkers.belief import OneBeliever
from kingslayer.addons.libraries.checkers.delivery import Delivery, NextHolder
from kingslayer.addons.libraries.checkers.holders import OneHolder
from kingslayer.addons.libraries.checkers.outcomes import Outcomes
from kingslayer.history.op import OPEN_TIMED_OUT, TIMED_OUT
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, fault, history
from tests.seeds import examples


def did(process: int, f: str, begin: float, end: float, kind: str = "ok") -> Did:
    """Return an operation on the task t, the lock or the leadership."""
    key = "t" if f in ("submit", "complete", "fail", "die") else None
    return Did(f, key, None, kind, UNSET if kind == "fail" else "t" if f == "claim" else None, begin, end, process)


def kinds(checker: OneHolder | OneBeliever | Delivery | NextHolder, *ops: Did | list[Did]) -> list[str]:
    """Return the kinds of the anomalies."""
    return [anomaly.kind for anomaly in checker.check(history(ops)).anomalies]


@pytest.mark.parametrize(
    ("take", "give", "kind"),
    [("claim", "fail", "double claim"), ("acquire", "release", "double grant"), ("lead", "die", "two leaders at once")],
)
def test_a_second_holder(take: str, give: str, kind: str) -> None:
    """A second grant is an anomaly unless the first one may have been given back, or may have expired."""
    both = did(0, take, 0, 2), did(1, take, 3, 5)
    assert kinds(OneHolder(), *both, did(0, give, 6, 7)) == [kind]
    assert kinds(OneHolder(), *both, did(0, give, 4, 7, "info")) == []
    assert kinds(OneHolder(6), *both) == [kind]
    assert kinds(OneHolder(5), *both) == []


def test_a_claim_after_the_completion() -> None:
    """Only a completion that was acknowledged in time forbids further claims."""
    both = did(0, "claim", 0, 1), did(1, "claim", 8, 9)
    assert kinds(OneHolder(4), *both, did(0, "complete", 2, 3)) == ["claimed after its completion"]
    assert kinds(OneHolder(4), *both, did(0, "complete", 2, 5)) == []
    assert kinds(OneHolder(), *both, did(0, "complete", 2, 3, "info")) == []
    assert kinds(OneHolder(), *both, did(0, "complete", 2, 3, "fail")) == []


def test_late_releases_count_only_if_the_owner_is_checked() -> None:
    """A late release may free the second holder's lock, whose punctual release then frees the third one's."""
    ops = [did(0, "acquire", 0, 1), did(1, "acquire", 21, 22), did(0, "release", 23, 24), did(2, "acquire", 25, 26)]
    ops += [did(1, "release", 27, 28), did(3, "acquire", 29, 30)]
    assert kinds(OneHolder(20, checks_owner=True), *ops) == ["double grant"]
    assert kinds(OneHolder(20), *ops) == []
    assert kinds(OneHolder(20), *ops, did(4, "acquire", 31, 32)) == ["double grant"]


@pytest.mark.parametrize(("workers", "turns", "status"), [(2, 5, "valid"), (1, 5, "unknown"), (2, 4, "unknown")])
def test_workers_must_take_turns(workers: int, turns: int, status: str) -> None:
    """A few grants, or those to a single worker, are no evidence."""
    ops = [did(n // 2 % workers, ("acquire", "release")[n % 2], n, n + 0.5) for n in range(2 * turns)]
    assert OneHolder().check(history(ops)).status == status


def test_a_lost_task() -> None:
    """A task is lost only if it certainly waited while workers kept asking."""
    empty = [Did("claim", None, None, "fail", None, at, at + 0.5, 9) for at in range(10, 22)]
    submit, claim, check = did(0, "submit", 0, 1), did(1, "claim", 2, 3), Delivery(10)
    assert kinds(check, submit, *empty) == ["lost task"]
    assert kinds(check, did(0, "submit", 0, 1, "info"), *empty) == []
    assert check.check(history([submit, did(1, "claim", 2, 3, "info"), *empty])).status == "unknown"
    assert kinds(check, submit, claim, did(1, "fail", 4, 5), *empty) == []
    assert kinds(check, submit, claim, did(1, "die", 4, 5), *empty) == ["lost task"]
    assert kinds(check, submit, claim, did(1, "die", 4, 5), did(2, "claim", 6, 7), *empty) == []
    for weak in (empty[:5], [empty[0], empty[-1]], [each._replace(answer=UNSET) for each in empty]):
        assert check.check(history([submit, *weak])).status == "unknown"


@given(st.lists(st.tuples(st.sampled_from(["ok", "info"]), st.sampled_from(["ok", "info", ""])), max_size=4))
@settings(max_examples=examples(40), deadline=None)
def test_delivery_agrees_with_a_search(outcomes: list[tuple[str, str]]) -> None:
    """A task is lost exactly if no choice of tasks for the claims of unknown outcome empties the queue."""
    ops = [Did("submit", str(n), None, pair[0], None, 0, 1) for n, pair in enumerate(outcomes)]
    ops += [Did("claim", None, None, pair[1], str(n), 2, 3) for n, pair in enumerate(outcomes) if pair[1]]
    queues = [{op.key for op in ops if (op.f, op.kind) == ("submit", "ok")}]
    for op in ops[len(outcomes) :]:
        queues = [queue - {task} for queue in queues for task in ([op.answer] if op.kind == "ok" else [None, *queue])]
    ops += [Did("claim", None, None, "fail", None, at, at + 0.5) for at in range(10, 22)]
    assert bool(kinds(Delivery(10), *ops)) == all(queues)


REFUSALS = [Did("acquire", None, None, "fail", None, at, at + 0.5, 9) for at in range(10, 22)]


def test_a_stuck_lock() -> None:
    """A lock is stuck only if it is certainly free while workers keep asking."""
    grant, release, death = did(0, "acquire", 0, 1), did(0, "release", 2, 3), did(0, "die", 2, 3)
    lasting, expiring = NextHolder(10, expires=False), NextHolder(10, expires=True)
    assert kinds(lasting, grant, release, *REFUSALS) == kinds(expiring, grant, death, *REFUSALS) == ["stuck"]
    assert lasting.check(history([grant, release, *REFUSALS, did(1, "acquire", 23, 24)])).status == "valid"
    assert lasting.check(history([grant, death, *REFUSALS])).status == "unknown"
    for weak in ([REFUSALS[0], REFUSALS[-1]], [each._replace(answer=UNSET) for each in REFUSALS]):
        assert lasting.check(history([grant, release, *weak])).status == "unknown"


@given(st.lists(st.tuples(*[st.sampled_from(["ok", "ok", "fail", "info"])] * 2), max_size=4))
@settings(max_examples=examples(60), deadline=None)
def test_succession_agrees_with_a_search(turns: list[tuple[str, str]]) -> None:
    """A stuck lock is free, whatever the calls of unknown outcome did. Without such calls, each free one is stuck."""
    ops, is_held = [], {False}
    for process, (taken, given_back) in enumerate([("ok", "ok"), *turns]):
        ops.append(did(process, "acquire", 2 * process, 2 * process + 0.5, taken))
        if taken == "ok":
            ops.append(did(process, "release", 2 * process + 1, 2 * process + 1.5, given_back))
            is_held = {"ok": {False}, "fail": {True}, "info": {False, True}}[given_back]
        elif taken == "info":
            is_held.add(True)
    if kinds(NextHolder(10, expires=False), *ops, *REFUSALS):
        assert is_held == {False}
    else:
        assert is_held == {True} or any(op.kind == "info" for op in ops)


def explained(left: frozenset[Did], rules: OneHolder, now: float = 0, owner: object = None, free: float = 0) -> bool:
    """Return whether a correct queue can do these operations in some order. Its task can be claimed from `free` on."""
    for op in left:
        at = max(now, op.begin, free if op.f == "claim" else 0)
        states: list[tuple[object, float]] = [(owner, free)]
        if op.f == "claim":
            states = [(op.process, op.begin + (rules.timeout_s or math.inf))]
        elif owner == op.process or not rules.checks_owner:
            may_do_nothing = owner != op.process or op.end > free
            states = [(None, math.inf if op.f == "complete" else 0), *states[:may_do_nothing]]
            if op.kind == "info":  # the claim may end with the worker's connection
                states.append((None, 0))
        if (at <= op.end or op.kind == "info") and any(explained(left - {op}, rules, at, *each) for each in states):
            return True
    return all(op.kind == "info" for op in left)


TURNS = st.tuples(
    st.lists(st.integers(0, 20), min_size=4, max_size=4, unique=True).map(sorted),
    st.sampled_from(["fail", "fail", "complete"]),
    st.sampled_from(["ok", "ok", "info"]),
)


@given(st.lists(TURNS, min_size=2, max_size=4), st.sampled_from([None, 3, 8]), st.booleans())
@settings(max_examples=examples(150), deadline=None)
def test_holders_agree_with_a_search(turns: list[tuple[list[int], str, str]], timeout: int | None, owner: bool) -> None:
    """No order explains an anomaly; and without a timeout, every history without such an order has one."""
    ops = []
    for process, ((a, b, c, d), f, kind) in enumerate(turns):
        ops += [did(process, "claim", a, b), did(process, f, c, d, kind)]
    checker = OneHolder(timeout, owner)
    if kinds(checker, *ops):
        assert not explained(frozenset(ops), checker)
    elif timeout is None:
        assert explained(frozenset(ops), checker)


def test_a_claim_during_the_completion(wording) -> None:
    """A task that its holder completes was never given back, so the second claim is a double one."""
    ops = did(0, "claim", 0, 1), did(0, "complete", 2, 6), did(1, "claim", 3, 4)
    (found,) = OneHolder().check(history(ops)).anomalies
    assert found.kind == "double claim"
    wording(found.summary, "process 0", "process 1")


def gone(slot: str, alive: float, at: float) -> Did:
    """Return the event that the first worker of a slot is gone."""
    life = {"born_ns": 0, "alive_ns": int(alive * SECOND_NS)}
    return Did("gone", None, life, "info", None, NO_CALL, at, f"gone:{slot}", slot)


def test_a_release_of_unknown_outcome_excuses_once() -> None:
    """A release of unknown outcome may free a lock at any later time, but not two of them."""
    lost = did(0, "acquire", 0, 1), did(0, "release", 2, 3, "info")
    once = did(1, "acquire", 30, 31), did(2, "acquire", 32, 33), did(1, "release", 34, 35), did(2, "release", 36, 37)
    twice = did(3, "acquire", 60, 61), did(4, "acquire", 62, 63)
    assert kinds(OneHolder(20), *once) == kinds(OneHolder(20), *lost, *once, *twice) == ["double grant"]
    assert kinds(OneHolder(20), *lost, *once) == []
    turns = [
        did(5 + at % 2, f, at + shift, at + shift + 0.1)
        for at in range(40, 50)
        for f, shift in (("acquire", 0), ("release", 0.5))
    ]
    (check,) = OneHolder(20).check(history([*lost, *once, *turns])).checks
    assert (check.result, "checks_owner=True" in check.why) == ("excused", True)


def test_a_hold_may_end_with_its_process() -> None:
    """A hold that ends with its process lasts only for as long as its worker certainly lived."""
    both = did(0, "acquire", 0, 1)._replace(node="w1"), did(1, "acquire", 3, 5)
    assert kinds(OneHolder(), *both, gone("w1", 4, 7)) == []
    assert (
        kinds(OneHolder(), *both, gone("w1", 6, 7)) == kinds(OneHolder(), *both, gone("w2", 4, 7)) == ["double grant"]
    )


def test_a_grant_may_stem_from_a_cancelled_request() -> None:
    """A grant that may stem from a cancelled request expires earlier, but only for the same object."""
    cancelled = did(0, "acquire", 0, 1, "info")._replace(node="w1", error="cancelled at a.py:1")
    both = did(1, "acquire", 5, 6)._replace(node="w1"), did(2, "acquire", 11, 12)
    assert kinds(OneHolder(10), cancelled, *both) == []
    assert kinds(OneHolder(10), cancelled, gone("w1", 2, 2), *both) == ["double grant"]


def test_what_a_worker_that_is_gone_may_have_had_must_expire() -> None:
    """The wait begins after its end and after the last heal."""
    turn = did(0, "acquire", 0, 1), did(0, "release", 2, 3), did(1, "acquire", 4, 5, "info")._replace(node="w2")
    expiring = NextHolder(10, expires=True)
    assert kinds(expiring, *turn, gone("w2", 5, 6), *REFUSALS) == ["stuck"]
    assert kinds(expiring, *turn, *REFUSALS) == kinds(expiring, *turn, gone("w2", 5, 15), *REFUSALS) == []
    assert kinds(expiring, *turn, gone("w2", 5, 6), fault("pause-worker", 6, 15), *REFUSALS) == []
    lasting, cancelled = NextHolder(10, False, lasts_for_ever=True), turn[2]._replace(error="cancelled at a.py:1")
    assert kinds(lasting, *turn, gone("w2", 5, 6), *REFUSALS) == []
    assert kinds(lasting, *turn[:2], cancelled, gone("w2", 5, 6), *REFUSALS) == ["stuck"]


def test_a_task_may_be_dropped_only_after_its_second_worker() -> None:
    """One claim of unknown outcome does not explain its loss, if claims expire and that worker is gone."""
    empty = [Did("claim", None, None, "fail", None, at, at + 0.5, 9) for at in range(10, 22)]
    first, second = ([did(n, "claim", 2, 3, "info")._replace(node=f"w{n}"), gone(f"w{n}", 3, 4)] for n in (1, 2))
    submit, expiring = did(0, "submit", 0, 1), Delivery(10, expires=True)
    assert kinds(expiring, submit, first, *empty) == ["lost task"]
    assert kinds(expiring, submit, first, second, *empty) == kinds(expiring, submit, first[0], *empty) == []
    assert kinds(Delivery(10), submit, first, *empty) == []


def polls(process: int, terms: str) -> list[Did]:
    """Return a worker's answers, one every 0.25 s: a digit is its term, "-" is none, and "." is no answer."""
    return [
        Did("lead", None, None, *(("fail", None) if term == "-" else ("ok", int(term))), at / 4, at / 4 + 0.01, process)
        for at, term in enumerate(terms)
        if term != "."
    ]


@pytest.mark.parametrize(
    ("old", "new", "status"),
    [
        ("1111111111", "--11111111", "invalid"),
        ("11111111--", "--11111111", "valid"),
        ("1111122222", "--11111111", "valid"),
        ("1111...111", "--11111111", "valid"),
        ("1111111111", "----------", "unknown"),
    ],
)
def test_two_believers(old: str, new: str, status: str) -> None:
    """They are an anomaly only if both run, and neither is told to stop, for longer than the deadline."""
    assert OneBeliever(1).check(history([polls(0, old), polls(1, new)])).status == status


@given(st.lists(st.lists(st.sampled_from(["1111", "1111", "22", "-", ".", ".."]), max_size=5), min_size=2, max_size=3))
@settings(max_examples=examples(60), deadline=None)
def test_believers_agree_with_a_search(parts: list[list[str]]) -> None:
    """There is an anomaly exactly if, in some window that is long enough, two workers stay in their terms."""
    rows = ["".join(each).ljust(20, ".") for each in parts]

    def believes(row: str, begin: int, end: int) -> bool:
        spans = (row[a : b + 1] for a in range(begin + 1) for b in range(end, len(row)))
        return any(
            span[0] == span[-1] != "." and {*span} - {"."} in ({"1"}, {"2"}) and ".." not in span for span in spans
        )

    is_wrong = any(sum(believes(row, begin, begin + 5) for row in rows) > 1 for begin in range(15))
    assert bool(kinds(OneBeliever(0.5), *(polls(n, row) for n, row in enumerate(rows)))) == is_wrong


def test_a_call_that_hangs_is_told_unless_a_fault_explains_it() -> None:
    """The remark accuses nobody."""
    hang = did(0, "acquire", 0, 10, "info")._replace(node="w1", error="timed out")
    found = Outcomes(10).check(history([hang]))
    assert (found.status, found.reasons[0][:24]) == ("valid", "worker w1 hangs: acquire")
    assert Outcomes(10).check(history([hang, fault("silence", 1, 2)])).reasons == ()


@pytest.mark.parametrize("error", [OPEN_TIMED_OUT, TIMED_OUT])
def test_a_constructor_that_hangs_is_told(error: str, wording) -> None:
    """The second error is that of 0.7.0."""
    hang = did(0, "acquire", 10, 10.1, "fail")._replace(node="w1", error=f"no connection: {error}")
    (remark,) = Outcomes(10).check(history([hang])).reasons
    wording(remark, "w1", "hangs", "object")


def test_the_task_of_a_killed_worker_must_come_back() -> None:
    """A task may stay away only if claims never expire, or if the killed worker may have completed it first."""
    empty = [Did("claim", None, None, "fail", None, at, at + 0.5, 9) for at in range(10, 22)]
    held = [did(0, "submit", 0, 1), did(1, "claim", 2, 3)._replace(node="w1"), gone("w1", 3, 4), *empty]
    assert kinds(Delivery(10, expires=True), *held) == ["lost task"]
    assert kinds(Delivery(10), *held) == kinds(Delivery(10, expires=True), *held, did(2, "claim", 5, 6)) == []
    assert kinds(Delivery(10, expires=True), *held, did(1, "complete", 3.5, 5, "info")._replace(node="w1")) == []
