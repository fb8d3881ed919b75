"""The checker of replicas: nodes at the same state have the same data.

A digest's event names its state as "at". The event's key is ASKED or LOGGED during the run, and None for the final
digests.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from itertools import combinations
from typing import Any, Final

from kingslayer.api.capabilities import NodeDigest
from kingslayer.checkers.excuses import Symptom, SymptomKind, born_ns
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds, show
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.op import COMPARED, DIGEST, Op, freeze
from kingslayer.history.restores import eras_in
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

ASKED: Final = "asked"
LOGGED: Final = "logged"
_KINDS: Final = {ASKED: (SymptomKind.ASKED_DIGEST,), LOGGED: (SymptomKind.LOGGED_DIGEST,)}


class Divergence:
    """Nodes that report the same state have the same data.

    Detects: "divergence": two nodes report the same state, such as a revision, with different digests of their data:
    when they are asked during or after the run, or in their logs.

    Cannot detect: without logged digests, a difference that lasts less than two seconds; data that the digest leaves
    out; the data of a node that did not answer.

    Cost: one pass over the events that are not clients'.

    Why it is sound: only the last answer of each node counts, and only answers about the same state are compared.
    While answers differed, the nodes were asked again every half a second, so a node that was still busy, for example
    with a compaction, had time to finish. Nodes that were compared with no other node are named. The verdict is
    unknown if that is all of them, or if one of them gave no digest at all. During the run, a difference is recorded
    only if the nodes repeat it while the clients are stopped. A restore from a backup may give a state other data, so
    only digests of one era are compared.

    Args:
        nodes: those that must have been asked.
        is_sparse: the system has digests of few states only, so a run may have none to compare.
        has_lines: the nodes log their digests.
    """

    name = "divergence"

    def __init__(self, nodes: Collection[str] = (), *, is_sparse: bool = False, has_lines: bool = False) -> None:
        self._nodes = nodes
        self._is_sparse = is_sparse
        self._has_lines = has_lines

    def check(self, history: History) -> Verdict:
        """Compare the nodes' last digests.

        Raises:
            HistoryError: an event is not a digest.
        """
        symptoms = [symptom for digests in _by_state(history) for symptom in _symptoms(digests)]
        coverage_checks, uncompared_nodes = self._coverage(history)
        # Once replicas differ, it no longer matters that others were not compared.
        return judged(self.name, history, symptoms or uncompared_nodes, others=coverage_checks)

    def _coverage(self, history: History) -> tuple[list[checks.Check], list[Symptom]]:
        """Return the checks that say which replicas were compared, and a symptom for each one that should have been."""
        final_digests = [op for op in history.non_client_events if op.f == DIGEST and op.key is None]
        last_answers = {op.node or "": op for op in final_digests if op.type != "invoke"}
        nodes = sorted({*filter(history.roster.must_serve, self._nodes), *last_answers})
        if len(nodes) < 2:
            return [checks.not_applicable(self.name, "there are no replicas that report digests")], []

        # A node counts as compared if another one gave the same digest of the same state.
        nodes_by_answer = defaultdict(set)
        for op in (op for op in final_digests if op.type == "ok"):
            nodes_by_answer[freeze(op.value)].add(op.node)
        compared = {node for agreeing in nodes_by_answer.values() if len(agreeing) > 1 for node in agreeing}
        # One event counts, by node, the digests that agreed with another node's during the run.
        counts = (history.value(op, dict[str, int]) for op in history.non_client_events if op.f == COMPARED)
        agreements = next(counts, {})
        if self._has_lines:
            compared.update(agreements)
            if not agreements:
                why = (
                    "no two logs have a digest of the same index: check the pattern, and that the server flushes "
                    "its log"
                )
                return [checks.not_checked(self.name, why)], []

        left_out = {node: f"{node} {_why_left_out(last_answers.get(node))}" for node in nodes if node not in compared}
        why_left_out = "; ".join(left_out.values())
        if not compared:
            # If no nodes are expected, the history does not say whether its system has digests of all states.
            is_required = not self._is_sparse and (self._nodes or all(op.type == "ok" for op in last_answers.values()))
            why = f"no two replicas reported a digest of the same state, so none were compared: {why_left_out}"
            check = checks.not_checked(self.name, why) if is_required else checks.gap(self.name, why)
            return [check], []

        extra_counts = {"digests_during_the_run": sum(agreements.values())} if agreements else {}
        passed = checks.passed(self.name, replicas=len(compared), **extra_counts)
        answering = {op.node for op in final_digests if op.type == "ok"}  # if one of these lags, `catch-up` judges that
        silent_nodes = sorted(left_out.keys() - answering)
        must_answer = self._nodes and not self._is_sparse
        if must_answer and silent_nodes:
            return [passed], [_uncompared(history, node, left_out[node]) for node in silent_nodes]
        if why_left_out:
            return [passed, checks.gap(self.name, f"not all replicas were compared: {why_left_out}")], []
        return [passed], []


def _by_state(history: History) -> list[list[Op]]:
    """Group the last digest of each node by state: first those during the run, then the final ones."""
    final_by_node: dict[str, Op] = {}
    during_run: dict[Any, dict[str | None, Op]] = defaultdict(dict)
    eras = eras_in(history.non_client_events)
    for op in (op for op in history.non_client_events if (op.f, op.type) == (DIGEST, "ok")):
        history.value(op, NodeDigest)  # raises if the event is malformed
        era = next((era for era in eras if era.has([op])), None)
        if era and op.key is None:
            final_by_node[op.node or ""] = op
        elif era:
            during_run[era, freeze([op.key, op.value["at"]])][op.node] = op

    final_by_state: dict[Any, list[Op]] = defaultdict(list)
    for op in final_by_node.values():
        final_by_state[freeze(op.value["at"])].append(op)
    groups = sorted(
        ([*by_node.values()] for by_node in during_run.values()), key=lambda digests: _earliness(digests[0])
    )
    return [*groups, *final_by_state.values()]


def _uncompared(history: History, node: str, why: str) -> Symptom:
    """Return the symptom of a node that gave no final digest. It is undecided, unless a fault excuses it."""
    end_ns = history.events[-1].time
    seen = f"not all replicas were compared: {why}"
    doubt = "its data may be the same as that of the others"
    born = born_ns(history, node, end_ns)
    return Symptom(seen, doubt=doubt, kinds=(SymptomKind.NO_DIGEST,), nodes=(node,), begin_ns=end_ns, born_ns=born)


def _earliness(op: Op) -> tuple[int, int]:
    """Sort logged digests by their index, and before those that were asked for.

    Only the first difference is reported, and the lowest index is the closest to its cause.
    """
    return (0, op.value["at"]) if op.key == LOGGED and type(op.value["at"]) is int else (1, op.time)


def _symptoms(digests: list[Op]) -> Iterator[Symptom]:
    """Yield a symptom for each pair of different digests of one state.

    If a fault excuses one node, the pairs of the other nodes still count.
    """
    for first, other in combinations(digests, 2):
        if first.value["digest"] != other.value["digest"]:
            finding = _differ(digests)
            end_ns = max(first.time, other.time)
            kinds = _KINDS.get(str(first.key), ())
            nodes = (first.node or "", other.node or "")
            begin_ns = end_ns - SECOND_NS  # the harness has asked again and again meanwhile
            yield Symptom(finding.summary, finding, "", Cause.UNDECIDED, kinds, nodes, begin_ns, end_ns, bug=DIGEST)


def _why_left_out(last: Op | None) -> str:
    """Say from its last answer why a node was compared with no other."""
    if last is None:
        return "was not asked"
    return f"was at {show(last.value['at'])}" if last.type == "ok" else f"gave no digest ({last.error})"


def _differ(digests: list[Op]) -> Finding:
    """Return the anomaly for different digests of one state. It blames the node with the rarest digest."""
    by_digest: dict[str, list[str]] = defaultdict(list)
    for op in digests:
        by_digest[op.value["digest"]].append(op.node or "")
    (time,) = seconds(max(op.time for op in digests))
    sides = ", ".join(f"{digest} on {' '.join(nodes)}" for digest, nodes in by_digest.items())
    summary = f"at {time} the nodes' data differed at the same state {show(digests[0].value['at'])}: {sides}"
    if digests[0].key == LOGGED:
        summary = f"the nodes' logs first differ at index {digests[0].value['at']}, which was seen at {time}: {sides}"

    # Logs that agree with the first one are not recorded, so a tie goes against the later one.
    suspects = digests[::-1] if digests[0].key == LOGGED else digests
    rarest = min(suspects, key=lambda op: len(by_digest[op.value["digest"]]))
    return Finding(
        "divergence", summary, digests, wrong=rarest, why="But another node has other data at the same point."
    )
