"""Whole runs notice what only the replicas show, and accuse no replica that is merely slow."""

from functools import partial

import pytest

from kingslayer.api.errors import FaultError
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.nemesis.families.kill import Kill
from kingslayer.reports.applied import applied
from tests.harness.cluster.driving import test_progress
from tests.harness.cluster.driving.test_progress import fault, kinds

run = partial(test_progress.run, module="replica_systems", nodes=3)
LONG_KILL = fault(lasts=14, params='target = "one", nodes = ["n3"]')
IDLE = fault("idle", lasts=2, params="")


@pytest.mark.parametrize(
    ("system", "kind"),
    [
        ("Replicated", None),
        ("RepairedBySnapshot", "divergence"),
        ("TornDigests", None),
        ("OneWrongEntry", "divergence"),
        ("BriefLeaders", None),
        ("BriefRivals", "two leaders in one term"),
        ("Behind", "never caught up"),
        ("BehindBesideBusy", "never caught up"),
        ("LogsMore", None),
        ("LogsSnapshots", None),
        ("BacksOff", None),
        ("Crawls", None),
        ("LearnsWithNextEntry", None),
    ],
)
def test_replicas_are_watched_without_any_fault(tmp_path, system, kind):
    """Each mistake has a correct twin that looks similar."""
    result = run(tmp_path, system)
    assert (result.summary.verdict, kinds(result)) == (("invalid", {kind}) if kind else ("valid", set()))


@pytest.mark.parametrize(("system", "result"), [("BehindWithoutDigest", "failed"), ("OwnCounters", "not applicable")])
def test_a_revision_is_an_index_only_if_two_nodes_share_the_highest(tmp_path, system, result):
    """Neither system has digests, and in both the revision of n3 stands still."""
    assert [check.result for check in run(tmp_path, system).summary.checks if check.name == "catch-up"] == [result]


def test_logs_give_the_first_index_that_differs(tmp_path):
    """The witness has it, and the plot marks both replicas."""
    result = run(tmp_path, "OneWrongEntry")
    (anomaly,) = result.summary.anomalies
    assert {result.history.events[index].value["at"] for index in anomaly.witness} == {7}
    plot = applied(result.history, [anomaly])
    assert ([*plot.lines], len(plot.partings)) == (["n1", "n2", "n3"], 2)


def test_a_pattern_that_matches_nothing_is_no_evidence(tmp_path):
    """A change of the log's format cannot turn the check off."""
    assert run(tmp_path, "LogsOtherLines").summary.verdict == "unknown"


@pytest.mark.parametrize(("system", "found"), [("InstallsWhileIdle", {"snapshot loop"}), ("Replicated", set())])
def test_idle_clients_leave_a_loop_of_snapshots_alone(tmp_path, system, found):
    """They stay stopped after the heal, until the replicas are judged."""
    result = run(tmp_path, system, IDLE)
    (idle,) = result.history.faults
    assert (kinds(result), idle.verified) == (found, True)
    assert not [op for op in result.history.operations(["read"]) if idle.active_ns < op.begin_ns < idle.end_ns]


@pytest.mark.parametrize(
    ("system", "verdict", "has_note"),
    [("NeedsAll", "invalid", False), ("NeedsAllByDesign", "valid", True), ("Replicated", "valid", False)],
)
def test_an_outage_is_an_anomaly_only_against_a_promise(tmp_path, system, verdict, has_note):
    """Without the promise it is a note."""
    summary = run(tmp_path, system, LONG_KILL, time_limit_s=20.0).summary
    assert (summary.verdict, "outage" in str(summary.reasons)) == (verdict, has_note)


@pytest.mark.parametrize(("system", "verdict"), [("MergesOnRestore", "invalid"), ("Deletes", "valid")])
def test_a_deleted_key_stays_deleted(tmp_path, system, verdict):
    """The key that comes back has a value that was once right."""
    assert run(tmp_path, system, fault(at=4), rate=100.0).summary.verdict == verdict


@pytest.mark.parametrize(("system", "found"), [("CutLine", set()), ("WrongLongAfterRestart", {"divergence"})])
def test_only_the_line_that_a_kill_has_cut_is_left_out(tmp_path, system, found):
    """Any later difference counts."""
    assert kinds(run(tmp_path, system, fault(at=0.3, lasts=0.2, params='target = "one", nodes = ["n3"]'))) == found


def test_idle_clients_do_not_wait_for_a_fault_whose_heal_has_failed(tmp_path, monkeypatch):
    """That fault stays active, so the run would never end."""

    async def fail(self):
        raise FaultError("broken")

    monkeypatch.setattr(Kill, "heal", fail)
    values = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 20.0, "workload": "lease"}
    values |= {"nemesis": ("large-log",), "options": {"conditions": "follower+killed+large"}}
    assert testbeds.run(configure("coordinator", values), tmp_path, has_report=False).summary.verdict == "error"
