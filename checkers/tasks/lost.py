"""The rule for lost tasks, which task services, libraries and job queues share.

A task is lost if it is owed, if idle workers have asked for long enough, and if claims of unknown outcome cannot have
taken it. Each checker decides from its own operations what is owed, and when workers were idle.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import pairwise

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.words import seconds
from kingslayer.history.history import RecordedOperation


def asked_for(wait_s: float, refusals: Sequence[RecordedOperation]) -> bool:
    """Return whether workers kept asking for `wait_s`.

    A gap between two refusals counts for at most a tenth of `wait_s`, so that a stall cannot fill the wait.
    """
    gaps_s = ((later.begin_ns - earlier.begin_ns) / 1e9 for earlier, later in pairwise(refusals))
    return sum(min(gap_s, wait_s / 10) for gap_s in gaps_s) >= wait_s


def can_explain(deliveries: Iterable[float], *, expiring: int, lasting: int) -> bool:
    """Return whether claims of unknown outcome may have taken all missing tasks.

    Args:
        deliveries: how many deliveries each missing task has left.
        expiring: the claims that end by a timeout. Each uses up one delivery.
        lasting: the other claims. Each may keep one task for ever.
    """
    # At best, the lasting claims have the tasks with the most deliveries left. The expiring claims must use up
    # the deliveries of all other tasks.
    left_to_use_up = sorted(deliveries, reverse=True)[lasting:]
    return sum(left_to_use_up) <= expiring


def lost_task(
    task: str,
    story: str,
    evidence: Iterable[RecordedOperation],
    empty: Sequence[RecordedOperation],
    missing: int,
    remark: str = "",
) -> Finding:
    """Return the finding of a lost task.

    Args:
        story: what last happened to it, such as "was submitted at 1 s".
        empty: the claims that found nothing afterwards.
        missing: how many tasks are missing in all.
    """
    first, last = seconds(empty[0].begin_ns, empty[-1].end_ns)
    summary = (
        f"the task {task} {story}, and no worker got it afterwards: {len(empty):,} claims from {first} to {last} found "
        f"no task (tasks missing: {missing}){remark}"
    )
    return Finding("lost task", summary, events_of(*evidence, empty[0], empty[-1]), task)
