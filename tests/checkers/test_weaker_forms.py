"""The checkers of services with a small core: fixed histories with their valid twins, and a search as the oracle."""

import itertools
import math
from functools import cache
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET

from kingslayer import Features, workloads
from kingslayer.checkers.elections.checker import Elections
from kingslayer.checkers.leases.lock_leases import LockLeases
from kingslayer.checkers.locks.checker import MutualExclusion
from kingslayer.checkers.objects.total_queue import AtMostOnceQueue
from kingslayer.checkers.tasks.checker import Claims
from kingslayer.checkers.tasks.redelivery import Redelivery
from kingslayer.history.op import FINAL, RUN
from tests.checkers.drawn_tasks import draw
from tests.checkers.histories import Did, fault, history
from tests.checkers.lock_histories import Locks

OWNER = ["owner_check"]
PROMISES = ["lasting_status", "exhaustive_claims"]
TTL, LAST = 5, 30


@pytest.mark.parametrize(
    ("features", "kind", "before", "wrong", "twin"),
    [
        ({}, "double claim", [], "next t w2 0 @ 9-10", "next t w2 0 @ 9-12"),
        ({}, "double claim", ["heartbeat t w1 0 @ 8-9"], "next t w2 0 @ 15-16", "next t w2 0 @ 18-19"),
        (
            {},
            "claimed after its completion",
            ["next t w2 0 @ 30-31"],
            "complete t w1 0 @ 4-5",
            "complete t w1 0 @ 14-15",
        ),
        (
            {},
            "claimed after its completion",
            ["next t w2 0 @ 14-15", "complete t w2 0 @ 16-17", "next t w3 0 @ 30-31"],
            "fail t w1 0 @ 31-32",
            "fail t w1 0 @ 17-18",
        ),
        ({}, "lost early", [], "complete t w1 0!! @ 4-5", "complete t w1 0! @ 4-5"),
        ({}, "phantom task", [], "next u w2 0 @ 4-5", "next #7 w2 0 @ 4-5"),
        ({}, "completion lost", ["complete t w1 0 @ 4-5"], "status t submitted 0 @ 6-7", "status t - @ 6-7"),
        ({}, "wrong result", ["status t completed 0 @ 8-9"], "complete t w1 0! @ 4-5", "complete t w1 0 @ 4-5?"),
        ({}, "stale status", [], "status t submitted 0 @ 6-7", "status t submitted 0 @ 16-17"),
        (
            {"has": OWNER},
            "stale completion accepted",
            ["next t w2 0 @ 14-15"],
            "complete t w1 0 @ 16-17",
            "complete t w1 0!! @ 16-17",
        ),
        ({"has": ["retries"]}, "too many retries", ["next t w2 0 @ 6-7"], "fail t w1 0 @ 4-5", "fail t w1 0 @ 4-5?"),
        (
            {"delivery": "at-most-once"},
            "job ran twice",
            ["next t w2 0 @ 30-31"],
            "fail t w1 0! @ 4-5",
            "fail t w1 0 @ 4-5",
        ),
    ],
)
def test_an_anomaly_of_claims_and_its_twin(features, kind, before, wrong, twin):
    """w1 has the task from 0.2 s on, for a second."""
    checker = Claims(Features(**{"has": []} | features), 1.0)
    lines = ("submit t @ 0-1", "next t w1 0 @ 2-3", *before)
    assert [anomaly.kind for anomaly in checker.check(draw(*lines, wrong)).anomalies] == [kind]
    assert not checker.check(draw(*lines, twin)).anomalies


@pytest.mark.parametrize(("more", "kinds"), [([], set()), (["results"], {"wrong result"})])
def test_a_lasting_status_must_show_the_result_only_if_it_has_results(more, kinds):
    """This one shows another result than the completion gave."""
    drawn = draw("submit t @ 0-1", "next t w1 1 @ 2-3", "complete t w1 1 @ 4-5", "status t completed 1 @ 6-7")
    drawn.events[-1].value["result"] = "other"
    features = Features(has=["status", "epochs", *more], promises=["lasting_status"])
    assert {anomaly.kind for anomaly in Claims(features, 1.0).check(drawn).anomalies} == kinds


