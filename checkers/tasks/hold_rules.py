"""The rules about the times in which workers certainly had one task. checker.py says why each of them is sound.

`hold.completion` is set only if the claim certainly completed the task.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from functools import wraps
from itertools import islice

from kingslayer.checkers.findings import MAX_REPORTED, Finding, events_of
from kingslayer.checkers.locks.hold import conflicts
from kingslayer.checkers.tasks.claim_holds import ClaimHold
from kingslayer.checkers.tasks.operations import TaskLog, TaskOp
from kingslayer.checkers.tasks.reading import TaskReading
from kingslayer.checkers.words import show
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Held
from kingslayer.primitives import tasks as promises
from kingslayer.promises.row import Promise, Promised

_Rule = Callable[[TaskReading], Iterator[Finding]]


def _blames_ids(rule: _Rule) -> _Rule:
    """If a script has submitted an id twice, let a rule blame the promise about ids that the script was testing."""

    @wraps(rule)
    def blaming(reading: TaskReading) -> Iterator[Finding]:
        for finding in rule(reading):
            yield finding._replace(promise=reading.log.promise_of_id or finding.promise)

    return blaming


@_blames_ids
def overlapping_claims(reading: TaskReading) -> Iterator[Finding]:
    """Find the claims that were valid at the same time."""
    # A queue that gives one task to everybody has a quadratic number of conflicts.
    for first, second in islice(conflicts(reading.holds), MAX_REPORTED):
        if first.completion_before(second):  # that is for `claims_after_completion`
            continue
        if not _was_revived_wrongly(first, second, reading.holds):
            yield _conflict(reading, first, second)


def _was_revived_wrongly(first: ClaimHold, second: ClaimHold, holds: Sequence[ClaimHold]) -> bool:
    """Return whether two claims overlap only by a heartbeat that a third one had made stale. That is the anomaly."""
    if not (first.revival and first.promised_ns <= second.op.end and first.revival.end < second.op.end):
        return False
    others = (hold for hold in holds if hold is not first and hold is not second)
    return any(
        first.since_ns < hold.since_ns < first.revival.begin and first.since_ns < hold.until_ns for hold in others
    )


@_blames_ids
def wrong_statuses(reading: TaskReading) -> Iterator[Finding]:
    """Find the statuses that disagree with the claims and the reports."""
    for status in reading.log.statuses:
        yield from _unexplained_completion(reading.log, status, reading.promised)
        yield from _outdated_status(reading.log, reading.holds, status, reading.promised)


def late_reports(log: TaskLog) -> int:
    """Count the reports that the service refused after it had given their task to another worker.

    They are the evidence that the queue checks who owns a task.
    """
    grants = sorted(log.grants, key=lambda grant: grant.end)
    count = 0
    for op in (op for op in (*log.ends, *log.heartbeats) if op.is_refusal):
        grants_before = bisect_left(grants, op.begin, key=lambda grant: grant.end)
        if not grants_before or op.request is None:
            continue
        if grants[grants_before - 1].new_holder != op.request.worker:
            count += 1
    return count


def _report(op: TaskOp) -> str:
    """Write a report for a message, with its worker and its times."""
    assert op.request is not None
    return f"`{op.f}` from {op.request.worker} ({op.span})"


@_blames_ids
def former_accepted(reading: TaskReading) -> Iterator[Finding]:
    """Find accepted reports about a worker's former claim, after the same worker had got the task again."""
    log = reading.log
    for op in log.repeats:
        if op.request is None or not op.request.former:
            continue
        # A queue may acknowledge any report about a finished task, and ignore it.
        if op.succeeded and not log.may_be_finished(op):
            worker_grants = [
                grant for grant in log.grants if grant.new_holder == op.request.worker and grant.end <= op.begin
            ]
            claims = worker_grants[-2:]
            summary = (
                f"task {log.id} was {' and '.join(claim.granted for claim in claims)}, but the service still accepted "
                f"{_report(op)} about the first of these claims"
            )
            kind = "stale completion accepted" if op.f == "complete" else "stale claim accepted"
            yield Finding(kind, summary, events_of(*claims, op), log.id, wrong=op, promise=promises.NAMED_GRANTS)


