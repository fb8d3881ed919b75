"""The checker of replicas: nodes at the same state have the same data."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from typing import Any

from kingslayer.api.capabilities import NodeDigest
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds, show
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.op import DIGEST, Op, freeze
from kingslayer.history.verdict import Verdict


class Divergence:
    """Nodes that report the same state have the same data.

    Detects: "divergence": after the clients are done, two nodes report the same state, such as a revision, with
    different digests of their data.

    Cannot detect: replicas that differed and became equal again; data that the digest leaves out; the data of a node
    that did not answer.

    Cost: one pass over the events that are not clients'.

    Why it is sound: only the last answer of each node counts, and only answers about the same state are compared.
    While answers differed, the nodes were asked again every half a second, so a node that was still busy, for example
    with a compaction, had time to finish. Nodes that were compared with no other node are named, and if that is all of
    them, the verdict is unknown.

    Args:
        nodes: those that must have been asked.
        is_sparse: the system has digests of few states only, so a run may have none to compare.
    """

    name = "divergence"

    def __init__(self, nodes: Collection[str] = (), *, is_sparse: bool = False) -> None:
        self._nodes, self._is_sparse = nodes, is_sparse

    def check(self, history: History) -> Verdict:
        """Compare the nodes' last digests.

        Raises:
            HistoryError: an event is not a digest.
        """
        last: dict[str, Op] = {}
        for op in history.non_client_events:
            if op.f != DIGEST or op.type != "ok":
                continue
            history.value(op, NodeDigest)
            last[op.node or ""] = op
        states: dict[Any, list[Op]] = defaultdict(list)
        for op in last.values():
            states[freeze(op.value["at"])].append(op)
        different = [told for told in states.values() if len({op.value["digest"] for op in told}) > 1]
        return verdict_of(self.name, map(_differ, different), checks=self._checks(history))

    def _checks(self, history: History) -> list[checks.Check]:
        events = [op for op in history.non_client_events if op.f == DIGEST]
        last = {op.node or "": op for op in events if op.type != "invoke"}
        if len(nodes := sorted({*self._nodes, *last})) < 2:
            return [checks.not_applicable(self.name, "there are no replicas that report digests")]
        alike = defaultdict(set)
        for op in (op for op in events if op.type == "ok"):
            alike[freeze(op.value)].add(op.node)
        compared = {node for same in alike.values() if len(same) > 1 for node in same}
        left_out = "; ".join(f"{node} {_why_left_out(last.get(node))}" for node in nodes if node not in compared)
        if not compared:
            # Before 0.4.0, a run did not say whether its system has digests of all states.
            is_required = not self._is_sparse and (self._nodes or all(op.type == "ok" for op in last.values()))
            why = f"no two replicas reported a digest of the same state, so none were compared: {left_out}"
            return [(checks.not_checked if is_required else checks.gap)(self.name, why)]
        gaps = [checks.gap(self.name, f"not all replicas were compared: {left_out}")] if left_out else []
        return [checks.passed(self.name, replicas=len(compared)), *gaps]


def _why_left_out(last: Op | None) -> str:
    if last is None:
        return "was not asked"
    return f"was at {show(last.value['at'])}" if last.type == "ok" else f"gave no digest ({last.error})"


def _differ(told: list[Op]) -> Finding:
    by_digest: dict[str, list[str]] = defaultdict(list)
    for op in told:
        by_digest[op.value["digest"]].append(op.node or "")
    (time,) = seconds(max(op.time for op in told))
    sides = ", ".join(f"{digest} on {' '.join(nodes)}" for digest, nodes in by_digest.items())
    summary = f"at {time} the nodes' data differed at the same state {show(told[0].value['at'])}: {sides}"
    rarest = min(told, key=lambda op: len(by_digest[op.value["digest"]]))
    return Finding("divergence", summary, told, wrong=rarest, why="But another node has other data at the same point.")
