"""The checkers that judge the nodes of a cluster, whatever its workload is."""

from __future__ import annotations

from kingslayer.api.protocols import Checker
from kingslayer.checkers.every_run.catch_up import CatchUp
from kingslayer.checkers.every_run.divergence import Divergence
from kingslayer.checkers.every_run.durability import Durability
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.recovery import Recovery
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.checkers.every_run.single_leader import SingleLeader
from kingslayer.options.config import Expected, RunRecord


def checkers_of(record: RunRecord | None) -> tuple[Checker, ...]:
    """Return the checkers of the nodes, each set up to require the evidence that the run's record expects.

    A run stores beforehand what it means to collect, so that missing evidence cannot pass as valid. An imported or old
    history has no such record, and is judged by what it contains.
    """
    expected = Expected()
    nodes = []
    if record and record.expected:
        expected = record.expected
        nodes = [*record.nodes]

    return (
        SingleLeader(is_expected=expected.statuses),
        Divergence(
            nodes if expected.digests or expected.logged_digests else (),
            is_sparse=expected.sparse_digests,
            has_lines=expected.logged_digests,
        ),
        CatchUp(),
        LogPatterns([(node, log) for node in nodes for log in expected.logs] if nodes else None),
        ServerEnds(),
        Recovery(nodes),
        Durability(has_canary=expected.canary, why_not=expected.why_no_canary),
    )
