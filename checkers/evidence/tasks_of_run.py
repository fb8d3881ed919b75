"""What the readings of tasks.py share: the claims of each task, and the requests around them."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import pairwise
from operator import attrgetter
from typing import Any, Final, NamedTuple

from msgspec import UNSET

from kingslayer.api.features import Features
from kingslayer.checkers.evidence.pieces import ONLY_NOW, Agrees, Disconnects, is_rejected, last_before
from kingslayer.checkers.life_cycles import by_key
from kingslayer.checkers.races import twin_of
from kingslayer.checkers.tasks.claim_holds import ClaimHold
from kingslayer.checkers.tasks.operations import REPORTS, TaskHistory, TaskLog, TaskOp
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.primitives.registry import resolve

_LOOKS: Final = 2
"""How many claims are tried as evidence about one task. The nearest may be that of the task's own worker."""


class _Delivery(NamedTuple):
    """The first claim of an acknowledged task."""

    log: TaskLog
    submit: RecordedOperation
    grant: RecordedOperation


class LateReport(NamedTuple):
    """An answered report about a claim that had its `end` before, or else had been replaced by a `successor`."""

    hold: ClaimHold
    report: TaskOp
    is_denied: bool
    end: RecordedOperation | None = None
    successor: ClaimHold | None = None


class ClaimedTask(NamedTuple):
    """A task with its claims, in the order in which they returned."""

    log: TaskLog
    holds: Sequence[ClaimHold]


class TasksOfRun:
    """The tasks of one run. `redelivery_s` is the longest back-off that the queue declares."""

    def __init__(self, history: History, claims: Sequence[ClaimHold], features: Features) -> None:
        self.history = history
        self.promised = resolve("tasks", features)
        self.redelivery_s = features.redelivery_s
        self.tasks = TaskHistory.of(history)
        self.absences = _Absences(history, self.tasks)
        self.disconnects = Disconnects(history)
        self.deliveries = [*_deliveries(self.tasks)]
        self.repeated_submits = [*_repeated_submits(history, self.tasks)]

        logs = self.tasks.logs
        self.claimed = [ClaimedTask(logs[holds[0].key], holds) for holds in by_key(claims)]
        self.claimed = [task for task in self.claimed if not task.log.is_from_before]
        self.by_task = {task.log.id: task for task in self.claimed}
        self.successions: list[tuple[ClaimHold, ClaimHold]] = []
        self.late_reports: list[LateReport] = []
        for _, holds in self.claimed:
            self.successions += pairwise(holds)
            for position, hold in enumerate(holds):
                self.late_reports += _late_reports(history, hold, holds[position + 1 :])

    @cached_property
    def reports_of_former_workers(self) -> list[LateReport]:
        """The answered reports about a task that another worker had got."""
        return [late for late in self.late_reports if late.successor and late.successor.holder != late.hold.holder]

    def holds_of(self, task: str) -> Sequence[ClaimHold]:
        """Return the claims of a task."""
        return self.by_task[task].holds if task in self.by_task else ()

    def refused_elsewhere(self, hold: ClaimHold) -> Iterator[TaskOp]:
        """Yield the refusals that the rules do not judge, because a twin or another node got them."""
        for op in hold.reports:
            if not (op.possible or op.is_refusal):
                recorded = self.history.completion(op.operation.row)
                if recorded and recorded.observed is not UNSET and op.f in REPORTS:
                    yield op


