"""Races, reused ids and crowds find the servers of racy.py, and accuse no correct one."""

import json

import pytest
from msgspec.structs import replace

from kingslayer.harness.cluster import testbeds
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.support.generated import racy
from tests.support.generated.cases import cases
from tests.support.generated.servers import WORKLOADS
from tests.workloads.test_plain_services import FORMS
from tests.workloads.test_plain_services import config as plain


def summary_of(config, store):
    return testbeds.run(config, store, has_report=False).summary


@pytest.mark.parametrize(
    ("service", "promises", "trigger"),
    [
        (racy.ChecksThenReleases, [], "a race"),
        (racy.ChecksThenExtends, [], "a race"),
        (racy.EvictsOldLocks, [], "a crowd"),
        (racy.ChecksThenFails, [], "a race"),
        (racy.ChecksThenInserts, ["unique_ids"], "a race"),
        (racy.DropsBeyondItsBatch, [], "a crowd"),
        (racy.Tasks, ["reusable_ids"], "a reuse"),
    ],
)
def test_a_wrong_server_is_found(service, promises, trigger, tmp_path):
    """The anomaly names its trigger."""
    anomalies = summary_of(racy.config(service, *promises), tmp_path).anomalies
    assert any(trigger in anomaly.circumstances.life_cycles for anomaly in anomalies), anomalies


def test_the_life_cycles_submit_a_task_twice_at_once(tmp_path):
    """The server makes two tasks of that."""
    assert summary_of(racy.config(racy.ChecksThenInserts, "unique_ids", cycles="all"), tmp_path).anomalies


@pytest.mark.parametrize(
    ("service", "promises"),
    [(racy.LimitsLocks, []), (racy.ReapsSlowly, ["lasting_ids"]), (racy.ReusesIds, ["reusable_ids", "unique_ids"])],
)
def test_a_service_may_have_limits_and_its_own_rule_for_ids(service, promises, tmp_path):
    """The service meets races through one node and through several, and a crowd. Its promises about ids hold."""
    config = racy.config(service, *promises)
    summary = summary_of(config, tmp_path)
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons)
    (counts,) = (check.counts for check in summary.checks if check.name == "races and crowds" and check.counts)
    assert min(counts["races_on_one_node"], counts["races_across_nodes"], counts["keys_in_crowds"]) > 40
    states = {found.promise.name: found.state for found in standings([PromiseRun(config.workload, summary)], {})}
    assert all(states[f"tasks.{promise}"] is PromiseState.HELD for promise in promises)


def test_a_submit_of_unknown_outcome_may_make_a_second_task(tmp_path):
    """With `unique_ids` alone, the id is free after the completion."""
    assert summary_of(racy.config(racy.SubmitsLate, "unique_ids"), tmp_path).anomalies == ()


def test_a_run_waits_for_a_crowd_that_comes_back_slowly(tmp_path):
    """A run waits for a crowd that takes several times as long as clients wait for one key."""
    result = testbeds.run(racy.config(racy.FreesInBatches, lock_delay_s=1), tmp_path, has_report=False)
    released = [call for call in result.history.operations(["release"]) if "crowd" in call.invocation.key]
    assert (result.summary.verdict, len(released)) == ("valid", 300)


@pytest.mark.parametrize("name", ["election, fullest", "leases, fullest", "tasks, fullest"])
def test_the_most_lenient_correct_server_passes(name, tmp_path):
    """A slow server passes although it answers with success wherever the specification allows that."""
    case = cases()[0][f"{name}: lenient and slow"]
    if promises := case["features"].get("promises"):
        case["features"] = case["features"] | {"promises": [*promises, "portable_grants"]}
    options = {"case": json.dumps(case), "cycles": "races"}
    system = "tests.support.generated.servers:Generated"
    config = replace(racy.config(racy.Tasks), system=system, workload=WORKLOADS[case["facet"]], options=options)
    summary = summary_of(config, tmp_path)
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons)


@pytest.mark.parametrize("form", [name for name, (facet, _) in FORMS.items() if facet in WORKLOADS])
def test_a_plain_service_passes(form, tmp_path):
    """Its holds may end with a connection or a session, or last for long."""
    usual = plain(form, nemesis=())
    config = replace(usual, options=usual.options | {"cycles": "races"}, time_limit_s=5.0, rate=40.0, concurrency=20)
    summary = summary_of(config, tmp_path)
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons, summary.error)


@pytest.mark.parametrize(
    ("service", "kinds"), [(racy.IgnoresReleasesInCrowds, {"not freed"}), (racy.LimitsLocks, set())]
)
def test_the_suite_lets_a_crowd_release_its_locks(service, kinds, tmp_path):
    """A rival then asks for each of them."""
    config = racy.config(service)
    config = replace(config, options=config.options | {"conditions": "yes"})
    assert {anomaly.kind for anomaly in summary_of(config, tmp_path).anomalies} == kinds