@_blames_ids
def claims_after_completion(reading: TaskReading) -> Iterator[Finding]:
    """Find the claims that were asked for after the task had certainly been completed."""
    log = reading.log
    holds = reading.holds
    if promises.FINAL_COMPLETION not in reading.promised:
        return
    for completed in holds:
        # The queue may have ignored a late completion if the task was finished. A later claim is wrong then, too.
        completion = completed.binding_completion
        if completion is None or (not completed.completion and completed.late_report(holds, completion.end)):
            continue
        later_claim = next((hold for hold in holds if completion.end < hold.op.begin), None)
        if later_claim is None:
            continue

        summary = f"the service accepted {_report(completion)}, and later task {log.id} was {later_claim.op.granted}"
        failures = [
            op for op in log.ends if op.possible and op.f == "fail" and completion.begin < op.begin < later_claim.op.end
        ]
        if failures:  # that is the likely cause
            summary += f"; in between it got {_report(failures[0])}"
        events = events_of(completed.op, completion, *failures[:1], later_claim.op)
        yield Finding("claimed after its completion", summary, events, log.id)


def _conflict(reading: TaskReading, first: ClaimHold, second: ClaimHold) -> Finding:
    """Return the anomaly of two claims that overlap.

    If one may have expired before the other was granted, the grant was right, and the mistake was to accept a report
    about the stale claim. Otherwise the second grant was the mistake.
    """
    stale = None
    if first.promised_ns <= second.op.end:
        stale = first
    elif second.promised_ns <= first.op.end:
        stale = second

    # A late heartbeat that was accepted before the second claim had made the first one valid again.
    is_within_revival = _revival_before(first, second) and second.op.end < first.revived_ns
    if stale is None or stale.confirmation is None or is_within_revival:
        return _double_claim(reading, first, second)
    return _stale_report(reading.log, first, second, stale.confirmation)


def _revival_before(first: ClaimHold, second: ClaimHold) -> list[TaskOp]:
    """Return the late heartbeat, if any, by which the first claim was valid when the second was asked for."""
    if first.revival and first.revival.end < second.op.begin < first.revived_ns:
        return [first.revival]
    return []


def _accepted_ends(*holds: ClaimHold) -> list[TaskOp]:
    """Return the first report that may have ended each claim, if the service accepted it."""
    return [op for hold in holds for op in hold.ends[:1] if op.succeeded]


def _both_granted(log: TaskLog, first: ClaimHold, second: ClaimHold) -> str:
    return f"task {log.id} was {first.op.granted} and {second.op.granted}"


def _double_claim(reading: TaskReading, first: ClaimHold, second: ClaimHold) -> Finding:
    """Return the anomaly of a claim that was granted while the first one was valid."""
    log = reading.log
    completion = first.binding_completion
    summary = _both_granted(log, first, second)
    if completion and completion.begin < second.op.end:
        summary += f", although it was either still claimed or completed: the service accepted {_report(completion)}"
    else:
        summary += ", although the first claim had neither expired nor been given back"
        if first.timeout_s:
            summary += f" (a claim lasts for at least {first.timeout_s:g} s)"
        for revival in _revival_before(first, second):
            summary += f"; the service had renewed it by a late {_report(revival)}"
    reports = (*first.renewals, *_revival_before(first, second), *_accepted_ends(first, second))
    proof = [op for op in reports if op.begin < second.op.end]

    # A request in between is the likely cause, and tells which promise is broken.
    promise = None
    if late_request := _accepted_between(reading, first, second):
        proof.append(late_request)
        summary += f"; in between, the service accepted a late `{late_request.f}` ({late_request.span})"
        promise = _promise_against(late_request, completion, reading.promised)

    # The report draws this time as a bar, up to the second grant.
    until_ns = min(max(first.promised_ns, first.revived_ns), first.until_ns, second.op.end)
    held = Held(first.op.events[0].index, "has the task", first.op.end, max(first.op.end, until_ns))
    events = events_of(first.op, *proof, second.op)
    return Finding("double claim", summary, events, log.id, wrong=second.op, holds=(held,), promise=promise)


