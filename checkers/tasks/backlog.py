"""Decides which empty claims count against a waiting task.

A queue may run one task of a group at a time, limit how many tasks run at once, or limit how fast it hands them out. A
task that waits in such a line is not withheld.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from kingslayer.api.facet_values import Task
from kingslayer.checkers.races import is_of_crowd
from kingslayer.checkers.specifications import GRACE_NS, NO, AnsweredRequest
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog, TaskOp
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.units import SECOND_NS

_SAMPLE_NS: Final = SECOND_NS // 10
"""Of the empty claims, one in this time is judged. A burst of them may all have lost the same race."""


class _LongClaim(NamedTuple):
    """The time for which a claim with a longer timeout than the run's may have lasted."""

    task: str
    worker: str
    begin_ns: int
    end_ns: int


class _Periods:
    """Counts how many of some periods include a moment."""

    def __init__(self, periods_ns: Iterable[tuple[int, int]]) -> None:
        lasting = [(begin_ns, end_ns) for begin_ns, end_ns in periods_ns if begin_ns < end_ns]
        self.begins_ns = sorted(begin_ns for begin_ns, _ in lasting)
        self.ends_ns = sorted(end_ns for _, end_ns in lasting)

    def count_during(self, begin_ns: int, end_ns: int) -> int:
        return bisect_right(self.begins_ns, end_ns) - bisect_left(self.ends_ns, begin_ns)

    def count_at(self, time_ns: int) -> int:
        return self.count_during(time_ns, time_ns)


class Backlog:
    """The waiting tasks and the long claims of a history. `usual_s` is the run's timeout."""

    def __init__(self, tasks: TaskHistory, usual_s: float) -> None:
        logs = tasks.logs.values()
        self._long_claims = [claim for log in logs for claim in _long_claims(log, usual_s)]

        unconstrained = [log for log in logs if log.task and log.grants and suits_everybody(log.task)]
        # A new task counts as waiting from GRACE_NS after its submit until its first grant.
        self._long_waits = _Periods((log.submits[0].end + GRACE_NS, log.grants[0].end) for log in unconstrained)
        # The line advances whenever a task is handed out after a long wait.
        self._advances_ns = sorted(
            [*self._long_waits.ends_ns, *(time_ns for log in unconstrained for time_ns in _slow_retries(log))]
        )

        self._waits = _Periods((log.submits[0].end, log.grants[0].begin) for log in unconstrained)
        self._possible_claims = _Periods((grant.begin, _ended_ns(log, grant)) for log in logs for grant in log.grants)
        certain = _Periods(period for log in logs for period in _certain_claims(log, usual_s))
        self._proven_slots = max(map(certain.count_at, certain.begins_ns), default=1)

        # A reaper may work through a crowd in batches, and other tasks wait behind it.
        crowd_submits_ns = (log.submits[0].begin for log in logs if is_of_crowd(log.id) and log.submits)
        first_crowd_ns = min(crowd_submits_ns, default=NEVER_COMPLETES)
        self._empty = _sampled([op for op in tasks.open_claims if op.found_none and op.begin < first_crowd_ns])

    def refusals(self, log: TaskLog, submitted_ns: int) -> Iterator[AnsweredRequest]:
        """Yield the empty claims between a task's submit and its last claim, as refusals of that task.

        The time that the queue has for handing out the task starts again whenever the task may be waiting in line.
        """
        first = bisect_left(self._empty, submitted_ns, key=attrgetter("begin"))
        last = bisect_left(self._empty, log.grants[-1].begin, key=attrgetter("begin"))
        last_in_line_ns = 0
        for empty in self._empty[first:last]:
            assert empty.request is not None
            long_claims = [claim for claim in self._open_during(empty) if claim.task != log.id]
            if self._has_backlog(empty) or self._is_saturated(log, empty) or _may_wait_behind(log, empty, long_claims):
                last_in_line_ns = empty.end
            elif all(claim.worker != empty.request.worker for claim in long_claims):
                # This worker has no other long claim, so a limit of one task for each worker is no excuse.
                advance_count = bisect_left(self._advances_ns, empty.end)
                advanced_ns = self._advances_ns[advance_count - 1] if advance_count else 0
                yield AnsweredRequest(empty.operation, "claim", NO, calm_since_ns=max(last_in_line_ns, advanced_ns))

    def _has_backlog(self, empty: TaskOp) -> bool:
        """Return whether several new tasks had long been waiting. A single waiting task may be a withheld task."""
        return self._long_waits.count_at(empty.begin) >= 2

    def _is_saturated(self, log: TaskLog, empty: TaskOp) -> bool:
        """Return whether as many tasks ran as ever, and the queue also kept back a new task that it handed out later.

        Such a queue may prefer new tasks. Then a retry waits for long, although no other task does.
        """
        waiting = self._waits.count_at(empty.begin)
        if empty.begin <= log.grants[0].begin:
            waiting -= 1  # this task
        return waiting > 0 and self._possible_claims.count_during(empty.begin, empty.end) >= self._proven_slots

    def _open_during(self, empty: TaskOp) -> Iterator[_LongClaim]:
        return (claim for claim in self._long_claims if claim.begin_ns <= empty.end and empty.begin <= claim.end_ns)


