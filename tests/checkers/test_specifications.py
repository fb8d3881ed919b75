"""The specifications of holds and tasks: fixed histories with their valid twins, and their use as an oracle."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET

from kingslayer import Features, workloads
from kingslayer.api.system_info import SystemInfo
from kingslayer.checkers.leases.holds import LOCKS, holds
from kingslayer.checkers.locks import specification as of_holds
from kingslayer.checkers.locks.answers import HoldAnswers
from kingslayer.checkers.locks.checker import MutualExclusion
from kingslayer.checkers.specifications import NO, YES, AnsweredRequest, first_unexplained, fit_as_they_returned
from kingslayer.checkers.tasks.answers import TaskAnswers
from kingslayer.checkers.tasks.checker import Claims
from kingslayer.checkers.tasks.ledger import Attempt, Ledger
from kingslayer.primitives.registry import resolve
from tests.checkers.drawn_tasks import draw
from tests.checkers.histories import Did, fault, history, stall
from tests.checkers.test_weaker_forms import TTL, random_steps
from tests.wording import gives

KEY = "cycle1"
SPECIFICATION = of_holds.HoldSpecification(resolve("lock", Features()), late_s=60, delay_s=None)


def take(process, at):
    return Did("try_acquire", KEY, {}, "ok", {"token": None, "ttl_s": 3}, at, at + 0.01, process)


def call(f, at, *, held=True, process=0):
    return Did(f, KEY, None, "ok", {"held": held}, at, at + 0.01, process)


def refusals(*times, observed=None):
    return [Did("try_acquire", KEY, {}, "fail", observed, at, at + 0.01, 1) for at in times]


def verdict_of(name, *done, **features):
    checkers = workloads.make("lock", {"cycles": "all"}, Features(**features)).checkers()
    return next(checker for checker in checkers if checker.name == name).check(history([take(0, 0), *done]))


def kinds(verdict):
    return [anomaly.kind for anomaly in verdict.anomalies]


RELEASE = call("release", 0.1)
LATE = refusals(1.5, 1.7, 1.9)


@pytest.mark.parametrize(
    "twin",
    [
        LATE,
        [RELEASE, *LATE[:2]],
        [RELEASE, *refusals(0.5, 0.7, 0.9)],
        [RELEASE, *refusals(1.5, 1.7, 1.9, observed=UNSET)],
        [RELEASE._replace(kind="info"), *LATE],
        [RELEASE, take(2, 0.5)._replace(kind="info"), *LATE],
        [RELEASE, take(2, 0.5), *LATE],
        [RELEASE, stall(0.2, 1.2, "n1"), *LATE],
        [RELEASE, fault("pause", 0.2, 0.3), *LATE],
    ],
)
def test_a_released_lock_must_be_granted(twin):
    """Only repeated, late refusals by the service itself accuse, and only if nobody else can have the lock."""
    assert kinds(verdict_of("specification", RELEASE, *LATE)) == ["not freed"]
    assert verdict_of("specification", *twin).status == "valid"


def test_a_declared_delay_moves_both_limits(wording):
    """A declared delay allows refusals after a release, and replaces the minute after an expiry."""
    assert verdict_of("specification", RELEASE, *LATE, lock_delay_s=2).status == "valid"
    assert verdict_of("specification", *refusals(20, 21, 22)).status == "valid"
    (anomaly,) = verdict_of("specification", *refusals(20, 21, 22), lock_delay_s=2).anomalies
    assert (anomaly.kind, anomaly.promise) == ("late expiry", "lock.expiry")
    wording(anomaly.summary, KEY, "lock_delay_s")


@pytest.mark.parametrize(("at", "status"), [(80, "unknown"), (60, "valid")])
def test_a_wait_in_vain_is_no_pass_and_no_proof(at, status):
    """The request times out."""
    assert verdict_of("specification", take(1, at)._replace(kind="info")).status == status


@pytest.mark.parametrize(("at", "status"), [(3.1, "unknown"), (2, "valid")])
def test_a_release_is_tested_only_by_a_grant_before_the_expiry(at, status):
    """A later grant would have come without the release, too."""
    assert verdict_of("holders", RELEASE, take(1, at)).status == status


def other_grant(at):
    return take(7, at)._replace(key="l0")


KILL = fault("kill", 0.2, 0.5)


def test_a_hold_must_outlast_a_fault_unless_it_ends_with_its_session():
    refused = call("extend", 2, held=False)
    specification = HoldAnswers(SPECIFICATION, lambda events: holds(events, LOCKS)[KEY])
    assert kinds(specification.check(history([take(0, 0), KILL, refused]))) == ["lost early"]
    by_session = HoldAnswers(SPECIFICATION, lambda events: holds(events, LOCKS, Features(ends=["ttl", "session"]))[KEY])
    assert by_session.check(history([take(0, 0), KILL, refused])).status == "valid"


@pytest.mark.parametrize(
    "twin",
    [
        [KILL],
        [KILL, other_grant(3)],
        [fault("clock", 0.2, 0.5), other_grant(1)],
        [KILL, other_grant(1), refusals(2)[0]._replace(key="cycle2")],
    ],
    ids=["grants nothing", "has just recovered", "had a wrong clock", "is full"],
)
def test_the_limit_on_refusals_begins_again_when_a_node_has_recovered(twin):
    late = refusals(5, 5.2, 5.4)
    assert kinds(verdict_of("specification", RELEASE, KILL, other_grant(1), *late)) == ["not freed"]
    assert verdict_of("specification", RELEASE, *twin, *late).status == "valid"


@pytest.mark.parametrize(("until_s", "found"), [(13, []), (20, ["late expiry"])])
def test_a_release_of_unknown_outcome_explains_only_one_lock_delay(until_s, found):
    done = [RELEASE._replace(kind="info"), *refusals(*range(1, until_s))]
    assert kinds(verdict_of("specification", *done, lock_delay_s=1)) == found


def waiter(until_s):
    return Did("acquire", KEY, {}, "info", None, 0.05, until_s, 1, error="timed out")


@pytest.mark.parametrize(
    "twin",
    [
        [RELEASE, waiter(10), take(2, 10.1)],
        [waiter(20), take(2, 20.1)],
        [RELEASE, waiter(20), take(2, 30)],
        [RELEASE, waiter(20)._replace(value={"ttl_s": 30}), take(2, 20.1)],
        [RELEASE, waiter(20), take(3, 0.5)._replace(kind="info"), take(2, 20.1)],
        [RELEASE, waiter(20), fault("pause", 1, 19), take(2, 20.1)],
    ],
)
def test_a_waiter_must_get_a_lock_that_has_long_been_free(twin):
    assert kinds(verdict_of("specification", RELEASE, waiter(20), take(2, 20.1))) == ["waiter not woken"]
    assert kinds(verdict_of("specification", *twin)) == []


@pytest.mark.parametrize(("taken_over_s", "found"), [(5, ["waiter not woken"]), (19, [])])
def test_the_takeover_of_a_younger_lock_shows_that_an_expired_one_is_free(taken_over_s, found):
    """Without it, an undeclared lock delay or a slow reaper explains the wait."""
    younger = [other_grant(1), other_grant(taken_over_s)._replace(process=8)]
    assert kinds(verdict_of("specification", *younger, waiter(20), take(2, 20.1))) == found


def test_an_operation_that_never_worked_is_no_pass():
    """Its refusal of a former holder does not count, and one success does."""
    errors = [call("extend", at)._replace(kind="fail", answer=UNSET, error="status 501") for at in (0.1, 0.2, 0.3)]
    verdict = verdict_of("holders", *errors, call("extend", 9, held=False))
    assert verdict.status == "unknown"
    assert gives(verdict.reasons[0], "extend", "501")
    assert verdict_of("holders", *errors, call("extend", 1)).status == "valid"
    assert verdict_of("holders", *errors, fault("pause", 0.05, 1)).status == "valid"


QUEUE = {"has": ["fail", "heartbeat", "timeouts", "owner_check"], "redelivery_s": 1}
BACKLOG = ["submit u @ 0-1", "submit v @ 0-1", "next u w5 0 @ 50-51", "next v w6 0 @ 50-51"]
WAITING = ["submit u @ 28-29", "next u w5 0 @ 39-40", "complete u w5 0 @ 41-42"]
RUNNING = ["submit v @ 26-27", "next v w6 0 @ 28-29", "complete v w6 0 @ 38-39"]
EMPTY = [f"next t w3 0!! @ {at}-{at + 1}" for at in (30, 33, 36)]


@pytest.mark.parametrize(
    ("features", "lines", "found"),
    [
        ({}, ["fail t w1 0 @ 4-5", *EMPTY], ["task withheld"]),
        ({}, ["fail t w1 0 @ 4-5", *EMPTY[:2]], []),
        ({}, ["fail t w1 0 @ 4-5?", *EMPTY], []),
        ({}, ["fail t w1 0 @ 4-5", "next t w4 0 @ 6-7?", *EMPTY], []),
        ({}, EMPTY, []),
        ({}, ["fail t w1 0 @ 4-5", *EMPTY, *BACKLOG], []),
        ({}, ["fail t w1 0 @ 4-5", *EMPTY, *WAITING, *RUNNING], []),
        ({}, ["fail t w1 0 @ 4-5", *EMPTY, *WAITING], ["task withheld"]),
        ({}, ["fail t w1 0 @ 4-5", *EMPTY, *RUNNING], ["task withheld"]),
        ({"redelivery_s": 3}, ["fail t w1 0 @ 4-5", *EMPTY], []),
        ({"redelivery_s": None}, ["fail t w1 0 @ 4-5", *EMPTY], []),
    ],
)
def test_a_failed_task_must_come_back_after_its_back_off(features, lines, found):
    """This one comes back after four seconds."""
    drawn = draw("submit t @ 0-1", "next t w1 0 @ 2-3", *lines, "next t w2 0 @ 42-43")
    assert kinds(TaskAnswers(Claims(Features(**QUEUE | features))).check(drawn)) == found


@pytest.mark.parametrize(
    ("without", "lines", "found"),
    [
        ([], ["complete t w2 0 @ 16-17", "complete t w1 0 @ 18-19"], []),
        ([], ["complete t w1 0 @ 16-17", "complete t w2 0 @ 18-19"], ["completed twice"]),
        (["owner_check"], ["fail t w1 0 @ 16-17", "complete t w2 0 @ 18-19"], []),
        (["owner_check"], ["fail t w1 0 @ 16-17", "next t w3 0 @ 18-19"], ["double claim"]),
        (["owner_check", "fenced_reports"], ["fail t w1 0 @ 16-17", "next t w3 0 @ 18-19"], []),
    ],
)
def test_the_answer_to_a_former_worker_and_its_effect_are_separate(without, lines, found):
    """w2 has taken the task from w1."""
    drawn = draw("submit t @ 0-1", "next t w1 0 @ 2-3", "next t w2 0 @ 14-15", *lines)
    claims = Claims(Features(**QUEUE, without=without))
    assert kinds(claims.check(drawn)) + kinds(TaskAnswers(claims).check(drawn)) == found


@pytest.mark.parametrize(
    ("lines", "is_blamed"),
    [
        (["next t w2 0 @ 14-15", "fail t w1 0 @ 16-17", "next t w3 0 @ 18-19"], True),
        (["next t w2 0 @ 4-5", "fail t w2 0 @ 6-7", "next t w3 0 @ 8-9"], False),
        (["next t w2 0 @ 4-5", "fail t w1 0 @ 6-7", "next t w3 0 @ 8-9"], False),
        (["next t w2 0 @ 4-5", "fail t w2 0 @ 6-7", "submit t @ 8-9", "next t w3 0 @ 10-11"], False),
        (["submit t @ 6-7", "next t w3 0 @ 8-9"], True),
    ],
)
def test_a_request_is_blamed_only_for_a_double_claim_that_it_can_have_caused(lines, is_blamed):
    """Otherwise one double claim would also break the promise about late reports, or about ids."""
    drawn = draw("submit t @ 0-1", "next t w1 0 @ 2-3", *lines)
    verdict = Claims(Features(**QUEUE, without=["owner_check"], promises=["unique_ids"])).check(drawn)
    assert "double claim" in kinds(verdict)
    blamed = {anomaly.promise for anomaly in (*verdict.anomalies, *verdict.unreported)}
    assert bool(blamed & {"tasks.fenced_reports", "tasks.unique_ids"}) == is_blamed


@pytest.mark.parametrize(
    ("without", "counts"),
    [
        ([], False),
        (["exclusion"], True),
        (["tasks.exclusion"], True),
        (["tasks.final_completion"], True),
        (["tasks.exclusion under restart"], False),
    ],
)
def test_the_first_workers_completion_counts_on_a_queue_with_duplicates(without, counts):
    """The task is not owed again if the worker of its duplicate goes silent."""
    ledger = Ledger(Features(**QUEUE, without=without), expires=True)
    ledger.note_claim("t", Attempt(worker="w1", asked=1, granted=2))
    ledger.note_claim("t", Attempt(worker="w2", asked=3, granted=4))
    ledger.note_report("t", "w1", "complete", "ok")
    assert ledger.entries["t"].is_completed == counts


def test_the_features_of_tasks_have_what_the_whole_system_withdraws_of_them():
    info = SystemInfo(without=["tasks.exclusion", "lock.exclusion"])
    assert info.features_of("tasks").without == ["exclusion"]


REQUESTS = st.tuples(
    st.sampled_from(["take", "renew", "release"]),
    st.sampled_from([YES, NO]),
    st.integers(0, 1),
    st.integers(0, 6),
    st.integers(1, 3),
)


@given(st.lists(REQUESTS, max_size=5))
def test_the_search_agrees_with_a_trial_of_every_order(requests):
    """An order must respect which request had returned before another one was sent."""
    done = [Did(f, KEY, [answer, grant], "ok", None, at, at + length) for f, answer, grant, at, length in requests]
    steps = [
        AnsweredRequest(
            operation, operation.invocation.f, *operation.invocation.value, 3 * 10**9, operation.begin_ns + 3 * 10**9
        )
        for operation in history(done).operations()
    ]

    def explains(order):
        states = {of_holds.KeyState()}
        for position, step in enumerate(order):
            timed = step._replace(latest_ns=min(later.end_ns for later in order[position:]))
            states = {following for state in states for following in SPECIFICATION.step(state, timed)}
        pairs = itertools.combinations(order, 2)
        return states and all(earlier.operation.invoke < later.operation.ret for earlier, later in pairs)

    is_explained = any(map(explains, itertools.permutations(steps)))
    assert (first_unexplained(SPECIFICATION.step, of_holds.KeyState(), steps) is None) == is_explained
    assert is_explained or not fit_as_they_returned(SPECIFICATION.step, of_holds.KeyState(), steps)


@given(st.randoms(use_true_random=False))
def test_the_rules_for_locks_accuse_only_what_the_specification_forbids(random):
    """The specification is their oracle."""
    fs = {"claim": "acquire", "heartbeat": "extend", "fail": "release"}
    done = []
    for worker, f, outcome, begin, end in random_steps(random, ("heartbeat", "fail")):
        answer = {"token": None, "ttl_s": TTL, "held": outcome == "ok"}
        done.append(Did(fs[f], KEY, None, outcome.replace("no", "ok"), answer, begin, end, worker))
    events = history(done)
    oracle = HoldAnswers(SPECIFICATION, lambda events: holds(events, LOCKS).get(KEY, ()))
    assert oracle.check(events).anomalies or not MutualExclusion().findings(events)


class NoRules(Claims):
    def findings(self, *_):
        return []


@pytest.mark.parametrize(("answered_s", "is_wrong"), [(TTL, True), (TTL + 2, False)])
def test_a_report_that_was_answered_before_the_expiry_cannot_follow_it(answered_s, is_wrong):
    """The rival's claim is open from before the completion until after the expiry."""
    first = {"worker": "w1"}
    rival = {"worker": "w2"}
    done = [
        Did("submit", "t", {"id": "t", "timeout_s": TTL}, "ok", None, 0, 0, 9),
        Did("claim", "t", first, "ok", first | {"task": "t"}, 1, 2, 1),
        Did("claim", "t", rival, "ok", rival | {"task": "t"}, 3, TTL + 3, 2),
        Did("complete", "t", first, "ok", None, 4, answered_s, 1),
    ]
    checker = TaskAnswers(NoRules(Features(**QUEUE, without=["owner_check"]), TTL))
    assert bool(checker.check(history(done)).anomalies) == is_wrong


