"""The harness's own workloads on simulated clusters: the correct form is valid, and each bug breaks a promise."""

from __future__ import annotations

from pathlib import Path

import pytest

from kingslayer.coordinator.bugs import BUGS, PlantedBug
from kingslayer.coordinator.node.parts import NodeComponents
from tests.support.simulated.invariants import Violation
from tests.support.simulated.services import WORKLOADS, simulate

FOUND = {
    "answer-by-index": ("register", 1, "lost update"),
    "forwarded-twice": ("register", 1, "value never written"),
    "lease-by-wall-clock": ("lease", 10, "lost early"),
    "new-leader-new-time": ("lease", 3, "lost early"),
    "read-too-early": ("register", 3, "stale read"),
    "snapshot-without-leases": ("lease", 32, "late expiry"),
    "status-from-memory": ("election", 2, "led after it resigned"),
    "tokens-by-leader": ("lock", 3, "broken fencing"),
    "watch-from-here": ("watch", 1, "missed change"),
}
"""The workload that finds each bug, a seed that does so at once, and one anomaly."""


@pytest.mark.parametrize("workload", WORKLOADS)
def test_a_correct_cluster_is_valid(workload: str, tmp_path: Path) -> None:
    """Partitions, pauses, crashes, power cuts and clocks that are set break no promise.

    No request is carried out twice, whichever nodes have passed it on.
    """
    summary, world = simulate(workload, 2, tmp_path, PlantedBug("", NodeComponents()))
    assert summary.verdict == "valid", "\n".join([*world.trace, str(summary)])
    requests = world.invariants.requests()
    assert len(requests) == len(set(requests)) > 100


def test_changes_that_expire_are_no_anomaly(tmp_path: Path, monkeypatch) -> None:
    """The coordinator drops old changes without a compaction, and may then refuse a watch."""
    monkeypatch.setattr("kingslayer.coordinator.machine.keys.CHANGES_KEPT", 15)
    summary, _ = simulate("watch", 2, tmp_path, PlantedBug("", NodeComponents()))
    assert summary.verdict == "valid", summary


@pytest.mark.parametrize("bug", FOUND)
def test_a_bug_is_found(bug: str, tmp_path: Path) -> None:
    """The checkers that judge real clusters find the bug."""
    workload, seed, anomaly = FOUND[bug]
    summary, _ = simulate(workload, seed, tmp_path, BUGS[bug])
    assert anomaly in {found.kind for found in summary.anomalies}


def test_a_snapshot_that_is_merged_makes_states_differ(tmp_path: Path) -> None:
    """A node that got one still has what was removed meanwhile."""
    with pytest.raises(Violation, match="has another state"):
        simulate("lease", 1, tmp_path, BUGS["snapshot-merges"])
