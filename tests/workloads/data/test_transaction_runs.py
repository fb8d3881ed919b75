"""Whole runs of the transactions in memory: every bug is found, and the correct form is never accused."""

from __future__ import annotations

from pathlib import Path

import pytest

from kingslayer.clusters.systems.memory.bugs.keyspace import KEYSPACE_BUGS
from kingslayer.clusters.systems.memory.bugs.transactions import TRANSACTION_BUGS
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from tests.harness import virtual_runs
from tests.seeds import seed_count

WORKLOADS = ("txn-append", "txn-register")
ONLY_IN_LISTS = ("txn-double-appends", "txn-reordered-appends")
SEEDS_MAX = 10
CORRECT_SEEDS = seed_count(4)


def run(workload: str, seed: int, folder: Path, **options: str) -> Summary:
    """Return the verdict on a short run, every second one under faults."""
    nemesis = () if "bug" in options else ("partition", "pause", "kill") * (seed % 2)
    shape = RunConfig(
        system="memory",
        workload=workload,
        seed=seed,
        time_limit_s=2.0,
        interval_s=0.5,
        nemesis=nemesis,
        options=options,
    )
    return virtual_runs.run(shape, folder)[0]


@pytest.mark.parametrize(
    ("workload", "bug"),
    [
        (workload, bug)
        for workload in WORKLOADS
        for bug in TRANSACTION_BUGS
        if workload == "txn-append" or bug not in ONLY_IN_LISTS
    ],
)
def test_every_bug_is_found(workload: str, bug: str, tmp_path: Path) -> None:
    """One of the first seeds is enough."""
    assert any(run(workload, seed, tmp_path, bug=bug).verdict == "invalid" for seed in range(SEEDS_MAX))


@pytest.mark.parametrize("bug", ["txn-read-skew", "txn-half-applied"])
def test_a_bank_notices_torn_transactions(bug: str, tmp_path: Path) -> None:
    """Money appears or is lost."""
    assert any(run("bank", seed, tmp_path, bug=bug).verdict == "invalid" for seed in range(SEEDS_MAX))


@pytest.mark.parametrize("bug", KEYSPACE_BUGS)
def test_every_bug_of_a_key_space_is_found(bug: str, tmp_path: Path) -> None:
    """One of the first seeds is enough."""
    assert any(run("keyspace", seed, tmp_path, bug=bug).verdict == "invalid" for seed in range(SEEDS_MAX))


@pytest.mark.parametrize("workload", [*WORKLOADS, "bank", "keyspace"])
def test_the_correct_form_is_never_accused(workload: str, tmp_path: Path) -> None:
    """The correct system is valid, also under faults."""
    for seed in range(CORRECT_SEEDS):
        summary = run(workload, seed, tmp_path)
        assert (summary.verdict, summary.error, summary.anomalies) == ("valid", None, ())


def test_a_weaker_level_can_be_chosen(tmp_path: Path) -> None:
    """Old snapshots are allowed where real time does not count."""
    for consistency, verdict in (("strict-serializable", "invalid"), ("serializable", "valid")):
        (folder := tmp_path / consistency).mkdir()
        found = run("txn-append", 1, folder, bug="txn-stale-snapshot", consistency=consistency)
        assert found.verdict == verdict