@pytest.mark.parametrize("is_renewed", [False, True])
def test_a_late_completion_does_not_show_that_a_task_was_alive(is_renewed):
    """Unless the second claim is renewed, the task may be dead when the first worker's heartbeat is acknowledged."""
    steps = [(0, "claim", 1), (1, "claim", 7), (0, "heartbeat", 13), (1, "complete", 14)]
    if is_renewed:
        steps.append((1, "heartbeat", 10))
    done = [Did("submit", "t", {"id": "t", "timeout_s": TTL}, "ok", None, 0, 0, 9)]
    for worker, f, at in steps:
        asked = {"worker": f"w{worker}"}
        done.append(Did(f, "t", asked, "ok", asked | {"task": "t"}, at, at, worker))
    features = Features(**QUEUE)
    for checker in (Claims(features, TTL), TaskAnswers(NoRules(features, TTL))):
        assert bool(checker.check(history(done)).anomalies) == is_renewed


@given(st.randoms(use_true_random=False), st.sampled_from([[], ["owner_check"]]))
def test_the_rules_for_tasks_accuse_only_what_the_specification_forbids(random, without):
    """The specification is their oracle."""
    done = [Did("submit", "t", {"id": "t", "timeout_s": TTL}, "ok", None, 0, 0, 9)]
    for worker, f, outcome, begin, end in random_steps(random, ("heartbeat", "fail", "complete")):
        asked = {"worker": f"w{worker}"}
        answer = asked | {"task": "t"} if outcome == "ok" else None
        done.append(Did(f, "t", asked, outcome.replace("no", "fail"), answer, begin, end, worker))
    events = history(done)
    features = Features(**QUEUE, without=without)
    oracle = TaskAnswers(NoRules(features, TTL))
    assert oracle.check(events).anomalies or not Claims(features, TTL).check(events).anomalies
