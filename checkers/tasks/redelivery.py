"""The checker of lost tasks, for queues in which a worker cannot ask for a task by name."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.api.features import Features
from kingslayer.checkers.excuses import Sign, Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.lifetimes import SECOND_NS, QuietPeriods
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.tasks.delivery import asked_for
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog, TaskOp
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import DISCONNECT, FINAL, RUN
from kingslayer.history.verdict import Verdict

_FINISHED: Final = ("completed", "failed")
EMPTY_IN_A_ROW: Final = 3
"""After this many claims in a row have found nothing, the queue is probably empty. One claim may just lose a race."""
IN_FLIGHT_NS: Final = 10 * SECOND_NS
"""A request of unknown outcome has probably arrived this long after the fault that delayed it."""


@dataclass(frozen=True)
class Redelivery:
    """Each acknowledged task is handed out, and handed out again if its first claim has ended without a report.

    Detects: "lost task": a task is owed, and idle workers are told for `wait_s` after the faults that there is none.
    Or its status says that it has ended, although it has no constraint and no worker can have got it.

    Cannot detect: the loss of a task that failed or was claimed twice, since retries may be limited and delayed; a loss
    that claims of unknown outcome explain. That is excused if such a claim ends a task by design, and unknown if not.

    Cost: O(n log n), and one pass over the claims of unknown outcome for each missing task.

    Why it is sound: it counts and waits as Delivery does. A claim of unknown outcome takes one delivery of one task. A
    queue whose claims expire allows at least two deliveries. A task whose status is "submitted" was
    not taken, and neither was one that has vanished from a queue which keeps finished tasks. A second delivery is
    overdue only after `redelivery_s`, or if the queue was seen to deliver again twice within the wait.

    Args:
        wait_s: how long idle workers ask, including the timeout of a claim.
        expires: whether an abandoned task must come back within that time.
    """

    features: Features
    wait_s: float
    expires: bool
    name = "delivery"

    @property
    def returns_on_disconnect(self) -> bool:
        """Whether a task must come back when its worker closes its connection."""
        return "connection" in self.features.endings and not self.features.is_at_most_once

    def check(self, history: History) -> Verdict:
        """Report the first missing task.

        Raises:
            HistoryError: as for Claims.
        """
        tasks = TaskHistory(history)
        logs = [log for log in tasks.logs.values() if log.task and log.submits[0].succeeded]
        unknown = [op for op in tasks.open_claims if op.possible and not op.succeeded]
        if finding := _ended_unclaimed(logs, unknown):
            return verdict_of(self.name, [finding])
        disconnected = self._disconnected(history)
        missing = [log for log in logs if self._is_owed(log, disconnected) and _last_state(log) not in _FINISHED]
        situations = {"delivered_tasks": sum(bool(log.grants) for log in logs)}
        others = [checks.not_applicable("redelivery", "no claim is promised to end during the run")]
        if self.expires or disconnected:
            situations["redelivered_tasks"], others = sum(len(log.grants) > 1 for log in logs), []
        symptoms = [self._symptom(history, tasks, logs, missing, unknown)] if missing else []
        proved = "Every submitted task was delivered."
        return judged(self.name, history, symptoms, situations, others=others, proved=proved)

    def _symptom(
        self, history: History, tasks: TaskHistory, logs: list[TaskLog], missing: list[TaskLog], unknown: list[TaskOp]
    ) -> Symptom:
        empty = _last_empty_claims(history, tasks)
        due = missing if self._is_prompt(logs) else [log for log in missing if not log.grants]
        seen = f"the task {missing[0].id} was not handed out (tasks missing: {len(missing)})"
        if not asked_for(self.wait_s, [op.operation for op in empty]):
            return Symptom(seen, doubt=_why_undecided(tasks))
        if lost := self._unexplained(due, logs, len(unknown), empty[0].begin):
            return Symptom(seen, _finding(lost, empty))
        doubt = "claims of unknown outcome may have taken it; the operation `status` can tell"
        if len(due) < len(missing):
            doubt = f"it may take more than {self.wait_s:g} s to come back; say how long that may take, as redelivery_s"
        is_taken = (not self.expires or "retries" in self.features) and _is_plausible(history, tasks, missing, unknown)
        return Symptom(seen, doubt=doubt, signs=(Sign.TAKEN_TASK,) * is_taken)

    def _disconnected(self, history: History) -> set[str]:
        """Return the tasks whose worker closed its connection while no fault could hide that from the server."""
        quiet = QuietPeriods(history)
        closes = history.operations([DISCONNECT]) if self.returns_on_disconnect else ()
        return {each.invocation.key for each in closes if each.end_ns + SECOND_NS < quiet.until_ns(each.begin_ns)}

    def _is_owed(self, log: TaskLog, disconnected: set[str]) -> bool:
        assert log.task is not None
        if log.task.deadline_s is not None or log.unknown_claims or any(op.possible for op in log.ends):
            return False
        return not log.grants or (len(log.grants) == 1 and (self.expires or log.id in disconnected))

    def _is_prompt(self, logs: Sequence[TaskLog]) -> bool:
        """Return whether the wait is long enough for a second delivery. A reaper may run only once a minute."""
        again = [
            log.grants
            for log in logs
            if len(log.grants) > 1 and not any(op.possible and op.f != "complete" for op in log.ends)
        ]
        rounds = sorted(grants[1].end for grants in again)
        return self.features.redelivery_s is not None or any(
            (at := bisect_left(rounds, first.begin)) and second.end - rounds[at - 1] < self.wait_s * SECOND_NS / 2
            for first, second, *_ in again
        )

    def _unexplained(
        self, missing: list[TaskLog], logs: Sequence[TaskLog], unknown: int, idle_ns: int
    ) -> list[TaskLog]:
        """Return the tasks that were lost; or all missing ones, if there are too many for the unknown claims."""
        keeps_finished = any(_last_state(log) == "completed" for log in logs)
        telling = ("submitted", "gone") if keeps_finished else ("submitted",)
        needed = sum(2 if self.expires and not log.grants else 1 for log in missing)
        return [log for log in missing if _last_state(log, idle_ns) in telling] or (missing if needed > unknown else [])


def _ended_unclaimed(logs: Sequence[TaskLog], unknown: Sequence[TaskOp]) -> Finding | None:
    """Return a finding if more tasks have ended without a known claim than the unknown claims can have taken."""
    ended = [
        log
        for log in logs
        if _last_state(log) in _FINISHED and not (log.grants or log.unknown_claims)
        if log.task and log.task.deadline_s is None and not (log.task.capabilities or log.task.excluded)
    ]
    begins = sorted(op.begin for op in unknown)
    for count, log in enumerate(sorted(ended, key=lambda log: log.statuses[-1].end), 1):
        status = log.statuses[-1]
        if count > (claims := bisect_right(begins, status.end)):
            summary = (
                f"a status of task {log.id} ({status.span}) shows the state {_last_state(log)}, but no worker ever got "
                f"it (such tasks until then: {count}; claims of unknown outcome: {claims})"
            )
            return Finding("lost task", summary, events_of(*log.submits, status), log.id, wrong=status)
    return None


def _why_undecided(tasks: TaskHistory) -> str:
    """Return why workers were not told for long enough that there is no task."""
    last = tasks.open_claims[-EMPTY_IN_A_ROW:]
    if last and all(op.possible and not op.succeeded for op in last):
        return (
            f"the last claims had an unknown outcome ({last[0].events[-1].error or 'no answer'}). On an empty queue, a "
            "claim must answer `no` within half a second"
        )
    return "the run ended too soon to call it lost"


def _last_state(log: TaskLog, since_ns: int = 0) -> str:
    """Return what the last status showed: a state, or "gone". Empty if none was read since that time."""
    if not log.statuses or log.statuses[-1].begin <= max(since_ns, log.submits[0].end):
        return ""
    status = log.statuses[-1].status
    return status.state if status else "gone"


def _last_empty_claims(history: History, tasks: TaskHistory) -> list[TaskOp]:
    """Return the claims that found nothing after the faults, and after the last claim that may have got a task."""
    marks = [op for op in history.non_client_events if (op.process, op.f, op.type) == (RUN, FINAL, "invoke")]
    if not marks or marks[0].value.get("late") or not all(fault.verified for fault in history.faults):
        return []
    since_ns = max([marks[0].time, *(op.begin for op in tasks.open_claims if op.possible)])
    return [op for op in tasks.open_claims if op.found_none and op.begin > since_ns]


def _is_plausible(history: History, tasks: TaskHistory, missing: Sequence[TaskLog], unknown: Sequence[TaskOp]) -> bool:
    """Return whether each missing task has its own claim of unknown outcome from the time in which it waited."""
    quiet, left, emptied = QuietPeriods(history), [*unknown], []
    streak: list[TaskOp] = []
    for op in tasks.open_claims:
        streak = [*streak[1 - EMPTY_IN_A_ROW :], op] if op.found_none else [] if op.succeeded else streak
        if op.found_none and len(streak) == EMPTY_IN_A_ROW:
            emptied.append((streak[0].begin, op.end))
    for log in missing:
        submit, at = log.submits[0], bisect_left(emptied, (log.submits[0].end,))
        is_choosy = log.grants or (log.task and (log.task.capabilities or log.task.excluded))
        gone_ns = NEVER_COMPLETES if is_choosy or at == len(emptied) else emptied[at][1]
        for op in left:
            if op.begin <= gone_ns and submit.begin - IN_FLIGHT_NS <= max(op.begin, quiet.since_ns(op.events[-1].time)):
                left.remove(op)
                break
        else:
            return False
    return True


def _finding(lost: Sequence[TaskLog], empty: Sequence[TaskOp]) -> Finding:
    log = lost[0]
    what = f"was {log.grants[0].granted}, who never reported" if log.grants else f"was submitted {log.submits[0].span}"
    first, last = seconds(empty[0].begin, empty[-1].end)
    summary = (
        f"task {log.id} {what}, and no worker got it afterwards: {len(empty):,} claims from {first} to {last} found no "
        f"task (tasks missing: {len(lost)})"
    )
    return Finding(
        "lost task", summary, events_of(*log.submits, *log.grants, empty[0], empty[-1], *log.statuses[-1:]), log.id
    )
