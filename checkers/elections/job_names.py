"""What the names of jobs show: that a batch may date from before a takeover, or that two nodes can name one job."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from kingslayer.checkers.elections.late_work import LateWork
from kingslayer.checkers.elections.work_log import Work

_DUE_TIME: Final = re.compile(r"(?<![\d.])(?:1\d{9}(?:000)*|\d\d:\d\d:\d\d)(?:[.,]0+)?(?![.,]?\d)")
"""A whole second, since 1970 or of the day. A time with a fraction is a reading of one node's clock."""
_LAST_NUMBER: Final = re.compile(r"(?<!\d)(\d{1,18})(\D*)$")


def can_repeat(work: Sequence[Work]) -> bool:
    """Return whether two nodes have logged the same task with a due time, which is the same for all nodes."""
    nodes_by_task = defaultdict(set)
    jobs_by_task = defaultdict(set)
    for action in work:
        for job in filter(_DUE_TIME.search, action.logged.jobs):
            task = _DUE_TIME.sub("", job)
            nodes_by_task[task].add(action.node)
            jobs_by_task[task].add(job)
    # Some digits of a random id may look like a time, but the rest of it then comes with no other time.
    return any(len(nodes) > 1 and len(jobs_by_task[task]) > 1 for task, nodes in nodes_by_task.items())


def may_be_own_counts(work: Sequence[Work]) -> bool:
    """Return whether a node's numbers begin anew during the run, as if each process counted its own jobs."""
    jobs_by_node: dict[str, list[str]] = defaultdict(list)
    for action in work[1:]:
        jobs_by_node[action.node] += [job for job in action.logged.jobs if not _DUE_TIME.search(job)]
    return any(_begins_count(*pair) for jobs in jobs_by_node.values() for pair in pairwise(jobs))


def _begins_count(job: str, next_job: str) -> bool:
    """Return whether two names differ only in their last number, which goes from 0 to 1, or from 1 to 2."""
    first, second = _LAST_NUMBER.search(job), _LAST_NUMBER.search(next_job)
    if not (first and second):
        return False
    is_same_name = (job[: first.start()], first[2]) == (next_job[: second.start()], second[2])
    return is_same_name and (int(first[1]), int(second[1])) in ((0, 1), (1, 2))


def precede_successor(late: LateWork, work: Sequence[Work]) -> bool:
    """Return whether the late jobs have lower numbers than each job that the successor has started beside them."""
    of_old_leader = _numbers(late.actions)
    beside = [action for action in work if late.before.end_ns <= action.end_ns <= late.after.end_ns]
    of_successor = _numbers([action for action in beside if action.node == late.before.node])
    if not (of_old_leader and of_successor):
        return False

    # The successor may have been at work for a while, as beside a paused leader.
    earlier = set(_numbers([action for action in work if action.node == late.before.node]))
    first = min(of_successor)
    while first - 1 in earlier:
        first -= 1
    return max(of_old_leader) < first


def _numbers(work: Sequence[Work]) -> list[int]:
    """Return the jobs of some work as numbers; none if one of them is not a number of at most 64 bits."""
    jobs = [job for action in work for job in action.logged.jobs]
    return [*map(int, jobs)] if all(re.fullmatch("[0-9]{1,18}", job) for job in jobs) else []
