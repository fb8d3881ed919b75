"""Estimates how long the rest of a session takes, from the planned lengths of its runs. Pure functions."""

from __future__ import annotations

import heapq
from collections.abc import Sequence
from typing import Final, NamedTuple

OVERDUE_REST: Final = 0.25
"""An overdue run will not end at once. It is expected to go on for this share of its age."""


class RunTime(NamedTuple):
    """How long a run should take, and how long it has taken so far."""

    planned_s: float
    spent_s: float


def time_left_s(ended: Sequence[RunTime], running: Sequence[RunTime], waiting_s: Sequence[float]) -> float:
    """Estimate when the last run ends, if as many run at a time as now. `waiting_s` are planned lengths, in order."""
    factor = _overrun(ended, running)
    free_in_s = [max(factor * run.planned_s - run.spent_s, OVERDUE_REST * run.spent_s) for run in running]

    heapq.heapify(free_in_s)
    for planned_s in waiting_s:
        heapq.heapreplace(free_in_s, free_in_s[0] + factor * planned_s)
    return max(free_in_s)


def _overrun(ended: Sequence[RunTime], running: Sequence[RunTime]) -> float:
    """Return the factor by which runs exceed their plans. No plan knows how long a cluster needs to recover."""
    factor = _ratio(ended) if ended else 1.0

    # Quick runs end first, so they alone give too low a factor.
    overdue = [run for run in running if run.spent_s > factor * run.planned_s]
    known = [*ended, *(RunTime(run.planned_s, run.spent_s * (1 + OVERDUE_REST)) for run in overdue)]
    return _ratio(known) if known else factor


def _ratio(runs: Sequence[RunTime]) -> float:
    return sum(run.spent_s for run in runs) / sum(run.planned_s for run in runs)
