"""A missing task is never valid, unless the description declares that it may be lost."""

import asyncio
from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest
from msgspec import UNSET

from kingslayer import Features, workloads
from kingslayer.api.facets import Task
from kingslayer.checkers.tasks.ledger import Attempt, Ledger
from kingslayer.checkers.tasks.redelivery import EMPTY_IN_A_ROW, Redelivery
from kingslayer.history.op import FINAL, RUN
from kingslayer.workloads.tasks.client import Board, ManyRetries
from kingslayer.workloads.tasks.dispatcher import Dispatcher
from kingslayer.workloads.tasks.drain import drain_queue
from kingslayer.workloads.tasks.owed import OwedTasks
from tests.checkers.histories import Did, fault, history
from tests.wording import gives

TIMED = {"has": ["timeouts", "fail", "owner_check"], "redelivery_s": 1}
COUNTED = {"has": ["timeouts", "fail", "owner_check", "retries"], "redelivery_s": 1}
WATCHED = {"has": [*COUNTED["has"], "status"], "redelivery_s": 1}
EXACT = WATCHED | {"promises": ["exact_retries"]}


def verdict(features, story, retries, *faults):
    """Judge a task to which the words of `story` happened, one each second. Then the queue stays empty."""
    done = [Did("submit", "t", {"id": "t", "retries_max": retries}, "ok", None, 0, 0.5)]
    asked = {"worker": "nobody"}
    for at, word in enumerate(story.split(), start=1):
        if word == "claim":
            asked = {"worker": f"w{at}"}
            done.append(Did("claim", None, asked, "ok", asked | {"task": "t"}, at, at + 0.1))
        elif word == "?":
            done.append(Did("claim", None, {"worker": "lost"}, "info", UNSET, at, at + 0.1))
        elif word in ("fail", "complete"):
            done.append(Did(word, "t", asked, "ok", asked, at, at + 0.1))
        elif word == "complete?":
            done.append(Did("complete", "t", asked, "info", UNSET, at, at + 0.1))
        elif word == "waited-at-first":
            done.append(Did("status", "t", None, "ok", {"state": "submitted"}, 21, 22))
        elif word == "stale":
            done.append(Did("complete", "t", {"worker": "w1"}, "ok", None, at, at + 0.1))
        else:
            done.append(Did("status", "t", None, "ok", None if word == "gone" else {"state": word}, 38, 39))
    done.append(Did(FINAL, None, {}, "ok", None, 19, 40, RUN))
    done += [Did("claim", None, {"worker": "idle"}, "fail", None, at, at) for at in range(20, 36)]
    checkers = workloads.make("task-claim", {}, Features(**features)).checkers()
    return next(checker for checker in checkers if checker.name == "delivery").check(history([*done, *faults]))


@pytest.mark.parametrize(
    ("features", "story", "retries", "expected"),
    [
        (TIMED, "claim fail", 0, "tasks.retry"),
        (TIMED, "claim fail claim complete", 0, "valid"),
        (TIMED | {"redelivery_s": None}, "claim fail", 0, "valid"),
        (WATCHED | {"redelivery_s": None}, "claim fail gone", 1000, "tasks.retry"),
        (TIMED, "claim", 0, "tasks.redelivery"),
        (TIMED, "claim ?", 0, "unknown"),
        (TIMED, "claim claim", 0, "unknown"),
        (TIMED, "claim claim stale", 0, "unknown"),
        (TIMED | {"attempts_max": 2}, "claim claim", 0, "valid"),
        (TIMED | {"attempts_max": 3}, "claim claim", 0, "tasks.redelivery"),
        (TIMED, "? ? ? ?", 0, "tasks.delivery"),
        (TIMED | {"attempts_max": 4}, "? ? ? ?", 0, "valid"),
        (TIMED | {"attempts_max": 5}, "? ? ? ?", 0, "tasks.delivery"),
        (COUNTED, "? ? ? ?", 1000, "tasks.delivery"),
        (COUNTED, "? ? ? ?", 3, "unknown"),
        (EXACT, "? ? ? ? gone", 3, "tasks.delivery"),
        (EXACT, "? ? ? ? failed", 3, "valid"),
        (EXACT, "claim gone", 0, "tasks.exact_retries"),
        (EXACT, "claim failed", 0, "valid"),
        (WATCHED, "claim fail failed", 1000, "tasks.retry"),
        (WATCHED, "claim fail ? failed", 1000, "valid"),
        (TIMED | {"has": [*TIMED["has"], "status"]}, "claim fail failed", 0, "unknown"),
        (WATCHED, "claim gone", 0, "valid"),
        (WATCHED, "claim complete? submitted", 1000, "tasks.redelivery"),
        (WATCHED, "claim complete? claimed", 1000, "tasks.redelivery"),
        (WATCHED, "claim complete? waited-at-first", 1000, "valid"),
        (WATCHED, "claim complete? gone", 1000, "valid"),
        (WATCHED, "claim complete?", 1000, "valid"),
        ({"has": [], "ends": "connection", "redelivery_s": 1}, "? ? ?", 0, "tasks.delivery"),
        ({"has": []}, "?", 0, "unknown"),
        ({"has": [], "delivery": "at-most-once"}, "?", 0, "valid"),
        ({"has": [], "delivery": "at-most-once"}, "", 0, "tasks.delivery"),
    ],
)
def test_the_fate_of_a_missing_task(features, story, retries, expected):
    """A "?" is a claim of unknown outcome. The result is the broken promise, or else the verdict."""
    found = verdict(features, story, retries)
    assert (found.anomalies[0].promise if found.anomalies else found.status) == expected


