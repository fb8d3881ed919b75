"""A run with restarts keeps a hold across each fault, unless other scripts do."""

import pytest

from kingslayer.checkers.locks.kept import is_kept
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.bugs.sightings import sightings_of
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.evidence.replicas.watch import ReplicaWatch
from tests.harness.cluster.driving.test_progress import fault, kinds, run

FORGETFUL = "tests.harness.evidence_systems:Forgetful"
RELEASED_CASE = f"""
format = 1

[bug]
promises = ["durability.crash"]
kinds = ["lost state"]
faults = ["kill"]

[run]
system = "{FORGETFUL}"
nodes = 1
workload = "lock"
time_limit = 7
concurrency = 1
rate = 20
seed = 2
backend = "simulated"

{fault(lasts=4)}
"""


def durability(summary):
    """Return the results of the check of durability."""
    return [check.result for check in summary.checks if check.name == "durability"]


def test_a_released_case_recognizes_a_lost_lock(tmp_path):
    """It names the bug "lost state", which covers each anomaly of the kept hold."""
    (tmp_path / "lost.case.toml").write_text(RELEASED_CASE)
    case = read_case(tmp_path / "lost.case.toml")
    result = testbeds.run(case.config, tmp_path / "store", has_report=False)

    of_kept_hold = [seen for seen in sightings_of(case.config, result.summary) if is_kept(seen.anomaly.key)]
    assert {case.bug.explains(sighting.traits) for sighting in of_kept_hold} == {True}


@pytest.mark.parametrize(
    ("workload", "form"), [("lock", "bare lock"), ("election", "bare election"), ("lease", "bare leases")]
)
@pytest.mark.parametrize("cycles", ["some", "all", "races"])
def test_a_loss_is_found_beside_other_scripts(tmp_path, workload, form, cycles):
    """Those scripts do not wait for the fault, and the service has only the required operations."""
    options = {"form": form, "mistake": "forgets", "cycles": cycles}
    result = run(tmp_path, "Plain", fault(lasts=4), "plain_services", workload=workload, options=options)
    assert "lost state" in kinds(result)


@pytest.mark.parametrize("workload", ["lock", "election", "lease"])
def test_a_hold_is_probed_after_the_only_client_has_stopped(tmp_path, workload):
    """The fault lasts until the time limit, and the script has clients of its own."""
    result = run(tmp_path, "Memory", fault(at=3, lasts=3), workload=workload, concurrency=1)
    assert durability(result.summary) == ["passed"]

    operations = [*result.history.operations()]
    of_script = {operation.who for operation in operations if is_kept(operation.invocation.key)}
    assert of_script.isdisjoint(operation.who for operation in operations if not is_kept(operation.invocation.key))


@pytest.mark.parametrize(("workload", "kind"), [("election", "lost early"), ("lease", "denied")])
def test_a_stale_read_is_no_loss(tmp_path, workload, kind):
    """The observer asks again, and then sees the hold. Its first answer was still wrong."""
    result = run(tmp_path, "StaleAfterRestart", fault(), workload=workload)
    assert {anomaly.kind for anomaly in result.summary.anomalies if is_kept(anomaly.key)} == {kind}
    assert not [reason for reason in result.summary.reasons if "ttl_max_s" in reason]
    assert durability(result.summary) == ["passed"]


@pytest.mark.parametrize("workload", ["lock", "register"])
def test_withdrawn_durability_needs_no_evidence(tmp_path, workload):
    """A server that forgets by design has nothing to read back."""
    assert durability(run(tmp_path, "ForgetfulByDesign", fault(), workload=workload).summary) == ["excused"]


def test_a_hidden_limit_on_the_time_to_live_gets_a_hint(tmp_path):
    """The server has granted more time than it keeps, as in any other script."""
    result = run(tmp_path, "CapsLocks", fault(lasts=4), workload="lock")
    assert kinds(result) == {"lost early"}
    assert any("ttl_max_s = 3" in reason for reason in result.summary.reasons)


@pytest.mark.parametrize("workload", ["lock", "election", "lease"])
def test_a_spare_hold_nudges_the_replicas(tmp_path, workload, monkeypatch):
    """Each nudge is granted, so it has a fresh key."""
    granted = []

    async def nudge_twice(watch):
        granted.extend([await watch._nudge(), await watch._nudge()])

    monkeypatch.setattr(ReplicaWatch, "catch_up", nudge_twice)
    assert not kinds(run(tmp_path, "Memory", workload=workload))
    assert granted == [True, True]
