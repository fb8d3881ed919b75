"""The rules about the order of one task's operations. checker.py says why each of them is sound.

Each public rule states what must hold, and yields the violations.

An `offer` or a `steal` passes a task to another worker, so it both ends a claim (`ended_epoch`) and grants one
(`epoch`).
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.premises import premise_for
from kingslayer.checkers.tasks.operations import UNNAMED, TaskLog, TaskOp
from kingslayer.checkers.tasks.reading import TaskReading
from kingslayer.checkers.words import seconds, show
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.history.op import freeze
from kingslayer.primitives import tasks as promises
from kingslayer.units import SECOND_NS

_NOUNS: Final = {"complete": "completion", "fail": "failure", "offer": "offer", "steal": "steal"}


def epochs_differ(reading: TaskReading) -> Iterator[Finding]:
    """No two claims of a task have the same epoch. A worker may get its own claim again, until it has ended it."""
    log = reading.effective
    for earlier, other in pairwise(sorted(log.grants, key=lambda op: (op.epoch, op.end))):
        if earlier.epoch != other.epoch:
            continue
        both = f"task {log.id} was {earlier.granted} and {other.granted}"
        if earlier.new_holder != other.new_holder:
            summary = f"{both}: two claims must not have the same epoch"
            yield Finding("double claim", summary, events_of(earlier, other), log.id)
        elif end := _end_between(reading, earlier, other):
            summary = f"{both}, although {_accepted(log, end)} in between: epochs must grow"
            yield Finding("epoch went back", summary, events_of(earlier, end, other), log.id, wrong=other)


def _end_between(reading: TaskReading, grant: TaskOp, later: TaskOp) -> TaskOp | None:
    """Return the timely report that had ended a claim before a later one was asked for."""
    ends = (end for hold in reading.holds if hold.op is grant for end in hold.ends if end.end < hold.promised_ns)
    return next((end for end in ends if end.succeeded and end.end < later.begin), None)


def epochs_of_overlapping_claims(reading: TaskReading) -> Iterator[Finding]:
    """A claim that is still valid when its answer arrives has a greater epoch than the claim that arrived before."""
    if promises.EXCLUSION not in reading.promised:
        return
    log = reading.log
    claims = sorted((hold for hold in reading.holds if hold.op.f == "claim"), key=lambda hold: hold.op.end)
    for earlier, later in pairwise(claims):
        is_overlapping = later.op.begin <= earlier.op.end
        is_double_claim = later.since_ns < earlier.until_ns
        if is_overlapping and later.follows(earlier) and later.op.epoch < earlier.op.epoch and not is_double_claim:
            summary = (
                f"task {log.id} was {earlier.op.granted}, and then it was {later.op.granted}, which was still valid "
                "when its answer arrived: epochs must grow"
            )
            # The order follows from exclusion, so whatever allows a double claim allows this, too.
            premise = premise_for("double claim", min(earlier.op.begin, later.op.begin), later.op.end)
            yield Finding("epoch went back", summary, events_of(earlier.op, later.op), log.id, premise=premise)


def epochs_grow(reading: TaskReading) -> Iterator[Finding]:
    """A claim has a greater epoch than any that had returned before it was asked for, and than the one it replaces."""
    log = reading.effective
    returned = sorted(log.grants, key=lambda op: op.end)
    greatest: TaskOp | None = None
    position = 0
    for op in sorted(log.grants, key=lambda op: op.begin):
        # Of the grants that returned before this one began, find the one with the greatest epoch.
        while returned[position].end < op.begin:
            if greatest is None or returned[position].epoch > greatest.epoch:
                greatest = returned[position]
            position += 1
        if greatest is not None and greatest.epoch > op.epoch:
            summary = f"task {log.id} was {greatest.granted}, and later it was {op.granted}: epochs must grow"
            yield Finding("epoch went back", summary, events_of(greatest, op), log.id)
        is_offer_or_steal = op.f != "claim"
        if is_offer_or_steal and op.ended_epoch >= op.epoch:
            summary = (
                f"task {log.id} was {op.granted}, which replaces the claim at epoch {op.ended_epoch}: epochs must grow"
            )
            yield Finding("epoch went back", summary, op.events, log.id)


def a_claim_ends_once(reading: TaskReading) -> Iterator[Finding]:
    """The service accepts one operation that ends a claim, and one completion of a task."""
    log = reading.effective
    if len(log.ends) < 2:
        return
    first_end_by_epoch: dict[int, TaskOp] = {}
    completed: TaskOp | None = None
    for op in sorted((op for op in log.ends if op.succeeded), key=lambda op: op.end):
        if op.f == "complete":
            if completed is not None:
                summary = f"{_accepted(log, completed)}, and also {_name(log, op)}: a task is completed once"
                yield Finding("completed twice", summary, events_of(completed, op), log.id)
            completed = op
        first_end = first_end_by_epoch.setdefault(op.ended_epoch, op)
        if first_end is not op and not first_end.f == op.f == "complete":  # two completions were reported above
            summary = f"{_accepted(log, first_end)}, and also {_name(log, op)}: a claim ends once"
            yield Finding("claim ended twice", summary, events_of(first_end, op), log.id)


def nothing_stale_is_accepted(reading: TaskReading) -> Iterator[Finding]:
    """The service refuses a request about an old claim, and grants no claim of a completed task.

    An accepted end is wrong if a newer claim had returned before it was sent, or if it is an offer or a steal that
    skips a claim. A completion is also wrong if it overlaps a newer claim: whichever came first rules out the other.
    """
    log = reading.effective
    grants = sorted(log.grants, key=lambda op: op.epoch)
    epochs = [op.epoch for op in grants]
    firsts = list(grants)  # firsts[i] is the grant in grants[i:] that returned first
    for position in range(len(grants) - 2, -1, -1):
        if firsts[position + 1].end < grants[position].end:
            firsts[position] = firsts[position + 1]

    for op in log.ends:
        newer_index = bisect_right(epochs, op.ended_epoch)
        if not op.succeeded or newer_index == len(grants) or not reading.promised.covers(promises.OWNER_CHECK, op.f):
            continue
        first_newer = firsts[newer_index]
        next_newer = grants[newer_index]
        kind = "stale completion accepted" if op.f == "complete" else "stale claim accepted"
        if first_newer.end < op.begin:
            summary = f"{_accepted(log, op)}, although the task had been {first_newer.granted}"
            # The newer claim's completion is quoted only as further evidence.
            completions = [
                end
                for end in log.ends
                if end.succeeded and end.f == "complete" and end.ended_epoch == first_newer.epoch
            ]
            earlier_completions = [end for end in completions if end.end < op.end]
            yield Finding(kind, summary, events_of(first_newer, *earlier_completions, op), log.id)
        elif op.claim is not None and next_newer.epoch < op.epoch:  # an offer or a steal has skipped a claim
            meanwhile = f"although the task had been {next_newer.granted} in between"
            summary = f"{_accepted(log, op)}, which led to epoch {op.epoch}, {meanwhile}"
            yield Finding(kind, summary, events_of(next_newer, op), log.id)
        elif op.f == "complete" and first_newer.begin <= op.end:
            summary = (
                f"{_accepted(log, op)}, and the task was {first_newer.granted}: the later of the two had to be refused"
            )
            yield Finding(kind, summary, events_of(first_newer, op), log.id)


def submitted_first(reading: TaskReading) -> Iterator[Finding]:
    """A task is submitted before anybody sees it."""
    log = reading.effective
    if log.id.startswith(UNNAMED):  # its submit had no answer, so the history has the submit under another name
        return
    first_submit_ns = min([op.begin for op in log.submits], default=NEVER_COMPLETES)
    for op in (*log.grants, *log.statuses):
        shows_task = op.f != "status" or op.status is not None
        if op.end < first_submit_ns and shows_task:
            seen = f"shown by a status ({op.span})" if op.f == "status" else op.granted
            summary = f"task {log.id} was {seen}, but nobody had submitted it"
            yield Finding("phantom task", summary, op.events, log.id)


def submitted_once(reading: TaskReading) -> Iterator[Finding]:
    """The service accepts one submit of a task."""
    log = reading.effective
    accepted = [op for op in log.submits if op.succeeded]
    # With UNIQUE_IDS the workload submits ids twice, and the queue may acknowledge both. A duplicate task then shows as
    # a double claim.
    if len(accepted) > 1 and promises.UNIQUE_IDS not in reading.promised:
        summary = f"the service accepted two submits of task {log.id}: {accepted[0].span}, and {accepted[1].span}"
        yield Finding("submitted twice", summary, events_of(*accepted[:2]), log.id)


def retries_are_counted(reading: TaskReading) -> Iterator[Finding]:
    """A task is claimed at most `retries_max` + 1 times. Offers and steals continue a claim."""
    log = reading.effective
    if log.task is None:
        return
    allowed = log.task.retries_max + 1
    if len(log.grants) <= allowed:
        return
    claims = sorted((op for op in log.grants if op.f == "claim"), key=lambda op: op.end)[: allowed + 1]
    if len(claims) <= allowed:
        return
    times = ", ".join(seconds(*(op.end for op in claims)))
    summary = f"task {log.id} was claimed {len(claims)} times (at {times}), but its retries_max is {allowed - 1}"
    yield Finding("too many retries", summary, events_of(*log.submits, *claims), log.id)


def constraints_are_kept(reading: TaskReading) -> Iterator[Finding]:
    """The worker that gets a task has all capabilities, and is not excluded."""
    log = reading.effective
    task = log.task
    if task is None:
        return
    needs = frozenset(task.capabilities)
    for op in log.grants:
        lacking = needs.difference(op.request.capabilities) if op.request is not None else ()
        if lacking and op.f != "offer":  # an offer does not say what the other worker can do
            named = ", ".join(sorted(lacking))
            summary = f"task {log.id} needs {named}, which {op.new_holder} does not have, but it was {op.granted}"
            yield Finding("constraint broken", summary, events_of(*log.submits, op), log.id, wrong=op.operation)
        if op.new_holder in task.excluded:
            summary = f"task {log.id} excludes {op.new_holder}, but it was {op.granted}"
            yield Finding("constraint broken", summary, events_of(*log.submits, op), log.id, wrong=op.operation)


def deadline_is_kept(reading: TaskReading) -> Iterator[Finding]:
    """No claim succeeds that was asked for after the deadline had passed, even by a slow clock."""
    log = reading.effective
    task = log.task
    if task is None:
        return
    submit = log.submits[0]
    if task.deadline_s is None or not submit.succeeded:
        return
    last_ns = submit.end + int(task.deadline_s * (1 + CLOCKS_AGREE) * SECOND_NS)
    for op in log.grants:
        if op.f == "claim" and op.begin > last_ns:
            submitted = f"had been submitted by {seconds(submit.end)[0]}"
            summary = (
                f"task {log.id} {submitted} with a deadline of {task.deadline_s:g} s, but later it was {op.granted}"
            )
            yield Finding("claimed after its deadline", summary, events_of(submit, op), log.id)


def status_is_true(reading: TaskReading) -> Iterator[Finding]:
    """A status shows everything that had happened before it was asked for."""
    log = reading.effective
    if not log.statuses:
        return
    submits = [op for op in log.submits if op.succeeded]
    completion = log.completion
    by_end = sorted([*log.grants, *log.statuses, *submits], key=lambda op: op.end)
    newest: TaskOp | None = None
    position = 0
    for op in sorted(log.statuses, key=lambda op: op.begin):
        # Of the operations that returned before this status began, find the one with the greatest epoch.
        while by_end[position].end < op.begin:
            if newest is None or _epoch_shown(by_end[position]) > _epoch_shown(newest):
                newest = by_end[position]
            position += 1
        if newest is not None:
            yield from _older_status(log, newest, op)
        if completion is not None and completion.end < op.begin:
            yield from _after_completion(log, completion, op)


def _epoch_shown(op: TaskOp) -> int:
    """Return the epoch that an operation shows; -1 if it shows that there is no such task.

    A submit shows that the task exists, which counts as epoch 0.
    """
    if op.f == "status":
        return -1 if op.status is None else op.status.epoch
    return 0 if op.claim is None else op.epoch


def _older_status(log: TaskLog, before: TaskOp, status: TaskOp) -> Iterator[Finding]:
    """Find a status that shows a lower epoch than an earlier operation did, or no task at all."""
    if _epoch_shown(before) <= _epoch_shown(status):
        return
    known = f"submitted {before.span}"
    if before.f == "status":
        known = f"at epoch {_epoch_shown(before)} by a status {before.span}"
    elif before.f != "submit":
        known = before.granted
    if status.status is None:
        kind = "lost task"
        shows = "says that there is no such task"
    else:
        kind = "stale status"
        shows = f"shows epoch {status.status.epoch}"
    summary = f"task {log.id} was {known}, but a later status ({status.span}) {shows}"
    yield Finding(kind, summary, events_of(before, status), log.id)


def _after_completion(log: TaskLog, done: TaskOp, status: TaskOp) -> Iterator[Finding]:
    """Find a status that does not show the completion `done`, which had returned before it.

    A status that finds no task at all is reported by `_older_status`.
    """
    if status.status is not None and status.status.state != "completed":
        yield _contradicts("completion lost", log, done, status, f"the state {status.status.state}")


def result_is_kept(reading: TaskReading) -> Iterator[Finding]:
    """A status shows the result of the accepted completion."""
    log = reading.effective
    done = log.completion
    if done is None or done.request is None:
        return
    result = done.request.result
    for op in log.statuses:
        is_later = done.end < op.begin
        if is_later and op.status and op.status.state == "completed" and freeze(op.status.result) != freeze(result):
            shows = f"the result {show(op.status.result)} instead of {show(result)}"
            yield _contradicts("wrong result", log, done, op, shows)


def _contradicts(kind: str, log: TaskLog, done: TaskOp, status: TaskOp, shows: str) -> Finding:
    """Return the anomaly of a status that disagrees with an accepted completion."""
    summary = f"{_accepted(log, done)}, but a later status ({status.span}) shows {shows}"
    return Finding(kind, summary, events_of(done, status), log.id)


def _accepted(log: TaskLog, op: TaskOp) -> str:
    return f"the service accepted {_name(log, op)}"


def _name(log: TaskLog, op: TaskOp) -> str:
    """Write an operation that ends a claim, for a message."""
    assert op.request is not None
    return f"the {_NOUNS[op.f]} of {op.request.worker}'s claim of task {log.id} at epoch {op.ended_epoch} ({op.span})"