@pytest.mark.parametrize(("story", "cause"), [("claim fail", "failure"), ("claim claim", "second claim")])
def test_a_retry_that_is_not_checked_is_named_by_its_cause(story, cause):
    found = verdict(TIMED | {"redelivery_s": None}, story, 0)
    assert found.status == "valid"
    assert any(gives(check.why, cause, "redelivery_s") for check in found.checks)


@pytest.mark.parametrize(("state", "expected"), [("", "status"), ("submitted", "status"), ("completed", None)])
def test_the_final_phase_asks_what_became_of_a_completion_of_unknown_outcome(state, expected):
    delivery = Redelivery(Features(**WATCHED), wait_s=5, expires=True)
    board = Board(ledger=delivery.new_ledger(), acknowledged=["t"], claims=Counter(["t"]))
    board.tasks["t"] = Task("t", retries_max=1000)
    board.ledger.note_claim("t", Attempt("w1", 0, 0))
    board.ledger.note_report("t", "w1", "complete", "info")
    board.ledger.entries["t"].state = state

    drain = drain_queue(board, delivery, 0, ()).start(Random(1))
    call = drain.next(SimpleNamespace(process=0, worker=0, time_ns=0, on_end=[]))
    assert (call and call.f) == expected


@pytest.mark.parametrize(
    ("kind", "attempts_max", "expected"),
    [("partition", 5, "unknown"), ("kill", 5, "unknown"), ("partition", 2, "valid"), ("lose-answer", 5, "valid")],
)
def test_the_claims_at_an_absent_node_do_not_use_up_many_attempts(kind, attempts_max, expected):
    """Each failover leaves many claims of unknown outcome, which would excuse any loss."""
    features = TIMED | {"attempts_max": attempts_max}
    assert verdict(features, "? ? ? ? ? ? ? ?", 0, fault(kind, 0.7, 9)).status == expected


@pytest.mark.parametrize(("unknown_from_s", "expected"), [(3, "valid"), (18, "unknown")])
def test_claims_after_the_queue_was_seen_empty_do_not_explain_a_missing_retry(unknown_from_s, expected):
    empty = [Did("claim", None, {"worker": "idle"}, "fail", None, at, at) for at in (15, 16, 17)]
    unknown = [Did("claim", None, {"worker": "lost"}, "info", UNSET, at, at) for at in (unknown_from_s,) * 2]
    assert verdict(TIMED | {"attempts_max": 3}, "claim fail", 0, *empty, *unknown).status == expected


@pytest.mark.parametrize(
    ("features", "claims", "retries", "expected"),
    [
        (EXACT, 1, 1, True),
        (EXACT, 1, 0, False),
        (EXACT, 2, 1, False),
        (EXACT, 2, 5, True),
        (EXACT | {"redelivery_s": None}, 1, 5, True),
        (EXACT | {"redelivery_s": None}, 2, 5, False),
    ],
)
def test_a_run_waits_for_no_claimed_task_that_may_be_dead_or_backing_off_by_now(features, claims, retries, expected):
    board = Board(ledger=Ledger(Features(**features), expires=True), acknowledged=["t"], empty_claims=EMPTY_IN_A_ROW)
    board.tasks["t"] = Task("t", retries_max=retries, timeout_s=1)
    for at in range(claims):
        board.ledger.note_claim("t", Attempt(f"w{at}", at, at))
    board.ledger.entries["t"].state = "claimed"
    dispatcher = Dispatcher(board, Features(**features), has_twins=False)
    dispatcher.stage = SimpleNamespace(times=SimpleNamespace(usual_s=1))

    assert asyncio.run(OwedTasks(dispatcher).collect(patience_s=0)) == (["t"] if expected else [])


@pytest.mark.parametrize("errors_at_boot", [0, 25, 100])
@pytest.mark.parametrize(("cap", "chosen"), [(10**6, 1000), (25, 20), (5, 3)])
def test_tasks_get_the_most_retries_that_the_service_accepts(cap, chosen, errors_at_boot):
    """Errors of a service that is not ready yet do not lower the number."""
    retries = ManyRetries()
    for number in range(200):
        asked = retries.choose()
        retries.note(asked, "ok" if asked <= cap and number >= errors_at_boot else "info")
    assert retries.choose() == chosen
