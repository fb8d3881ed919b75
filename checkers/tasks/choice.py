"""Which task a claim got, and which it should have got: priorities, and tasks that the service withholds."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from kingslayer.api.facets import Task
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.leases.lifetimes import CLOCKS_AGREE
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog, TaskOp
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.units import SECOND_NS


class _Available(NamedTuple):
    """A task that certainly can be claimed from the return of its submit until `gone`, when somebody may take it."""

    gone: int
    submit: TaskOp
    task: Task


class _Kind(NamedTuple):
    """The available tasks that have one priority and need the same capabilities, in the order of their submits."""

    minus_priority: int
    needs: frozenset[str]
    tasks: list[_Available]


def wrong_choices(history: TaskHistory) -> Iterator[Finding]:
    """Yield a finding for each claim that got a task although one of a greater priority was available, or got none."""
    kinds: dict[tuple[int, tuple[str, ...]], _Kind] = {}
    waiting = []
    tasks = [task for log in history.logs.values() if (task := _available(log)) is not None]
    for available in sorted(tasks, key=lambda available: available.submit.end):
        alike = -available.task.priority, tuple(sorted(available.task.capabilities))
        if alike not in kinds:
            kinds[alike] = _Kind(alike[0], frozenset(alike[1]), [])
        waiting.append((available, kinds[alike]))
    ordered = [kinds[alike] for alike in sorted(kinds)]
    at = 0
    for claim in sorted(history.open_claims, key=lambda op: op.begin):
        while at < len(waiting) and waiting[at][0].submit.end < claim.begin:
            available, kind = waiting[at]
            kind.tasks.append(available)
            at += 1
        if claim.found_none or claim.claim is not None:
            yield from _better_tasks(history, claim, ordered)
    yield from _refused(history)


def _available(log: TaskLog) -> _Available | None:
    task = log.task
    if task is None or not log.submits[0].succeeded or task.affinity is not None:
        return None
    submit = log.submits[0]
    gone = min([op.begin for ops in (log.grants, log.unknown_claims, log.ends) for op in ops], default=NEVER_COMPLETES)
    if task.deadline_s is not None:
        gone = min(gone, submit.begin + int(task.deadline_s * (1 - CLOCKS_AGREE) * SECOND_NS))
    return _Available(gone, submit, task)


def _capabilities(claim: TaskOp) -> frozenset[str]:
    assert claim.request is not None
    return frozenset(claim.request.capabilities)


def _may_get(claim: TaskOp, task: Task) -> bool:
    """Return whether the task admits the worker and has no other preferred workers."""
    assert claim.request is not None
    worker = claim.request.worker
    return worker not in task.excluded and (not task.preferred or worker in task.preferred)


def _better_tasks(history: TaskHistory, claim: TaskOp, kinds: Sequence[_Kind]) -> Iterator[Finding]:
    """Find more available tasks of a greater priority than claims of unknown outcome may have taken."""
    least = NEVER_COMPLETES  # of -priority: any task is better than none
    if claim.claim is not None:
        got = history.logs[claim.claim.task].task
        if got is None or got.affinity is not None or got.preferred:
            return
        least = -got.priority
    capabilities = _capabilities(claim)
    others = bisect_right(history.unknown_open_claims, claim.end)
    found: list[_Available] = []
    for kind in kinds:
        if kind.minus_priority >= least or len(found) > others:
            break
        if kind.tasks and kind.needs <= capabilities:
            kind.tasks[:] = [task for task in kind.tasks if task.gone > claim.begin]
            fitting = (task for task in kind.tasks if task.gone > claim.end and _may_get(claim, task.task))
            found += islice(fitting, others + 1 - len(found))
    if len(found) > others:
        yield _finding(claim, found, others)


def _refused(history: TaskHistory) -> Iterator[Finding]:
    """Find claims of one task that were told that it cannot be claimed, although it was available."""
    for task, claim in history.refused:
        log = history.logs.get(task)
        available = None if log is None else _available(log)
        if available is None or not available.submit.end < claim.begin or available.gone <= claim.end:
            continue
        if not _capabilities(claim).issuperset(available.task.capabilities) or not _may_get(claim, available.task):
            continue
        if not history.unknown_open_claims or history.unknown_open_claims[0] > claim.end:
            yield _finding(claim, [available], 0)


def _finding(claim: TaskOp, better: list[_Available], others: int) -> Finding:
    """Return the finding of a claim that should have got one of these tasks.

    Args:
        claim: the claim.
        better: more tasks than `others`.
        others: this many claims of unknown outcome may have taken one of these tasks each.
    """
    assert claim.request is not None
    names = ", ".join(f"{available.task.id} (priority {available.task.priority})" for available in better)
    why = f"although {names} had been submitted before and nobody had asked for {'them' if others else 'it'}"
    if others:
        why += f"; the {others} claims of unknown outcome can have taken only {others} of them"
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
