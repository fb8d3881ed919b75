"""The checker of lost tasks: at the end, each acknowledged task is finished, or dead for a known reason."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.api.facets import Task
from kingslayer.api.features import EXACT_RETRIES, Features
from kingslayer.checkers.excuses import Sign, Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.lifetimes import SECOND_NS, QuietPeriods
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.tasks.lost import asked_for, can_explain, lost_task
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog, TaskOp
from kingslayer.history import checks
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import DISCONNECT, FINAL, RUN, TIMED_OUT
from kingslayer.history.verdict import Verdict

_FINISHED: Final = ("completed", "failed")
_UNCHECKED: Final = "are unfinished"
EMPTY_IN_A_ROW: Final = 3
"""After this many claims in a row have found nothing, the queue is probably empty. One claim may just lose a race."""
IN_FLIGHT_NS: Final = 10 * SECOND_NS
"""A request of unknown outcome has probably arrived this long after the fault that delayed it."""


@dataclass(frozen=True)
class Redelivery:
    """Each acknowledged task is handed out, and again after each claim that did not finish it, up to its `deliveries`.

    Detects: "lost task": a task is owed, and idle workers are told for `wait_s` after the faults that there is none.
    Or its status says that it has ended, although it has no constraint and workers cannot have used up its claims.

    Cannot detect: without `redelivery_s`, the loss of a task that failed or was claimed twice, since retries may be
    delayed for long; the verdict counts those. A loss that claims of unknown outcome explain is excused if such a claim
    ends a task by design, and unknown if not.

    Cost: O(n log n), and one pass over the claims of unknown outcome for each missing task.

    Why it is sound: it counts and waits as lost.py says. A claim of unknown outcome takes one delivery of one task,
    for one timeout. A task whose status is "submitted" was not taken, and neither was one that has vanished from a
    queue which keeps finished tasks. One that is still "claimed" has outlived every claim. A further delivery is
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

    @property
    def retries_failures(self) -> bool:
        """Whether the features are enough to tell if a failed task must be delivered again, and when."""
        features = self.features
        can_tell = "retries" in features or "status" in features
        return can_tell and features.redelivery_s is not None and not features.is_at_most_once

    def deliveries(self, task: Task) -> int:
        """Return how often a task that comes back must be handed out. `retries_max` may count the first claim, too."""
        features = self.features
        allowed = max(1, task.retries_max + features.keeps(EXACT_RETRIES)) if "retries" in features else 2
        return allowed if features.redelivery_s is not None else min(allowed, 2)

    def must_not_stay_claimed(self, task: Task, claims: int) -> bool:
        """Return whether a status must show that a claim has ended. Some queues never look at a last attempt again."""
        features = self.features
        may_be_last = "retries" in features and claims >= task.retries_max and not features.keeps(EXACT_RETRIES)
        return self.expires and "status" in features and not may_be_last

    def check(self, history: History) -> Verdict:
        """Report the first missing task.

        Raises:
            HistoryError: as for Claims.
        """
        tasks = TaskHistory(history)
        logs = [log for log in tasks.logs.values() if log.task and log.submits[0].succeeded]
        unknown = [op for op in tasks.open_claims if op.possible and not op.succeeded]
        if finding := self._ended_early(logs, unknown):
            return verdict_of(self.name, [finding])
        disconnected = self._disconnected(history)
        missing = [log for log in logs if self._is_owed(log, disconnected) and _last_state(log) not in _FINISHED]
        situations = {"delivered_tasks": sum(bool(log.grants) for log in logs)}
        others = [checks.not_applicable("redelivery", "no claim is promised to end during the run")]
        if self.expires or disconnected:
            situations["redelivered_tasks"], others = sum(len(log.grants) > 1 for log in logs), []
        symptoms = [self._symptom(history, tasks, logs, missing, unknown)] if missing else []
        fates = Counter(map(self._fate, logs))
        totals = ", ".join(f"{count:,} {fate}" for fate, count in fates.most_common())
        proved = f"Of {len(logs):,} submitted tasks, {totals}." if logs else ""
        if count := fates[_UNCHECKED]:
            why = f"{count:,} unfinished task{'s' * (count > 1)} need not have come back during the run"
            others.append(
                checks.gap(self.name, why + "; with redelivery_s, more of them must" * (not self.features.redelivery_s))
            )
        return judged(self.name, history, symptoms, situations, others=others, proved=proved)

    def _fate(self, log: TaskLog) -> str:
        assert log.task is not None
        if log.completion or _last_state(log) == "completed":
            return "were completed"
        if any(op.possible and op.f == "complete" for op in log.ends):
            return "had a completion of unknown outcome"
        if log.task.deadline_s is not None:
            return "passed their deadline"
        if "retries" in self.features and len(log.grants) > log.task.retries_max and _last_state(log) != "claimed":
            return "used up their retries"
        if _last_state(log) == "failed":
            return "were given up by the service"
        return "were delivered once, as promised" if self.features.is_at_most_once and log.grants else _UNCHECKED

    def _symptom(
        self, history: History, tasks: TaskHistory, logs: list[TaskLog], missing: list[TaskLog], unknown: list[TaskOp]
    ) -> Symptom:
        empty = _last_empty_claims(history, tasks)
        is_prompt = self._is_prompt(logs)
        due = missing if is_prompt else [log for log in missing if not log.grants]
        seen = f"the task {missing[0].id} was not handed out (tasks missing: {len(missing)})"
        if not asked_for(self.wait_s, [op.operation for op in empty]):
            return Symptom(seen, doubt=_why_undecided(tasks))
        if lost := self._unexplained(due, logs, len(unknown), empty, is_prompt=is_prompt):
            return Symptom(seen, _finding(lost, empty))
        doubt = "claims of unknown outcome may have taken it; the operation `status` can tell"
        if len(due) < len(missing):
            doubt = f"it may take more than {self.wait_s:g} s to come back; say how long that may take, as redelivery_s"
        used_up = [log for log in missing for _ in range(self._needed(log))]
        is_taken = (not self.expires or "retries" in self.features) and _is_plausible(history, tasks, used_up, unknown)
        return Symptom(seen, doubt=doubt, signs=(Sign.TAKEN_TASK,) * is_taken)

    def _disconnected(self, history: History) -> set[str]:
        """Return the tasks whose worker closed its connection while no fault could hide that from the server."""
        quiet = QuietPeriods(history)
        closes = history.operations([DISCONNECT]) if self.returns_on_disconnect else ()
        return {each.invocation.key for each in closes if each.end_ns + SECOND_NS < quiet.until_ns(each.begin_ns)}

    def _is_owed(self, log: TaskLog, disconnected: set[str]) -> bool:
        assert log.task is not None
        ends = [op for op in log.ends if op.possible]
        if log.task.deadline_s is not None or log.unknown_claims or any(op.f != "fail" for op in ends):
            return False
        if _last_state(log) == "claimed" and self.must_not_stay_claimed(log.task, len(log.grants)):
            return True
        comes_back = self.expires or (log.id in disconnected and len(log.grants) == 1)
        if ends:
            is_given_back = any(op.succeeded and op.begin >= max(each.end for each in log.grants) for op in ends)
            is_retried = "retries" in self.features or _last_state(log) == "submitted"
            comes_back = (comes_back or is_given_back) and is_retried and self.retries_failures
        return not log.grants or (comes_back and self._left(log) > 0)

    def _left(self, log: TaskLog) -> int:
        """Return how many deliveries a task still has. Without `owner_check`, a stale failure may have cost one."""
        assert log.task is not None
        failures = sum(op.possible and op.f == "fail" for op in log.ends)
        stale = 0 if "owner_check" in self.features or len(log.grants) < 2 else failures
        return self.deliveries(log.task) - len(log.grants) - stale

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
        self, missing: list[TaskLog], logs: Sequence[TaskLog], unknown: int, empty: Sequence[TaskOp], *, is_prompt: bool
    ) -> list[TaskLog]:
        """Return the tasks that were lost; or all missing ones, if there are too many for the unknown claims."""
        keeps_finished = any(_last_state(log) == "completed" for log in logs)
        overdue_ns = empty[0].begin + int(self.wait_s * SECOND_NS)
        shown = [
            log
            for log in missing
            if _last_state(log, empty[0].begin) in ("submitted", *["gone"] * (keeps_finished and not log.ends))
            or (_last_state(log, overdue_ns) == "claimed" and self.expires and is_prompt)
        ]
        return shown or ([] if can_explain(map(self._needed, missing), expiring=unknown, lasting=0) else missing)

    def _needed(self, log: TaskLog) -> int:
        """Return how many claims of unknown outcome explain that a task is missing."""
        return max(1, self._left(log)) if self.expires else 1

    def _ended_early(self, logs: Sequence[TaskLog], unknown: Sequence[TaskOp]) -> Finding | None:
        """Return a finding if tasks have ended that lack more claims than those of unknown outcome can make up for."""
        begins, count = sorted(op.begin for op in unknown), 0
        is_counted = self.features.keeps(EXACT_RETRIES, "owner_check")
        ended = (log for log in logs if _last_state(log) in _FINISHED and not log.unknown_claims)
        for log in sorted(ended, key=lambda log: log.statuses[-1].end):
            task, status, lacking = log.task, log.statuses[-1], int(not log.grants)
            if task is None or task.deadline_s is not None or task.capabilities or task.excluded:
                continue
            if _last_state(log) == "failed" and is_counted:
                lacking = max(0, task.retries_max + 1 - len(log.grants))
            if (count := count + lacking) > (claims := bisect_right(begins, status.end)):
                got = f"workers got it {len(log.grants)} of {task.retries_max + 1} times" if log.grants else ""
                summary = (
                    f"a status of task {log.id} ({status.span}) shows the state {_last_state(log)}, but "
                    f"{got or 'no worker ever got it'} (claims that such tasks lack: {count}; claims of unknown "
                    f"outcome: {claims})"
                )
                return Finding("lost task", summary, events_of(*log.submits, *log.grants, status), log.id, wrong=status)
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
    """Return whether each entry of `missing` has its own claim of unknown outcome from the time in which it waited."""
    quiet, left, emptied = QuietPeriods(history), _on_serving_nodes(tasks, unknown), []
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