@pytest.mark.parametrize(
    ("promises", "claim", "kinds"),
    [
        (PROMISES, "next t w1 1 @ 6-7", ["stale status"]),
        (PROMISES, "next t w1 1! @ 2-3", ["stale status"]),
        (PROMISES, "next t w1 1 @ 6-7?", ["stale status"]),
        (PROMISES, "next t w1 1 @ 5-7", []),
        (PROMISES, "next t w1 1 @ 2-3?", []),
        (PROMISES, "claim t w1 1 @ 2-3?", []),
        (PROMISES[:1], "next t w1 1 @ 6-7", []),
        (PROMISES[1:], "next t w1 1 @ 6-7", []),
    ],
)
def test_a_status_shows_a_claim_only_if_a_worker_may_have_made_one(promises, claim, kinds):
    """Without both promises, the service may have prefetched the task, or have given its id to another one."""
    drawn = draw("submit t @ 0-1", "status t claimed 1 @ 4-5", claim)
    features = Features(has=["status", "epochs"], promises=promises)
    assert [anomaly.kind for anomaly in Claims(features, 1.0).check(drawn).anomalies] == kinds


def test_a_conflict_that_rests_on_a_guessed_timeout_is_unknown():
    """A conflict that rests on a guess is neither an accusation nor a pass."""
    drawn = draw("submit t @ 0-1", "next t w1 0 @ 2-3", "next t w2 0 @ 8-9", "complete t w2 0 @ 10-11")
    assert Claims(Features(has=[]), 1.0, is_guess=True).check(drawn).status == "unknown"
    assert Claims(Features(has=[]), 0.5).check(drawn).status == "valid"


@pytest.mark.parametrize(("is_confirmed", "status"), [(True, "invalid"), (False, "valid")])
def test_a_fault_may_break_a_connection_unless_the_holder_is_confirmed(is_confirmed, status):
    """The second grant comes during a fault."""
    locks = Locks().grant(1, 0, 1, None, None).fault(2, 6).grant(2, 3, 4, None, None).ask(2, "release", 5, 5.5)
    locks.ask(1, "release", 7, 8, held=is_confirmed)
    assert MutualExclusion(Features(has=OWNER, ends="connection")).check(locks.history()).status == status


class Step(NamedTuple):
    """An operation on one task or lock. "fail" gives it back; the outcome "no" is a refusal."""

    worker: int
    f: str
    outcome: str
    begin: int
    end: int


def random_steps(random, fs):
    """Return a claim and a few reports for each of three workers, with any outcomes."""
    steps = []
    for worker in range(3):
        now = random.randint(1, 14)
        for f in ("claim", *random.choices(fs, k=random.randint(0, 2))):
            outcome = random.choice(["ok"] * 4 + ["info"] + ["no"] * (f != "claim"))
            steps.append(Step(worker, f, outcome, now, now := now + random.randint(0, 2)))
            now += random.randint(1, 4)
            if outcome == "info" or (outcome == "ok" and f in ("complete", "fail")):
                break
    return steps


def is_explained(steps, features):
    """Search all orders and times for a run of a correct service."""
    ttl = TTL if features.expires else math.inf
    gone = {step.worker: step.begin if features.needs_connection else math.inf for step in steps}

    def after(step, now, owner, expiry, is_done):
        renewed = (step.worker, min(now + ttl, gone[step.worker]), False)
        if step.f == "claim":
            return (
                [renewed]
                if not is_done and expiry <= now and not (features.is_at_most_once and owner is not None)
                else []
            )
        is_owner = owner == step.worker and not is_done
        same = [] if is_owner and now < expiry else [(owner, expiry, is_done)]
        if step.outcome == "no":
            return same
        beat = renewed if is_owner else (owner, expiry, is_done)
        effect = {"heartbeat": beat, "fail": (None, 0, is_done), "complete": (None, 0, True)}[step.f]
        return [effect] * is_owner if "owner_check" in features else [effect, *same]

    @cache
    def search(left, since, state):
        deadline = min((step.end for step in left if step.outcome != "info"), default=None)
        return deadline is None or any(
            search(left - {step}, now, new)
            for step in left
            for now in range(max(since, step.begin), deadline + 1)
            for new in after(step, now, *state)
        )

    return search(frozenset(steps), 0, (None, 0, False))


def accuses_tasks(steps, features):
    """Return whether the checker finds an anomaly in these steps as operations on a task."""
    done = [Did("submit", "t", {"id": "t"}, "ok", None, 0, 0, 9)]
    for worker, f, outcome, begin, end in steps:
        answer = {"task": "t", "worker": f"w{worker}"} if outcome == "ok" else None
        done.append(Did(f, "t", {"worker": f"w{worker}"}, outcome.replace("no", "fail"), answer, begin, end, worker))
    return bool(Claims(features, TTL).check(history(done)).anomalies)


