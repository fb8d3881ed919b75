"""The checker of fencing: the store refuses the late write of an old leader."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.checkers.elections.work_log import TURN_NS_MAX, Work, by_shard, of_successor, work_in
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds, show
from kingslayer.history import checks
from kingslayer.history.checks import Check
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import HEAL
from kingslayer.history.store_record import HELD_POSITION, LATE_WRITES, NO_RECORD, ROUND
from kingslayer.history.verdict import Verdict
from kingslayer.promises.cluster import FENCING

KIND: Final = "unfenced work"


@dataclass(frozen=True)
class Fencing:
    """A query that reaches the store after a takeover does none of the leader's work.

    Detects: "unfenced work". A leader was paused as it sent a query, and a successor worked. Then the query was let
    through, and the store's own record shows a new write of the old leader. Without a record: the old leader logged
    work as soon as it woke, between two actions of its successor.

    Cannot detect: a write that the record does not show. Without a record, a late write that the node does not log,
    as after a timeout, and any late write of a node that logs several lines at once.

    Cost: one pass over the work for each pause.

    Why it is sound: the record is read before and after the release of the query, while the old leader is still
    paused. So it cannot have won the lease back. Before its pause, a node runs for a moment without any answer, in
    which it logs the writes that the store had accepted. A longer delay in its log would show as several lines at once.
    """

    name = "fencing"

    def check(self, history: History) -> Verdict:
        """Judge each pause at a query. The promise has held only if each query of a round was held back in turn."""
        pauses = [fault for fault in history.faults if fault.kind == "query-pause" and fault.verified]
        if not pauses:
            return verdict_of(self.name, (), checks=[checks.not_applicable(self.name, "no query was held back")])

        shards = by_shard(work_in(history)).values()
        findings: list[Finding | None] = []
        recorded = []
        for fault in pauses:
            lost = [work for work in shards if _has_led(fault, work)]
            if not (lost and all(of_successor(fault, work) for work in lost)):
                continue  # until each of its shards has a successor, the store may accept the old leader's writes
            if LATE_WRITES in fault.healed:
                recorded.append(fault)
                findings.append(_in_record(history, fault, of_successor(fault, lost[0])[-1]))
            else:
                findings += [_in_log(history, fault, work) for work in lost]

        check = self._evidence(pauses, recorded)
        return verdict_of(self.name, filter(None, findings), checks=[check], one_for_each=("kind",))

    def _evidence(self, pauses: Sequence[FaultWindow], recorded: Sequence[FaultWindow]) -> Check:
        if not any(LATE_WRITES in fault.healed for fault in pauses):
            why = pauses[-1].healed.get(NO_RECORD) or "only the store's record shows that; add `record` to [lease]"
            return checks.gap(self.name, f"it is not tested whether the store refuses late writes: {why}")

        queries = max(fault.params.get(ROUND) or 0 for fault in pauses)
        if not queries:
            return checks.gap(self.name, "the leader's queries form no rounds, so not each of them was held back")
        held = {fault.params.get(HELD_POSITION) for fault in recorded}.intersection(range(1, queries + 1))
        if len(held) < queries:
            why = f"only {len(held)} of the {queries} queries of a round were held back until a successor had worked"
            return checks.gap(self.name, why)
        if any(map(_holds_every_thread, pauses)) and not any(map(_holds_every_thread, recorded)):
            why = "the pause that holds back the queries of all threads at once gave no evidence"
            return checks.gap(self.name, why)
        return checks.passed(self.name, late_queries=len(recorded))


def _holds_every_thread(fault: FaultWindow) -> bool:
    """Return whether a node ran on without answers. A position alone may always hit the renewal of another thread."""
    return bool(fault.params.get("quiet_s"))


def _has_led(fault: FaultWindow, work: Sequence[Work]) -> bool:
    """Return whether a fault's target did the last work before it."""
    before = [action for action in work if action.end_ns < (fault.active_ns or 0)]
    return bool(before) and fault.may_hit(before[-1].node)


def _in_record(history: History, fault: FaultWindow, successor: Work) -> Finding | None:
    late_writes = fault.healed[LATE_WRITES]
    if not late_writes:
        return None
    heal = [op for op in history.non_client_events if op.f == HEAL and op.key == fault.fault]
    summary = (
        f"{_names(fault.params.get('nodes', ()))} was paused as it sent a query. The store accepted that write after "
        f"{successor.node} had taken over: its record has the new line {show(late_writes[0])}"
    )
    return Finding(KIND, summary, [successor.event, *heal], promise=FENCING)


def _in_log(history: History, fault: FaultWindow, work: Sequence[Work]) -> Finding | None:
    """Return the anomaly if a paused leader logs work as soon as it wakes, and its successor goes on, too."""
    # A pool of workers, or a buffer, may still hold lines about writes that the store has accepted in time.
    earlier = [action for action in work if action.end_ns < fault.inject_ns and fault.may_hit(action.node)]
    several_at_once = sum(action.logged.lines > 1 for action in earlier)
    if 2 * several_at_once > len(earlier):
        return None

    woken_ns = fault.heal_ns or 0
    next_fault_ns = min(
        (other.inject_ns for other in history.faults_and_restarts if other.inject_ns > woken_ns), default=None
    )
    until_ns = min(next_fault_ns or NEVER_COMPLETES, woken_ns + TURN_NS_MAX)
    afterwards = [action for action in work if woken_ns < action.end_ns < until_ns]
    late = next((action for action in afterwards if fault.may_hit(action.node)), None)
    if late is None:
        return None

    before = of_successor(fault, work)[-1]
    going_on = [action for action in afterwards if action.node == before.node and action.begin_ns > late.end_ns]
    if not going_on:
        return None
    summary = (
        f"{late.node} was paused as it sent a query. It did the leader's work at {seconds(late.end_ns)[0]}, "
        f"although {before.node} had taken over"
    )
    return Finding(KIND, summary, [before.event, late.event, going_on[0].event], promise=FENCING)


def _names(nodes: Collection[str]) -> str:
    return " and ".join(nodes)
