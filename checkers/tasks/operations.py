"""The operations on tasks, grouped by task, and the words for them.

The epoch of a claim is UNNUMBERED if the queue has no epochs. An `offer` hands a claim to another worker, and a `steal`
takes it. A failed operation has `observed` only if the queue itself refused it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Final

import msgspec
from msgspec import UNSET

from kingslayer.api.errors import HistoryError
from kingslayer.api.facet_values import PROBE_PREFIX, TRIAL_PREFIX, UNNUMBERED
from kingslayer.api.facets import Claim, Task, TaskStatus
from kingslayer.checkers.moved_holders import MovedHolders
from kingslayer.checkers.races import REUSE, SECOND_USE, trigger_of, twin_of, without_answer
from kingslayer.checkers.words import seconds
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import DISCONNECT, Op
from kingslayer.primitives import roles
from kingslayer.primitives import tasks as promises
from kingslayer.primitives.operation import Role
from kingslayer.primitives.tasks import TASKS
from kingslayer.promises.row import Promise, Promised
from kingslayer.units import SECOND_NS

FS: Final = tuple(TASKS.operations)
ENDS: Final = ("complete", "fail", "offer", "steal")
"""The operations that end a claim. Each names the claim by its worker, and by its epoch if it has one."""
REPORTS: Final = tuple(TASKS.with_role(Role.END, Role.RENEW))
"""What a worker can say about its own claim."""
UNNAMED: Final = "#"
"""Begins the name of a task that only the server's id identifies, because its submit had no answer."""


class TaskArguments(msgspec.Struct, frozen=True, gc=False):
    """The value with which any operation but `submit` and `status` is invoked.

    Attributes:
        worker: who claims a task, or whose claim the operation ends.
        epoch: the epoch of the claim that the operation ends; 0 for `claim`.
        to: who gets the task by `offer` or `steal`.
        capabilities: the capabilities of the worker that gets the task, in `claim` and `steal`.
        result: the task's result, for `complete`.
        error: the error message, for `fail`.
        again, former: the report is about a claim that its worker has ended, or has replaced by a new one.
        timeout_s: what a claim or a heartbeat asks for, if not the run's timeout.
    """

    worker: str
    epoch: int = 0
    to: str = ""
    capabilities: tuple[str, ...] = ()
    result: Any = None
    error: str = ""
    again: bool = False
    former: bool = False
    timeout_s: float | None = None


class TaskOp(msgspec.Struct, frozen=True, gc=False):
    """One operation on tasks.

    Attributes:
        operation: the operation in the history.
        f: one of FS.
        begin, end: ns of its invocation and its completion; `end` is NEVER_COMPLETES for an unknown outcome.
        succeeded: whether it certainly happened.
        possible: whether it may have happened.
        found_none: whether it is a claim that failed because the service said that there was nothing to claim.
        request: what was asked for; None for `submit` and `status`.
        task: the task that was submitted.
        claim: the claim that was granted.
        status: the status that was returned; None also if the service knew no such task.
    """

    operation: RecordedOperation
    f: str
    begin: int
    end: int
    succeeded: bool
    possible: bool
    found_none: bool = False
    request: TaskArguments | None = None
    task: Task | None = None
    claim: Claim | None = None
    status: TaskStatus | None = None

    @property
    def events(self) -> tuple[Op, ...]:
        """Its invocation, and its completion where one was recorded."""
        return self.operation.events

    @property
    def is_refusal(self) -> bool:
        """Whether it is a report to which the service itself said no, as opposed to one that failed on its way."""
        return self.f in REPORTS and not self.possible and self.events[-1].observed is not UNSET

    @property
    def epoch(self) -> int:
        """The epoch of the claim that was granted."""
        assert self.claim is not None
        return self.claim.epoch

    @property
    def ended_epoch(self) -> int:
        """The epoch of the claim that the operation ends."""
        assert self.request is not None
        return self.request.epoch

    @property
    def new_holder(self) -> str:
        """The worker that gets the task."""
        assert self.request is not None
        return self.request.to or self.request.worker

    @property
    def span(self) -> str:
        """When it happened, for messages: "from 0.10 s to 0.12 s"."""
        return "from " + " to ".join(seconds(self.begin, self.end))

    @property
    def granted(self) -> str:
        """What it granted, for messages: "granted to w3 at epoch 2 (claim from 0.10 s to 0.12 s)"."""
        epoch = "" if self.epoch == UNNUMBERED else f" at epoch {self.epoch}"
        return f"granted to {self.new_holder}{epoch} ({self.f} {self.span})"


