"""The checker of a user's promise, on fixed histories and against a brute-force oracle."""

import itertools
import math
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer import Broken, Cause, Kept, Operation, Primitive, Role, judge
from kingslayer.api.errors import ContractError
from kingslayer.checkers.evidence.pieces import ONLY_NOW
from kingslayer.checkers.models.custom import model
from kingslayer.checkers.own.checker import OwnPromise
from kingslayer.primitives import user_code
from kingslayer.primitives.loading import primitives_in
from kingslayer.primitives.mistakes import mistakes_in
from kingslayer.primitives.signatures import NUMBER
from kingslayer.reports.phrases import did
from tests.checkers.own.sent import Sent, history_of, status_of
from tests.source import ROOT
from tests.wording import gives


def example(name):
    return primitives_in(ROOT / "examples/own" / name / "checks.py", "")[0]


def acquire(grant, at_s, outcome="ok", ttl_s=10):
    return Sent("acquire", at_s, outcome, {NUMBER: grant, "ttl_s": ttl_s}, f"p{grant}")


def release(grant, at_s, outcome="ok"):
    return Sent("release", at_s, outcome, {NUMBER: grant})


def extend(grant, at_s, outcome="ok"):
    return Sent("extend", at_s, outcome, {NUMBER: grant, "ttl_s": 10})


FULL = (acquire(1, 0), acquire(2, 1))
HALF_LOST = (acquire(1, 0, ttl_s=100), acquire(2, 1, "info"))
TWINS = {
    "one too many": ([*FULL, acquire(3, 2)], [*FULL, acquire(3, 2, "fail")]),
    "early expiry": ([*FULL, acquire(3, 9)], [*FULL, acquire(3, 10)]),
    "no expiry": ([*FULL, acquire(3, 12, "fail")], [*FULL, acquire(3, 10.5, "fail")]),
    "not freed": ([*FULL, release(1, 2), acquire(3, 3, "fail")], [*FULL, release(1, 2, "info"), acquire(3, 3, "fail")]),
    "concurrent release": ([*FULL, acquire(3, 2), release(1, 2.2)], [*FULL, acquire(3, 2), release(1, 2.05)]),
    "lost renewal": ([*FULL, extend(1, 5), acquire(3, 10)], [*FULL, extend(1, 5, "info"), acquire(3, 10)]),
    "late renewal": ([*FULL, extend(1, 20), extend(1, 20.05)], [*FULL, extend(1, 10.5)]),
    "lost grant": ([FULL[0], acquire(3, 2, "fail")], [FULL[0], acquire(2, 1, "info"), acquire(3, 2, "fail")]),
    "lost grant stays": (
        [*HALF_LOST, acquire(3, 20, "fail"), acquire(4, 32, "fail")],
        [*HALF_LOST, acquire(3, 20, "fail"), acquire(4, 30.5, "fail")],
    ),
    "lost grant comes late": (
        [*HALF_LOST, acquire(3, 2, "fail"), acquire(4, 40, "fail")],
        [*HALF_LOST, acquire(4, 40, "fail")],
    ),
    "two lost grants": (
        [*HALF_LOST, acquire(3, 2, "info"), *(acquire(at_s, at_s, "fail") for at_s in (20, 40, 60))],
        [*HALF_LOST, acquire(3, 2, "info"), *(acquire(at_s, at_s, "fail") for at_s in (20, 40))],
    ),
}


@pytest.mark.parametrize("name", TWINS)
def test_a_step_function_tells_an_anomaly_from_its_valid_twin(name):
    assert [status_of(example("semaphore"), *requests) for requests in TWINS[name]] == ["invalid", "valid"]


def test_a_function_over_the_history_needs_evidence():
    first = Sent("next", 0, result=1)
    assert status_of(example("ids"), first, Sent("next", 1, result=1)) == "invalid"
    assert status_of(example("ids"), first, Sent("next", 1, result=2)) == "valid"
    assert status_of(example("ids"), first, Sent("next", 1, "info")) == "unknown"


def test_a_claim_is_about_the_task_that_it_got():
    cancelled = (Sent("cancel", 1), Sent("claim", 3, "fail"))
    assert status_of(example("endings"), *cancelled, Sent("claim", 2, result={"task": "k"})) == "invalid"
    assert status_of(example("endings"), *cancelled, Sent("claim", 2, result={"task": "other"})) == "valid"
    assert status_of(example("endings"), *cancelled, Sent("claim", 1.05, result={"task": "k"})) == "valid"