def _promise_against(late_request: TaskOp, completion: TaskOp | None, promised: Promised) -> Promise:
    """Return the promise that a failure, or a second submit, does not free a task."""
    if late_request.f != "submit":
        return promises.FENCED_REPORTS
    is_after_completion = completion is not None and completion.end < late_request.begin
    return promises.LASTING_IDS if is_after_completion and promises.LASTING_IDS in promised else promises.UNIQUE_IDS


def _stale_report(log: TaskLog, first: ClaimHold, second: ClaimHold, late_report: TaskOp) -> Finding:
    """Return the anomaly of a report that was accepted although another claim had replaced its own."""
    if first.completion and second.completion:
        kind = "completed twice"
    elif late_report.f == "complete":
        kind = "stale completion accepted"
    else:
        kind = "stale claim accepted"

    accepted = _accepted_ends(first, second)
    summary = f"{_both_granted(log, first, second)}, but the service still accepted {_report(late_report)}"
    summary += "".join(f", and also {_report(op)}" for op in accepted if op is not late_report)
    return Finding(kind, summary, events_of(first.op, second.op, late_report, *accepted), log.id, wrong=late_report)


def _accepted_between(reading: TaskReading, first: ClaimHold, second: ClaimHold) -> TaskOp | None:
    """Return a second submit, or a former worker's failure, that was accepted between two claims.

    Once the task has gone to a third worker, the first claim is broken already, and no later request is the cause.
    """
    log = reading.log
    next_grant_ns = min([second.op.end, *(grant.end for grant in log.grants if grant.end > first.op.end)])
    timely_ends = [op for hold in reading.holds for op in hold.ends[:1] if op.end < hold.promised_ns]
    rightful = [*first.reports, *timely_ends]
    failures = [op for op in (*log.ends, *log.repeats) if op.f == "fail" and op not in rightful]
    for op in (*log.submits[1:], *failures):
        if op.succeeded and first.op.end <= op.begin < next_grant_ns:
            return op
    return None


@_blames_ids
def lost_early(reading: TaskReading) -> Iterator[Finding]:
    """Find the reports that were refused although their claim had neither expired nor been ended."""
    log = reading.log
    holds = reading.holds
    for hold in holds:
        for op in (op for op in hold.reports if op.is_refusal):
            # `alive_ns` is when the same worker asked for the task again, which may have replaced this claim.
            certain_until_ns = min(hold.promised_ns, hold.alive_ns, *(end.begin for end in hold.ends))
            may_have_ended = log.may_be_past_deadline(op.end) or hold.late_report(holds, op.end)
            if op.end < certain_until_ns and not may_have_ended:
                summary = (
                    f"task {log.id} was {hold.op.granted}, but the service refused {_report(op)} before that "
                    "claim had expired"
                )
                yield Finding("lost early", summary, events_of(hold.op, *hold.renewals, op), log.id, wrong=op)


@_blames_ids
def ran_twice(reading: TaskReading) -> Iterator[Finding]:
    """Find a task that several workers got from an at-most-once queue. Each reported failure allows one retry."""
    log = reading.log
    # Keep one claim for each worker.
    claims = [*{op.new_holder: op for op in log.grants if op.f == "claim"}.values()]
    failure_count = sum(op.possible and op.f == "fail" for op in log.ends)
    if len(claims) > 1 + failure_count:
        summary = f"task {log.id} was {' and '.join(op.granted for op in claims)}, but delivery is at most once"
        yield Finding("job ran twice", summary, events_of(*claims), log.id)


@_blames_ids
def too_many_retries(reading: TaskReading) -> Iterator[Finding]:
    """Find the claims of a task whose failures had used up its retries. Late failures may not have counted."""
    log = reading.log
    holds = reading.holds
    timely_ends = [hold.ends[0] for hold in holds if hold.ending and not hold.late]
    failures = sorted((op for op in timely_ends if op.succeeded and op.f == "fail"), key=lambda op: op.end)
    if log.task and len(failures) > log.task.retries_max:
        retries = log.task.retries_max
        # With N retries, failure number N + 1 is the final one.
        for op in (op for op in log.grants if op.begin > failures[retries].end):
            summary = (
                f"task {log.id} had failed {retries + 1} times and was {op.granted}, but its retries_max is {retries}"
            )
            yield Finding("too many retries", summary, events_of(*log.submits, *failures[: retries + 1], op), log.id)


