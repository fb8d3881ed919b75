"""The ledger of tasks: what has become of each one, and whether the queue still owes it.

Clients keep a ledger during a run, so that the final phase knows for which tasks to wait. The checker of lost tasks
keeps another one from the history, by the same calls.

A queue is *fenced* if a former worker's report has no effect.

In a status, "submitted" means waiting, and "failed" usually means dead.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from kingslayer.api.facet_values import Task
from kingslayer.api.features import Features
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.history.op import EventType
from kingslayer.primitives import roles
from kingslayer.primitives import tasks as promises
from kingslayer.primitives.registry import resolve

GONE: Final = "gone"
"""The state of a task whose status says that there is no such task."""
UNFINISHED: Final = ("submitted", "claimed")
"""The states of a task that no completion has reached."""
LONGER_MAX_S: Final = 180.0
"""The end of a run waits for a claim that lasts at most this much longer than the usual ones."""


class Fate(StrEnum):
    """What has become of an acknowledged task. The value completes the sentence "12 tasks …"."""

    COMPLETED = "were completed"
    MAYBE_COMPLETED = "had a completion of unknown outcome"
    PAST_DEADLINE = "passed their deadline"
    USED_UP = "used up their retries"
    GIVEN_UP = "were given up by the service"
    DELIVERED_ONCE = "were delivered once, as promised"
    STILL_CLAIMED = "are still claimed"
    BACKING_OFF = "may be waiting for a retry"
    LOST_BY_DESIGN = "were lost or delayed, as `without` allows"
    OWED = "are missing"


@dataclass(slots=True)
class Attempt:
    """One claim of a task. Its times only serve to order the claims, so they may be of any clock."""

    worker: str
    asked: float
    granted: float
    may_have_failed: bool = False
    is_given_back: bool = False
    is_disconnected: bool = False


@dataclass(slots=True)
class LedgerEntry:
    """What clients know about one task.

    Attributes:
        state: that of the last status, unless the task has changed since.
        submitted_s: when its first submit was sent.
        timeout_s: the longest timeout that a request has asked for it.
    """

    attempts: list[Attempt] = field(default_factory=list)
    is_completed: bool = False
    has_late_completion: bool = False  # the queue has acknowledged that of a former worker
    may_be_completed: bool = False
    state: str = ""
    submitted_s: float | None = None
    timeout_s: float = 0.0

    @property
    def failures(self) -> tuple[bool, ...]:
        """For each claim, whether its worker may have reported a failure."""
        return tuple(attempt.may_have_failed for attempt in self.attempts)


class Ledger:
    """The tasks of one run. Note each operation when it ends.

    Args:
        expires: whether an abandoned claim ends soon enough for the run to wait.
        timeout_s: the usual timeout of a claim.

    Attributes:
        keeps_dead_tasks: whether a task that has used up its attempts must show as dead.
        now_s: when the newest request was sent.
    """

    def __init__(self, features: Features, *, expires: bool, timeout_s: float = math.inf) -> None:
        self.entries: dict[str, LedgerEntry] = defaultdict(LedgerEntry)
        self.promised = resolve("tasks", features)
        self.keeps_dead_tasks = promises.EXACT_RETRIES in self.promised and promises.STATUS in self.promised
        self.now_s = 0.0
        self._features = features
        can_choose_timeouts = expires and "timeouts" in self.promised.facts and not features.ttl_s
        self._usual_timeout_s = timeout_s if can_choose_timeouts else math.inf
        self._unknown_timeout_s: float | None = None  # the longest that a claim of unknown outcome has asked for
        self._expires = expires
        # A queue that hands out duplicates may still honour the first claim.
        has_one_worker = promises.EXCLUSION in self.promised and promises.FINAL_COMPLETION in self.promised
        self._fenced = [
            f for f in ("complete", "fail") if has_one_worker and self.promised.covers(promises.FENCED_REPORTS, f)
        ]

    def note_request(self, f: str, task: str | None, value: Any, outcome: EventType, sent_s: float) -> None:
        """Note when a request was sent, and which timeout it asked for. `task` is the task that it names or got."""
        self.now_s = max(self.now_s, sent_s)
        if outcome == "fail" or not isinstance(value, dict):
            return

        timeout_s = value.get("timeout_s") or 0.0
        if f == "submit":
            task = value["id"]
        elif f in roles.TASK_TAKES and outcome == "info":
            self._unknown_timeout_s = max(timeout_s, self._unknown_timeout_s or 0.0)
        if task is None:
            return

        entry = self.entries[task]
        entry.timeout_s = max(entry.timeout_s, timeout_s)
        if f == "submit":
            entry.submitted_s = sent_s if entry.submitted_s is None else min(entry.submitted_s, sent_s)

    def note_claim(self, task: str, attempt: Attempt) -> None:
        """Note that a worker has got a task."""
        entry = self.entries[task]
        entry.attempts.append(attempt)
        entry.state = ""

    def note_report(self, task: str, worker: str, f: str, outcome: EventType, *, is_repeat: bool = False) -> None:
        """Note a worker's `complete` or `fail`. A repeat is about a claim that the worker has ended before."""
        # On such a queue a claim ends once, so a repeat has no effect.
        if is_repeat and promises.SINGLE_END in self.promised:
            return
        entry = self.entries[task]
        attempt_of_worker = next((attempt for attempt in reversed(entry.attempts) if attempt.worker == worker), None)
        is_former_worker = attempt_of_worker is not None and any(
            attempt_of_worker.granted < attempt.asked for attempt in entry.attempts
        )
        # The outcome "fail" means that the request certainly had no effect, unlike the operation `fail`.
        if outcome == "fail":
            return
        if is_former_worker and f in self._fenced:
            entry.has_late_completion |= (f, outcome) == ("complete", "ok")
            return

        entry.state = ""
        if f == "complete":
            entry.may_be_completed = True
            if outcome == "ok" and not is_repeat:  # a queue may acknowledge a repeat, and ignore it
                entry.is_completed = True
        elif attempt_of_worker:
            attempt_of_worker.may_have_failed = True
            if outcome == "ok":
                attempt_of_worker.is_given_back = True

    def attempts_allowed(self, task: Task) -> float:
        """Return how often the queue must be willing to hand out a task."""
        allowed = self._features.attempts_max or math.inf
        if promises.EXACT_RETRIES in self.promised:
            return min(allowed, task.retries_max + 1)
        if "retries" in self.promised.facts:  # many queues count the first claim as one of these
            return min(allowed, max(1, task.retries_max))
        return allowed

    def attempts_left(self, task: Task) -> float:
        """Return how many of its attempts a task still has, by the answers that workers got."""
        entry = self.entries[task.id]
        used = len(entry.attempts)
        if "fail" not in self._fenced and used > 1:  # the failure of a former worker may have cost one more
            used += sum(entry.failures)
        return self.attempts_allowed(task) - used

    def longer_s(self, task: Task) -> float:
        """Return how much longer than the usual timeout a claim may still hold the task."""
        is_given_back = all(attempt.is_given_back for attempt in self.entries[task.id].attempts)
        # `_unknown_timeout_s` is None as long as no claim had an unknown outcome.
        return 0.0 if is_given_back and self._unknown_timeout_s is None else self._longer_if_claimed_s(task)

    def longest_wait_s(self, tasks: Iterable[Task]) -> float:
        """Return how much longer than usual it may take to get these tasks, even if further answers are lost."""
        waits_s = (self._longer_if_claimed_s(task) for task in tasks if not self.entries[task.id].is_completed)
        return min(LONGER_MAX_S, max(waits_s, default=0.0))

    def _longer_if_claimed_s(self, task: Task) -> float:
        """Return by how much the longest possible claim of the task exceeds the usual timeout."""
        # Some queues take the timeout from the task, and others from the claim or the heartbeat.
        timeout_s = max(task.timeout_s, self.entries[task.id].timeout_s, self._unknown_timeout_s or 0.0)
        return max(0.0, timeout_s - self._usual_timeout_s)

    def may_be_overdue(self, task: Task, by_s: float) -> bool:
        """Return whether a queue may have given up a task by some time, because of its deadline."""
        if task.deadline_s is None:
            return False
        submitted_s = self.entries[task.id].submitted_s
        if submitted_s is None:
            return True
        # A queue may drop a task that no worker is sure to finish in time.
        return submitted_s + task.deadline_s * (1 - CLOCKS_AGREE) <= by_s + task.timeout_s

    def fate(self, task: Task, by_s: float = math.inf) -> Fate:
        """Return what has become of an acknowledged task, if workers ask for it until `by_s`."""
        entry = self.entries[task.id]
        is_used_up = self.attempts_left(task) <= 0
        if entry.is_completed or entry.state == "completed":
            return Fate.COMPLETED
        if entry.may_be_completed and entry.state not in UNFINISHED:
            return Fate.MAYBE_COMPLETED
        if self.may_be_overdue(task, by_s):
            return Fate.PAST_DEADLINE
        if entry.state == "failed":
            if is_used_up:
                return Fate.USED_UP
            return Fate.OWED if self._must_be_retried(entry) else Fate.GIVEN_UP
        if not entry.attempts:
            return Fate.OWED

        fate = self._fate_after_claim(entry, is_used_up=is_used_up)
        is_open = not entry.attempts[-1].is_given_back and entry.state in ("", "claimed")
        outlasts_run = is_open and max(task.timeout_s, entry.timeout_s) - self._usual_timeout_s > LONGER_MAX_S
        return Fate.STILL_CLAIMED if fate is Fate.OWED and outlasts_run else fate

    def must_come_back(self, task: Task) -> bool:
        """Return whether claims must get a task, whatever a newer status would say.

        A task that is owed may only lack such a status: since the last one, its claim may have timed out, and left it
        dead or in a back-off.
        """
        entry = self.entries[task.id]
        may_have_ended = self.attempts_left(task) <= 0 or entry.may_be_completed
        return self.fate(task) is Fate.OWED and not (may_have_ended or self._may_back_off_for_long(entry))

    def _may_back_off_for_long(self, entry: LedgerEntry) -> bool:
        """Return whether a task is due for a retry, and an undeclared back-off may outlast the run."""
        return (len(entry.attempts) > 1 or any(entry.failures)) and self._features.redelivery_s is None

    def _fate_after_claim(self, entry: LedgerEntry, *, is_used_up: bool) -> Fate:
        """Return the fate of an unfinished task that was claimed. It is owed unless something explains its absence."""
        if promises.SINGLE_DELIVERY in self.promised:
            return Fate.DELIVERED_ONCE
        if is_used_up and not self.keeps_dead_tasks:
            return Fate.USED_UP

        # No back-off explains a task that has vanished, or that stays claimed.
        if entry.state == GONE or (entry.state == "claimed" and self._expires):
            return Fate.OWED
        # If the queue itself says that the task waits, it must hand it out, whatever the count of attempts.
        if is_used_up and entry.state != "submitted":
            return Fate.USED_UP

        last = entry.attempts[-1]
        must_have_ended = self._expires or last.is_given_back or last.is_disconnected
        if not must_have_ended:
            return Fate.STILL_CLAIMED
        return Fate.BACKING_OFF if self._may_back_off_for_long(entry) else Fate.OWED

    def _must_be_retried(self, entry: LedgerEntry) -> bool:
        """Return whether a task with the status "failed" must still come back, because it may only be backing off.

        The task need not come back if the queue keeps dead tasks, so that "failed" is final; if the queue declares no
        back-off, so that no wait is long enough; or if the queue never delivers twice.
        """
        if self.keeps_dead_tasks or self._features.redelivery_s is None or promises.SINGLE_DELIVERY in self.promised:
            return False
        # Three attempts are a common limit, and the failure of a former worker may have cost one.
        return len(entry.attempts) == 1 or (len(entry.attempts) == 2 and "fail" in self._fenced)
