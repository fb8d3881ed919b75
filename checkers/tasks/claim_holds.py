"""Claims as holds: how long each worker certainly had its task, judged by times and answers.

Epochs serve here only to match reports to claims. A hold stops being certain at the first of `expiry_ns`, `alive_ns`
and its `ending`, the report that gave it back.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from kingslayer.api.facet_values import UNNUMBERED
from kingslayer.api.features import Features
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.leases.connections import ClientConnections
from kingslayer.checkers.life_cycles import is_of_cycle
from kingslayer.checkers.locks.hold import UNLIMITED_NS, Hold
from kingslayer.checkers.locks.late_calls import HoldDisturbance
from kingslayer.checkers.tasks.operations import ENDS, REPORTS, TaskLog, TaskOp
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.verdict import Premise
from kingslayer.primitives import tasks as promises
from kingslayer.primitives.registry import resolve
from kingslayer.promises.facts import WHOLE_PROTOCOL
from kingslayer.promises.row import Promise
from kingslayer.units import SECOND_NS

_ABOUT_A_CLAIM: Final = (*ENDS, "heartbeat")


@dataclass(slots=True, kw_only=True)
class ClaimHold(Hold):
    """A granted claim.

    Attributes:
        timeout_s: how long it lasts at least without a heartbeat; None if claims do not expire.
        reports: the heartbeats, completions, failures, offers and steals that name it, by invocation.
        repeats: the reports about it that its worker sent after ending or replacing it.
        idempotent: the late reports that may have succeeded only because the task was finished.
        promised_ns: until when the timeout and the timely heartbeats promise it.
        renewals: those heartbeats.
        revival, revived_ns: the last heartbeat that the owner sent later and that was accepted, and what it promises.
        confirmation: the last accepted report, if only the owner's reports are accepted.
        checked: the kinds of reports that the queue accepts only from the owner.
        unfenced: the kinds of reports by which a former worker may change this claim.
    """

    op: TaskOp
    timeout_s: float | None = None
    reports: list[TaskOp] = field(default_factory=list)
    repeats: list[TaskOp] = field(default_factory=list)
    idempotent: list[TaskOp] = field(default_factory=list)
    promised_ns: int = 0
    renewals: list[TaskOp] = field(default_factory=list)
    revival: TaskOp | None = None
    revived_ns: int = 0
    confirmation: TaskOp | None = None
    checked: Collection[str] = ()
    unfenced: Collection[str] = ()

    @property
    def holder(self) -> str:
        """The worker that got it."""
        return self.op.new_holder

    @property
    def ends(self) -> list[TaskOp]:
        """The reports that may have ended it."""
        return [op for op in self.reports if op.possible and op.f != "heartbeat"]

    @property
    def binding_completion(self) -> TaskOp | None:
        """The accepted completion that ended it, unless the queue may have ignored that because it was late."""
        for end in self.ends[:1]:
            if end.succeeded and end.f == "complete" and (end.end < self.promised_ns or end.f in self.checked):
                return end
        return None

    def follows(self, earlier: ClaimHold) -> bool:
        """Return whether it was certainly granted after another claim.

        That is so if it was asked for later. It is also so if its answer came later, and it was still valid then.
        """
        if earlier.op.end < self.op.begin:
            return True
        return earlier.op.end < self.op.end < min(self.promised_ns, self.disturbed_ns)

    def late_report(self, holds: Sequence[ClaimHold], until_ns: int) -> TaskOp | None:
        """Return a report about another of the task's `holds` that may have ended this claim by some time."""
        if not self.unfenced:
            return None
        for other in holds:
            for op in (*other.reports, *other.repeats) if other is not self else ():
                is_timely_end = op.operation is other.ending and not other.late
                may_meet_claim = op.possible and op.begin <= until_ns and self.op.begin <= op.end
                if op.f in self.unfenced and op.f != "heartbeat" and may_meet_claim and not is_timely_end:
                    return op
        return None