class _Absences:
    """Finds the claims that did not get a task while they must not."""

    def __init__(self, history: History, tasks: TaskHistory) -> None:
        claims = tasks.open_claims
        self._answered = [op for op in claims if op.succeeded or op.found_none or is_rejected(op.operation, history)]
        self._empty = sorted((op for op in claims if op.found_none), key=attrgetter("end"))
        self._refused: dict[Any, list[TaskOp]] = defaultdict(list)
        for task, refusal in tasks.refused:
            self._refused[task].append(refusal)

    def evidence(
        self,
        log: TaskLog,
        state: RecordedOperation,
        *,
        since_ns: int = 0,
        until_ns: int = NEVER_COMPLETES,
        holder: str = "",
    ) -> Iterator[Agrees]:
        """Yield at most one claim that did not get the task, after `state` and between the two times.

        Prefer the last claim that found no task at all. Otherwise, use the first answered claim. A claim of the
        `holder` does not count, because a worker may get its own task again.
        """
        since_ns = max(since_ns, state.end_ns + 1)  # to the rules, events of the same time overlap
        ended_count = bisect_left(self._empty, until_ns, key=attrgetter("end"))

        def could_get_it(op: TaskOp) -> bool:
            is_in_time = since_ns <= op.begin and op.events[-1].time < until_ns
            return is_in_time and op.new_holder != holder and could_get(op, log)

        empty_claims = [*self._empty[max(0, ended_count - _LOOKS) : ended_count], *self._refused[log.id]]
        if proofs := [*filter(could_get_it, empty_claims)]:
            yield Agrees(state, max(proofs, key=attrgetter("end")).operation)
            return

        # A claim that got another task does not show that this one was unavailable. A restart may have put it last.
        first = bisect_left(self._answered, since_ns, key=attrgetter("begin"))
        for op in self._answered[first : first + _LOOKS]:
            if op.events[-1].time < until_ns and op.new_holder != holder and op not in log.grants:
                yield Agrees(state, op.operation, ONLY_NOW)
                return


def could_get(claim: TaskOp, log: TaskLog) -> bool:
    """Return whether the worker of a claim has the capabilities for a task, and is not excluded from it."""
    assert claim.request is not None
    task = log.submits[0].task if log.submits else None
    if task is None:
        return False
    is_capable = set(task.capabilities) <= set(claim.request.capabilities)
    return is_capable and claim.request.worker not in task.excluded


def _deliveries(tasks: TaskHistory) -> Iterator[_Delivery]:
    """Yield the first claim of each acknowledged task, with the submit that preceded the claim."""
    for log in tasks.logs.values():
        if not (log.grants and log.submits and log.submits[-1].succeeded):
            continue
        grant = log.grants[0].operation
        submit = last_before(grant, (op.operation for op in log.submits)) or log.submits[0].operation
        yield _Delivery(log, submit, grant)


def _repeated_submits(history: History, tasks: TaskHistory) -> Iterator[tuple[TaskLog, RecordedOperation]]:
    """Yield each accepted or rejected submit of a task that existed already, with the log of that task."""
    for submit in history.operations(["submit"]):
        log = tasks.logs.get(submit.invocation.key)
        first = log.acknowledgement if log else None
        if log and first and first.operation.row < submit.row and (submit.answer or is_rejected(submit, history)):
            yield log, submit


def _late_reports(history: History, hold: ClaimHold, later: Sequence[ClaimHold]) -> Iterator[LateReport]:
    """Yield the answers to reports about a claim that had ended, or that one of the `later` claims had replaced."""
    for op in (*hold.reports, *hold.repeats):
        report = op.operation
        is_denied = op.is_refusal or (is_rejected(report, history) and twin_of(report) is None)
        if op.f not in REPORTS or not (is_denied or op.succeeded):
            continue

        successors = [other for other in later if other.grant.ret < report.invoke and _replaces(other, hold)]
        if end := last_before(report, hold.released):
            yield LateReport(hold, op, is_denied, end=end)
        elif successors:
            yield LateReport(hold, op, is_denied, successor=successors[-1])


def _replaces(later: ClaimHold, hold: ClaimHold) -> bool:
    """Return whether a claim has ended another one. A grant during a valid claim is a double claim, and ends none."""
    may_have_ended = min(hold.promised_ns, hold.alive_ns, *(op.begin for op in hold.ends)) <= later.op.end
    return may_have_ended and later.follows(hold)
