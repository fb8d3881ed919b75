"""Bugs of the tasks in memory."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from random import Random
from typing import Any, Final
from zlib import crc32

from kingslayer.clusters.systems.memory.machine import MemoryMachine, Query
from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome, outcome
from kingslayer.coordinator.machine.tasks import COMPLETED, SUBMITTED, StoredTask, TaskTable

MISHAP: Final = 0.02
"""How often something goes wrong under the bugs that happen sometimes."""


class EagerTimeouts(MemoryMachine):
    """Claims end after half of their timeout."""

    def _give(self, task: StoredTask, worker: str) -> RequestOutcome:
        result = super()._give(task, worker)
        task.end -= task.wanted["timeout"] // 2
        return result


class EndlessClaims(MemoryMachine):
    """A claim never ends by itself, so the tasks of a dead worker are never finished."""

    def _submit(self, name: str, wanted: Mapping[str, Any], last: int | None) -> RequestOutcome:
        endless_timeout = 1 << 62
        return super()._submit(name, {**wanted, "timeout": endless_timeout}, last)


class DoubleClaims(MemoryMachine):
    """Sometimes a task is claimed although another worker holds it."""

    def _claim(self, worker: str, capabilities: Sequence[str], name: str | None, now: int) -> RequestOutcome:
        is_open_claim = name is None
        candidates = self.tasks.open() if is_open_claim else ()
        for task in candidates:
            if task.is_held(self.time) and task.fits(worker, capabilities) and self.sometimes(MISHAP):
                return self._give(task, worker)
        return super()._claim(worker, capabilities, name, now)


class ReusedEpochs(MemoryMachine):
    """When a task is claimed again after a failure, it gets the epoch of the last claim."""

    def _give(self, task: StoredTask, worker: str) -> RequestOutcome:
        was_given_back = task.state == SUBMITTED and task.epoch > 0
        if was_given_back:
            task.epoch -= 1  # the base class increments it again
        return super()._give(task, worker)


class StaleCompletions(MemoryMachine):
    """A worker can complete a task that another worker holds by now."""

    def _finish(self, name: str, epoch: int, result: Any) -> RequestOutcome:
        task = self.tasks.all.get(name)
        return super()._finish(name, task.epoch if task else epoch, result)


class SecondCompletions(MemoryMachine):
    """A late worker can complete a task that is completed already."""

    def _finish(self, name: str, epoch: int, result: Any) -> RequestOutcome:
        task = self.tasks.all.get(name)
        if task is None or task.state != COMPLETED:
            return super()._finish(name, epoch, result)
        task.result = result
        return outcome(DONE)


class LostTasks(MemoryMachine):
    """Sometimes an acknowledged task is lost."""

    def _submit(self, name: str, wanted: Mapping[str, Any], last: int | None) -> RequestOutcome:
        return outcome(DONE) if self.sometimes(MISHAP) else super()._submit(name, wanted, last)


class LostCompletions(MemoryMachine):
    """Sometimes an acknowledged completion is lost, and the task is claimed again."""

    def _finish(self, name: str, epoch: int, result: Any) -> RequestOutcome:
        is_lost = self.sometimes(MISHAP) and self.tasks.held(name, epoch, self.time)
        return outcome(DONE) if is_lost else super()._finish(name, epoch, result)


class _Overlooking(TaskTable):
    def open(self) -> Iterable[StoredTask]:
        """Return the open tasks, except the one in twenty whose id has a checksum that is divisible by 20."""
        return (task for task in super().open() if crc32(task.id.encode()) % 20)


class OverlookedTasks(MemoryMachine):
    """One task in twenty is never given to workers that ask for the next one."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.tasks = _Overlooking()


class EndlessRetries(MemoryMachine):
    """A failed task is always retried, however often it has failed."""

    def _fail(self, name: str, epoch: int) -> RequestOutcome:
        if task := self.tasks.held(name, epoch, self.time):
            task.claims = 0
        return super()._fail(name, epoch)


class AnyWorker(MemoryMachine):
    """A worker gets tasks for which it lacks the capabilities."""

    def _submit(self, name: str, wanted: Mapping[str, Any], last: int | None) -> RequestOutcome:
        return super()._submit(name, {**wanted, "capabilities": []}, last)


class ExcludedThieves(MemoryMachine):
    """A worker can steal a task, or be offered one, from which it is excluded."""

    def _pass(self, name: str, epoch: int, worker: str, capabilities: Sequence[str] | None) -> RequestOutcome:
        task = self.tasks.held(name, epoch, self.time)
        return self._give(task, worker) if task else super()._pass(name, epoch, worker, capabilities)


class StaleSteals(MemoryMachine):
    """A worker can steal a task by naming an old claim."""

    def _pass(self, name: str, epoch: int, worker: str, capabilities: Sequence[str] | None) -> RequestOutcome:
        if capabilities is not None and name in self.tasks.all:  # an offer names no capabilities
            epoch = self.tasks.all[name].epoch
        return super()._pass(name, epoch, worker, capabilities)


class NoDeadlines(MemoryMachine):
    """Tasks can be claimed after their deadline."""

    def _submit(self, name: str, wanted: Mapping[str, Any], last: int | None) -> RequestOutcome:
        no_deadline = None
        return super()._submit(name, wanted, no_deadline)


class FirstComeFirstServed(MemoryMachine):
    """The oldest task is claimed first, whatever its priority."""

    def _submit(self, name: str, wanted: Mapping[str, Any], last: int | None) -> RequestOutcome:
        return super()._submit(name, {**wanted, "priority": 0, "preferred": [], "affinity": None}, last)


class OldStatus(MemoryMachine):
    """Followers return the status that a task had when they were last asked."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._told: dict[tuple[str, str], RequestOutcome] = {}

    def answer(self, target: str, query: Query) -> RequestOutcome:
        current = query(self)
        question = (self.asked.node.name, target.partition("?")[0])
        if self.asked.role == "leader" or not target.startswith("/tasks/"):
            return current
        previous = self._told.get(question, current)
        self._told[question] = current
        return previous


TASK_BUGS: Final = {
    "eager-timeouts": EagerTimeouts,
    "endless-claims": EndlessClaims,
    "double-claims": DoubleClaims,
    "reused-epochs": ReusedEpochs,
    "stale-completions": StaleCompletions,
    "second-completions": SecondCompletions,
    "lost-tasks": LostTasks,
    "lost-completions": LostCompletions,
    "overlooked-tasks": OverlookedTasks,
    "endless-retries": EndlessRetries,
    "any-worker": AnyWorker,
    "excluded-thieves": ExcludedThieves,
    "stale-steals": StaleSteals,
    "no-deadlines": NoDeadlines,
    "first-come-first-served": FirstComeFirstServed,
    "old-status": OldStatus,
}