def accuses_holds(steps, features, names=("acquire", "extend", "release")):
    """The same for a lock."""
    done, fs = [], dict(zip(("claim", "heartbeat", "fail"), names, strict=True))
    for worker, f, outcome, begin, end in steps:
        value = {"id": f"c{worker}", "term": None, "token": None, "ttl_s": TTL if features.expires else None}
        done.append(
            Did(fs[f], "l", value, outcome.replace("no", "ok"), value | {"held": outcome == "ok"}, begin, end, worker)
        )
    checkers = MutualExclusion(features), LockLeases(late_s=LAST, features=features), Elections(features)
    return any(checker.check(history(done)).anomalies for checker in checkers)


def accuses_leaders(steps, features):
    """The same for an election."""
    return accuses_holds(steps, features, ("campaign", "renew", "resign"))


ENDS = ("ttl", "never", "connection", ("ttl", "connection"))
FORMS = [
    *((accuses_tasks, Features(has=has, ends=ends)) for has in ([], OWNER) for ends in ENDS),
    (accuses_tasks, Features(has=[], delivery="at-most-once")),
    *itertools.product(
        (accuses_holds, accuses_leaders), [Features(has=OWNER, ends=ends, without=["final_expiry"]) for ends in ENDS]
    ),
]


def outcome(random, accuses, features):
    """Return whether a random history is broken, and whether the checker says so."""
    steps = random_steps(random, ("heartbeat", "fail", "complete")[: 3 if accuses is accuses_tasks else 2])
    is_broken, is_accused = not is_explained(steps, features), accuses(steps, features)
    assert is_broken or not is_accused, steps
    return is_broken, is_accused


@pytest.mark.parametrize(("accuses", "features"), FORMS)
@given(random=st.randoms(use_true_random=False))
def test_no_history_of_a_correct_service_is_accused(accuses, features, random):
    """The search decides what is correct."""
    outcome(random, accuses, features)


@pytest.mark.parametrize(("accuses", "features"), FORMS)
def test_most_broken_histories_are_accused(accuses, features):
    """The checkers compare pairs, so they miss what only a longer chain of operations shows."""
    broken, accused = map(sum, zip(*(outcome(Random(seed), accuses, features) for seed in range(300)), strict=True))
    assert 30 < broken < 290
    assert accused > broken / 2


@given(
    st.lists(st.sampled_from(["waits", "abandoned", "done"]), max_size=3),
    st.integers(0, 4),
    st.booleans(),
    st.sampled_from([5, 15]),
)
def test_a_task_is_lost_if_no_choice_of_the_unknown_claims_explains_it(fates, unknown, expires, idle_s):
    """The description declares that a task has two deliveries if claims expire, and else that they never end."""
    asked, done = {"worker": "w"}, [fault("pause", 5, 7), Did(FINAL, None, {}, "ok", None, 9, 40, RUN)]
    for name, fate in zip("abcd", ["done", *fates], strict=False):
        done.append(Did("submit", name, {"id": name}, "ok", None, 0, 1))
        done += [Did("claim", None, asked, "ok", asked | {"task": name}, 2, 3)] * (fate != "waits")
        done += [Did("complete", name, asked, "ok", asked, 4, 5)] * (fate == "done")
    done += [Did("claim", None, asked, "info", UNSET, 5, 6)] * unknown
    done += [Did("claim", None, asked, "fail", None, at, at) for at in range(10, 10 + idle_s)]
    left = [{"waits": 1 + expires, "abandoned": expires, "done": 0}[fate] for fate in fates]
    choices = itertools.product(range(4), repeat=unknown)
    is_lost = not any(all(taken.count(task) >= count for task, count in enumerate(left)) for taken in choices)
    expected = "invalid" if is_lost else "valid"
    features = Features(has=[], redelivery_s=1, attempts_max=2, ends="ttl" if expires else "never")
    status = Redelivery(features, 10, expires).check(history(done)).status
    assert status == ("valid" if not any(left) else "unknown" if idle_s < 10 else expected)


@given(st.lists(st.integers(1, 3), max_size=4), st.integers(0, 2))
def test_a_queue_without_acknowledgements_hands_each_value_out_once(taken, unknown):
    """Each dequeue of unknown outcome took one of the values, or none."""
    done = [Did("enqueue", None, value, "ok", value, 0, 1) for value in (1, 2, 3)]
    done += [Did("dequeue", None, None, "ok", value, 2, 3) for value in taken]
    done += [*[Did("dequeue", None, None, "info", None, 2, 3)] * unknown, Did("drain", None, None, "ok", [], 4, 5)]
    choices = itertools.product(range(4), repeat=unknown)
    is_valid = any(sorted(filter(None, [*taken, *unseen])) == [1, 2, 3] for unseen in choices)
    assert AtMostOnceQueue().check(history(done)).status == ("valid" if is_valid else "invalid")


