"""Finds the evidence for the promises of task queues."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Any, NamedTuple

from kingslayer.checkers.evidence.pieces import ONLY_NOW, Disconnects, EvidencePiece, is_rejected, last_before
from kingslayer.checkers.life_cycles import by_key
from kingslayer.checkers.specifications import GRACE_NS
from kingslayer.checkers.tasks.claim_holds import ClaimHold
from kingslayer.checkers.tasks.operations import REPORTS, TaskHistory, TaskLog, TaskOp
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.primitives import tasks as promises
from kingslayer.promises.row import Promise
from kingslayer.units import SECOND_NS


class _Delivery(NamedTuple):
    """The first claim of an acknowledged task."""

    log: TaskLog
    submit: RecordedOperation
    grant: RecordedOperation


class _LateReport(NamedTuple):
    """An answered report about a claim that had its `end` before, or else had been replaced by a `successor`."""

    hold: ClaimHold
    report: RecordedOperation
    is_denied: bool
    end: RecordedOperation | None = None
    successor: ClaimHold | None = None


class TasksOfRun:
    """The reading that the functions below share. `redelivery_s` is the longest back-off that the queue declares."""

    def __init__(self, history: History, claims: Sequence[ClaimHold], redelivery_s: float | None) -> None:
        self.history = history
        self.redelivery_s = redelivery_s
        self.tasks = TaskHistory(history)
        self.absences = _Absences(history, self.tasks)
        self.disconnects = Disconnects(history)
        self.deliveries = [*_deliveries(self.tasks)]
        self.answered_submits = [*_answered_submits(history, self.tasks)]

        self.holds: list[ClaimHold] = []
        self.last_holds: list[tuple[TaskLog, ClaimHold]] = []
        self.successions: list[tuple[ClaimHold, ClaimHold]] = []
        self.late_reports: list[_LateReport] = []
        for holds in by_key(claims):
            self.holds += holds
            self.last_holds.append((self.tasks.logs[holds[0].key], holds[-1]))
            self.successions += pairwise(holds)
            for position, hold in enumerate(holds):
                self.late_reports += _late_reports(history, hold, holds[position + 1 :])


class _Absences:
    """Finds the claims that did not get a task while they must not."""

    def __init__(self, history: History, tasks: TaskHistory) -> None:
        claims = tasks.open_claims
        self._answered = [op for op in claims if op.succeeded or op.found_none or is_rejected(op.operation, history)]
        self._empty = sorted((op for op in claims if op.found_none), key=attrgetter("end"))
        self._refused: dict[Any, list[TaskOp]] = defaultdict(list)
        for task, refusal in tasks.refused:
            self._refused[task].append(refusal)

    def evidence(
        self,
        promise: Promise,
        log: TaskLog,
        state: RecordedOperation,
        *,
        since_ns: int = 0,
        until_ns: int = NEVER_COMPLETES,
    ) -> Iterator[EvidencePiece]:
        """Yield at most one claim that did not get the task, after `state` and between the two times.

        Prefer the last claim that found no task at all. Otherwise, use the first answered claim.
        """
        since_ns = max(since_ns, state.end_ns)
        ended_count = bisect_left(self._empty, until_ns, key=attrgetter("end"))
        last_empty_claim = self._empty[max(0, ended_count - 1) : ended_count]
        empty_claims = [*last_empty_claim, *self._refused[log.id]]
        proofs = [op for op in empty_claims if since_ns <= op.begin and op.end < until_ns and _could_get(op, log)]
        if proofs:
            yield EvidencePiece(promise, state, max(proofs, key=attrgetter("end")).operation)
            return

        # A claim that got another task does not show that this one was unavailable. A restart may have put it last.
        first = bisect_left(self._answered, since_ns, key=attrgetter("begin"))
        for op in self._answered[first : first + 1]:
            if op.events[-1].time < until_ns and op not in log.grants:
                yield EvidencePiece(promise, state, op.operation, ONLY_NOW)


def _could_get(claim: TaskOp, log: TaskLog) -> bool:
    """Return whether the worker of a claim has the capabilities for a task, and is not excluded from it."""
    assert claim.request is not None
    if log.task is None:
        return False
    is_capable = set(log.task.capabilities) <= set(claim.request.capabilities)
    return is_capable and claim.request.worker not in log.task.excluded


def _deliveries(tasks: TaskHistory) -> Iterator[_Delivery]:
    """Yield the first claim of each acknowledged task, with the submit that preceded the claim."""
    for log in tasks.logs.values():
        if not (log.grants and log.submits and log.submits[-1].succeeded):
            continue
        grant = log.grants[0].operation
        submit = last_before(grant, (op.operation for op in log.submits)) or log.submits[0].operation
        yield _Delivery(log, submit, grant)


def deliveries(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the first claims of acknowledged tasks, which also show that the submits were stored."""
    for log, submit, grant in reading.deliveries:
        yield EvidencePiece(promise, submit, grant, is_read_back=log.task is not None)


