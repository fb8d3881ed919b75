"""One episode of conditions finds a mistake of a replicated service, and does not accuse its correct twin.

The mistakes that are the controls of situations are in test_controls.py.
"""

import gc
from pathlib import Path
from time import perf_counter

import pytest

from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.run.store import RunFolder
from kingslayer.promises.cluster import FAILOVER
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from kingslayer.workloads.padding import padded
from tests.support.generated.replicated import (
    FORWARDING,
    LEADER_ONLY,
    MISTAKEN,
    WORKLOADS,
    Election,
    Leases,
    Lock,
    Server,
    Tasks,
    run,
)

CUT_OFF = "leader+minority+long"
LEADS_AGAIN = "leader+minority+long+leads"
RETURNS_SOON = "leader+minority+barely"
"""The old leader catches up from the log. A snapshot would skip the entries that its clients still wait for."""
KILLED = "leader+killed"


def is_failover_held(system, summary):
    played = PromiseRun(WORKLOADS[system], summary)
    return any(found.promise is FAILOVER and found.state is PromiseState.HELD for found in standings([played], {}))


def soak(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


@pytest.mark.parametrize(
    ("mistake", "conditions", "kind"),
    [
        soak("grant-before-commit", CUT_OFF, "double grant"),
        soak("no-timers-at-takeover", KILLED, "stuck"),
        soak("answer-by-index", RETURNS_SOON, "claimed after its completion"),
        soak("stale-leader-read", CUT_OFF, "led after it resigned"),
        soak("renewals-not-replicated", LEADS_AGAIN, "lost early"),
        soak("snapshot-without-ttl", LEADS_AGAIN, "lost early"),
        soak("claims-not-replicated", KILLED, "double claim"),
        soak("ack-before-commit", CUT_OFF, "claimed after its completion"),
        soak("snapshot-without-claimed", LEADS_AGAIN, "lost early"),
    ],
)
def test_a_mistake_shows_as_its_kind_of_anomaly(mistake, conditions, kind, tmp_path):
    summary = run(MISTAKEN[mistake], tmp_path, conditions=conditions)
    assert summary.verdict == "invalid", summary.reasons
    assert kind in {anomaly.kind for anomaly in summary.anomalies}


def test_a_queue_that_gets_no_payload_grows_by_its_ids(tmp_path):
    """Padding in a payload that the description drops would never reach the server."""
    summary = run(Server(Tasks, FORWARDING), tmp_path, conditions="follower+large", scenario="large-log")
    submits = RunFolder(Path(summary.store)).history().operations(["submit"])
    assert summary.verdict == "valid"
    assert sum(len(padded(submit.invocation.value["id"], "key")) for submit in submits if submit.answer) > 2 << 20


def test_an_election_after_a_restart_of_all_nodes_is_no_failover(tmp_path):
    summary = run(MISTAKEN["no-failover"], tmp_path, conditions="leader+paused+brief+restart")
    (scenario,) = (check for check in summary.checks if check.name == "scenario")
    assert scenario.counts["new_leaders"]
    assert not is_failover_held(Lock, summary)


@pytest.mark.parametrize(
    ("system", "design", "nodes", "conditions"),
    [
        (Lock, LEADER_ONLY, 3, f"{CUT_OFF}+ahead"),
        (Tasks, FORWARDING, 3, CUT_OFF),
        soak(Lock, FORWARDING, 5, LEADS_AGAIN),
        soak(Tasks, LEADER_ONLY, 5, LEADS_AGAIN),
        soak(Tasks, LEADER_ONLY, 3, RETURNS_SOON),
        soak(Election, FORWARDING, 3, LEADS_AGAIN),
        soak(Election, LEADER_ONLY, 5, LEADS_AGAIN),
        soak(Leases, LEADER_ONLY, 3, LEADS_AGAIN),
        soak(Leases, FORWARDING, 5, LEADS_AGAIN),
    ],
)
def test_the_correct_service_fails_over_and_is_valid(system, design, nodes, conditions, tmp_path):
    summary = run(Server(system, design), tmp_path, conditions=conditions, nodes=nodes)
    assert summary.verdict == "valid", (summary.anomalies[:2], summary.reasons)
    assert is_failover_held(system, summary)


def test_a_callback_of_the_garbage_collector_may_read_the_real_clock(tmp_path, monkeypatch):
    """Hypothesis leaves such a callback in pytest's process."""
    times = []
    options = {"backend": "simulated", "nodes": 3, "workload": "lock", "nemesis": "none", "time_limit": 2, "seed": 1}
    monkeypatch.setattr("kingslayer.clusters.backends.simulated.calls.COLLECT_EVERY", 50)
    gc.callbacks.append(lambda *_: times.append(perf_counter()))
    try:
        result = testbeds.run(configure("tests.support.generated.replicated:Lock", options), tmp_path, has_report=False)
    finally:
        gc.callbacks.pop()
    assert times
    assert result.summary.verdict == "valid"
