"""Counts how often a run has tested each promise that only task queues make.

A `TaskLog` has the operations on one task: its `grants` gave it to a worker, and its `ends` try to end a claim. A
*report* is `complete`, `fail` or `heartbeat`. An operation is `possible` unless it certainly failed.

A *situation* is a moment at which a wrong queue would have shown itself. An *open claim* asks for any task.
`redelivery_s` is the longest back-off that the queue declares. `log.task` is None unless the task was submitted exactly
once.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from kingslayer.checkers.races import trigger_of
from kingslayer.checkers.specifications import GRACE_NS
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.promises.tasks import REUSABLE_IDS
from kingslayer.units import SECOND_NS


def task_situations(history: History, redelivery_s: float | None) -> dict[str, int]:
    """Return the counts that promises/tasks.py names, besides those that tasks share with locks."""
    tasks = TaskHistory(history)
    last_claim_ns = max((op.begin for op in tasks.open_claims), default=0)
    counts = Counter(name for log in tasks.logs.values() for name in _situations(log, last_claim_ns))
    if redelivery_s is not None:  # otherwise the tasks that did not come back were not judged
        counts["retried_tasks"] = sum(_shows_a_retry(log, redelivery_s) for log in tasks.logs.values())
    submits = Counter(operation.invocation.key for operation in history.operations(["submit"]))
    counts["repeated_submits"] = sum(count > 1 for task, count in submits.items() if task is not None)
    counts["reused_ids"] = sum(log.promise_of_id is REUSABLE_IDS and bool(log.grants) for log in tasks.logs.values())
    counts["submits_after_a_completion"] = _submits_after_completion(history, tasks)
    counts["choices_between_priorities"] = _choices(tasks)
    return dict(counts)


def _submits_after_completion(history: History, tasks: TaskHistory) -> int:
    """Count the submits that a race sent for a completed task. They test whether such a task keeps its id."""
    # `trigger_of` recognizes, by their names, the tasks that the scripts of races have made.
    completions = {task: log.completion for task, log in tasks.logs.items() if trigger_of(task)}
    submits = ((submit, completions.get(submit.invocation.key)) for submit in history.operations(["submit"]))
    return sum(done is not None and done.operation.ret < submit.invoke for submit, done in submits)


def _situations(log: TaskLog, last_claim_ns: int) -> Iterator[str]:
    """Yield the name of each situation in which this task has tested a promise."""
    task = log.task
    if task is None:
        return
    completion = log.completion
    if task.deadline_s is not None and not completion:
        deadline_ns = log.submits[0].end + task.deadline_s * SECOND_NS
        if deadline_ns < last_claim_ns:  # a later claim could have wrongly got it
            yield "passed_deadlines"
    if not log.grants:
        return

    # Many queues count the first claim as one of the retries, so this many claims may already be the limit.
    if len(log.grants) >= task.retries_max and not completion:
        yield "exhausted_tasks"
    if task.capabilities or task.excluded:
        yield "constrained_claims"
    if any(op.begin > log.grants[0].end for op in log.statuses):
        yield "statuses"
    if completion and any(op.begin > completion.end for op in log.statuses):
        yield "statuses_after_a_completion"


def _shows_a_retry(log: TaskLog, redelivery_s: float) -> bool:
    """Return whether a task came back after a failure, and before its timeout if the back-off allows that.

    After the timeout, the task would have come back even if `fail` did nothing.
    """
    if log.task is None:
        return False
    timeout_ns = log.task.timeout_s * SECOND_NS
    can_be_early = timeout_ns >= redelivery_s * SECOND_NS + GRACE_NS
    for first, second in pairwise(log.grants):
        has_failed = any(op.succeeded and op.f == "fail" and first.end <= op.begin <= second.end for op in log.ends)
        if has_failed and (second.end < first.begin + timeout_ns or not can_be_early):
            return True
    return False


def _choices(tasks: TaskHistory) -> int:
    """Count the first claims of tasks during which an older, less urgent task waited."""
    count = 0
    # By priority, the latest first claim of the tasks so far. A greater number is more urgent.
    waited_until_ns: dict[int, int] = {}
    for log in tasks.logs.values():
        if log.task is None or not log.submits[0].succeeded:
            continue
        priority = log.task.priority
        claimed_ns = log.grants[0].begin if log.grants else NEVER_COMPLETES
        if any(other < priority and claimed_ns < until_ns for other, until_ns in waited_until_ns.items()):
            count += 1
        waited_until_ns[priority] = max(claimed_ns, waited_until_ns.get(priority, 0))
    return count
