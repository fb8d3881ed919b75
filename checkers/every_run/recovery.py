"""The checker of recovery: nodes that never serve again although all faults are healed.

A node is *silent* if its `ready` check failed after the last heal. That is a symptom, which a fault may excuse; see
excuses.py.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from kingslayer.checkers.every_run.log_notes import why_not_serving
from kingslayer.checkers.every_run.log_patterns import notes_in
from kingslayer.checkers.every_run.serving import node_bound_s
from kingslayer.checkers.excuses import Symptom, SymptomKind
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import LEAVES_DAMAGE
from kingslayer.history.history import History
from kingslayer.history.op import CONDITION, READY, UNANSWERED, Op
from kingslayer.history.unexpected import mistakes
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS


class Silence(msgspec.Struct, frozen=True):
    """Why a node does not serve after the last heal: the value of an event `ready` that failed.

    Attributes:
        why: what the last look at it found, such as "ready() returned False".
        state: the state of the node's server: running, paused or dead.
        starts: how often the harness started the dead server again.
        waited_s: how long the harness waited. A second counts less while the machine is overloaded.
        log: the last lines of its log.
        member: whether the node is a member of the cluster, as far as the other nodes say.
        excuse: what is wrong with the machine, and may be the reason. Empty if nothing is.
        answered: if the node is ready and only its clients get no answer: how many it answered earlier.
        may_stand_by: whether all those answers came after the first fault had begun, as those of a standby do.
        operation: the operation that fails, if the node answers others.
    """

    why: str
    state: str
    starts: int = 0
    waited_s: float = 0.0
    log: tuple[str, ...] = ()
    member: bool = True
    excuse: str = ""
    answered: int = 0
    may_stand_by: bool = False
    operation: str = ""


class Recovery:
    """After the last heal, every node serves again that served before the first fault.

    Detects: "never recovered": a node that does not serve within `node_bound_s` of serving.py, although
    the harness started its server again whenever it was dead. That includes a node that says that it is ready, but
    answers no client any more, not even with "not the leader"; and one on which a step of a life cycle keeps failing.
    It also includes a replica that keeps refusing fresh locks or elections, which another replica grants.

    Cannot detect: a node that serves again for a moment only; a ready node that does not answer, if followers never do.

    Cost: one pass over the events that are not clients'. For each silent node, one over the last operations.

    Why it is sound: the node served in the same run on the same machine, nothing is in its way any more, and the bound
    is many times as long as a start, an election or a reconnection. Time on an overloaded machine counts less. A node
    counts as serving if one client got an answer. A silent node is undecided if it has left the cluster, if its
    disk cannot be written, if it cannot be reached, if a fault was not seen to be gone, or if the system's `ready` has
    a mistake. A ready node must answer only if it did before the first fault, if another node answers now, and if a
    majority has answered such requests, so that no election explains its silence. If its first answer came later, it
    is undecided: a standby serves only during faults. A change of members that did not finish leaves one silent node
    undecided, but not a cluster that hangs. A single operation must work only on a node that made changes before the
    first fault, and that has done it before or has just granted the hold. It must work on another node now, and have
    worked on a majority. A refusal counts only from a node that granted the same keys side by side with others before
    the first fault, so it is neither a leader nor a shard. It also gets the longest time to live and the lock delay.
    A node whose data an own fault has left damaged is undecided, and so is one that lacks members which are down on
    purpose.

    Args:
        nodes: those that must have been asked after the last heal.
    """

    name = "recovery"

    def __init__(self, nodes: Collection[str] = ()) -> None:
        self._nodes = nodes

    def check(self, history: History) -> Verdict:
        """Judge every node that did not serve after the last heal.

        Raises:
            HistoryError: an event is not about a silent node.
        """
        served, silent = _readiness(history)
        silent = {node: op for node, op in silent.items() if not _has_answered(history, op)}
        symptoms = [_symptom(history, served.get(node), op, len(silent)) for node, op in silent.items()]

        healed_ns = max((fault.end_ns or fault.inject_ns for fault in history.faults), default=0)
        asked_after_heal = {
            op.node
            for op in history.non_client_events
            if op.f == READY and op.type != "invoke" and op.time >= healed_ns
        }
        coverage_checks = []
        serving = filter(history.roster.must_serve, self._nodes)
        if unasked := [node for node in serving if node not in asked_after_heal and node not in silent]:
            coverage_checks = [
                checks.not_checked(self.name, f"the run did not see whether {', '.join(unasked)} recovered")
            ]
        elif not (asked_after_heal or silent):
            coverage_checks = [checks.not_applicable(self.name, "no node was asked whether it serves")]
        return judged(
            self.name,
            history,
            symptoms,
            {"nodes": len(asked_after_heal - {*silent})} if asked_after_heal else None,
            others=coverage_checks,
        )


def _readiness(history: History) -> tuple[dict[str, Op], dict[str, Op]]:
    """Return two maps by node: its successful `ready` before the first fault, and its last failed `ready`.

    For a spare, its first successful `ready` counts, whenever that was.
    """
    first_ns = min((fault.inject_ns for fault in history.faults_and_restarts), default=None)
    roster = history.roster.at(first_ns - 1) if first_ns else None
    spares = roster.nodes.keys() - roster.members if roster else ()
    served: dict[str, Op] = {}
    silent: dict[str, Op] = {}
    for op in history.non_client_events:
        if op.f != READY or op.node is None:
            continue
        if op.type == "ok" and (first_ns is None or op.time < first_ns or op.node in spares):
            served.setdefault(op.node, op)
        elif op.type == "fail" and op.value is not None:
            silent[op.node] = op
    return served, silent


def _symptom(history: History, served: Op | None, op: Op, silent_count: int) -> Symptom:
    """Return the failed `ready` event `op` as a symptom. `served` is its successful one before the faults, if any."""
    silence = history.value(op, Silence)
    node = op.node or ""
    seen = f"{node} did not serve after the last fault was healed: {silence.why}"
    cause = Cause.ENVIRONMENT_FAILED if silence.excuse else Cause.UNDECIDED
    doubt = _doubt(history, node, silence, silent_count)
    if not (doubt or served or silence.answered):
        doubt = "it had not served before the first fault either"
    kinds = (SymptomKind.NO_ANSWERS,) if silence.answered else ()

    finding = _never_recovered(served or op, op, silence)
    if reason := _known_reason(history, node, silence):
        finding = finding._replace(summary=f"{finding.summary}. {reason}")
    return Symptom(seen, finding, doubt, cause, kinds, (node,), op.time, op.time)


def _known_reason(history: History, node: str, silence: Silence) -> str:
    """Return what the log of a running server says about its silence; empty if it has no known message."""
    if silence.state == "dead":
        return ""
    noted = [note.line for op, note in notes_in(history) if op.node == node and note.is_of_last_start]
    return why_not_serving([*noted, *silence.log])


def _doubt(history: History, node: str, silence: Silence, silent_count: int) -> str:
    """Return why the silence of a node is no proof of a bug; empty if it is a proof."""
    faults = history.faults
    if silence.excuse:
        return f"the machine may be the cause: {silence.excuse}"
    if silence.state != "dead" and mistakes(history)(silence.why):
        return "a mistake in the system's code hides whether it serves"
    if not silence.member:
        return "it is no longer a member of the cluster"
    if why := history.roster.why_may_not_serve:
        return why
    # A server may refuse to start on damaged files, and the others may then lack a majority.
    if any(fault.params.get(LEAVES_DAMAGE) and (silent_count > 1 or fault.may_hit(node)) for fault in faults):
        return "a fault has damaged data, and has no heal that repairs it"
    if silence.may_stand_by:
        return "it answered no client before the first fault, so it may be a standby; a standby should say `not_leader`"

    # These events compare a node's OS state before and after the faults. An error means that a fault left something.
    conditions = (other for other in history.non_client_events if other.f == CONDITION)
    unhealed = [fault for fault in faults if not fault.gone]
    is_only_stuck_change = len(unhealed) == 1 and unhealed[0].is_stuck_change
    if is_only_stuck_change and silent_count > 1 and silence.state == "running":
        # An unfinished change of members explains the silence of its own node, but not that of the others.
        faults = tuple(fault for fault in faults if fault.gone)
        unhealed = [fault for fault in unhealed if fault.active_ns is not None and fault.may_hit(node)]
    if unhealed or any(condition.error is not None for condition in conditions):
        return "not every fault was seen to be gone"

    longest_ns = max(((fault.end_ns or 0) - fault.inject_ns for fault in faults), default=0)
    bound_s = node_bound_s(longest_ns / SECOND_NS)
    return f"it had only {silence.waited_s:.0f} s" if silence.waited_s < bound_s else ""


def _has_answered(history: History, failed_ready: Op) -> bool:
    """Return whether a node answered a client after its `ready` check had failed.

    Return False if a mistake in the code of `ready` caused the failure, so that the mistake is still reported.
    """
    if mistakes(history)(failed_ready.error or ""):
        return False
    # UNANSWERED operations, such as a disconnect, can succeed without any answer from the server.
    calls = (op.invocation for op in history.operations() if op.answer and op.answer.f not in UNANSWERED)
    return any(call.index > failed_ready.index and call.node == failed_ready.node for call in calls)


def _never_recovered(served: Op, op: Op, silence: Silence) -> Finding:
    """Return the anomaly of a node that is not ready, or that says it is and answers no client."""
    (time,) = seconds(served.time)
    again = f", although it was started {silence.starts} times" if silence.starts > 1 else ""
    log = f"; its log ends with: {' / '.join(silence.log)}" if silence.log else ""
    if silence.operation:
        summary = (
            f"{op.node} served before the faults, but `{silence.operation}` kept failing there for "
            f"{silence.waited_s:.0f} s after the last fault was healed, although it works on another node: "
            f"{silence.why}"
        )
        return Finding("never recovered", summary + log, (served, op))
    if silence.answered:
        summary = (
            f"{op.node} answered {silence.answered} requests earlier in the run, and none within "
            f"{silence.waited_s:.0f} s after the last fault was healed, although it says that it is ready: "
            f"{silence.why}"
        )
        return Finding("never recovered", summary + log, (served, op))
    summary = (
        f"{op.node} served at {time}, and did not serve again within {silence.waited_s:.0f} s after the last fault was "
        f"healed: its server is {silence.state}{again}{log}"
    )
    return Finding("never recovered", summary, (served, op))
