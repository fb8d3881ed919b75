"""Obvious promises get the right verdict with limits, lost answers, waits and errors, in virtual time."""

import pytest
from msgspec.structs import replace

import kingslayer
from kingslayer.checkers.own.refusals import Refusals
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.session.views import promise_grid
from kingslayer.harness.session.views.promises import how_often_held
from kingslayer.harness.session.views.short_promises import short_lines
from kingslayer.promises.standing import PromiseRun, standings
from tests.support.simulated import hard_cases


@pytest.fixture
def run(tmp_path):
    def run(workload, cycles, system="HardCases", **options):
        faults = ("kill",) if cycles == "faults" else ()
        values = {"nodes": 1, "seed": 1, "rate": 100.0, "time_limit": 6.0, "workload": workload, "nemesis": faults}
        config = configure(f"{hard_cases.__name__}:{system}", values | {"options": {"cycles": cycles, **options}})
        return kingslayer.run(config, tmp_path, has_report=False)

    return run


@pytest.mark.parametrize("cycles", ["all", "races", "faults"])
@pytest.mark.parametrize("workload", ["window", "payments", "pool", "barrier", "limiter"])
def test_a_correct_server_passes(run, workload, cycles):
    summary = run(workload, cycles).summary
    assert summary.verdict == "valid", (summary.anomalies[:1], summary.reasons, summary.error)


def test_a_barrier_may_keep_a_lone_client_waiting(run):
    summary = run("barrier", "faults", mistake="never gives up").summary
    assert summary.verdict == "valid", (summary.anomalies[:1], summary.reasons, summary.error)


@pytest.mark.parametrize(
    ("workload", "cycles", "mistake", "checker"),
    [
        ("window", "all", "no limit", "window.limit"),
        ("pool", "all", "one more", "pool.seats"),
        ("pool", "faults", "restores a page", "pool.seats"),
        ("pool", "faults", "dead", "liveness"),
        ("pool", "faults", "unavailable", "liveness"),
        ("payments", "all", "two commits", "payments.once"),
        ("payments", "no", "two commits", "payments.once"),
        ("barrier", "all", "lets pass", "barrier.together"),
        ("limiter", "all", "refills fast", "limiter.bucket"),
    ],
)
def test_a_mistake_is_found(run, workload, cycles, mistake, checker):
    summary = run(workload, cycles, mistake=mistake).summary
    assert {anomaly.checker for anomaly in summary.anomalies} == {checker}, summary.reasons


def test_a_script_repeats_a_lost_change_and_then_reads(run):
    operations = [*run("payments", "all").history.operations()]
    lost = next(op.invocation for op in operations if op.outcome == "info" and op.invocation.key.startswith("cycle"))
    calls = [(op.invocation.f, op.invocation.value) for op in operations if op.invocation.key == lost.key]
    assert calls[:3] == [("charge", lost.value), ("charge", lost.value), ("charges", None)]


@pytest.mark.parametrize(("workload", "kinds"), [("payments", ["error without a fault"]), ("pool", [])])
def test_a_system_can_promise_to_answer_without_errors(run, workload, kinds):
    assert [anomaly.kind for anomaly in run(workload, "no", "WithoutErrors").summary.anomalies] == kinds


def test_a_row_says_that_no_run_met_a_refusal(run, tmp_path):
    def promise_run(cycles):
        result = run("window", cycles)
        checks = (*result.summary.checks, *Refusals(["count"]).check(result.history).checks)
        return PromiseRun("window", replace(result.summary, checks=checks))

    shallow = promise_run("no")
    standing = standings([shallow], {})[0]
    assert "`count`" in how_often_held(standing, None)
    assert "`count`" in next(promise_grid._rows(tmp_path, [standing], [])).detail
    assert "`count`" in short_lines([standing])[-1][1]
    assert standings([shallow, promise_run("all")], {})[0].reservations == []
