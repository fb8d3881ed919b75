"""The rule for work whose lines name their job: no job starts twice. work.py has the model behind its exceptions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Final, NamedTuple

from kingslayer.api.stated_work import StatedWork
from kingslayer.checkers.elections import job_names
from kingslayer.checkers.elections.work_log import (
    NOTICE_NS,
    SESSION_NOTICE_NS,
    Disturbance,
    Shard,
    Work,
    WorkAllowance,
    lines_of,
)
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.words import seconds, show
from kingslayer.units import SECOND_NS

RUNNING_PERIODS: Final = 1.5
"""The jobs of a node's last two rounds may be running, because a round may report those of the one before it."""
_NEEDS_JOB_S: Final = "those jobs may still have been running. Add `job_s` to [lease], or `batch` to [server]"
_NEEDS_SHARED_JOBS: Final = (
    "each node may count its own jobs. If all nodes log the same name for one job, add `shared_jobs = true` to "
    "[server]. If they do not, remove the group `job` from `work_lines`, which drops the rule that no job starts twice"
)
_NEEDS_BUFFERED: Final = (
    "those may be retries of jobs whose lines were held back. Add `buffered = true` to [server] if that can happen, or "
    "else `buffered = false`"
)
_NEEDS_RETRIES: Final = (
    "the old leader may have claimed those jobs. Add `retries = true` to [server] if a successor takes over the jobs "
    "that were claimed and not finished, or else `retries = false`"
)
_NEEDS_LEASE: Final = (
    "an old leader may start one round late. If the nodes have a leader, add [lease]. If they share the jobs, add "
    "`shared_jobs = true` to [server]"
)


class Repeat(NamedTuple):
    """Two consecutive starts of one job."""

    job: str
    first: Work
    second: Work


class _Covered(NamedTuple):
    """A repeat that a rule of the model covers. `lacking` is the fact that this rule needs and lacks, or ""."""

    repeat: Repeat
    allowance: WorkAllowance
    lacking: str = ""