def _on_serving_nodes(tasks: TaskHistory, unknown: Sequence[TaskOp]) -> list[TaskOp]:
    """Leave out the errors of nodes that answered no claim within a second of them, such as a follower's status 503."""
    answered: dict[str | None, list[int]] = defaultdict(list)
    for op in (op for op in tasks.open_claims if op.succeeded or op.found_none):
        answered[op.events[0].node].append(op.begin)

    def has_served(op: TaskOp) -> bool:
        times = answered[op.events[0].node]
        return bisect_left(times, op.begin - SECOND_NS) < bisect_right(times, op.events[-1].time + SECOND_NS)

    return [op for op in unknown if op.events[-1].error in (None, TIMED_OUT) or has_served(op)]


def _finding(lost: Sequence[TaskLog], empty: Sequence[TaskOp]) -> Finding:
    log = lost[0]
    failures = [op for op in log.ends if op.possible]
    what = f"was submitted {log.submits[0].span}"
    if log.grants:
        has_failed = failures and failures[-1].begin >= log.grants[-1].end
        what = f"was {log.grants[-1].granted}, who {'reported a failure' if has_failed else 'never reported'}"
    what += f", is {_last_state(log)} by its status" * (_last_state(log) in ("submitted", "claimed"))
    remark = ". `redelivery_s` must also cover the back-off after a failure" * bool(failures)
    evidence = (op.operation for op in (*log.submits, *log.grants, *failures, *log.statuses[-1:]))
    return lost_task(log.id, what, evidence, [op.operation for op in empty], len(lost), remark)
