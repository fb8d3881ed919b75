"""The checker of recovery: nodes that never serve again although all faults are healed."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

import msgspec

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import CONDITION, READY, Op
from kingslayer.history.unexpected import mistakes
from kingslayer.history.verdict import Verdict

BOUND_S: Final = 60.0
"""How long a node may need to serve again. The length of the longest fault is added, because servers that wait twice as
long before each new attempt to connect may need as long again."""

_S: Final = 1_000_000_000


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
        answered: if the node is ready and only its clients get no answer: how many reads it answered before the faults.
    """

    why: str
    state: str
    starts: int = 0
    waited_s: float = 0.0
    log: tuple[str, ...] = ()
    member: bool = True
    excuse: str = ""
    answered: int = 0


class Recovery:
    """After the last heal, every node serves again that served before the first fault.

    Detects: "never recovered": a node that does not serve within BOUND_S and the length of the longest fault, although
    the harness started its server again whenever it was dead. That includes a node that says that it is ready, but
    answers no read any more, not even with "not the leader".

    Cannot detect: anything if the run was stopped early, if a fault was not measured to be gone, or if a fault damaged
    files; a node that did not serve before the first fault; a node that serves again for a moment only; a ready node
    that does not answer, if the workload has no plain reads, or if some nodes did not answer them before the faults.

    Cost: one pass over the events that are not clients'. For each silent node, one over the last operations.

    Why it is sound: the node served in the same run on the same machine, nothing is in its way any more, and the bound
    is many times as long as a start, an election or a reconnection. Time on an overloaded machine counts less. A node
    counts as serving if one client got an answer. Nodes that left the cluster are no longer asked to serve. If the
    node's disk cannot be written, the node cannot be reached, or the system's `ready` has a mistake, the verdict is
    unknown. A ready node must answer only if all nodes did before the faults, so that no election explains its
    silence; if it has not joined again, perhaps as a learner; and if another node answers now. A change of members
    that did not finish excuses one silent node, but not a cluster that hangs.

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
        served, silent = _looks(history)
        findings, results = [], []
        for node, op in silent.items():
            silence = history.value(op, Silence)
            if (excuse := _excuse(history, served.get(node), op, silence, len(silent))) is None:
                findings.append(_never(served[node], op, silence))
            else:
                why = f"{node} did not serve after the last fault was healed, {excuse}"
                results.append(self._unaccused(history, silence, why))
        healed_ns = max((fault.end_ns or fault.inject_ns for fault in history.faults), default=0)
        asked = {
            op.node for op in history.non_client_events if (op.f, op.type) == (READY, "ok") and op.time >= healed_ns
        }
        if unasked := [node for node in self._nodes if node not in asked and node not in silent]:
            why = f"the run did not see whether {', '.join(unasked)} recovered"
            results.append(checks.not_checked(self.name, why))
        if back := asked - silent.keys():
            results.append(checks.passed(self.name, nodes=len(back)))
        reasons = [check.why for check in results if check.why and (findings or not check.is_missing)]
        results = results or [checks.not_applicable(self.name, "no node was asked whether it serves")]
        return verdict_of(self.name, findings, reasons=reasons, checks=results)

    def _unaccused(self, history: History, silence: Silence, why: str) -> checks.Check:
        if silence.excuse or _is_hidden(history, silence):
            return checks.not_checked(self.name, why, Cause.ENVIRONMENT_FAILED if silence.excuse else Cause.UNDECIDED)
        effect = Effect.REPLACES_NODE if silence.answered or not silence.member else Effect.DAMAGES_DATA
        return checks.excused(self.name, why, (fault.fault for fault in history.faults if fault.has(effect)))


def _looks(history: History) -> tuple[dict[str, Op], dict[str, Op]]:
    """Return by node the event that shows that it served before the first fault, and the one that it did not later."""
    first_ns = min((fault.inject_ns for fault in history.faults), default=None)
    served: dict[str, Op] = {}
    silent: dict[str, Op] = {}
    for op in history.non_client_events:
        if op.f != READY or op.node is None:
            continue
        if op.type == "ok" and (first_ns is None or op.time < first_ns):
            served.setdefault(op.node, op)
        elif op.type == "fail" and op.value is not None:
            silent[op.node] = op
    return served, silent


def _excuse(history: History, served: Op | None, op: Op, silence: Silence, silent: int) -> str | None:
    """Return why a silent node is not an anomaly, as the end of a sentence; None if it is one."""
    node, faults = op.node or "", history.faults
    if silence.excuse:
        return f"but this may be the fault of the machine: {silence.excuse}"
    if _is_hidden(history, silence):
        return f"but nobody could see whether it does: {silence.why}"
    if not silence.member:
        return "because it is no longer a member of the cluster"
    if served is None:
        return f"and it had not served before the first fault either: {silence.why}"
    if any(fault.has(Effect.DAMAGES_DATA) for fault in faults):
        return "which proves nothing after damage to files"
    if silence.answered and any(fault.has(Effect.REPLACES_NODE) and fault.may_hit(node) for fault in faults):
        return f"but it is ready, and may have another role since it has joined as a new member: {silence.why}"
    conditions = (other for other in history.non_client_events if other.f == CONDITION)
    left = [fault for fault in faults if not fault.gone]
    if len(left) == 1 and left[0].is_stuck_change and silent > 1 and silence.state == "running":
        faults = tuple(fault for fault in faults if fault.gone)
        left = [fault for fault in left if fault.active_ns is not None and fault.may_hit(node)]
    if left or any(condition.error is not None for condition in conditions):
        return "but not every fault was seen to be gone"
    longest_ns = max(((fault.end_ns or 0) - fault.inject_ns for fault in faults), default=0)
    if silence.waited_s < BOUND_S + longest_ns / _S:
        return f"but it had only {silence.waited_s:.0f} s for it"
    if any(_answers(history, node, op)):
        return f"as {silence.why}, but a client got an answer from it"
    return None


def _is_hidden(history: History, silence: Silence) -> bool:
    """Return whether a mistake in the system's `ready` hides whether the node serves. A dead server does not."""
    return silence.state != "dead" and mistakes(history)(silence.why)


def _answers(history: History, node: str, since: Op) -> Iterator[bool]:
    """Yield for each operation that began after `since` whether it got an answer from this node."""
    for operation in history.operations():
        if operation.invocation.index > since.index:
            yield operation.answer is not None and operation.invocation.node == node


def _never(served: Op, op: Op, silence: Silence) -> Finding:
    (time,) = seconds(served.time)
    again = f", although it was started {silence.starts} times" if silence.starts > 1 else ""
    log = f"; its log ends with: {' / '.join(silence.log)}" if silence.log else ""
    if silence.answered:
        summary = (
            f"{op.node} answered {silence.answered} reads before the first fault, and none within "
            f"{silence.waited_s:.0f} s after the last one was healed, although it says that it is ready: {silence.why}"
        )
        return Finding("never recovered", summary + log, (served, op))
    summary = (
        f"{op.node} served at {time}, and did not serve again within {silence.waited_s:.0f} s after the last fault was "
        f"healed: its server is {silence.state}{again}{log}"
    )
    return Finding("never recovered", summary, (served, op))