class JobStarts:
    """The repeated starts in one shard.

    Attributes:
        recurring: a name that stands for a recurring task, and not for one run of it; None if there is none.
    """

    def __init__(self, shard: Shard, stated: StatedWork, job_s: float | None, *, has_lease: bool) -> None:
        self._shard = shard
        self._stated = stated
        self._job_ns = None if job_s is None else int(job_s * SECOND_NS)
        self._has_lease = has_lease
        self._has_leader = has_lease or not stated.shared_jobs
        self._repeats = _repeats_in(shard.work)
        self.recurring = _recurring_job(self._repeats, shard.disturbances)
        self._covered = self._cover() if self.recurring is None else {}

    def _cover(self) -> dict[int, _Covered]:
        """Return the repeats that some rule covers, by their ids."""
        covered: dict[int, _Covered] = {}
        for rule in (self._retries, self._retried_batches, self._late_rounds):
            for disturbance in self._shard.disturbances:
                explained = {key for key, found in covered.items() if not found.lacking}
                unexplained = [repeat for repeat in self._repeats if id(repeat) not in explained]
                if disturbance.can_depose:
                    covered |= {id(found.repeat): found for found in rule(unexplained, disturbance)}
        return covered

    @cached_property
    def names_can_repeat(self) -> bool:
        """Whether the names show that two nodes would log the same name for one job."""
        return job_names.can_repeat(self._shard.work)

    def excused(self) -> Iterator[tuple[Repeat, WorkAllowance]]:
        """Yield the repeats that the model explains, each with its allowance."""
        return ((found.repeat, found.allowance) for found in self._covered.values() if not found.lacking)

    def symptoms(self) -> Iterator[Symptom]:
        """Yield a symptom for the repeats that the model cannot explain, and one for each fact that others need."""
        if self.recurring is not None:
            seen = f"the job {show(self.recurring)} started again without any fault"
            doubt = "the group `job` of `work_lines` may name a recurring task. Add the due time to it, or remove it"
            yield Symptom(seen, doubt=doubt)
            return

        lacking = {key: found.lacking for key, found in self._covered.items()}
        may_count = not self._stated.shared_jobs and job_names.may_be_own_counts(self._shard.work)
        by_doubt = defaultdict(list)
        for repeat in self._repeats:
            if lacking.get(id(repeat)) == "":
                continue
            may_be_two_jobs = may_count and repeat.first is not repeat.second
            by_doubt[_NEEDS_SHARED_JOBS if may_be_two_jobs else lacking.get(id(repeat), "")].append(repeat)
        for doubt, repeats in by_doubt.items():
            finding = _started_twice(repeats, self._shard.disturbances if self._has_leader else ())
            yield Symptom(finding.summary, finding, doubt)

    def _retries(self, repeats: Sequence[Repeat], disturbance: Disturbance) -> Iterator[_Covered]:
        """Yield the repeats whose first start a disturbance may have interrupted, each with the fact that it needs."""
        takeover_ns = _takeover_ns(disturbance, self._shard.work)
        by_node = defaultdict(list)
        for repeat in repeats:
            if self._may_be_running(repeat, disturbance, takeover_ns):
                by_node[repeat.first.node].append(repeat)

        batch = self._stated.batch
        for node, retries in by_node.items():
            earlier = [action for action in self._shard.work if action.node == node]
            last_ns = max((action.end_ns for action in earlier if action.end_ns <= disturbance.begin_ns), default=0)
            recent_ns = last_ns - RUNNING_PERIODS * self._shard.pace.period_ns
            older_jobs = {repeat.job for repeat in retries if repeat.first.end_ns < recent_ns}
            for repeat in retries:
                if repeat.job not in older_jobs:
                    yield _Covered(repeat, WorkAllowance.RETRY)
                elif batch is None:
                    yield _Covered(repeat, WorkAllowance.RETRY, _NEEDS_JOB_S if self._job_ns is None else "")
                elif len(older_jobs) <= batch:
                    yield _Covered(repeat, WorkAllowance.RETRY)

    def _may_be_running(self, repeat: Repeat, disturbance: Disturbance, takeover_ns: int | None) -> bool:
        first = repeat.first
        if not disturbance.hits(first.node) or disturbance.begin_ns > repeat.second.end_ns:
            return False

        had_finished = self._job_ns is not None and first.end_ns + self._job_ns < disturbance.begin_ns
        # A node notices a broken connection only when it uses it.
        began_afterwards = first.begin_ns > disturbance.end_ns + SESSION_NOTICE_NS
        began_as_old_leader = takeover_ns is not None and first.begin_ns > takeover_ns
        return not (had_finished or began_afterwards or began_as_old_leader)

    def _retried_batches(self, repeats: Sequence[Repeat], disturbance: Disturbance) -> Iterator[_Covered]:
        """Yield the repeats between an old leader that finishes its batch and a successor that retries it."""
        batch = self._stated.batch
        if not batch or self._stated.retries is False:
            return
        reach_ns = disturbance.end_ns + SESSION_NOTICE_NS + batch * self._shard.pace.period_ns
        by_node = defaultdict(list)
        for repeat in repeats:
            hit = [start for start in (repeat.first, repeat.second) if disturbance.hits(start.node)]
            if len(hit) == 1 and disturbance.begin_ns < hit[0].end_ns < reach_ns:
                by_node[hit[0].node].append(repeat)

        for of_node in by_node.values():
            if len(of_node) <= batch + self._shard.pace.lines_within(0):
                fact = "" if self._stated.retries else _NEEDS_RETRIES
                yield from (_Covered(repeat, WorkAllowance.RETRIED_BATCH, fact) for repeat in of_node)

    def _late_rounds(self, repeats: Sequence[Repeat], disturbance: Disturbance) -> Iterator[_Covered]:
        """Yield the repeats that a disturbed node has caused in one round, each with the fact that it needs."""
        if not self._has_leader:
            return
        for late, looks in _first_late_looks(repeats, disturbance):
            round_lines = self._shard.pace.lines_within(0)
            held_back = 0 if self._stated.buffered is False else self._shard.lines_held_back(looks[0])
            if len(late) <= round_lines:
                allowance = WorkAllowance.LATE_ROUND
                fact = "" if self._has_lease else _NEEDS_LEASE
            elif lines_of(looks) <= round_lines + held_back:
                allowance = WorkAllowance.BUFFERED
                fact = "" if self._stated.buffered else _NEEDS_BUFFERED
            else:
                continue
            yield from (_Covered(repeat, allowance, fact) for repeat in late)


