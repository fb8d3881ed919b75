"""Scripts that cross a fault find the mistakes of logging and recovery, and accuse no server for using a freedom."""

import pytest

from benchmarks.generated.recoveries import config, correct_servers, run, wrong_servers
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.primitives import tasks
from kingslayer.primitives.election import ELECTION_LASTS
from kingslayer.primitives.leases import LEASE_LASTS
from kingslayer.primitives.lock import LOCK_EXCLUSION, LOCK_EXPIRY, LOCK_LASTS, LOCK_RELEASE, LOCK_TOKENS
from kingslayer.promises.standing import PromiseRun, PromiseState, standings, times_tested
from tests.support.generated.servers import WORKLOADS

WRONG = wrong_servers()
CORRECT = correct_servers()


@pytest.mark.parametrize(
    ("name", "promise", "fault"),
    [
        ("lock: forgets extend at a restart", LOCK_EXCLUSION, "kill"),
        ("lock: forgets release at a failover", LOCK_RELEASE, "partition"),
        ("lock: loses the expiry at a restart", LOCK_EXPIRY, "kill"),
        ("lock: loses the owner at a second restart", LOCK_LASTS, "kill"),
        ("lock: resets its counter at a restart", LOCK_TOKENS, "kill"),
        ("election: loses the owner at a restart", ELECTION_LASTS, "kill"),
        ("leases: forgets keep_alive at a failover", LEASE_LASTS, "partition"),
        ("tasks: resets the expiry at a restart", tasks.EXCLUSION, "kill"),
        ("tasks: forgets heartbeat at a restart", tasks.EXCLUSION, "kill"),
        ("tasks: forgets fail at a restart", tasks.RETRY, "kill"),
        ("tasks: forgets complete at a failover", tasks.FINAL_COMPLETION, "partition"),
        ("tasks: resets the attempts at a restart", tasks.RETRY_LIMIT, "kill"),
    ],
    ids=lambda value: getattr(value, "name", value),
)
def test_a_mistake_of_recovery_breaks_its_cell_of_the_grid(name, promise, fault):
    """`python -m benchmarks.generated.recoveries` runs all such servers."""
    played = PromiseRun(WORKLOADS[WRONG[name]["facet"]], run(name, WRONG[name]))
    (standing,) = (found for found in standings([played], {}) if found.promise is promise)
    assert standing.cells[fault].state is PromiseState.BROKEN, played.summary.anomalies[:2]


@pytest.mark.parametrize(
    "name",
    [
        "lock, fullest: restarts each timer at a failover",
        "lock, smallest: waits for old holds at a restart",
        "election: ends holds with their session at a restart",
        "leases, smallest: waits for old holds at a restart",
        "leases, fullest: restarts each timer at a restart",
        "tasks, fullest: restarts each timer at a restart",
        "tasks, unrefusing: is slow to expire at a failover",
    ],
)
def test_a_server_may_use_each_freedom_that_a_fault_gives(name):
    summary = run(name, CORRECT[name])
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons)


def test_a_fixed_time_to_live_that_no_outage_spares_is_no_evidence():
    """The server loses each lock, and nobody can tell."""
    server = WRONG["lock: loses each row at a restart"]
    server = server | {"outage_s": 5, "features": server["features"] | {"ttl_s": 2}}
    summary = run("fixed", server)
    assert (summary.anomalies, times_tested(summary, "lock.exclusion", "kill")) == ((), 0)


def test_a_long_fixed_lease_is_awaited_only_after_the_last_fault(tmp_path):
    """The time is virtual."""
    server = CORRECT["lock, smallest: keeps everything at a restart"]
    server = server | {"outage_s": 5, "features": server["features"] | {"ttl_s": 60}}
    result = testbeds.run(config("slow", server), tmp_path, has_report=False)
    first, last = result.history.faults
    assert last.inject_ns - first.inject_ns < 30 * 10**9
    assert times_tested(result.summary, "lock.expiry", "kill")


def test_each_kind_of_change_is_the_last_one_before_some_crash(tmp_path):
    """A server may forget to flush one of them, and any later change would hide that."""
    scenario = tmp_path / "kills.toml"
    scenario.write_text(
        '[scenario]\nmistake = "-"\nreaches = "-"\nnodes_min = 1\nepisodes = 5\noptions = { cycles = "faults" }\n'
        '[[fault]]\nkind = "kill"\nat = 0\nlasts = 0.1\nparams = { target = "all" }\n'
    )
    server = CORRECT["tasks, template: keeps everything at a restart"] | {"scenario": str(scenario), "outage_s": 1}
    history = testbeds.run(config("last", server), tmp_path, has_report=False).history
    changes = [event for event in history.events if event.type == "ok" and isinstance(event.process, int)]
    last_fs = {[event.f for event in changes if event.time <= fault.inject_ns][-1] for fault in history.faults}
    assert last_fs == {"submit", "claim", "complete", "fail", "heartbeat"}


@pytest.mark.parametrize(
    ("workload", "promises"),
    [
        ("lock", ["lock.exclusion", "lock.lasts", "lock.release", "lock.expiry"]),
        ("election", ["election.exclusion", "election.lasts", "election.release", "election.expiry"]),
        ("task-claim", ["tasks.exclusion", "tasks.lasts", "tasks.redelivery", "tasks.delivery"]),
    ],
)
def test_the_short_suite_has_evidence_for_the_core_promises_under_the_core_faults(workload, promises, tmp_path):
    values = {"workload": workload, "nemesis": ("leader-under-fire",), "backend": "simulated", "nodes": 3, "seed": 1}
    summary = testbeds.run(configure("coordinator", values | {"rate": 100.0}), tmp_path, has_report=False).summary
    cells = [(promise, fault) for promise in promises for fault in ("partition", "pause", "kill", "clock")]
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons)
    # After a wrong clock, the specification allows any refusal, so no grant is evidence that a key had to be free.
    undecidable = [(name, "clock") for name in promises if name.endswith((".release", ".expiry"))]
    assert [cell for cell in cells if not times_tested(summary, *cell)] == undecidable