class ClaimReader:
    """Reads the claims of a service whose claims last for at least `timeout_s`.

    Attributes:
        symptoms: the double claims that only a former worker's failure of unknown outcome explains.
    """

    def __init__(self, history: History, features: Features, timeout_s: float) -> None:
        self.symptoms: list[Symptom] = []
        self._promised = resolve("tasks", features)
        self._freedoms = freedoms_of(history)
        # Many queues acknowledge a report about a finished task, and ignore it. Only one that implements the whole
        # Tasks protocol must refuse it.
        self._allows_idempotence = WHOLE_PROTOCOL not in self._promised.facts
        self._checked = [f for f in _ABOUT_A_CLAIM if self._promised.covers(promises.OWNER_CHECK, f)]
        self._unfenced = [f for f in _ABOUT_A_CLAIM if not self._promised.covers(promises.FENCED_REPORTS, f)]
        self._timeout_s = timeout_s if features.expires else None
        self._connections = ClientConnections(history) if features.needs_connection else None

    def holds(self, log: TaskLog) -> list[ClaimHold]:
        """Return the claims of a task by invocation, each with its reports and the time for which it was certain."""
        holds = [self._hold_of(log, op) for op in log.grants]
        _assign_reports(log, holds)
        is_withdrawn = any(self._is_withdrawn(promises.FENCED_REPORTS, hold) for hold in holds)
        unfenced = _ABOUT_A_CLAIM if is_withdrawn else self._unfenced
        for hold in holds:
            hold.unfenced = unfenced
            hold.checked = () if self._is_withdrawn(promises.OWNER_CHECK, hold) else self._checked
            _note_answers(hold)
            self._apply_accepted_reports(log, hold)
            self._set_end(hold)
        if unfenced:
            self.symptoms += HoldDisturbance(holds, unfenced).symptoms(attrgetter("who"))
        return holds

    def _is_withdrawn(self, promise: Promise, hold: ClaimHold) -> bool:
        """Return whether `without` lifts a promise between the grant of a claim and the last report about it."""
        if not self._freedoms.contract.withdrawals:
            return False
        seen_ns = max(op.events[-1].time for op in (hold.op, *hold.reports))
        return any(self._freedoms.permissions(promise.name, Premise(hold.op.begin, seen_ns, ())))

    def _hold_of(self, log: TaskLog, grant: TaskOp) -> ClaimHold:
        """Return a grant's hold, with the shortest timeout that may apply: the task's, or the claim's."""
        timeout_s = self._timeout_s
        if timeout_s is not None and grant.request and grant.request.timeout_s:
            task_timeout_s = min((op.task.timeout_s for op in log.submits if op.task), default=timeout_s)
            timeout_s = min(grant.request.timeout_s, task_timeout_s)
        elif timeout_s is not None and log.task and is_of_cycle(log.id):
            timeout_s = min(timeout_s, log.task.timeout_s)
        ttl_ns = UNLIMITED_NS if timeout_s is None else int(timeout_s * SECOND_NS)
        return ClaimHold(grant.operation, key=log.id, ttl_ns=ttl_ns, op=grant, timeout_s=timeout_s)

    def _apply_accepted_reports(self, log: TaskLog, hold: ClaimHold) -> None:
        """Extend a hold by its accepted reports, except the late ones that the queue may have ignored."""
        hold.promised_ns = self.lasts_until_ns(hold, hold.op)
        for op in (op for op in hold.reports if op.succeeded):
            is_late = op.end >= hold.promised_ns
            may_be_ignored = is_late and self._allows_idempotence and op.f in REPORTS
            if may_be_ignored and log.may_be_finished(op):
                hold.idempotent.append(op)
                continue
            if op.f == "heartbeat" and not is_late:
                hold.promised_ns = self.lasts_until_ns(hold, op)
                hold.renewals.append(op)
            # A queue that checks owners refuses a former worker, so this worker still had the task.
            if op.f in hold.checked:
                hold.confirmation = op
                if op.f == "heartbeat" and is_late:
                    hold.revival = op
                    hold.revived_ns = self.lasts_until_ns(hold, op)

    def lasts_until_ns(self, hold: ClaimHold, op: TaskOp) -> int:
        """Return until when a claim lasts at least, by its grant or by one heartbeat alone."""
        open_ns = self._connections.open_until_ns(op.operation) if self._connections else NEVER_COMPLETES
        expiry_ns = earliest_expiry_ns(op.begin, hold.ttl_ns)
        return min(expiry_ns, open_ns - 1)  # at `open_ns` the connection may already be closed

    def _set_end(self, hold: ClaimHold) -> None:
        """Set until when a claim had certainly not expired, and which report ended it."""
        hold.expiry_ns = max(hold.promised_ns, hold.revived_ns, hold.confirmation.begin if hold.confirmation else 0)
        ends = hold.ends
        if not ends:
            return

        first_end = ends[0]
        if first_end is hold.confirmation:  # the service checks owners, so the claim lasted until this report
            hold.expiry_ns = NEVER_COMPLETES
        hold.retries = [op.operation for op in ends[1:]]
        # A completion as the ending forbids all later claims. So it must have been in time, on a queue that promises
        # never to hand out a completed task.
        if first_end.f != "complete" or (
            promises.FINAL_COMPLETION in self._promised and first_end.end < hold.expiry_ns
        ):
            hold.ending = first_end.operation
        else:  # this completion forbids no later claim, and frees nobody else's task; it only shortens the hold
            hold.expiry_ns = min(hold.expiry_ns, first_end.begin)


def _assign_reports(log: TaskLog, holds: list[ClaimHold]) -> None:
    """Add each report to the claim with the report's epoch, or else to its worker's last claim."""
    by_worker: dict[str, list[ClaimHold]] = defaultdict(list)
    for hold in holds:
        earlier = by_worker[hold.op.new_holder]
        if earlier:  # the service may have returned the same claim again, so the two must not conflict
            earlier[-1].alive_ns = hold.op.begin
        earlier.append(hold)

    by_epoch = {hold.op.epoch: hold for hold in holds if hold.op.epoch > 0}
    for op in sorted([*log.ends, *log.heartbeats], key=lambda op: op.operation.row):
        assert op.request is not None
        worker_holds = (hold for hold in reversed(by_worker[op.request.worker]) if hold.grant.row < op.operation.row)
        matching_holds = (hold for hold in worker_holds if hold.op.epoch in (UNNUMBERED, op.ended_epoch))
        # If the worker had no such claim before this report, the epoch alone decides.
        target = next(matching_holds, by_epoch.get(op.ended_epoch))
        if target:
            target.reports.append(op)

    for op in log.repeats:
        assert op.request is not None
        earlier = [hold for hold in by_worker[op.request.worker] if hold.op.end <= op.begin]
        if op.request.former:  # it is about the claim before the worker's newest one
            earlier = earlier[:-1]
        if earlier:
            earlier[-1].repeats.append(op)


def _note_answers(hold: ClaimHold) -> None:
    """Sort a claim's reports into the fields of Hold, which the checkers of locks and of tasks share."""
    reports = [*hold.reports, *hold.repeats]
    hold.calls = [op.operation for op in reports]
    hold.renewed = [op.operation for op in reports if op.succeeded and op.f == "heartbeat"]
    hold.released = [op.operation for op in reports if op.succeeded and op.f != "heartbeat"]
    hold.gone = [op.operation for op in reports if op.is_refusal]