def _repeats_in(work: Sequence[Work]) -> list[Repeat]:
    """Return each start of a job that had started before."""
    latest: dict[str, Work] = {}
    repeats = []
    for action in work:
        for job in action.logged.jobs:
            if job in latest:
                repeats.append(Repeat(job, latest[job], action))
            latest[job] = action
    return repeats


def _recurring_job(repeats: Sequence[Repeat], disturbances: Sequence[Disturbance]) -> str | None:
    """Return a job that keeps repeating without a fault. Two starts in one moment show two loops instead."""
    first_ends_ns: dict[str, int] = {}
    streak_begins_ns: dict[str, int] = {}
    for job, first, second in repeats:
        earlier = [disturbance for disturbance in disturbances if disturbance.begin_ns < second.end_ns]
        if not earlier:
            first_ends_ns.setdefault(job, first.end_ns)
        may_be_retry = earlier and (first.node != second.node or second.begin_ns <= first.end_ns)
        if second.begin_ns > first_ends_ns.get(job, second.begin_ns) and not may_be_retry:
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


def _takeover_ns(disturbance: Disturbance, work: Sequence[Work]) -> int | None:
    """Return when a node that a disturbance has spared first worked after it began."""
    spared = (action for action in work if not disturbance.hits(action.node))
    return next((action.end_ns for action in spared if action.begin_ns > disturbance.begin_ns), None)


def _first_late_looks(repeats: Sequence[Repeat], disturbance: Disturbance) -> Iterator[tuple[list[Repeat], list[Work]]]:
    """Yield for each disturbed node the repeats of its first late action, and the looks at its log that found them.

    The lines of one action may fall into two adjacent looks.
    """
    late: dict[str, list[Repeat]] = defaultdict(list)
    looks: dict[str, dict[int, Work]] = defaultdict(dict)
    action_ends_ns: dict[str, int] = {}
    for repeat in repeats:
        if repeat.first.node == repeat.second.node:
            continue
        for start in (repeat.first, repeat.second):
            is_in_reach = disturbance.begin_ns < start.end_ns and start.begin_ns < disturbance.end_ns + NOTICE_NS
            if not (is_in_reach and disturbance.hits(start.node)):
                continue
            if start.begin_ns <= action_ends_ns.setdefault(start.node, start.end_ns):
                late[start.node].append(repeat)
                looks[start.node][start.event.index] = start

    for node, of_node in late.items():
        yield of_node, [*looks[node].values()]


def _started_twice(repeats: Sequence[Repeat], disturbances: Sequence[Disturbance]) -> Finding:
    """Return the anomaly for some repeats. Its witness is the first one."""
    job, first, second = repeats[0]
    first_time, second_time = seconds(first.end_ns, second.end_ns)
    summary = f"{first.node} started the job {show(job)} at {first_time}, and {second.node} again at {second_time}"
    wrong = _late_start(repeats[0], disturbances)
    if wrong is not None:
        successor = second if wrong is first else first
        summary += f". {wrong.node} was the old leader, and {successor.node} its successor"
    if len(repeats) > 1:
        summary += f". That happened {len(repeats)} times, not counting retries and one late round at each takeover"
    events = [first.event] if first is second else [first.event, second.event]
    return Finding("job started twice", summary, events, wrong=(wrong or second).event)


def _late_start(repeat: Repeat, disturbances: Sequence[Disturbance]) -> Work | None:
    """Return the start whose node alone was disturbed at that time, or just before; None if there is none."""
    for disturbance in reversed(disturbances):
        hit = [start for start in (repeat.first, repeat.second) if disturbance.hits(start.node)]
        if len(hit) == 1 and disturbance.begin_ns < hit[0].end_ns < disturbance.end_ns + SESSION_NOTICE_NS:
            return hit[0]
    return None