@given(st.lists(st.sampled_from([4, 8]), max_size=3), st.lists(st.sampled_from([2, 6, 10]), max_size=3), st.booleans())
def test_a_task_ends_only_after_a_claim_or_its_deadline(failed_at, unknown_at, has_deadline):
    """No worker is known to have got these tasks, so each needs its own earlier claim of unknown outcome."""
    done = [Did("claim", None, {"worker": "w"}, "info", UNSET, at, at + 1) for at in unknown_at]
    for name, at in zip("abc", failed_at, strict=False):
        done.append(Did("submit", name, {"id": name, "deadline_s": 1 if has_deadline else None}, "ok", None, 0, 1))
        done.append(Did("status", name, None, "ok", {"state": "failed"}, at, at + 1))
    choices = itertools.permutations(unknown_at, len(failed_at))
    is_explained = has_deadline or any(all(map(int.__lt__, claims, failed_at)) for claims in choices)
    status = Redelivery(Features(has=["status"]), 10, expires=True).check(history(done)).status
    assert (status != "invalid") == is_explained


@pytest.mark.parametrize(("second", "status"), [("ok", "invalid"), ("info", "valid"), ("fail", "valid")])
def test_a_repeated_submit_that_is_acknowledged_must_be_delivered(second, status):
    """The first submit has an unknown outcome, and no worker ever gets the task."""
    asked = {"worker": "w"}
    done = [Did("submit", "t", {"id": "t"}, "info", UNSET, 0, 1), Did("submit", "t", {"id": "t"}, second, None, 2, 3)]
    done += [
        Did("submit", "u", {"id": "u"}, "ok", None, 0, 1),
        Did("claim", None, asked, "ok", asked | {"task": "u"}, 2, 3),
    ]
    done += [Did("complete", "u", asked, "ok", asked, 4, 5), Did(FINAL, None, {}, "ok", None, 9, 40, RUN)]
    done += [Did("claim", None, asked, "fail", None, at, at) for at in range(10, 25)]
    assert Redelivery(Features(has=[], ends="never"), 10, expires=False).check(history(done)).status == status


def test_a_long_poll_is_named_as_the_reason_for_a_doubt():
    """A longer run would not help."""
    done = [Did("submit", "t", {"id": "t"}, "ok", None, 0, 1), Did(FINAL, None, {}, "ok", None, 9, 40, RUN)]
    done += [Did("claim", None, {"worker": "w"}, "info", UNSET, at, at + 1) for at in range(10, 30)]
    verdict = Redelivery(Features(has=[]), 10, expires=True).check(history(done))
    assert verdict.status == "unknown"
    assert any("empty queue" in check.why for check in verdict.checks)


@pytest.mark.parametrize(("claimed_at", "status"), [(101, "valid"), (1, "unknown")])
def test_only_a_claim_from_the_time_in_which_a_task_waited_excuses_it(claimed_at, status):
    """A claim of unknown outcome from long before the submit has not taken it."""
    asked = {"worker": "w"}
    done = [Did("submit", "t", {"id": "t"}, "ok", None, 100, 100.5), Did(FINAL, None, {}, "ok", None, 109, 140, RUN)]
    done += [Did("claim", None, asked, "info", UNSET, claimed_at, claimed_at + 1)]
    done += [Did("claim", None, asked, "fail", None, at, at) for at in range(110, 125)]
    assert Redelivery(Features(has=[], ends="never"), 10, expires=False).check(history(done)).status == status


def test_a_full_task_service_must_not_refuse_the_holder_of_a_valid_claim():
    """The refusal of a valid claim's holder is an anomaly even without a heartbeat."""
    lines = ["submit t @ 0-1", "claim t w1 1 @ 2-3", "complete t w1 1 0!! @ 4-5"]
    checkers = workloads.make("task-claim", {"timeout": "100"}).checkers()
    assert [each.kind for checker in checkers for each in checker.check(draw(*lines)).anomalies] == ["lost early"]


def test_only_an_answer_to_the_holder_shows_that_its_connection_outlived_a_fault():
    """Another client's refusal says nothing about how long that connection will last."""

    def granted_twice():
        locks = Locks().grant(1, 0, 1, 1, None).fault(2, 3).grant(2, 6, 7, 2, None).ask(2, "release", 8, 9)
        return locks.op(1, "release", 10, 11, "info")

    checker = MutualExclusion(Features(ends="connection"))
    assert checker.check(granted_twice().ask(1, "is_held", 4, 5).history()).status == "invalid"
    assert checker.check(granted_twice().refused(2, 4, 5, 1).history()).status == "valid"
