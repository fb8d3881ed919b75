"""Tasks with far deadlines or long timeouts: fixed histories, and whole runs in virtual time."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.structs import replace

from kingslayer import Features
from kingslayer.checkers.tasks.redelivery import Redelivery
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.history.op import FINAL, RESTARTED, RUN, SCRIPT
from kingslayer.workloads.tasks.task_claim import _Work
from tests.checkers.histories import Did, fault, history
from tests.harness.plain_services import FORMS, Service
from tests.workloads.test_plain_services import config

FEATURES = Features(has=["timeouts", "deadlines", "status"], redelivery_s=1)
DISPATCH_S = 10


def claim(kind, at, **asked):
    answer = {"ok": {"worker": "w", "task": "t"}, "fail": None, "info": UNSET}[kind]
    return Did("claim", None, {"worker": "w", **asked}, kind, answer, at, at)


def verdict(idle_s, *done, **task):
    """Judge a task that stays away for `idle_s` after the last heal, which is at 50 s."""
    submit = Did("submit", "t", {"id": "t", **task}, "ok", None, 0, 1)
    empty = [claim("fail", at) for at in range(51, 52 + idle_s)]
    final = Did(FINAL, None, {}, "ok", None, 50, 52 + idle_s, RUN)
    checker = Redelivery(FEATURES, DISPATCH_S + 1, expires=True, timeout_s=1)
    return checker.check(history([submit, *done, final, *empty])).status


@pytest.mark.parametrize(
    ("deadline_s", "idle_s", "family", "status"),
    [
        (600, 12, "kill", "invalid"),
        (600, 12, "clock", "valid"),
        (60, 12, "kill", "valid"),
        (600, 2, "kill", "unknown"),
        (60, 2, "kill", "valid"),
    ],
)
def test_a_task_is_owed_while_its_deadline_has_certainly_not_passed(deadline_s, idle_s, family, status):
    assert verdict(idle_s, fault(family, 5, 49), deadline_s=deadline_s) == status


def test_a_far_deadline_does_not_explain_a_task_that_died_unclaimed():
    dead = Did("status", "t", None, "ok", {"state": "failed"}, 5, 6)
    assert [verdict(0, dead, deadline_s=deadline_s) for deadline_s in (600, 5)] == ["invalid", "valid"]


TIMEOUTS = st.sampled_from([1, 15, 30])


@given(TIMEOUTS, TIMEOUTS, st.sampled_from(["ok", "info", "fail"]), st.integers(5, 45))
def test_a_task_is_lost_only_if_each_correct_queue_would_have_handed_it_out(of_task, of_claim, outcome, idle_s):
    """A queue may take either timeout, and begin it again after the fault. The checker always allows the usual one."""
    claimed_s = [1] if outcome == "fail" else [of_task, of_claim]
    is_lost = all(idle_s >= timeout_s + DISPATCH_S for timeout_s in claimed_s)
    status = verdict(idle_s, claim(outcome, 2, timeout_s=of_claim), fault("kill", 5, 49), timeout_s=of_task)
    assert status == ("invalid" if is_lost else "unknown")


def test_a_claim_that_outlasts_any_wait_accuses_nobody():
    """Only one that is known to have the task explains its absence."""
    assert [verdict(12, claim(outcome, 2), timeout_s=3600) for outcome in ("ok", "info")] == ["valid", "unknown"]


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that does a run in which every task has some fields."""
    monkeypatch.setitem(FORMS, "tokens", ("tasks", FEATURES))
    usual = _Work._task

    def run(run_config, **fields):
        monkeypatch.setattr(_Work, "_task", lambda work: replace(usual(work), **{"deadline_s": None} | fields))
        summary = testbeds.run(replace(run_config, time_limit_s=6.0), tmp_path, has_report=False).summary
        return summary.verdict, {anomaly.kind for anomaly in summary.anomalies}

    return run


def test_a_queue_that_withholds_tasks_with_deadlines_is_invalid(run, monkeypatch):
    """A queue is invalid if it takes the seconds until the deadline for a date."""
    assert run(config("tokens"), deadline_s=600) == ("valid", set())

    is_free = Service.is_free
    monkeypatch.setattr(Service, "is_free", lambda it, row: is_free(it, row) and row.task.deadline_s is None)
    assert run(config("tokens", nemesis=()), deadline_s=600) == ("invalid", {"lost task"})


@pytest.mark.parametrize(
    "run_config",
    [config("tokens"), replace(config("tokens"), system="memory", options={})],
    ids=["any task", "by name"],
)
def test_the_drain_waits_for_long_claims_that_were_left_open(run, run_config):
    assert run(run_config, timeout_s=100) == ("valid", set())


def test_a_long_claim_that_never_expires_has_lost_its_task(run):
    assert run(config("tokens", "never expires"), timeout_s=30) == ("invalid", {"lost task"})


def test_a_script_does_not_wait_for_a_task_without_attempts(tmp_path):
    """The last status says "claimed", so the ledger owes the task. But its only attempt is used."""
    options = {"script": "a: claim retries=0; any: status; b: claim until granted"}
    settings = {"backend": "simulated", "nodes": 1, "seed": 1, "workload": "task-claim", "nemesis": "none"}
    run_config = configure("coordinator", {**settings, "time_limit": 2, "options": options})
    result = testbeds.run(run_config, tmp_path, has_report=False)

    scripts = [op for op in result.history.non_client_events if op.f == SCRIPT]
    assert result.summary.verdict == "valid"
    assert 0 < max(op.time for op in scripts) < 10e9  # in virtual time; a script's patience is over a minute


@pytest.mark.parametrize(("restart_s", "status"), [(40, "invalid"), (85, "unknown")])
def test_the_wait_for_a_task_begins_again_when_a_crashed_server_is_restarted(restart_s, status):
    """The server may give the claim its whole timeout again, as after a kill."""
    restart = Did(RESTARTED, None, None, "ok", None, restart_s, restart_s, f"{RESTARTED}:n1")
    assert verdict(42, claim("ok", 2, timeout_s=30), restart, timeout_s=30) == status