def claimed_by_nobody(reading: TaskReading) -> Iterator[Finding]:
    """Find the statuses that say "claimed" before any claim that may have taken the task was sent."""
    log = reading.log
    claim_begins = [*(op.begin for op in (*log.grants, *log.unknown_claims)), *reading.unknown_open_claims[:1]]
    for op in log.statuses:
        if op.status and op.status.state == "claimed" and all(op.end < begin for begin in claim_begins):
            summary = f"a status of task {log.id} ({op.span}) shows the state claimed, but no worker can have got it"
            yield Finding("stale status", summary, events_of(*log.submits, op), log.id, wrong=op)


def _shows(log: TaskLog, op: TaskOp) -> str:
    """Write what a status shows, as a clause."""
    answer = f"the state {op.status.state}" if op.status else "no such task"
    return f"a status of task {log.id} ({op.span}) shows {answer}"


def _unexplained_completion(log: TaskLog, op: TaskOp, promised: Promised) -> Iterator[Finding]:
    """Find a status that shows a completion, or a result, that no worker had sent."""
    if op.status is None or op.status.state != "completed":
        return
    if promises.SINGLE_DELIVERY in promised:  # such a queue may be done with a task once it is claimed
        return

    # Unless a claim ends only once, a repeated completion may have taken effect, too.
    ends = log.ends if promises.SINGLE_END in promised else [*log.ends, *log.repeats]
    completions = [end for end in ends if end.possible and end.f == "complete" and end.begin <= op.end]
    results = [freeze(end.request.result) for end in completions if end.request]
    if not completions or (promises.RESULTS in promised and freeze(op.status.result) not in results):
        result = f" with the result {show(op.status.result)}" if completions else ""
        summary = f"{_shows(log, op)}{result}, but no worker's completion explains that"
        # Blame the stored result if a completion was sent, the status if none was, and the promise that a claim ends
        # once if only a repeat can have completed the task.
        promise = promises.RESULTS if completions else promises.STATUS
        if not completions and any(repeat.f == "complete" for repeat in log.repeats):
            promise = promises.SINGLE_END
        yield Finding("wrong result", summary, events_of(*log.ends, op), log.id, wrong=op, promise=promise)


def _is_during(op: TaskOp, hold: ClaimHold) -> bool:
    """Return whether a claim was certainly valid from an operation's request to its answer."""
    return hold.op.end < op.begin and op.end < min(hold.promised_ns, hold.until_ns)


def _outdated_status(log: TaskLog, holds: Sequence[ClaimHold], op: TaskOp, promised: Promised) -> Iterator[Finding]:
    """Find a status that misses an earlier completion, a valid claim, or the task itself.

    A service may delete a task that it is done with, so a missing one is wrong only if it is claimed later.
    """
    state = op.status.state if op.status else None
    for hold in holds:
        if hold.completion and hold.completion.end_ns < op.begin:
            if state not in (None, "completed"):
                summary = f"the service accepted {_report(hold.ends[0])}, but later {_shows(log, op)}"
                yield Finding("completion lost", summary, events_of(hold.op, *log.ends, op), log.id, wrong=op)
        elif state == "submitted" and promises.EXCLUSION in promised and _is_during(op, hold):
            summary = f"{_shows(log, op)}, although it had been {hold.op.granted}, and that claim was valid"
            yield Finding("stale status", summary, events_of(hold.op, *hold.renewals, op), log.id, wrong=op)
        elif state is None and op.end < hold.op.begin and any(submit.end < op.begin for submit in log.submits):
            summary = f"{_shows(log, op)}, although it had been submitted, and was later {hold.op.granted}"
            yield Finding("stale status", summary, events_of(*log.submits, op, hold.op), log.id, wrong=op)
