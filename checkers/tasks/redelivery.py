"""The checker of lost tasks: at the end, each acknowledged task is finished, or dead for a known reason.

A description may declare `redelivery_s`, the longest back-off, and `attempts_max`, the queue's own limit on claims.

A claim whose answer was lost uses up one attempt. So that this cannot explain a loss, tasks ask for 1,000 retries, or
for 20, 10 or 3 if the service rejects more, and workers complete a task at its third claim. Only a queue with `status`
and `exact_retries` gets small limits throughout, because it shows its dead tasks.

If a claim with a longer timeout may still have the task, the queue must stay empty for that much longer after the last
heal. A run waits up to three minutes more for that. A deadline excuses a task unless it lies at least one timeout
beyond the end of the wait. In a run with clock faults, every deadline does.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

from kingslayer.api.facets import Task
from kingslayer.api.features import Features
from kingslayer.checkers.excuses import Symptom, SymptomKind
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.tasks.disappearance import Disappearances
from kingslayer.checkers.tasks.ledger import GONE, UNFINISHED, Attempt, Fate, Ledger
from kingslayer.checkers.tasks.lost import asked_for, can_explain, lost_task
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog, TaskOp
from kingslayer.checkers.tasks.unseen_claims import EMPTY_IN_A_ROW as EMPTY_IN_A_ROW
from kingslayer.checkers.tasks.unseen_claims import UnseenClaims
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history import checks
from kingslayer.history.effects import Effect
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import DISCONNECT, FINAL, RUN
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import tasks as promises
from kingslayer.promises.facts import AWAITED_S
from kingslayer.promises.row import Promise
from kingslayer.units import SECOND_NS

_FINISHED: Final = ("completed", "failed")
_LIMIT: Final = "if the queue drops a task after a few claims, say how many as attempts_max"


@dataclass(frozen=True)
class Redelivery:
    """Each acknowledged task is handed out, and again after each claim that did not finish it, while it has attempts.

    Detects: "lost task": the ledger says that a task is owed, and idle workers are told for `wait_s` after the faults
    that there is none. Or its status says that it has ended, although workers cannot have used up its attempts.

    Cannot detect: without `redelivery_s`, the loss of a task that failed or was claimed twice, since a back-off may be
    long; the verdict counts those. Any other missing task is unknown at best, unless the description declares that a
    claim of unknown outcome may end a task. A restart that loses the queue shows only if a task was owed at that
    moment. Workers keep a backlog for that, but nothing checks that each restart met one.

    Cost: O(n log n), and one pass over the claims of unknown outcome for each missing task.

    Why it is sound: it counts and waits as lost.py says. A claim of unknown outcome takes one attempt of one task. It
    keeps the task, unless its connection has closed, or its timeout is over and the queue was seen or declared to
    deliver again within the wait. A task whose status is "submitted" was not taken, and neither was one that has
    vanished from a queue which keeps finished tasks. One that is still "claimed" has outlived every claim. After a
    completion of unknown outcome, a task is owed only if a status from after the wait shows it as unfinished. The wait
    begins after the last heal or restart, which may begin each timeout again. A deadline counts from when the submit
    was sent, and may have passed at any time in a run with wrong clocks.

    Args:
        wait_s: how long idle workers ask, including the timeout of a claim.
        expires: whether an abandoned task must come back within that time.
        timeout_s: that timeout. A task that a longer claim may have is awaited for so much longer.
    """

    features: Features
    wait_s: float
    expires: bool
    timeout_s: float = math.inf
    name = "delivery"

    def new_ledger(self) -> Ledger:
        """Return an empty ledger for this queue."""
        return Ledger(self.features, expires=self.expires, timeout_s=self.timeout_s)

    def check(self, history: History) -> Verdict:
        """Report the first missing task of each promise.

        Raises:
            HistoryError: as for Claims.
        """
        audit = _Audit(self, history)
        logs = audit.acknowledged
        situations = {"delivered_tasks": sum(bool(log.grants) for log in logs)}
        other_checks = []
        if self.expires or promises.DISCONNECT in audit.ledger.promised:
            situations["redelivered_tasks"] = sum(len(log.grants) > 1 for log in logs)
        else:
            other_checks.append(checks.not_applicable("redelivery", "no claim is promised to end during the run"))

        fates = Counter(audit.fates.values())
        if fates[Fate.BACKING_OFF]:
            other_checks.append(checks.gap(self.name, audit.unchecked_retries()))
        if count := fates[Fate.STILL_CLAIMED]:
            why = f"abandoned claims did not have to end during the run (unfinished tasks: {count:,})"
            other_checks.append(checks.gap(self.name, why))

        totals = ", ".join(f"{count:,} {fate}" for fate, count in fates.most_common())
        proved = f"Of {len(logs):,} submitted tasks, {totals}." if logs else ""
        findings = [*filter(None, [audit.ended_early()]), *audit.losses()]
        # If the losses of one promise are known, the other missing tasks still need their explanation.
        reported = {finding.key for finding in findings}
        others_missing = [log for log in audit.missing if log.id not in reported]
        symptoms = [audit.symptom(others_missing)] if others_missing else []
        return judged(
            self.name,
            history,
            symptoms,
            situations,
            found=findings,
            others=other_checks,
            proved=proved,
            one_for_each=["promise"],
        )


class _News(NamedTuple):
    promise: Promise
    story: str
    remark: str


class _Audit:
    """The ledger of one history, and what may explain its missing tasks."""

    def __init__(self, checker: Redelivery, history: History) -> None:
        self._checker = checker
        self._history = history
        self._tasks = TaskHistory.of(history)
        self.ledger = checker.new_ledger()
        self.acknowledged = [log for log in self._tasks.logs.values() if log.acknowledgement]
        self._unknown = [op for op in self._tasks.open_claims if op.possible and not op.succeeded]
        self._unknown += [op for log in self.acknowledged for op in log.unknown_claims]

        self._closes = _closes(history) if promises.DISCONNECT in self.ledger.promised else {}
        for log in self.acknowledged:
            self._enter(log)
        self._enter_times()
        self._empty = _last_empty_claims(history, self._tasks)
        # With wrong clocks, any deadline may have passed.
        self._skew_s = math.inf if any(fault.has(Effect.SKEWS_CLOCKS) for fault in history.faults_and_restarts) else 0.0
        self._waited: dict[float, bool] = {}
        self.fates = {log.id: self._fate(log) for log in self.acknowledged}

        # Owed tasks whose status is "failed" count as given up, if there is a claim of unknown outcome for each.
        dead = [
            task
            for task, fate in self.fates.items()
            if fate is Fate.OWED and self.ledger.entries[task].state == "failed"
        ]
        if len(dead) <= len(self._unknown):
            self.fates |= dict.fromkeys(dead, Fate.GIVEN_UP)

        self._disappearances = Disappearances(history, self._tasks, checker.features.redelivery_s)
        freedoms = freedoms_of(history)
        for log in self.acknowledged if freedoms.contract.withdrawals else ():
            is_owed = self.fates[log.id] is Fate.OWED
            if is_owed and freedoms.allows(self._last_known_event(log).promise.name, self._disappearances.premise(log)):
                self.fates[log.id] = Fate.LOST_BY_DESIGN
        self.missing = [log for log in self.acknowledged if self.fates[log.id] is Fate.OWED]

    def _enter(self, log: TaskLog) -> None:
        """Tell the ledger about one task, as the clients did during the run.

        Reports about a replaced claim (`former`) must have no effect, and are left out. So is a status that overlaps
        the submit, because it may rightly find no task.
        """
        reports = [
            op
            for op in (*log.ends, *log.repeats)
            if op.f in ("complete", "fail") and op.request and not op.request.former
        ]
        for op in sorted([*log.grants, *reports, *log.statuses], key=lambda op: op.events[-1].index):
            if op.claim:
                attempt = Attempt(op.new_holder, op.begin, op.end, is_disconnected=self._is_disconnected(op))
                self.ledger.note_claim(log.id, attempt)
            elif op.request:
                self.ledger.note_report(
                    log.id, op.request.worker, op.f, op.operation.outcome, is_repeat=op.request.again
                )
            elif op.begin > _submit_of(log).end:  # only a status has neither a claim nor a request
                self.ledger.entries[log.id].state = op.status.state if op.status else GONE

    def _enter_times(self) -> None:
        """Tell the ledger the times of all requests."""
        for operation in self._history.operations():
            call = operation.invocation
            task = operation.answer.value["task"] if operation.answer and call.f == "claim" else call.key
            self.ledger.note_request(call.f, task, call.value, operation.outcome, call.time / SECOND_NS)

    def _wait_s(self, log: TaskLog) -> float:
        """Return for how long idle workers must ask for a task."""
        return self._checker.wait_s + self.ledger.longer_s(_task_of(log))

    def _has_waited(self, wait_s: float) -> bool:
        """Return whether the claims at the end of the run found no task for `wait_s`."""
        if wait_s not in self._waited:
            self._waited[wait_s] = asked_for(wait_s, [op.operation for op in self._empty])
        return self._waited[wait_s]

    def _fate(self, log: TaskLog) -> Fate:
        """Return what has become of a task by the end of the workers' wait, even if the run ended earlier.

        Workers do not wait for a task whose deadline would pass during that wait.
        """
        wait_s = self._wait_s(log)
        if self._has_waited(wait_s):
            by_s = max(self.ledger.now_s, self._empty[-1].end / SECOND_NS)
        else:
            by_s = self.ledger.now_s + wait_s
        fate = self.ledger.fate(_task_of(log), by_s + self._skew_s)

        # A completion of unknown outcome may take effect after a status. Only one from after the wait rules that out.
        if fate is Fate.OWED and self.ledger.entries[log.id].may_be_completed:
            overdue_ns = self._empty[0].begin + int(wait_s * SECOND_NS) if self._empty else NEVER_COMPLETES
            return fate if _last_state(log, overdue_ns) in UNFINISHED else Fate.MAYBE_COMPLETED
        return fate

    def _is_disconnected(self, claim: TaskOp) -> bool:
        """Return whether a claim's client has closed its connection since, on a queue where that ends the claim."""
        last_close_row = self._closes.get(claim.operation.who, -1)
        return last_close_row >= claim.operation.row

    def unchecked_retries(self) -> str:
        """Return which tasks did not have to come back, because the description declares no back-off."""
        entries = [self.ledger.entries[task] for task, fate in self.fates.items() if fate is Fate.BACKING_OFF]
        causes = Counter("a failure" if entry.failures[-1] else "the timeout of a second claim" for entry in entries)
        counts = ", ".join(f"{count:,} after {cause}" for cause, count in sorted(causes.items()))
        return f"retries were not checked (unfinished tasks: {counts}); give the longest back-off as redelivery_s"

    def losses(self) -> list[Finding]:
        """Return an anomaly for each lost task. A promise is accused only if its own missing tasks prove a loss."""
        due = [log for log in self.missing if self._is_due(log)]
        by_promise = defaultdict(list)
        for log in due:
            by_promise[self._last_known_event(log).promise].append(log)

        findings = []
        for lost in map(self._lost_among, by_promise.values()):
            findings += [self._finding(log, len(lost)) for log in lost]
        if not findings:  # the claims of unknown outcome may suffice for each promise, but not for all together
            lost = self._lost_among(due)
            findings = [self._finding(log, len(lost)) for log in lost[:1]]
        return findings

    def _lost_among(self, due: Sequence[TaskLog]) -> list[TaskLog]:
        """Return the lost tasks among `due`.

        If a status proves the loss of some tasks, return only those. Otherwise all tasks are lost, unless claims of
        unknown outcome explain their absence.
        """
        if lost_by_status := [log for log in due if self._status_shows_loss(log, self._empty[0].begin)]:
            return lost_by_status
        claims_needed = map(self._unknown_claims_needed, due)
        if can_explain(
            claims_needed,
            expiring=len(self._unknown) - self._lasting,
            lasting=self._lasting,
        ):
            return []
        # A task that needs no such claim may have been given up. The task that is hardest to explain comes first.
        return sorted(filter(self._unknown_claims_needed, due), key=self._unknown_claims_needed, reverse=True)

    @cached_property
    def _lasting(self) -> int:
        """The number of claims of unknown outcome that may still have a task."""
        return sum(map(self._may_last, self._unknown))

    def symptom(self, missing: Sequence[TaskLog]) -> Symptom:
        """Return why some missing tasks prove nothing, and what the description must state for a decision."""
        seen = f"the task {missing[0].id} was not handed out (tasks missing: {len(missing)})"
        if not self._has_waited(self._checker.wait_s):
            return Symptom(seen, doubt=_why_undecided(self._tasks))

        longest_s = max(map(self._wait_s, missing))
        if not self._has_waited(longest_s):
            return Symptom(seen, doubt=f"a long claim may still have it, and workers did not ask for {longest_s:g} s")
        if not all(map(self._is_due, missing)):
            wait_s = self._checker.wait_s
            return Symptom(seen, doubt=f"it may take more than {wait_s:g} s to come back; say how long as redelivery_s")
        if not all(map(self._unknown_claims_needed, missing)):
            return Symptom(seen, doubt=f"the queue may have given it up; {_LIMIT}")
        # This kind lets the symptom be excused, because the description admits such losses.
        kinds = (SymptomKind.TAKEN_TASK,) if self._is_declared_loss(missing) else ()
        hint = _LIMIT
        if self._lasting:
            hint = "give the timeout of claims as ttl_s, and keep it at a few seconds"
        elif self._checker.features.attempts_max:
            hint = "but too few of them came at the right times, so it is probably lost. A `status` request would tell"
        return Symptom(seen, doubt=f"claims of unknown outcome may have taken it; {hint}", kinds=kinds)

    def _is_due(self, log: TaskLog) -> bool:
        """Return whether the wait at the end was long enough for a task.

        A task that was never claimed, or that has vanished, waits for no reaper. Other tasks need a prompt reaper.
        """
        if not self._has_waited(self._wait_s(log)):
            return False
        entry = self.ledger.entries[log.id]
        return not entry.attempts or entry.state == GONE or self._redelivers_promptly

    def _may_last(self, claim: TaskOp) -> bool:
        """Return whether a claim of unknown outcome may still have its task at the end of the run."""
        return not (self._redelivers_promptly and (self._checker.expires or self._is_disconnected(claim)))

    @cached_property
    def _redelivers_promptly(self) -> bool:
        """Whether abandoned tasks come back within the wait. A reaper may run only once a minute."""
        if self._checker.features.redelivery_s is not None:
            return True
        # Without a declared bound, measure it on the tasks that came back by a timeout alone. The period must be under
        # half of the wait, so that the wait spans more than one round.
        redelivered = [
            log.grants
            for log in self.acknowledged
            if len(log.grants) > 1 and not any(op.possible and op.f != "complete" for op in log.ends)
        ]
        redeliveries_ns = sorted(grants[1].end for grants in redelivered)
        for first, second, *_ in redelivered:
            # One quick redelivery may be luck. So measure from another task's redelivery before this task's first
            # claim: that time spans a whole period of the reaper.
            earlier_count = bisect_left(redeliveries_ns, first.begin)
            if earlier_count and second.end - redeliveries_ns[earlier_count - 1] < self._checker.wait_s * SECOND_NS / 2:
                return True
        return False

    def _status_shows_loss(self, log: TaskLog, idle_since_ns: int) -> bool:
        """Return whether the last status of a missing task proves that the queue has lost it.

        A missing task need not be lost: a claim of unknown outcome may have taken it. Three statuses rule that out. The
        task still waits, although claims find nothing. Or it is still claimed after every claim must have expired. Or
        the queue no longer knows the task, although it would have kept it.
        """
        state = _last_state(log, idle_since_ns)
        if state == GONE:
            # The queue may have deleted a task that it gave up, unless it keeps dead tasks. But a task without a report
            # or a second claim is not taken to be given up.
            is_untried = not log.ends and len(log.grants) < 2
            return self.ledger.keeps_dead_tasks or (is_untried and self._keeps_completed_tasks)
        overdue_ns = idle_since_ns + int(self._wait_s(log) * SECOND_NS)
        stays_claimed = (
            _last_state(log, overdue_ns) == "claimed" and self._checker.expires and self._redelivers_promptly
        )
        # A task that waits was not taken. One that is still claimed after the whole wait has outlived any claim.
        return state == "submitted" or stays_claimed

    @cached_property
    def _keeps_completed_tasks(self) -> bool:
        """Whether the queue was seen to keep a finished task. Then "no such task" does not mean that one is done."""
        return any(_last_state(log) == "completed" for log in self.acknowledged)

    def _unknown_claims_needed(self, log: TaskLog) -> float:
        """Return how many claims of unknown outcome, each of which has ended, explain that a task is missing."""
        entry = self.ledger.entries[log.id]
        attempts_left = max(1, self.ledger.attempts_left(_task_of(log)))
        if self._has_long_back_off:  # two claims in all send a task into a back-off that outlasts the run
            return min(attempts_left, max(1, 2 - len(entry.attempts)))
        is_limit_known = self._checker.features.attempts_max or promises.EXACT_RETRIES in self.ledger.promised
        if is_limit_known or not entry.attempts:
            return attempts_left
        # The queue may have a limit of its own. So ask for `attempts_max`, and do not accuse the queue.
        if entry.state == "failed" and attempts_left == math.inf:
            return 0
        may_be_at_limit = (
            len(entry.attempts) > 1 and attempts_left == math.inf and entry.failures not in self._survived_failures
        )
        return 0 if may_be_at_limit else 1

    @cached_property
    def _has_long_back_off(self) -> bool:
        """Whether some task has not come back after two or more abandoned claims.

        Two claims of unknown outcome may then send another task into an equally long back-off.
        """
        backing_off = (self.ledger.entries[task] for task, fate in self.fates.items() if fate is Fate.BACKING_OFF)
        # A task is BACKING_OFF only after a reported failure or a second claim. So if no worker reported a failure, the
        # task was abandoned at least twice.
        return any(not any(entry.failures) for entry in backing_off)

    @cached_property
    def _survived_failures(self) -> set[tuple[bool, ...]]:
        """The sequences of failures and timeouts after which some task was handed out again."""
        sequences = [entry.failures for entry in self.ledger.entries.values()]
        return {failures[:length] for failures in sequences for length in range(len(failures))}

    def _is_declared_loss(self, missing: Sequence[TaskLog]) -> bool:
        """Return whether claims of unknown outcome may have ended these tasks in a way that the description allows."""
        features = self._checker.features
        # One unseen claim removes a task if the queue never delivers twice, or if claims outlast any wait of a run.
        one_suffices = features.is_at_most_once or "never" in features.endings or (features.ttl_s or 0) > AWAITED_S
        if not one_suffices and features.attempts_max is None:
            return False
        unseen = UnseenClaims(self._history, self._tasks, self._unknown, self._checker.wait_s)
        return all(unseen.use_up(log, 1 if one_suffices else int(self._unknown_claims_needed(log))) for log in missing)

    def ended_early(self) -> Finding | None:
        """Return a finding if finished tasks were claimed too few times, even counting claims of unknown outcome."""
        unknown_begins = sorted(op.begin for op in self._tasks.open_claims if op.possible and not op.succeeded)
        ended = [log for log in self.acknowledged if _last_state(log) in _FINISHED and not log.unknown_claims]
        missing_claim_count = 0
        for log in sorted(ended, key=lambda log: log.statuses[-1].end):
            task = log.task
            # A queue may end such a task without a claim, because no worker fits.
            if task is None or task.capabilities or task.excluded:
                continue
            status = log.statuses[-1]
            # A queue may also give up a task whose deadline has passed, or would pass during its back-off.
            by_s = math.inf if log.grants else status.end / SECOND_NS + self._checker.wait_s
            if self.ledger.may_be_overdue(task, by_s + self._skew_s):
                continue

            required = self._claims_before_the_end(log)
            missing_claim_count += max(0, required - len(log.grants))
            unknown_count = bisect_right(unknown_begins, status.end)
            if missing_claim_count > unknown_count:
                got = f"workers got it {len(log.grants)} of {required} times" if log.grants else "no worker ever got it"
                summary = (
                    f"a status of task {log.id} ({status.span}) shows the state {_last_state(log)}, but {got} (claims "
                    f"that such tasks lack: {missing_claim_count}; claims of unknown outcome: {unknown_count})"
                )
                events = events_of(*log.submits, *log.grants, status)
                promise = promises.EXACT_RETRIES if log.grants else None
                return Finding("lost task", summary, events, log.id, wrong=status, promise=promise)
        return None

    def _claims_before_the_end(self, log: TaskLog) -> int:
        """Return how often a finished task must have been claimed: once, or, for a dead task, once per attempt.

        Attempts count only if the queue counts them exactly, and a former worker's failure uses up none.
        """
        promised = self.ledger.promised
        if _last_state(log) == "failed" and promises.EXACT_RETRIES in promised and promises.FENCED_REPORTS in promised:
            return int(self.ledger.attempts_allowed(_task_of(log)))
        return 1

    def _last_known_event(self, log: TaskLog) -> _News:
        """Return what last happened to a missing task, which tells the promise that its loss breaks."""
        entry = self.ledger.entries[log.id]
        remark = ""
        if not entry.attempts:
            story = f"was submitted {_submit_of(log).span}"
            promise = promises.DELIVERY
            if self._unknown and not self._checker.features.attempts_max and not entry.state:
                remark = ". If the queue drops a task after a few claims, say how many as attempts_max"
        elif entry.attempts[-1].may_have_failed:
            story = f"was {log.grants[-1].granted}, who reported a failure"
            promise = promises.RETRY
            remark = ". `redelivery_s` must also cover the back-off after a failure"
        else:
            report = "whose completion had an unknown outcome" if entry.may_be_completed else "who never reported"
            story = f"was {log.grants[-1].granted}, {report}"
            promise = promises.DISCONNECT if entry.attempts[-1].is_disconnected else promises.REDELIVERY
        if self.ledger.attempts_left(_task_of(log)) <= 0:
            promise = promises.EXACT_RETRIES
            remark = ". After its last attempt, its status had to say that it is dead"
        if entry.has_late_completion:
            promise = promises.FENCED_REPORTS
            remark = ". The queue had acknowledged the completion of a former worker, which must change nothing"
        if entry.state:
            story += f", is {entry.state} by its status"
        return _News(log.promise_of_id or promise, story, remark)

    def _finding(self, log: TaskLog, missing_count: int) -> Finding:
        news = self._last_known_event(log)
        reports = [op for op in log.ends if op.possible]
        evidence = [op.operation for op in (*log.submits, *log.grants, *reports, *log.statuses[-1:])]
        finding = lost_task(
            log.id, news.story, evidence, [op.operation for op in self._empty], missing_count, news.remark
        )
        return finding._replace(promise=news.promise, premise=self._disappearances.premise(log))