def suits_everybody(task: Task) -> bool:
    """Return whether any worker may get a task, so that each empty claim says something about it."""
    return not (task.capabilities or task.excluded or task.preferred or task.affinity)


def longest_timeout_s(grant: TaskOp, task: Task, usual_s: float) -> float:
    """Return how long a claim may last, whether the queue takes its timeout from the task or from the request."""
    asked_s = grant.request.timeout_s if grant.request else None
    return max(task.timeout_s, asked_s or usual_s)


def _long_claims(log: TaskLog, usual_s: float) -> Iterator[_LongClaim]:
    """Yield the claims of a task whose timeout is longer than the run's."""
    for grant in log.grants:
        if log.task and longest_timeout_s(grant, log.task, usual_s) > usual_s:
            yield _LongClaim(log.id, grant.new_holder, grant.begin, _ended_ns(log, grant))


def _ended_ns(log: TaskLog, grant: TaskOp) -> int:
    """Return when a claim was over for certain."""
    later = (op for op in (*log.ends, *log.grants) if op.succeeded and op.operation.row > grant.operation.row)
    return min((op.end for op in later), default=NEVER_COMPLETES)


def _certain_claims(log: TaskLog, usual_s: float) -> Iterator[tuple[int, int]]:
    """Yield from when to when each claim of a task was open for certain."""
    timeout_s = min(usual_s, log.task.timeout_s) if log.task else 0
    for grant in log.grants:
        ends_ns = [op.begin for op in log.ends if op.possible and op.end > grant.begin]
        yield grant.end, min([earliest_expiry_ns(grant.begin, int(timeout_s * SECOND_NS)), *ends_ns])


def _slow_retries(log: TaskLog) -> Iterator[int]:
    """Yield when a failed task was handed out after it had long been waiting."""
    for failure in (op for op in log.ends if op.succeeded and op.f == "fail"):
        retry = next((grant for grant in log.grants if grant.end > failure.end), None)
        if retry and retry.end > failure.end + GRACE_NS:
            yield retry.end


def _may_wait_behind(log: TaskLog, empty: TaskOp, others: Sequence[_LongClaim]) -> bool:
    """Return whether a task may be waiting behind one of the other long claims.

    A claim does not count if the task was claimed or ended after that claim began.
    """
    earlier = (op for op in (*log.grants, *log.ends) if op.succeeded and op.end <= empty.begin)
    claimed_ns = max((op.begin for op in earlier), default=0)
    return any(claim.begin_ns > claimed_ns for claim in others)


def _sampled(empty: Sequence[TaskOp]) -> list[TaskOp]:
    """Return empty claims that are at least _SAMPLE_NS apart."""
    sample: list[TaskOp] = []
    for op in empty:
        if not sample or op.begin > sample[-1].end + _SAMPLE_NS:
            sample.append(op)
    return sample