@dataclass(slots=True)
class TaskLog:
    """The operations on one task.

    Attributes:
        submits: the submits that may have happened.
        grants: the claims, offers and steals that succeeded.
        ends: the operations that end a claim, of any outcome.
        unknown_claims: the claims of this very task that have an unknown outcome.
        statuses: the statuses that succeeded.
        heartbeats: all heartbeats, whatever their outcomes.
        repeats: the reports that are marked `again` or `former`. They must change nothing, so they end no claim.
    """

    id: Any
    submits: list[TaskOp] = field(default_factory=list)
    grants: list[TaskOp] = field(default_factory=list)
    ends: list[TaskOp] = field(default_factory=list)
    unknown_claims: list[TaskOp] = field(default_factory=list)
    statuses: list[TaskOp] = field(default_factory=list)
    heartbeats: list[TaskOp] = field(default_factory=list)
    repeats: list[TaskOp] = field(default_factory=list)

    @property
    def task(self) -> Task | None:
        """The task as it was submitted; None if nobody submitted it, or if it may have been submitted twice."""
        return self.submits[0].task if len(self.submits) == 1 else None

    @property
    def is_from_before(self) -> bool:
        """Whether the task has tested the description or the capacity, before this history began."""
        is_probe: bool = self.id.startswith((TRIAL_PREFIX, PROBE_PREFIX))
        return is_probe

    def may_be_past_deadline(self, time_ns: int) -> bool:
        """Return whether the task's deadline may have passed by a time, which may end a valid claim."""
        deadlines = ((op.begin, op.task.deadline_s) for op in self.submits if op.task and op.task.deadline_s)
        return any(earliest_expiry_ns(sent_ns, deadline_s * SECOND_NS) <= time_ns for sent_ns, deadline_s in deadlines)

    @property
    def acknowledgement(self) -> TaskOp | None:
        """The first submit that succeeded. It may repeat one with an unknown outcome."""
        return next((op for op in self.submits if op.succeeded), None)

    @property
    def completion(self) -> TaskOp | None:
        """The first completion that succeeded."""
        completions = (op for op in self.ends if op.succeeded and op.f == "complete")
        return min(completions, key=lambda op: op.end, default=None)

    @property
    def promise_of_id(self) -> Promise | None:
        """The promise about ids that this task tests, if it was submitted twice or has the id of another one.

        The scripts of races mark their tasks by a prefix, which `trigger_of` recognizes. The suffix SECOND_USE marks a
        task that the server knows by the id of a completed one.
        """
        if self.id.endswith(SECOND_USE) and self.id.startswith(REUSE):
            return promises.REUSABLE_IDS
        if len(self.submits) < 2 or not trigger_of(self.id):
            return None
        completion = self.completion
        is_after_completion = completion is not None and completion.operation.row < self.submits[-1].operation.row
        return promises.LASTING_IDS if is_after_completion else promises.UNIQUE_IDS

    def may_be_two_tasks(self, promised: Promised) -> bool:
        """Return whether a submit of unknown outcome may have reused the id after the first task was completed."""
        frees_ids = promises.UNIQUE_IDS in promised and promises.LASTING_IDS not in promised
        # `submits` has no failed submits, so a submit that did not succeed has an unknown outcome.
        return frees_ids and len(self.submits) > 1 and not all(submit.succeeded for submit in self.submits)

    def _has_completed(self, completion: TaskOp) -> bool:
        """Return whether a completion certainly took effect. A late one may have been ignored, if the task was dead."""
        if not completion.succeeded:
            return False
        is_confirmed = any(op.status and op.status.state == "completed" for op in self.statuses)
        if is_confirmed or self.task is None or not self.grants:
            return True

        # The task lives at least as long as its last claim, with that claim's timely heartbeats.
        last_grant = max(self.grants, key=lambda op: op.begin)
        timeout_ns = self.task.timeout_s * SECOND_NS
        expiry_ns = earliest_expiry_ns(last_grant.begin, timeout_ns)
        for op in self.heartbeats:
            is_of_holder = op.request is not None and op.request.worker == last_grant.new_holder
            if is_of_holder and op.succeeded and op.end < expiry_ns:
                expiry_ns = max(expiry_ns, earliest_expiry_ns(op.begin, timeout_ns))
        return completion.end < expiry_ns

    def may_be_finished(self, report: TaskOp) -> bool:
        """Return whether a report may have found the task completed by another worker, or dead.

        A queue may acknowledge such a report and ignore it, so its success proves nothing.
        """
        assert report.request is not None
        # For a report about a former claim, the same worker's new claim counts as another worker's.
        reporter = None if report.request.former else report.request.worker
        ends_by_others = [op for op in self.ends if op.possible and op.request and op.request.worker != reporter]
        if completions := [op for op in ends_by_others if op.f == "complete"]:
            if any(op.begin <= report.end for op in completions):
                return True
            if any(map(self._has_completed, completions)):  # it was completed later, so it was still alive
                return False

        # The task may be dead if its last claim can have ended, by a timeout or by another worker's report. If that
        # claim is the reporter's own, only a status counts as evidence.
        last_grant = max(self.grants, key=lambda op: op.begin, default=None)
        if last_grant is None or self.task is None:
            return False
        if last_grant.new_holder == reporter and not any(
            op.status and op.status.state == "failed" for op in self.statuses
        ):
            return False
        expiry_ns = earliest_expiry_ns(last_grant.begin, self.task.timeout_s * SECOND_NS)
        return expiry_ns <= report.end or any(last_grant.end <= op.begin <= report.end for op in ends_by_others)