def counter():
    return Primitive("counter", {"add": Operation("key"), "get": Operation("key", returns=int, role=Role.READ)})


def stepped(function):
    primitive = counter()
    primitive.step("It counts", initial=0)(function)
    return primitive


def counts(total, request):
    if request.f == "add":
        return total + 1
    return total if request.result == total else None


def test_a_lost_request_takes_effect_at_most_once_for_a_step_function_and_for_a_model():
    modelled = counter()
    modelled.model("It counts", model("counts", 0, counts))
    start = (Sent("get", 0, result=0), Sent("add", 1, "info"))
    for primitive in (stepped(counts), modelled):
        found = [status_of(primitive, *start, Sent("get", 2, result=total)) for total in range(3)]
        assert found == ["valid", "valid", "invalid"]


def test_a_step_function_that_needs_a_lost_result_accuses_nobody():
    primitive = stepped(lambda total, request: total + 1 if request.result == total + 1 else None)
    assert status_of(primitive, Sent("add", 0, result=1), Sent("add", 2, result=3)) == "invalid"
    assert status_of(primitive, Sent("add", 0, result=1), Sent("add", 1, "info"), Sent("add", 2, result=3)) == "valid"


def test_a_step_function_that_accepts_everything_is_no_pass():
    assert status_of(stepped(lambda total, _: total + 1), Sent("add", 0), Sent("get", 1, result=1)) == "unknown"


def raises(total, request):
    return 1 / total


def loops(total, request):
    return sum(1 for _ in itertools.count())


def returns_flag(total, request):
    return False


def test_time_without_a_cpu_is_no_endless_loop_until_the_limit_by_the_clock(monkeypatch):
    def starve():
        for _ in range(30):
            time.sleep(0.05)

    monkeypatch.setattr(user_code, "LIMIT_S", 1.0)
    monkeypatch.setattr(user_code, "WALL_FACTOR", 1000)
    with user_code.guarded("the promise"):
        starve()

    monkeypatch.setattr(user_code, "WALL_FACTOR", 0.1)
    with pytest.raises(ContractError, match="still running"), user_code.guarded("the promise"):
        starve()


@pytest.mark.parametrize(("function", "offset"), [(raises, 1), (loops, 1), (returns_flag, 0)])
def test_a_mistake_in_a_promise_is_an_error_with_its_line(function, offset, monkeypatch):
    if function is loops:
        monkeypatch.setattr(user_code, "LIMIT_S", 0.5)
    primitive = stepped(function)
    summary = judge(history_of([Sent("add", 0)]), [OwnPromise(primitive, primitive.promises[0])], of_run=False)
    assert (summary.verdict, summary.cause) == ("error", Cause.CONTRACT_BROKEN)
    assert gives(summary.error, f"test_own_promises.py:{function.__code__.co_firstlineno + offset}")


@pytest.mark.parametrize(
    ("name", "operation", "named"),
    [
        ("lock", Operation("key"), "lock"),
        ("mine", Operation("key", "colour"), "colour"),
        ("mine", Operation("key", choices={"colour": []}), "colour"),
        ("mine", Operation("key", "grant"), "paint"),
        ("mine", Operation(), "paint"),
    ],
)
def test_a_primitive_that_cannot_be_tested_is_refused(name, operation, named, wording):
    primitive = Primitive(name, {"paint": operation})
    primitive.step("It counts", initial=0)(counts)
    wording(next(mistakes_in(primitive)), named)


def test_a_mistake_in_a_promise_counts_as_a_crash_beside_an_anomaly():
    primitive = stepped(counts)
    primitive.step("It divides", initial=0)(raises)
    checkers = [OwnPromise(primitive, promise) for promise in primitive.promises]
    summary = judge(history_of([Sent("get", 0, result=7)]), checkers, of_run=False)
    assert summary.verdict == "invalid"
    assert summary.has_crashed


@pytest.mark.parametrize("role", [Role.TAKE, Role.WRITE])
def test_a_repeated_request_of_an_owner_may_start_its_time_to_live_again(role):
    operations = {"join": Operation("key", "owner", "ttl_s", role=role), "count": Operation("key", role=Role.READ)}
    group = Primitive("group", operations)

    @group.step("It counts its members", initial=frozenset(), expires_within_s=1)
    def members(owners, request):
        if request.f == "count":
            return owners if request.result == len(owners) else None
        owner = {request.arguments["owner"]}
        return owners - owner if request.f == "expire" else owners | owner

    def join(owner, at_s):
        return Sent("join", at_s, value={"owner": owner, "ttl_s": 10, NUMBER: at_s if role is Role.TAKE else None})

    assert status_of(group, join("a", 0), join("a", 8), Sent("count", 15, result=1)) == "valid"
    assert status_of(group, join("a", 0), join("a", 8), Sent("count", 20, result=1)) == "invalid"
    assert status_of(group, join("a", 0), join("b", 8), Sent("count", 15, result=2)) == "invalid"