def _submit_of(log: TaskLog) -> TaskOp:
    """Return the submit that has made a task an acknowledged one."""
    assert log.acknowledgement is not None
    return log.acknowledgement


def _task_of(log: TaskLog) -> Task:
    """Return an acknowledged task as it was first submitted."""
    task = log.submits[0].task
    assert task is not None
    return task


def _closes(history: History) -> dict[str, int]:
    """Return, by client, the row of the last operation with which it closed its connection.

    The harness closes a client after an unknown outcome. A fault of the clients' links may hide that from the server.
    """
    cuts = [fault for fault in history.faults_and_restarts if fault.kind == "access"]
    closes = {}
    for operation in history.operations():
        if operation.invocation.f != DISCONNECT and operation.outcome != "info":
            continue
        closed_ns = operation.events[-1].time + SECOND_NS  # the close follows the operation, and has no event
        if not any(cut.inject_ns <= closed_ns and operation.begin_ns <= (cut.end_ns or closed_ns) for cut in cuts):
            closes[operation.who] = operation.row
    return closes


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
    if not log.statuses or log.statuses[-1].begin <= max(since_ns, _submit_of(log).end):
        return ""
    status = log.statuses[-1].status
    return status.state if status else GONE


def _last_empty_claims(history: History, tasks: TaskHistory) -> list[TaskOp]:
    """Return the claims that found nothing after the faults, and after the last claim that may have got a task."""
    marks = [op for op in history.non_client_events if (op.process, op.f, op.type) == (RUN, FINAL, "invoke")]
    # The mark begins the run's final phase, and lists as "late" the nodes that did not serve by then. Empty claims
    # prove nothing unless the cluster was healthy.
    if not marks or marks[0].value.get("late") or not all(fault.verified for fault in history.faults):
        return []
    since_ns = max([marks[0].time, history.last_restart_ns, *(op.begin for op in tasks.open_claims if op.possible)])
    return [op for op in tasks.open_claims if op.found_none and op.begin > since_ns]