class TaskHistory:
    """All operations on tasks in a history.

    Args:
        history: one of the workload task-claim.

    Attributes:
        logs: the operations on each task, in order of appearance.
        open_claims: the claims that named no task, of any outcome.
        refused: the claims of one task that failed because there was nothing to claim, with the task's id.

    Raises:
        HistoryError: an operation is not one on tasks, its value is malformed, or the history's events do not pair.
    """

    def __init__(self, history: History) -> None:
        self.logs: dict[Any, TaskLog] = {}
        self.open_claims: list[TaskOp] = []
        self.refused: list[tuple[Any, TaskOp]] = []
        for operation in map(MovedHolders(history).judged, history.operations()):
            if operation.invocation.f == DISCONNECT:
                continue
            # A twin reports on another worker's claim. The queue may ignore that, whatever it answers.
            op = _read(history, operation if twin_of(operation) is None else without_answer(operation))
            # Of the failed operations, keep those whose refusal may be wrong: empty claims, and calls about a claim.
            if op.possible or op.found_none or op.f in (*ENDS, "heartbeat"):
                self._add(op.task.id if op.task else operation.invocation.key, op)

    @classmethod
    def of(cls, history: History) -> TaskHistory:
        """Return the one that all checkers of a history share."""
        return history.derived("tasks", partial(cls, history))

    def require_epochs(self, history: History) -> None:
        """Raise HistoryError if a claim has no epoch."""
        for log in self.logs.values():
            for op in log.grants:
                if op.epoch == UNNUMBERED:
                    raise _malformed(history, op.events[-1], "returns a claim without an epoch")

    @cached_property
    def unknown_open_claims(self) -> list[int]:
        """When the claims that named no task and have an unknown outcome began, in order."""
        return sorted(op.begin for op in self.open_claims if op.possible and not op.succeeded)

    def _add(self, key: Any, op: TaskOp) -> None:
        """Put an operation into the lists that it belongs to. `key` is its task; None for a claim of any task."""
        if op.f == "claim":
            if key is None:
                self.open_claims.append(op)
            elif op.found_none:
                self.refused.append((key, op))
            if op.claim is not None:
                self._log(op.claim.task).grants.append(op)
            elif key is not None and op.possible:
                self._log(key).unknown_claims.append(op)
            return
        log = self._log(key)
        if op.f == "submit":
            if op.possible:
                log.submits.append(op)
        elif op.f == "status":
            if op.succeeded:
                log.statuses.append(op)
        elif op.request and (op.request.again or op.request.former):
            log.repeats.append(op)
        elif op.f == "heartbeat":
            log.heartbeats.append(op)
        else:
            log.ends.append(op)
            if op.claim is not None:  # an offer or a steal also grants a claim
                log.grants.append(op)

    def _log(self, task: Any) -> TaskLog:
        """Return the log of a task, which is created at its first use."""
        log = self.logs.get(task)
        if log is None:
            log = TaskLog(task)
            self.logs[task] = log
        return log


def _read(history: History, operation: RecordedOperation) -> TaskOp:
    """Decode and validate an operation's request and answer.

    A failed claim found no task only if it reports what it observed. Otherwise it may not have reached the queue.
    """
    invocation = operation.invocation
    completion = operation.completion
    outcome = operation.outcome
    f = invocation.f
    key = invocation.key
    request = None
    task = None
    claim = None
    status = None

    if f not in FS:
        raise _malformed(history, invocation, "is not an operation of the task-claim workload")
    if not isinstance(key, str) and not (f in ("claim", "submit") and key is None):
        raise _malformed(history, invocation, f"must have the name of a task as its key, but has {key!r}")
    if f == "submit":
        task = history.value(invocation, Task)
    elif f != "status":
        request = history.value(invocation, TaskArguments)
    if completion is not None and outcome == "ok":
        if f in roles.TASK_TAKES:
            claim = history.value(completion, Claim)
            if key not in (None, claim.task):
                raise _malformed(
                    history, completion, f"asked for task {key}, but returned a claim on task {claim.task}"
                )
        elif f == "status" and completion.value is not None:
            status = history.value(completion, TaskStatus)

    found_none = f == "claim" and outcome == "fail" and completion is not None and completion.observed is not UNSET
    if request and request.timeout_s:  # the queue may have refused only that timeout
        found_none = False
    end = NEVER_COMPLETES if completion is None or outcome == "info" else completion.time
    succeeded = outcome == "ok"
    possible = outcome != "fail"
    return TaskOp(operation, f, invocation.time, end, succeeded, possible, found_none, request, task, claim, status)


def _malformed(history: History, op: Op, what: str) -> HistoryError:
    message = f"{history.source}: event {op.index}: {op.f} {what}"
    return HistoryError(message, "was the history recorded by a workload other than task-claim?")