def test_a_misspelled_operation_is_an_error_and_not_an_empty_list():
    primitive = counter()

    @primitive.promise("No total is negative")
    def positive(history):
        yield Kept(*history)
        for read in history.ok().by_key()["k"].ok("gte"):
            yield Broken("it is negative", read)

    history = history_of([Sent("add", 0), Sent("get", 1, result=-1)])
    summary = judge(history, [OwnPromise(primitive, primitive.promises[0])], of_run=False)
    assert summary.verdict == "error"
    assert gives(summary.error, "gte", f"test_own_promises.py:{positive.__code__.co_firstlineno + 3}")


@pytest.mark.parametrize(
    ("requests", "tests_the_past"),
    [
        (FULL, False),
        ([FULL[0], release(1, 1)], True),
        ([*FULL, acquire(3, 2, "fail")], True),
        ([*FULL, release(1, 2), acquire(3, 3)], True),
    ],
)
def test_an_answer_that_a_forgetful_server_gives_too_is_no_evidence_across_a_fault(requests, tests_the_past):
    semaphore = example("semaphore")
    checker = OwnPromise(semaphore, semaphore.promises[0])
    checker.check(history_of(requests))
    assert (checker.evidence[-1].binds_until_ns != ONLY_NOW) == tests_the_past


def is_explained(left, held, now_s=0.0):
    """Try each order of the requests and the expiries, each at its earliest time. `held` has the times of expiry."""
    deadline_s = min((sent.begin_s + sent.lasts_s for sent in left if sent.outcome != "info"), default=math.inf)
    if deadline_s == math.inf or now_s > deadline_s:
        return deadline_s == math.inf

    def without(grant):
        return {other: held[other] for other in held if other != grant}

    moves = [(left, without(grant), held[grant]) for grant in held]
    for sent in left:
        grant = sent.value[NUMBER]
        succeeds = len(held) < 2 if sent.f == "acquire" else grant in held
        after = without(grant) if sent.f == "release" else held | {grant: sent.begin_s + 0.99 * sent.value["ttl_s"]}
        if sent.outcome in ("info", "ok" if succeeds else "fail"):
            moves.append(([other for other in left if other is not sent], after if succeeds else held, sent.begin_s))
    return any(is_explained(rest, after, max(now_s, at_s)) for rest, after, at_s in moves if at_s <= deadline_s)


DRAWN = st.tuples(
    st.sampled_from(["acquire", "acquire", "release", "extend"]),
    st.sampled_from(["ok", "ok", "fail", "info"]),
    st.integers(0, 2),
    st.sampled_from([0.5, 1.5, 3.5]),
    st.sampled_from([1, 3, 20]),
)


@given(st.lists(DRAWN, min_size=3, max_size=6))
def test_the_search_agrees_with_brute_force(drawn):
    requests = []
    for number, (f, outcome, grant, lasts_s, ttl_s) in enumerate(drawn):
        value = {NUMBER: number if f == "acquire" else grant} | ({} if f == "release" else {"ttl_s": ttl_s})
        requests.append(Sent(f, number, outcome, value, lasts_s=lasts_s))

    timed = example("semaphore")
    patient = Primitive("semaphore", timed.operations)
    patient.step("Two permits", initial=frozenset())(timed.rules["semaphore.permits"].function)
    assert (status_of(patient, *requests) != "invalid") == is_explained(requests, {})


def test_keys_that_a_lost_result_leaves_unjudged_are_counted():
    primitive = stepped(lambda total, request: total + 1 if request.result in {total + 1, -5} else None)
    checker = OwnPromise(primitive, primitive.promises[0])
    requests = [Sent("add", 0, result=1), Sent("add", 1, "info"), Sent("add", 2, result=3)]

    (gap,) = [check for check in checker.check(history_of(requests)).checks if not check.required]
    assert "1 of 1" in gap.why
    assert all(check.required for check in checker.check(history_of(requests[:2])).checks)


def test_a_report_calls_no_permit_a_lock():
    for operation in history_of([acquire(1, 0), release(1, 1)]).operations():
        assert "lock" not in did(operation.invocation, operation.completion, str)