def first_claims(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the first claims of acknowledged tasks."""
    for _, submit, grant in reading.deliveries:
        yield EvidencePiece(promise, submit, grant)


def constrained_claims(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the first claims of tasks that not every worker may have."""
    for log, submit, grant in reading.deliveries:
        if log.task and (log.task.capabilities or log.task.excluded):
            yield EvidencePiece(promise, submit, grant)


def claims_of_reused_ids(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the first claims of tasks with the id of an earlier one."""
    for log, submit, grant in reading.deliveries:
        if log.promise_of_id is promises.REUSABLE_IDS:
            yield EvidencePiece(promise, submit, grant)


def _status_piece(
    promise: Promise, change: RecordedOperation, op: TaskOp, *, is_read_back: bool = False
) -> EvidencePiece:
    """Return a status as evidence about an earlier change of its task."""
    # "No such task" says nothing about earlier faults: a deleted, finished task looks like a lost one.
    if op.status is None:
        return EvidencePiece(promise, change, op.operation, ONLY_NOW)
    return EvidencePiece(promise, change, op.operation, is_read_back=is_read_back)


def statuses(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the statuses of tasks that were claimed."""
    for log in reading.tasks.logs.values():
        changes = [op.operation for op in (*log.grants, *log.ends) if op.succeeded]
        for op in log.statuses:
            if change := last_before(op.operation, changes):
                yield _status_piece(promise, change, op, is_read_back=True)


def statuses_after_completion(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the statuses of completed tasks."""
    for log in reading.tasks.logs.values():
        for op in log.statuses:
            completion = log.completion
            if completion and completion.operation.ret < op.operation.invoke:
                yield _status_piece(promise, completion.operation, op)


def claims_after_deadline(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield a claim after the deadline of each unfinished task."""
    for log in reading.tasks.logs.values():
        if log.task is None or log.task.deadline_s is None:
            continue
        submit = log.submits[0]
        if submit.succeeded and not log.completion:
            deadline_ns = submit.end + int(log.task.deadline_s * SECOND_NS)
            for piece in reading.absences.evidence(promise, log, submit.operation, since_ns=deadline_ns):
                yield piece._replace(binds_until_ns=min(piece.binds_until_ns, deadline_ns))


def _renewals(hold: ClaimHold) -> list[RecordedOperation]:
    """Return the grant of a claim, and its timely heartbeats."""
    return [hold.grant, *(op.operation for op in hold.renewals)]


def _valid_until_ns(hold: ClaimHold) -> int:
    """Return until when a claim was certainly valid."""
    return min(hold.promised_ns, hold.alive_ns, hold.disturbed_ns)


def timely_reports(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the accepted reports of rightful workers."""
    for hold in reading.holds:
        renewals = _renewals(hold)
        for op in (*hold.renewals, *hold.ends[:1]):
            is_accepted_report = op.succeeded and op.f in REPORTS
            if is_accepted_report and op.end < _valid_until_ns(hold):
                yield EvidencePiece(promise, last_before(op.operation, renewals) or hold.grant, op.operation)


def rivals_kept_out(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the claims that did not get a task while another worker had it."""
    for hold in reading.holds:
        renewals = _renewals(hold)
        log = reading.tasks.logs[hold.key]
        # Each heartbeat makes a new state, which lasts until the next one.
        end_ns = min([_valid_until_ns(hold), *(op.begin for op in hold.ends)])
        next_ns = [*(op.begin for op in hold.renewals), end_ns]
        for renewal, until_ns in zip(renewals, next_ns, strict=True):
            yield from reading.absences.evidence(promise, log, renewal, until_ns=min(until_ns, end_ns))


def _late_reports(history: History, hold: ClaimHold, later: Sequence[ClaimHold]) -> Iterator[_LateReport]:
    """Yield the answers to reports about a claim that had ended, or that one of the `later` claims had replaced."""
    for op in (*hold.reports, *hold.repeats):
        report = op.operation
        is_denied = op.is_refusal or is_rejected(report, history)
        if op.f not in REPORTS or not (is_denied or op.succeeded):
            continue

        successors = [other for other in later if other.grant.ret < report.invoke]
        if end := last_before(report, hold.released):
            yield _LateReport(hold, report, is_denied, end=end)
        elif successors:
            yield _LateReport(hold, report, is_denied, successor=successors[-1])


def reports_after_end(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answered reports about a claim that had ended."""
    for late in reading.late_reports:
        if late.end:
            yield EvidencePiece(promise, late.end, late.report)


def reports_on_former_claims(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answered reports about a claim whose worker had got the task again."""
    for late in reading.late_reports:
        if late.successor and late.successor.holder == late.hold.holder:
            yield EvidencePiece(promise, late.successor.grant, late.report)


def reports_of_former_workers(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answered reports about a task that another worker had got."""
    for late in reading.late_reports:
        if late.successor and late.successor.holder != late.hold.holder:
            yield EvidencePiece(promise, late.successor.grant, late.report)


def denials_of_former_workers(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the refused reports about a task that another worker had got."""
    for late in reading.late_reports:
        if not late.is_denied:
            continue
        if late.successor and late.successor.holder != late.hold.holder:
            yield EvidencePiece(promise, late.successor.grant, late.report)


def successive_claims(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield each further claim of a task."""
    for hold, successor in reading.successions:
        grant = successor.grant
        yield EvidencePiece(promise, hold.grant, grant)


def _ends_before(hold: ClaimHold, grant: RecordedOperation) -> list[TaskOp]:
    """Return the calls that may have ended a claim before another grant returned."""
    return [op for op in hold.ends if op.operation.invoke < grant.ret]


def claims_after_failure(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the claims of tasks that had failed."""
    for hold, successor in reading.successions:
        grant = successor.grant
        failures = [op for op in _ends_before(hold, grant) if op.succeeded and op.f == "fail"]
        if failures and _is_retry(hold, successor, reading.redelivery_s):
            # If the timeout may have brought the task back, a fault may have lost the failure unnoticed.
            binds_until_ns = NEVER_COMPLETES if grant.end_ns < hold.promised_ns else ONLY_NOW
            yield EvidencePiece(promise, failures[0].operation, grant, binds_until_ns, is_read_back=True)


def claims_after_disconnect(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the claims of tasks whose worker had only closed its connection."""
    for hold, successor in reading.successions:
        grant = successor.grant
        disconnect = reading.disconnects.between(hold.grant, grant)
        if disconnect and not _ends_before(hold, grant):
            yield EvidencePiece(promise, disconnect, grant)


def claims_after_timeout(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the claims that only a timeout explains."""
    for hold, successor in reading.successions:
        grant = successor.grant
        if _ends_before(hold, grant) or reading.disconnects.between(hold.grant, grant):
            continue
        if grant.end_ns >= hold.promised_ns:
            yield EvidencePiece(promise, _renewals(hold)[-1], grant, hold.promised_ns, is_read_back=True)


def _is_retry(failed: ClaimHold, successor: ClaimHold, redelivery_s: float | None) -> bool:
    """Return whether the next claim of a failed task is evidence of a retry.

    After the timeout, the task would have come back even if `fail` did nothing. So the claim must come before the
    timeout, unless the back-off is too long for that.
    """
    if redelivery_s is None:  # then the tasks that did not come back were not judged
        return False
    can_be_early = failed.ttl_ns >= redelivery_s * SECOND_NS + GRACE_NS
    return successor.since_ns < failed.promised_ns or not can_be_early


def stays_delivered(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the claims that did not get a task a second time."""
    for log, last in reading.last_holds:
        if len(log.grants) == 1:
            yield from reading.absences.evidence(promise, log, last.grant)


def stays_completed(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answers which show that a completed task has stayed away."""
    for log, last in reading.last_holds:
        if completion := log.completion:
            yield from _stays_finished(promise, log, completion.operation, last, reading.absences)


def stays_dead(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answers which show that a task has stayed away after its last retry."""
    for log, last in reading.last_holds:
        if log.completion:
            continue
        # Many queues count the first claim as one of the retries, so this many claims may already be the limit.
        if log.task and len(log.grants) >= log.task.retries_max:
            end = last.released[0] if last.released else last.grant
            yield from _stays_finished(promise, log, end, last, reading.absences)


def _stays_finished(
    promise: Promise, log: TaskLog, end: RecordedOperation, last_hold: ClaimHold, absences: _Absences
) -> Iterator[EvidencePiece]:
    """Yield the last status that calls a task finished, or else a claim that did not get it."""
    finished_statuses = [op for op in log.statuses if op.status and op.status.state in ("completed", "failed")]
    if finished_statuses and end.ret < finished_statuses[-1].operation.invoke:
        yield EvidencePiece(promise, end, finished_statuses[-1].operation)
        return

    for piece in absences.evidence(promise, log, end):
        # A server that has forgotten the end keeps the task claimed until its timeout.
        may_be_claimed = piece.answer.begin_ns < last_hold.promised_ns
        yield piece._replace(binds_until_ns=ONLY_NOW) if may_be_claimed else piece


def _answered_submits(history: History, tasks: TaskHistory) -> Iterator[tuple[TaskLog, RecordedOperation]]:
    """Yield each submit that was accepted or rejected, with the log of its task."""
    for submit in history.operations(["submit"]):
        log = tasks.logs.get(submit.invocation.key)
        if log is None or not (submit.answer or is_rejected(submit, history)):
            continue
        yield log, submit


def repeated_submits(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answered submits of a task that existed already."""
    for log, submit in reading.answered_submits:
        first = next((op.operation for op in log.submits if op.succeeded), submit)
        if first.row < submit.row:
            yield EvidencePiece(promise, first, submit)


def submits_after_completion(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the answered submits of a completed task."""
    for log, submit in reading.answered_submits:
        completion = log.completion
        if completion and completion.operation.ret < submit.invoke:
            yield EvidencePiece(promise, completion.operation, submit)


def overtaking_claims(reading: TasksOfRun, promise: Promise) -> Iterator[EvidencePiece]:
    """Yield the first claims of tasks during which an older, less urgent task waited."""
    # By priority, the latest first claim of the tasks so far. A greater number is more urgent.
    waited_until_ns: dict[int, int] = {}
    for log in reading.tasks.logs.values():
        if log.task is None or not (log.submits[0].succeeded and log.grants):
            continue
        priority = log.task.priority
        grant = log.grants[0]
        has_overtaken = any(
            other_priority < priority and grant.end <= until_ns for other_priority, until_ns in waited_until_ns.items()
        )
        is_open_claim = grant.operation.invocation.key is None
        if has_overtaken and is_open_claim:
            yield EvidencePiece(promise, log.submits[0].operation, grant.operation)
        waited_until_ns[priority] = max(grant.begin, waited_until_ns.get(priority, 0))
