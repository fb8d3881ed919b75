"""Scenarios on clusters without a status, and on clusters that are too small for a failover."""

import pytest

from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.judging.reached import IN_TURN, SITUATION
from kingslayer.history.causes import Cause
from kingslayer.history.op import GUESS, STATUS
from tests.harness.silent import Silent
from tests.nemesis.scenarios.test_scenarios import UNREACHED
from tests.wording import gives

TELLING = [("Logging", {}), ("Mute", {"followers": "refuse"}), ("Mute", {"followers": "redirect"})]


def play(store, system, name, options=None, **values):
    given = {"backend": "simulated", "nodes": 3, "seed": 1, "time_limit": 1.0, "rate": 100.0, "nemesis": (str(name),)}
    config = configure(f"tests.support.simulated.without_status:{system}", given | {"options": options or {}} | values)
    return testbeds.run(config, store, Silent())


def doubts(result):
    return [check.why for check in result.summary.checks if check.name == SITUATION]


@pytest.mark.parametrize(("system", "options"), TELLING)
def test_logs_or_refusals_tell_the_leader_and_its_successor(system, options, tmp_path):
    """One episode is then enough, and the history has no status that a checker could take for evidence."""
    result = play(tmp_path, system, "successor-dies", options)
    assert (result.summary.verdict, doubts(result)) == ("valid", [])
    events, (_, kill) = result.history.non_client_events, result.history.faults
    assert kill.params["nodes"] == [next(op.node for op in events if op.f == GUESS)]
    assert len(result.record.schedule.steps) == 2
    assert STATUS not in {op.f for op in events}


@pytest.mark.parametrize(("system", "options"), TELLING)
def test_a_guess_sees_that_the_leader_stayed(system, options, tmp_path):
    """A run in which the leader stayed is not valid."""
    (tmp_path / "own.toml").write_text(UNREACHED.format(1, "follower"))
    assert play(tmp_path, system, tmp_path / "own.toml", options).summary.cause is Cause.FAULT_MISSED


def test_each_node_has_its_turn_if_nothing_tells(tmp_path):
    """The verdict says so."""
    result = play(tmp_path, "Mute", "leases-under-pauses")
    assert [fault.params["nodes"] for fault in result.history.faults] == [["n1"], ["n2"], ["n3"]]
    assert (result.summary.verdict, doubts(result)) == ("valid", [IN_TURN])


@pytest.mark.parametrize("system", ["Logging", "Unknown"])
def test_a_leaders_mistake_is_found_without_a_status(system, tmp_path):
    """The leader is found by its log, or by hitting each node in turn."""
    result = play(tmp_path, system, "leader-wakes-alone", {"bug": "read-by-lease"}, rate=300.0, time_limit=10.0)
    assert result.summary.verdict == "invalid"


def test_a_wrong_pattern_accuses_nobody(tmp_path):
    """A pattern that names several leaders of each term causes no anomaly."""
    result = play(tmp_path, "Misleading", "leader-in-minority")
    assert len({op.node for op in result.history.non_client_events if op.f == GUESS}) > 1
    assert not result.summary.anomalies


def test_a_snapshot_need_not_be_logged(tmp_path):
    """The leader dies all the same, and the verdict says what it has not seen."""
    result = play(tmp_path, "Memory", "follower-needs-snapshot")
    assert (result.summary.verdict, [fault.kind for fault in result.history.faults]) == ("valid", ["partition", "kill"])
    assert gives(*doubts(result), "log line", "snapshot")


@pytest.mark.parametrize(
    ("nodes", "name", "bug", "verdict"),
    [
        (1, "blackout", "none", "valid"),
        (1, "blackout", "ack-before-flush", "invalid"),
        (1, "wrong-clocks", "none", "valid"),
        (1, "wrong-clocks", "lease-by-wall-clock", "invalid"),
        (1, "leases-under-pauses", "none", "valid"),
        *(
            (2, name, "none", "valid")
            for name in ("leader-in-minority", "leader-wakes-alone", "slow-follower", "late-messages")
        ),
    ],
)
def test_a_small_cluster_needs_no_new_leader(nodes, name, bug, verdict, tmp_path):
    """Its mistakes are found all the same."""
    result = play(tmp_path, "Coordinator", name, {"bug": bug}, nodes=nodes, rate=300.0, time_limit=10.0)
    assert result.summary.verdict == verdict
