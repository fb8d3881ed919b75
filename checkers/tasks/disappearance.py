"""Finds by when a task that is missing at the end of a run had disappeared. No later fault can have lost it."""

from __future__ import annotations

from collections import defaultdict
from functools import cached_property

from kingslayer.checkers.leases.lifetimes import QuietPeriods
from kingslayer.checkers.specifications import GRACE_NS
from kingslayer.checkers.tasks.backlog import longest_timeout_s, suits_everybody
from kingslayer.checkers.tasks.lost import asked_for
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog, TaskOp
from kingslayer.checkers.tasks.specification import DISPATCH_S
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.kinds import Freedom
from kingslayer.history.verdict import Premise
from kingslayer.units import SECOND_NS


class Disappearances:
    """The missing tasks of one history. `redelivery_s` is the longest back-off that the queue declares."""

    def __init__(self, history: History, tasks: TaskHistory, redelivery_s: float | None) -> None:
        self._history = history
        self._tasks = tasks
        self._timeline = freedoms_of(history).timeline
        self._dispatch_s = max(DISPATCH_S, redelivery_s or 0) + GRACE_NS / SECOND_NS
        self._unknown_claims = [op for op in tasks.open_claims if op.possible and not op.succeeded]
        self._task_of_claim: dict[int, str] = {}

    def premise(self, log: TaskLog) -> Premise:
        """Return the premise of a missing task's loss."""
        changes = [op for op in (*log.submits, *log.grants, *log.ends, *log.heartbeats) if op.possible]
        changed_ns = max(op.events[-1].time for op in changes)
        absent_ns = [op.end for op in log.statuses if op.begin > changed_ns and op.status is None]
        seen_ns = min([self._overdue_ns(log, changed_ns), *absent_ns])
        made_ns = (log.grants[-1] if log.grants else log.submits[0]).begin

        # A wrong clock keeps a task away after its heal only if it has set the task's timer.
        requests = [op for op in (*changes, *log.unknown_claims) if op.events[-1].time >= made_ns]
        has_wrong_timer = any(map(self._met_wrong_clock, requests)) or self._may_be_taken(log, made_ns, seen_ns)
        if has_wrong_timer and not absent_ns:
            return Premise(made_ns, seen_ns, (Freedom.MOVES_DEADLINES, Freedom.LOSES_STATE))
        return Premise(made_ns, seen_ns, (Freedom.LOSES_STATE,))

    def _may_be_taken(self, log: TaskLog, made_ns: int, seen_ns: int) -> bool:
        """Return whether a claim of unknown outcome under a wrong clock may have the task. Each has only one."""
        for claim in filter(self._met_wrong_clock, self._unknown_claims):
            is_in_time = made_ns <= claim.events[-1].time and claim.begin <= seen_ns
            if is_in_time and self._task_of_claim.setdefault(claim.operation.row, log.id) == log.id:
                return True
        return False

    def _met_wrong_clock(self, request: TaskOp) -> bool:
        return self._timeline.skewed_since_ns(request.begin) <= request.events[-1].time

    def _overdue_ns(self, log: TaskLog, changed_ns: int) -> int:
        """Return when the first quiet period began in which workers asked in vain for as long as the task may take."""
        end_ns = self._history.events[-1].time
        task = log.task
        if task is None or not suits_everybody(task):
            return end_ns

        is_given_back = any(op.succeeded and op.events[-1].time == changed_ns for op in log.ends)
        open_claims = [] if is_given_back else log.grants[-1:]
        for of_period in self._empty_claims:
            unknown = [op for op in (*self._unknown_claims, *log.unknown_claims) if op.begin <= of_period[-1].end_ns]
            since_ns = max([changed_ns, *(op.events[-1].time for op in unknown)])
            may_have_it = [*open_claims, *(op for op in unknown if op.events[-1].time >= changed_ns)]
            timeout_s = max((longest_timeout_s(op, task, task.timeout_s) for op in may_have_it), default=0.0)

            empty = [claim for claim in of_period if claim.begin_ns > since_ns]
            if asked_for(timeout_s + self._dispatch_s, empty):
                return empty[0].end_ns
        return end_ns

    @cached_property
    def _empty_claims(self) -> list[list[RecordedOperation]]:
        """For each quiet period, in order, the claims that found no task."""
        quiet = QuietPeriods(self._history)
        by_period = defaultdict(list)
        for op in self._tasks.open_claims:
            if op.found_none and quiet.since_ns(op.end) <= op.begin:
                by_period[quiet.since_ns(op.end)].append(op.operation)
        return [*by_period.values()]
