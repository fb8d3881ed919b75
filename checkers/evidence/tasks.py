"""Finds the evidence for the promises of task queues."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Any

from kingslayer.checkers.evidence.pieces import ONLY_NOW, Disconnects, EvidencePiece, is_rejected, last_before
from kingslayer.checkers.life_cycles import by_key
from kingslayer.checkers.specifications import GRACE_NS
from kingslayer.checkers.tasks.claim_holds import ClaimHold
from kingslayer.checkers.tasks.operations import REPORTS, TaskHistory, TaskLog, TaskOp
from kingslayer.history.history import NEVER_COMPLETES, History, Operation
from kingslayer.primitives import tasks as promises
from kingslayer.promises.row import Promise
from kingslayer.units import SECOND_NS


def of_tasks(history: History, claims: Sequence[ClaimHold], redelivery_s: float | None) -> Iterator[EvidencePiece]:
    """Yield the evidence about the tasks of a queue whose longest declared back-off is `redelivery_s`."""
    if not claims:
        return
    tasks = TaskHistory(history)
    absences = _Absences(history, tasks)
    disconnects = Disconnects(history)

    for log in tasks.logs.values():
        yield from _delivery(log)
        yield from _statuses(log)
        yield from _deadline(log, absences)
    for holds in by_key(claims):
        log = tasks.logs[holds[0].key]
        for position, hold in enumerate(holds):
            yield from _while_claimed(log, hold, absences)
            yield from _late_reports(history, hold, holds[position + 1 :])
        for hold, successor in pairwise(holds):
            yield from _succession(hold, successor, disconnects, redelivery_s)
        yield from _after_last_claim(log, holds[-1], absences)
    yield from _repeated_submits(history, tasks)
    yield from _choices(tasks)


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
        self, promise: Promise, log: TaskLog, state: Operation, *, since_ns: int = 0, until_ns: int = NEVER_COMPLETES
    ) -> Iterator[EvidencePiece]:
        """Yield at most one claim after `state` and between two times: the last that found nothing, or else any."""
        since_ns = max(since_ns, state.end_ns)
        ended = bisect_left(self._empty, until_ns, key=attrgetter("end"))
        empty = [*self._empty[max(0, ended - 1) : ended], *self._refused[log.id]]
        proofs = [op for op in empty if since_ns <= op.begin and op.end < until_ns and _could_get(op, log)]
        if proofs:
            yield EvidencePiece(promise, state, max(proofs, key=attrgetter("end")).operation)
            return

        # A claim that got another task does not show that this one was unavailable. A restart may have put it last.
        first = bisect_left(self._answered, since_ns, key=attrgetter("begin"))
        for op in self._answered[first : first + 1]:
            if op.events[-1].time < until_ns and op not in log.grants:
                yield EvidencePiece(promise, state, op.operation, ONLY_NOW)


def _could_get(claim: TaskOp, log: TaskLog) -> bool:
    """Return whether the worker of a claim may have a task."""
    assert claim.request is not None
    if log.task is None:
        return False
    is_capable = set(log.task.capabilities) <= set(claim.request.capabilities)
    return is_capable and claim.request.worker not in log.task.excluded


def _delivery(log: TaskLog) -> Iterator[EvidencePiece]:
    """Yield what the first claim of an acknowledged task shows."""
    if not (log.grants and log.submits and log.submits[-1].succeeded):
        return
    grant = log.grants[0].operation
    submit = last_before(grant, (op.operation for op in log.submits)) or log.submits[0].operation

    yield EvidencePiece(promises.DELIVERY, submit, grant, is_read_back=log.task is not None)
    yield EvidencePiece(promises.NO_PHANTOMS, submit, grant)
    yield EvidencePiece(promises.EXHAUSTIVE_CLAIMS, submit, grant)
    if log.task and (log.task.capabilities or log.task.excluded):
        yield EvidencePiece(promises.SUITABLE_WORKERS, submit, grant)
    if log.promise_of_id is promises.REUSABLE_IDS:
        yield EvidencePiece(promises.REUSABLE_IDS, submit, grant)


def _statuses(log: TaskLog) -> Iterator[EvidencePiece]:
    """Yield the statuses of a task that was claimed."""
    changes = [op.operation for op in (*log.grants, *log.ends) if op.succeeded]
    for op in log.statuses:
        change = last_before(op.operation, changes)
        if change is None:
            continue
        # A queue may delete a finished task, and a lost one looks the same.
        is_known = op.status is not None
        binds_until_ns = NEVER_COMPLETES if is_known else ONLY_NOW
        yield EvidencePiece(promises.STATUS, change, op.operation, binds_until_ns, is_read_back=is_known)

        completion = log.completion
        if completion and completion.operation.ret < op.operation.invoke:
            yield EvidencePiece(promises.RESULTS, completion.operation, op.operation, binds_until_ns)
            yield EvidencePiece(promises.LASTING_STATUS, completion.operation, op.operation, binds_until_ns)


def _deadline(log: TaskLog, absences: _Absences) -> Iterator[EvidencePiece]:
    """Yield a claim after the deadline of an unfinished task."""
    if log.task is None or log.task.deadline_s is None:
        return
    submit = log.submits[0]
    if submit.succeeded and not log.completion:
        deadline_ns = submit.end + int(log.task.deadline_s * SECOND_NS)
        for piece in absences.evidence(promises.DEADLINES, log, submit.operation, since_ns=deadline_ns):
            yield piece._replace(binds_until_ns=min(piece.binds_until_ns, deadline_ns))


def _renewals(hold: ClaimHold) -> list[Operation]:
    """Return the grant of a claim, and its timely heartbeats."""
    return [hold.grant, *(op.operation for op in hold.renewals)]


def _while_claimed(log: TaskLog, hold: ClaimHold, absences: _Absences) -> Iterator[EvidencePiece]:
    """Yield the answers to the rightful worker, and to its rivals."""
    renewals = _renewals(hold)
    valid_until_ns = min(hold.promised_ns, hold.alive_ns, hold.disturbed_ns)
    for op in (*hold.renewals, *hold.ends[:1]):
        is_accepted_report = op.succeeded and op.f in REPORTS
        if is_accepted_report and op.end < valid_until_ns:
            yield EvidencePiece(promises.LASTS, last_before(op.operation, renewals) or hold.grant, op.operation)

    # Each heartbeat makes a new state, which lasts until the next one.
    end_ns = min([valid_until_ns, *(op.begin for op in hold.ends)])
    next_ns = [*(op.begin for op in hold.renewals), end_ns]
    for renewal, until_ns in zip(renewals, next_ns, strict=True):
        yield from absences.evidence(promises.EXCLUSION, log, renewal, until_ns=min(until_ns, end_ns))


def _late_reports(history: History, hold: ClaimHold, later: Sequence[ClaimHold]) -> Iterator[EvidencePiece]:
    """Yield the answers to reports about a claim that had ended, or that one of the `later` claims had replaced."""
    for op in (*hold.reports, *hold.repeats):
        report = op.operation
        is_denied = op.is_refusal or is_rejected(report, history)
        if op.f not in REPORTS or not (is_denied or op.succeeded):
            continue

        successors = [other for other in later if other.grant.ret < report.invoke]
        if end := last_before(report, hold.released):
            yield EvidencePiece(promises.SINGLE_END, end, report)
        elif successors and successors[-1].holder == hold.holder:
            yield EvidencePiece(promises.NAMED_GRANTS, successors[-1].grant, report)
        elif successors:
            yield EvidencePiece(promises.FENCED_REPORTS, successors[-1].grant, report)
            if is_denied:
                yield EvidencePiece(promises.OWNER_CHECK, successors[-1].grant, report)


def _succession(
    hold: ClaimHold, successor: ClaimHold, disconnects: Disconnects, redelivery_s: float | None
) -> Iterator[EvidencePiece]:
    """Yield what the next claim of a task shows."""
    grant = successor.grant
    yield EvidencePiece(promises.EPOCHS, hold.grant, grant)

    ends = [op for op in hold.ends if op.operation.invoke < grant.ret]
    if ends:
        failures = [op for op in ends if op.succeeded and op.f == "fail"]
        if failures and _is_retry(hold, successor, redelivery_s):
            # If the timeout may have brought the task back, a fault may have lost the failure unnoticed.
            binds_until_ns = NEVER_COMPLETES if grant.end_ns < hold.promised_ns else ONLY_NOW
            yield EvidencePiece(promises.RETRY, failures[0].operation, grant, binds_until_ns, is_read_back=True)
    elif disconnect := disconnects.between(hold.grant, grant):
        yield EvidencePiece(promises.DISCONNECT, disconnect, grant)
    elif grant.end_ns >= hold.promised_ns:
        yield EvidencePiece(promises.REDELIVERY, _renewals(hold)[-1], grant, hold.promised_ns, is_read_back=True)


def _is_retry(failed: ClaimHold, successor: ClaimHold, redelivery_s: float | None) -> bool:
    """Return whether a failed task came back before its timeout, if the back-off allows that.

    After the timeout, the task would have come back even if `fail` did nothing.
    """
    if redelivery_s is None:  # then the tasks that did not come back were not judged
        return False
    can_be_early = failed.ttl_ns >= redelivery_s * SECOND_NS + GRACE_NS
    return successor.since_ns < failed.promised_ns or not can_be_early


def _after_last_claim(log: TaskLog, last: ClaimHold, absences: _Absences) -> Iterator[EvidencePiece]:
    """Yield the answers which show that a task has stayed away."""
    if len(log.grants) == 1:
        yield from absences.evidence(promises.SINGLE_DELIVERY, log, last.grant)

    if completion := log.completion:
        yield from _stays_finished(promises.FINAL_COMPLETION, log, completion.operation, last, absences)
    # Many queues count the first claim as one of the retries, so this many claims may already be the limit.
    elif log.task and len(log.grants) >= log.task.retries_max:
        end = last.released[0] if last.released else last.grant
        for piece in _stays_finished(promises.RETRY_LIMIT, log, end, last, absences):
            yield piece
            yield piece._replace(promise=promises.EXACT_RETRIES)


def _stays_finished(
    promise: Promise, log: TaskLog, end: Operation, last: ClaimHold, absences: _Absences
) -> Iterator[EvidencePiece]:
    """Yield the last status that calls a task finished, or else a claim that did not get it."""
    finished = [op for op in log.statuses if op.status and op.status.state in ("completed", "failed")]
    if finished and end.ret < finished[-1].operation.invoke:
        yield EvidencePiece(promise, end, finished[-1].operation)
        return

    for piece in absences.evidence(promise, log, end):
        # A server that has forgotten the end keeps the task claimed until its timeout.
        may_be_claimed = piece.answer.begin_ns < last.promised_ns
        yield piece._replace(binds_until_ns=ONLY_NOW) if may_be_claimed else piece


def _repeated_submits(history: History, tasks: TaskHistory) -> Iterator[EvidencePiece]:
    """Yield the answered submits of a task that existed already."""
    for submit in history.operations(["submit"]):
        log = tasks.logs.get(submit.invocation.key)
        if log is None or not (submit.answer or is_rejected(submit, history)):
            continue
        first = next((op.operation for op in log.submits if op.succeeded), submit)
        if first.row < submit.row:
            yield EvidencePiece(promises.UNIQUE_IDS, first, submit)
        completion = log.completion
        if completion and completion.operation.ret < submit.invoke:
            yield EvidencePiece(promises.LASTING_IDS, completion.operation, submit)


def _choices(tasks: TaskHistory) -> Iterator[EvidencePiece]:
    """Yield the first claims of tasks during which an older, less urgent task waited."""
    # By priority, the latest first claim of the tasks so far. A greater number is more urgent.
    waited_until_ns: dict[int, int] = {}
    for log in tasks.logs.values():
        if log.task is None or not (log.submits[0].succeeded and log.grants):
            continue
        priority = log.task.priority
        grant = log.grants[0]
        has_overtaken = any(other < priority and grant.end <= until_ns for other, until_ns in waited_until_ns.items())
        if has_overtaken and grant.operation.invocation.key is None:
            yield EvidencePiece(promises.PRIORITIES, log.submits[0].operation, grant.operation)
        waited_until_ns[priority] = max(grant.begin, waited_until_ns.get(priority, 0))
