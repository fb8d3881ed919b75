"""The checkers that judge the nodes of a cluster, whatever its workload is."""

from __future__ import annotations

from kingslayer.api.protocols import Checker
from kingslayer.checkers.every_run.catch_up import CatchUp
from kingslayer.checkers.every_run.divergence import Divergence
from kingslayer.checkers.every_run.durability import Durability
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.recovery import Recovery, Silence
from kingslayer.checkers.every_run.removals import Removals
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.checkers.every_run.single_leader import SingleLeader
from kingslayer.history.history import History
from kingslayer.history.op import READY
from kingslayer.history.verdict import Anomaly
from kingslayer.options.config import Expected, RunRecord


def checkers_of(record: RunRecord | None) -> tuple[Checker, ...]:
    """Return the checkers of the nodes, each set up to require the evidence that the run's record expects.

    A run stores beforehand what it means to collect, so that missing evidence cannot pass as valid. A history without
    such a record is judged by what it contains.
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
        Removals(),
        LogPatterns([(node, log) for node in nodes for log in expected.logs] if nodes else None),
        ServerEnds(),
        Recovery(nodes),
        Durability(has_canary=expected.canary, why_not=expected.why_no_canary),
    )


def is_of_nodes(anomaly: Anomaly, history: History) -> bool:
    """Return whether an anomaly was seen on the nodes, as a crash is, and not in the answers to one workload."""
    if anomaly.checker == Recovery.name:
        failed_looks = [op for op in history.non_client_events if (op.f, op.type) == (READY, "fail")]
        silences = [history.value(op, Silence) for op in failed_looks if op.index in anomaly.witness]
        return not any(silence.answered or silence.operation for silence in silences)

    # Durability judges the workload's own canary.
    return any(checker.name == anomaly.checker for checker in checkers_of(None) if not isinstance(checker, Durability))
