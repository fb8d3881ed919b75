"""The checker of failovers: while the leader is down, another node takes over."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from typing import Final

from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.checkers.every_run.serving import OUTAGE_MIN_S, outage_bound_s
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.imposed import imposed_on
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.leaders import Status, statuses
from kingslayer.history.op import ENDED, Op
from kingslayer.history.stalls import longest_unstalled_part, stalls
from kingslayer.history.verdict import Verdict
from kingslayer.options.config import Orchestrator
from kingslayer.units import SECOND_NS

SILENCE_NS: Final = 2 * SECOND_NS
"""A node that gives no answer for longer may be down, too, or may have led in between."""
MARGIN: Final = 1.5
"""A time without a leader is a symptom from this many failover times on. A shorter one may be a normal failover."""
LASTING_S: Final = 5.0
"""A leader that stays up for this long has really taken over."""
_DOWN: Final = ("kill", "power", "pause")


@dataclass(frozen=True)
class Succession:
    """While the leader is dead or paused, and a majority is untouched, one of the other nodes begins to lead.

    Detects: "no successor": all other nodes kept answering that they do not lead, for many failover times. If that
    lasted only somewhat longer than a failover, and no successor came in the whole run, the verdict is unknown. Also
    two successors that exit within LASTING_S, although no fault has touched them, if no successor ever lasts.

    Cannot detect: a missing successor during partitions, during overlapping faults, or without a majority of the
    voters.

    Cost: one pass over the statuses for each fault.

    Why it is sound: the fault was verified, no other fault was active, and the time after an earlier fault is not
    counted for as long as that fault lasted. Each other node answered throughout, and no machine stalled. Learners
    do not count towards the majority. The bound is that of the checker of outages.

    Args:
        failover_s: 0 if it is unknown.
        orchestrator: its store may need no majority of the nodes, and may keep a paused leader's session.
    """

    nodes: Sequence[str]
    failover_s: float = 0.0
    orchestrator: Orchestrator | None = None
    name = "succession"

    def check(self, history: History) -> Verdict:
        """Look at each fault that took the leader away.

        Raises:
            HistoryError: an event is not a status.
        """
        answers = statuses(history)
        successors = 0
        symptoms = []
        for fault in history.faults:
            if fault.kind not in _DOWN or not fault.verified or fault.store:
                continue
            roster = history.roster.at(fault.inject_ns)
            members = roster.members if roster else self.nodes
            running = roster.serving if roster else self.nodes
            last_before = {status.node: status for status in answers if status.end_ns <= fault.inject_ns}
            leaders = [status for status in last_before.values() if status.role == "leader" and status.node in running]
            survivors = [node for node in running if not fault.may_hit(node)]
            # A successor is needed only if the fault has hit every node that claimed to lead.
            if not leaders or any(leader.node in survivors for leader in leaders):
                continue

            end_ns = fault.heal_ns or 0
            of_survivors = (status for status in answers if status.node in survivors)
            during_fault = [
                status for status in of_survivors if fault.inject_ns <= status.end_ns and status.begin_ns <= end_ns
            ]
            if any(status.role == "leader" for status in during_fault):
                successors += 1
            elif fault.kind == "pause" and self.orchestrator and self.orchestrator.leads_by_session:
                continue
            elif self._has_majority(survivors, members, [*last_before.values(), *during_fault]):
                symptoms += self._symptoms(history, fault, leaders[0], survivors, during_fault)

        # Once any failover has worked, one that was merely slow is no reason for doubt.
        symptoms = [symptom for symptom in symptoms if symptom.finding or not successors]
        symptoms += _short_lived(history, answers)
        if successors or symptoms:
            return judged(self.name, history, symptoms, {"successors": successors})
        why = "no fault took the leader away from a majority for long enough"
        # With fewer than three nodes, no majority is left without the leader.
        untested_check = checks.gap if len(self.nodes) > 2 else checks.not_applicable
        return verdict_of(self.name, (), checks=[untested_check(self.name, why)])

    def _has_majority(self, survivors: Sequence[str], members: Sequence[str], answers: Sequence[Status]) -> bool:
        """Return whether these nodes are most of the voters.

        Learners do not vote. A learner that the fault has hit still counts in the total, which errs against an
        accusation.
        """
        if self.orchestrator and not self.orchestrator.needs_majority:
            return bool(survivors)
        learners = {status.node for status in answers if status.role == "learner"}
        return 2 * len({*survivors} - learners) > len({*members} - learners.intersection(survivors))

    def _symptoms(
        self,
        history: History,
        fault: FaultWindow,
        leader: Status,
        survivors: Sequence[str],
        statuses_during_fault: Sequence[Status],
    ) -> list[Symptom]:
        """Describe a fault in which nobody took over; nothing if it was too short for that."""
        end_ns = fault.heal_ns or 0
        begin_ns = _alone_since_ns(history, fault, end_ns)
        lasted_s = (end_ns - begin_ns) / SECOND_NS
        # If the failover time is unknown, a fixed minimum stands in. Only the far longer bound of an outage is a proof.
        if lasted_s < (MARGIN * self.failover_s or OUTAGE_MIN_S):
            return []

        begin, end = seconds(begin_ns, end_ns)
        seen = f"the leader {leader.node} was down, but none of {', '.join(survivors)} led from {begin} to {end}"
        if lasted_s < outage_bound_s(self.failover_s):
            return [Symptom(seen, doubt="a failover may take longer (raise `failover_s` and --interval)")]

        finding = Finding("no successor", seen, events_of(leader, *statuses_during_fault[-1:]))
        begin_ns, end_ns = longest_unstalled_part(history, begin_ns, end_ns)
        if end_ns - begin_ns < outage_bound_s(self.failover_s) * SECOND_NS:
            return [Symptom(seen, finding, "a machine stalled meanwhile", Cause.TOO_SLOW)]

        for node in survivors:
            answered_ns = (
                status.end_ns
                for status in statuses_during_fault
                if status.node == node and begin_ns < status.end_ns < end_ns
            )
            if any(later - earlier > SILENCE_NS for earlier, later in pairwise([begin_ns, *answered_ns, end_ns])):
                return [Symptom(seen, finding, f"{node} did not answer all the time")]
        return [Symptom(seen, finding, bug=self.name)]


def _short_lived(history: History, answers: Sequence[Status]) -> list[Symptom]:
    """Return a symptom if two successors exited unprovoked soon after they took over, and no successor lasted.

    `stops_by_design` allows an exit, but not a series.
    """
    first_fault_ns = min((fault.inject_ns for fault in imposed_on(history)), default=0)
    ends = [(op, history.value(op, EndedEvent)) for op in history.non_client_events if (op.f, op.type) == (ENDED, "ok")]

    def process_of(status: Status) -> tuple[str, int]:
        """Identify the server process that gave a status: its node, and the number of earlier exits there."""
        return status.node, sum(op.node == status.node and end.time_ns < status.begin_ns for op, end in ends)

    exits: list[tuple[Status, Op]] = []
    for (node, _), leader_statuses in groupby((status for status in answers if status.role == "leader"), process_of):
        reign = [*leader_statuses]
        begin_ns = reign[0].begin_ns
        is_before_faults = not first_fault_ns or begin_ns < first_fault_ns
        if is_before_faults:
            continue
        established_ns = begin_ns + LASTING_S * SECOND_NS
        early_exits = [(op, end) for op, end in ends if op.node == node and begin_ns < end.time_ns < established_ns]
        # One successor that lasts is enough to pass.
        if not early_exits and reign[-1].begin_ns >= established_ns:
            return []
        exits += [(reign[0], op) for op, end in early_exits[:1] if _is_unprovoked(history, node, begin_ns, end)]

    if len(exits) < 2:
        return []
    nodes = " and ".join(status.node for status, _ in exits[:2])
    seen = f"no successor lasted: {nodes} each took over, and exited within {LASTING_S:g} s although no fault hit them"
    witness = tuple(event for status, op in exits[:2] for event in (*status.events, op))
    return [Symptom(seen, Finding("no successor", seen, witness))]


def _is_unprovoked(history: History, node: str, reign_begin_ns: int, end: EndedEvent) -> bool:
    """Return whether a leader's exit has no outside cause: no signal, shortage, stall, rival leader or fault.

    A fault that took another node down before this leader's reign does not count as a cause.
    """
    if end.is_from_outside or end.shortage:
        return False
    if any(stall.begin_ns < end.time_ns and reign_begin_ns < stall.end_ns for stall in stalls(history)):
        return False

    for fault in imposed_on(history):
        is_during_life = fault.inject_ns < end.time_ns and end.born_ns < (fault.heal_ns or end.time_ns)
        took_predecessor = fault.kind in _DOWN and not fault.may_hit(node) and fault.inject_ns < reign_begin_ns
        if is_during_life and not took_predecessor:
            return False
    # A leader may exit because another node has displaced it.
    rivals = (status for status in statuses(history) if status.role == "leader" and status.node != node)
    return not any(reign_begin_ns < status.end_ns < end.time_ns for status in rivals)


def _alone_since_ns(history: History, fault: FaultWindow, end_ns: int) -> int:
    """Return since when no other fault can explain a missing leader; `end_ns` or later if one always can."""
    since_ns = fault.active_ns or 0
    for other in imposed_on(history):
        if other is fault or other.inject_ns >= end_ns:
            continue
        is_throughout = other.inject_ns <= fault.inject_ns and (other.end_ns or end_ns) >= end_ns
        if other.is_absence and is_throughout:  # its node does not count among the survivors
            continue
        if other.gone and other.end_ns:
            # Retries back off, so a cluster may need as long to recover as the fault has lasted.
            lasted_ns = other.end_ns - other.inject_ns
            since_ns = max(since_ns, other.end_ns + lasted_ns)
        else:
            since_ns = max(since_ns, end_ns)
    return since_ns
