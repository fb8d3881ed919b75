"""Which task a claim got, and which it should have got: priorities, and tasks that the service withholds.

An open claim of unknown outcome may have taken one task unseen. That explains the absence of a task only until the
claim must have timed out, unless the task never came back: the claim may have been its last attempt.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from kingslayer.api.facets import Task
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.leases.lifetimes import QuietPeriods
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog, TaskOp
from kingslayer.checkers.tasks.reading import QueueReading
from kingslayer.checkers.tasks.specification import DISPATCH_S
from kingslayer.checkers.tasks.unseen_claims import IN_FLIGHT_NS
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.primitives import tasks as promises
from kingslayer.promises.facts import RETURN_S, SHORT_TTL
from kingslayer.units import SECOND_NS


class _Available(NamedTuple):
    """A task that certainly can be claimed from the return of its submit until `gone`, when somebody may take it."""

    gone: int
    submit: TaskOp
    task: Task
    was_granted: bool


class _Kind(NamedTuple):
    """The available tasks that have one priority and need the same capabilities, in the order of their submits."""

    minus_priority: int
    needs: frozenset[str]
    tasks: list[_Available]


class _UnknownClaims:
    """The open claims of unknown outcome, and how many tasks they can keep from the workers."""

    def __init__(self, reading: QueueReading) -> None:
        self._begins_ns = reading.tasks.unknown_open_claims
        self._returns_ns = sorted(_returns_ns(reading))
        self._has_known_back_off = reading.features.redelivery_s is not None

    def made_by(self, claim: TaskOp) -> int:
        """Return how many had been sent when a claim was answered."""
        return bisect_right(self._begins_ns, claim.end)

    def tasks_kept_from(self, claim: TaskOp) -> int:
        """Return how many tasks that are still alive they may keep from a claim."""
        timed_out = bisect_right(self._returns_ns, claim.begin)
        # After its second timeout, a task may be in a back-off of any length.
        backing_off = 0 if self._has_known_back_off else timed_out // 2
        return self.made_by(claim) - timed_out + backing_off


def _returns_ns(reading: QueueReading) -> Iterator[int]:
    """Yield by when each open claim of unknown outcome must have given its task back, if the queue promises that."""
    history = reading.history
    withdrawn = {entry.promise for entry in freedoms_of(history).contract.withdrawals}
    is_promised = promises.REDELIVERY in reading.promised and promises.REDELIVERY.name not in withdrawn
    has_wrong_clocks = any(fault.has(Effect.SKEWS_CLOCKS) for fault in history.faults_and_restarts)
    can_tell = is_promised and SHORT_TTL in reading.promised.facts and not has_wrong_clocks
    if not (can_tell and reading.tasks.unknown_open_claims):
        return

    of_tasks_s = (log.task.timeout_s for log in reading.tasks.logs.values() if log.task)
    longest_s = max(reading.timeout_s, reading.features.ttl_s or 0.0, *of_tasks_s)
    delay_s = DISPATCH_S + (reading.features.redelivery_s or RETURN_S)
    quiet = QuietPeriods(history)
    for op in reading.tasks.open_claims:
        if op.possible and not op.succeeded and op.operation.completion:
            timeout_s = max(longest_s, (op.request and op.request.timeout_s) or 0.0)
            needed_ns = IN_FLIGHT_NS + int((timeout_s + delay_s) * SECOND_NS)
            # A fault may delay the request, and a restart or a new leader may begin its timeout again.
            since_ns = op.operation.completion.time
            while since_ns < NEVER_COMPLETES and (later_ns := quiet.since_ns(since_ns + needed_ns)) > since_ns:
                since_ns = later_ns
            yield since_ns + needed_ns


def forbidden_choices(reading: QueueReading) -> list[Finding]:
    """Return the priority inversions and withheld tasks that this queue's promises forbid.

    Without such a promise, a claim that misses a task may just have lost a race.
    """
    kinds = {kind for promise in reading.promised.rows for kind in promise.broken_by}
    return [finding for finding in wrong_choices(reading.tasks, _UnknownClaims(reading)) if finding.kind in kinds]


def wrong_choices(history: TaskHistory, unknown: _UnknownClaims) -> Iterator[Finding]:
    """Yield a finding for each claim that got a task although one of a greater priority was available, or got none."""
    kinds: dict[tuple[int, tuple[str, ...]], _Kind] = {}
    by_submit = []
    tasks = [task for task in map(_available, history.logs.values()) if task is not None]
    for available in sorted(tasks, key=lambda available: available.submit.end):
        kind_key = -available.task.priority, tuple(sorted(available.task.capabilities))
        if kind_key not in kinds:
            kinds[kind_key] = _Kind(-available.task.priority, frozenset(available.task.capabilities), [])
        by_submit.append((available, kinds[kind_key]))
    most_urgent_first = [kinds[kind_key] for kind_key in sorted(kinds)]

    # Go through the claims in order. Before each one, add the tasks whose submits had returned.
    added_count = 0
    for claim in sorted(history.open_claims, key=lambda op: op.begin):
        while added_count < len(by_submit) and by_submit[added_count][0].submit.end < claim.begin:
            available, kind = by_submit[added_count]
            kind.tasks.append(available)
            added_count += 1
        if claim.found_none or claim.claim is not None:
            yield from _better_tasks(history, claim, most_urgent_first, unknown)
    yield from _refused(history, unknown)


def _available(log: TaskLog) -> _Available | None:
    """Return for how long a task certainly waited for its first claim; None if nothing is certain about that.

    A queue may keep a task with affinity for a certain worker. A deadline counts from the earliest time at which the
    server can have got the task, on a clock that runs fast.
    """
    task = log.task
    if task is None or not log.submits[0].succeeded or task.affinity is not None:
        return None
    submit = log.submits[0]
    gone = min([op.begin for ops in (log.grants, log.unknown_claims, log.ends) for op in ops], default=NEVER_COMPLETES)
    if task.deadline_s is not None:
        gone = min(gone, earliest_expiry_ns(submit.begin, task.deadline_s * SECOND_NS))
    return _Available(gone, submit, task, was_granted=bool(log.grants))


def _capabilities(claim: TaskOp) -> frozenset[str]:
    assert claim.request is not None
    return frozenset(claim.request.capabilities)


def _may_get(claim: TaskOp, task: Task) -> bool:
    """Return whether the task admits the worker and has no other preferred workers."""
    assert claim.request is not None
    worker = claim.request.worker
    return worker not in task.excluded and (not task.preferred or worker in task.preferred)


def _better_tasks(
    history: TaskHistory, claim: TaskOp, kinds: Sequence[_Kind], unknown: _UnknownClaims
) -> Iterator[Finding]:
    """Yield a finding if a claim passed over more tasks of a greater priority than unknown claims may have taken."""
    minus_granted_priority = NEVER_COMPLETES  # larger than any other: each task is better than none
    if claim.claim is not None:
        granted_task = history.logs[claim.claim.task].task
        # A queue may rank affinity and preferred workers above priority.
        if granted_task is None or granted_task.affinity is not None or granted_task.preferred:
            return
        minus_granted_priority = -granted_task.priority

    more_urgent = [kind for kind in kinds if kind.minus_priority < minus_granted_priority]
    made = unknown.made_by(claim)
    kept = unknown.tasks_kept_from(claim)
    if len(better := _fitting(claim, more_urgent, made + 1)) > made:
        yield _finding(claim, better, made)
    elif kept < made:
        alive = [available for available in better if available.was_granted]
        if len(alive) > kept:
            yield _finding(claim, alive[: kept + 1], kept)


def _fitting(claim: TaskOp, kinds: Sequence[_Kind], count_max: int) -> list[_Available]:
    """Return the first tasks of these kinds that a claim could have got."""
    capabilities = _capabilities(claim)
    better: list[_Available] = []
    for kind in kinds:
        if len(better) >= count_max:
            break
        if kind.tasks and kind.needs <= capabilities:
            # Claims come in order, so a task that is gone now is of no use to a later one either.
            kind.tasks[:] = [task for task in kind.tasks if task.gone > claim.begin]
            fitting = (task for task in kind.tasks if task.gone > claim.end and _may_get(claim, task.task))
            better += islice(fitting, count_max - len(better))
    return better


def _refused(history: TaskHistory, unknown: _UnknownClaims) -> Iterator[Finding]:
    """Yield a finding for each claim that named an available task and was refused."""
    for task, claim in history.refused:
        log = history.logs.get(task)
        available = None if log is None else _available(log)
        # The task must have been available for the whole duration of the claim.
        if available is None or not available.submit.end < claim.begin or available.gone <= claim.end:
            continue
        if not _capabilities(claim).issuperset(available.task.capabilities) or not _may_get(claim, available.task):
            continue
        # Any earlier open claim of unknown outcome may have taken the task.
        may_be_taken = unknown.tasks_kept_from(claim) if available.was_granted else unknown.made_by(claim)
        if not may_be_taken:
            yield _finding(claim, [available], 0)


def _finding(claim: TaskOp, better: list[_Available], unknown_claims: int) -> Finding:
    """Return the finding of a claim that should have got one of these tasks.

    Args:
        claim: the claim.
        better: more tasks than `unknown_claims`.
        unknown_claims: this many claims of unknown outcome may have taken one of these tasks each.
    """
    assert claim.request is not None
    names = ", ".join(f"{available.task.id} (priority {available.task.priority})" for available in better)
    why = f"although {names} had been submitted before and nobody had asked for {'them' if unknown_claims else 'it'}"
    if unknown_claims:
        why += f"; the {unknown_claims} claims of unknown outcome can have taken only {unknown_claims} of them"
    events = events_of(*(available.submit for available in better), claim)
    who = f"{claim.request.worker} asked for a task ({claim.span})"
    if claim.claim is None:
        summary = f"{who} and was told that there is nothing to claim, {why}"
        return Finding("task withheld", summary, events, better[0].task.id)
    return Finding(
        "priority inversion",
        f"{who} and got {claim.claim.task}, which has a lower priority, {why}",
        events,
        claim.claim.task,
    )
