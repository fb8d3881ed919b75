"""The rule for work whose lines name their job: no job starts twice. `SingleWorker` applies it to each shard."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from kingslayer.checkers.elections.work_log import NOTICE_NS, SESSION_NOTICE_NS, Disturbance, Work
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.words import seconds, show


class Repeat(NamedTuple):
    """Two consecutive starts of one job."""

    job: str
    first: Work
    second: Work


def repeats_in(work: Sequence[Work]) -> list[Repeat]:
    """Return each start of a job that had started before."""
    latest: dict[str, Work] = {}
    repeats = []
    for action in work:
        for job in action.logged.jobs:
            if job in latest:
                repeats.append(Repeat(job, latest[job], action))
            latest[job] = action
    return repeats


def recurring_job(repeats: Sequence[Repeat], disturbances: Sequence[Disturbance]) -> str | None:
    """Return a job that repeats without any fault. Its name is then that of a recurring task, and not of one run of it.

    After a fault, two starts at about the same time may be the fault's doing: a re-elected leader may run two loops.
    """
    streak_begins_ns: dict[str, int] = {}
    for job, first, second in repeats:
        earlier = [disturbance for disturbance in disturbances if disturbance.begin_ns < second.end_ns]
        if not earlier:
            return job

        is_calm = all(disturbance.end_ns < first.begin_ns for disturbance in earlier)
        if not is_calm or first.node != second.node:
            streak_begins_ns.pop(job, None)
            continue

        # A task that is due every second never rests for that long, so its consecutive repeats count together.
        streak_begin_ns = streak_begins_ns.setdefault(job, first.end_ns)
        if second.begin_ns - streak_begin_ns > NOTICE_NS:
            return job
    return None


def unexplained(
    repeats: Sequence[Repeat], work: Sequence[Work], disturbances: Sequence[Disturbance], job_ns: int | None
) -> list[Repeat]:
    """Return the repeats that are neither a retry, nor the one late action at a takeover.

    Args:
        job_ns: how long a job takes at most; None if that is unknown.
    """
    left = list(repeats)
    for disturbance in disturbances:
        takeover_ns = _takeover_ns(disturbance, work)
        left = [repeat for repeat in left if not _is_retry(repeat, disturbance, takeover_ns, job_ns)]
    for disturbance in disturbances:
        late = _of_late_action(left, disturbance)
        left = [repeat for repeat in left if id(repeat) not in late]
    return left


def started_twice(repeats: Sequence[Repeat]) -> Finding:
    """Return the anomaly for some unexplained repeats. Its witness is the first one."""
    job, first, second = repeats[0]
    first_time, second_time = seconds(first.end_ns, second.end_ns)
    summary = f"{first.node} started the job {show(job)} at {first_time}, and {second.node} again at {second_time}"
    if len(repeats) > 1:
        summary += f". That happened {len(repeats)} times, not counting retries and one late start at each takeover"
    events = [first.event] if first is second else [first.event, second.event]
    return Finding("job started twice", summary, events)


def _takeover_ns(disturbance: Disturbance, work: Sequence[Work]) -> int | None:
    """Return when a node that a disturbance has spared first worked after it began."""
    spared = (action for action in work if not disturbance.hits(action.node))
    return next((action.end_ns for action in spared if action.begin_ns > disturbance.begin_ns), None)


def _is_retry(repeat: Repeat, disturbance: Disturbance, takeover_ns: int | None, job_ns: int | None) -> bool:
    """Return whether a disturbance may have interrupted the first start of a job."""
    first = repeat.first
    if not disturbance.hits(first.node) or disturbance.begin_ns > repeat.second.end_ns:
        return False

    had_finished = job_ns is not None and first.end_ns + job_ns < disturbance.begin_ns
    # A node notices a broken connection only when it uses it.
    began_afterwards = first.begin_ns > disturbance.end_ns + SESSION_NOTICE_NS
    began_as_old_leader = takeover_ns is not None and first.begin_ns > takeover_ns
    return not (had_finished or began_afterwards or began_as_old_leader)


def _of_late_action(repeats: Sequence[Repeat], disturbance: Disturbance) -> set[int]:
    """Return the ids of the repeats that each disturbed node has caused with one action.

    A leader may be held up between its check and its action. That action may start several jobs, whose lines may
    fall into two adjacent looks at the log.
    """
    action_ends_ns: dict[str, int] = {}
    late = set()
    for repeat in repeats:
        if repeat.first.node == repeat.second.node:
            continue
        for start in (repeat.first, repeat.second):
            is_in_reach = disturbance.begin_ns < start.end_ns and start.begin_ns < disturbance.end_ns + NOTICE_NS
            if is_in_reach and disturbance.hits(start.node):
                action_end_ns = action_ends_ns.setdefault(start.node, start.end_ns)
                if start.begin_ns <= action_end_ns:
                    late.add(id(repeat))
    return late
