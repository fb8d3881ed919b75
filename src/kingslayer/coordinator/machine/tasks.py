"""Tasks: each is claimed by one worker at a time, and completed once."""

from __future__ import annotations

from bisect import insort
from collections.abc import Collection, Iterable, Mapping
from heapq import heappop, heappush
from typing import Any, Final

SUBMITTED: Final = "submitted"
CLAIMED: Final = "claimed"
COMPLETED: Final = "completed"
FAILED: Final = "failed"

_CLOCK_SKEW_US: Final = 2_000_000  # clients' clocks rarely differ by more


class StoredTask:
    """A task. Times are those of the cluster, in microseconds.

    Attributes:
        wanted: as it was submitted: `priority`, `capabilities`, `preferred`, `excluded`, `affinity`, `retries_max`,
            `timeout`.
        last: until when it can be claimed, by the clients' own clock; None: always. The cluster's time would not do:
            it stands still while there is no leader.
        state, epoch, worker, result: see facets.TaskStatus.
        claims: how often it was claimed; offers and steals do not count.
        end: the expiry time of its claim.
    """

    __slots__ = ("claims", "end", "epoch", "id", "last", "result", "state", "wanted", "worker")

    def __init__(self, name: str, wanted: Mapping[str, Any], last: int | None) -> None:
        self.id = name
        self.wanted = wanted
        self.last = last
        self.state = SUBMITTED
        self.epoch = 0
        self.worker: str | None = None
        self.result: Any = None
        self.claims = 0
        self.end = 0

    def copy(self) -> StoredTask:
        """Return a task with the same fields."""
        task = StoredTask(self.id, self.wanted, self.last)
        task.state = self.state
        task.epoch = self.epoch
        task.worker = self.worker
        task.result = self.result
        task.claims = self.claims
        task.end = self.end
        return task

    def is_held(self, now: int) -> bool:
        """Say whether a worker has a valid claim."""
        return self.state == CLAIMED and now < self.end

    def can_be_claimed(self, now: int, clients_now: int) -> bool:
        """Say whether a worker can claim the task: it is free, has tries left, and its deadline has not passed."""
        is_free = self.state == SUBMITTED or (self.state == CLAIMED and not self.is_held(now))
        return is_free and self.claims <= self.wanted["retries_max"] and (self.last is None or clients_now < self.last)

    def fits(self, worker: str, capabilities: Collection[str]) -> bool:
        """Say whether a worker may have the task."""
        return worker not in self.wanted["excluded"] and all(
            capability in capabilities for capability in self.wanted["capabilities"]
        )

    def status(self, now: int, clients_now: int) -> str:
        """Return the state, as people see it."""
        if self.state == COMPLETED or self.is_held(now):
            return self.state
        return SUBMITTED if self.can_be_claimed(now, clients_now) else FAILED


_FIELDS: Final = sorted(StoredTask.__slots__)


class TaskTable:
    """All tasks, by their ids."""

    def __init__(self) -> None:
        self.all: dict[str, StoredTask] = {}
        self._open: dict[str, StoredTask] = {}
        self._past_deadline: list[tuple[int, str]] = []  # sorted (deadline, id) of expired tasks that left `_open`
        self._last_worker: dict[str, str] = {}
        self._ends: list[tuple[int, str, int]] = []  # a heap with end, task and epoch of the claims

    def dump(self) -> Any:
        """Return everything as JSON."""
        return [[[getattr(task, name) for name in _FIELDS] for task in self.all.values()], self._last_worker]

    def load(self, dumped: Any) -> None:
        """Take over what `dump` returned."""
        tasks, self._last_worker = dumped
        for fields in tasks:
            task = StoredTask("", {}, None)
            for name, value in zip(_FIELDS, fields, strict=True):
                setattr(task, name, value)
            self.all[task.id] = task
            if task.state != COMPLETED:
                self._open[task.id] = task
                heappush(self._ends, (task.end, task.id, task.epoch))

    def take_over(self, other: TaskTable) -> None:
        """Become a copy of another table. The two share the tasks that can never change, which are nearly all."""
        self.all = dict(other.all)
        self._past_deadline = list(other._past_deadline)
        self._last_worker = dict(other._last_worker)
        for name in (*other._open, *(name for _, name in other._past_deadline)):
            task = other.all[name].copy()
            self.all[name] = task
            heappush(self._ends, (task.end, task.id, task.epoch))
        self._open = {name: self.all[name] for name in other._open}

    def next_end(self, now: int) -> int | None:
        """Return when the next claim ends by itself; None if there is no valid claim."""
        self._drop_ended(now)
        return self._ends[0][0] if self._ends else None

    def _drop_ended(self, now: int) -> None:
        """Pop claims that have ended from the heap, until the first claim is valid."""
        # An item of the heap is (end, task id, epoch).
        while self._ends and self.held(*self._ends[0][1:], now) is None:
            heappop(self._ends)

    def submit(self, name: str, wanted: Mapping[str, Any], last: int | None) -> StoredTask:
        """Add a task."""
        task = StoredTask(name, wanted, last)
        self.all[name] = task
        self._open[name] = task
        return task

    def next(self, worker: str, capabilities: Collection[str], now: int, clients_now: int) -> StoredTask | None:
        """Return the best task that a worker can claim; None if there is none.

        The greatest priority comes first, then the worker's preferred tasks, then the tasks whose `affinity` this
        worker had last, then the oldest.
        """
        self._drop_failed(now, clients_now)
        free = (task for task in self.open() if task.can_be_claimed(now, clients_now))
        fitting = [task for task in free if task.fits(worker, capabilities)]
        return max(fitting, key=lambda task: self._rank(task, worker), default=None)

    def _drop_failed(self, now: int, clients_now: int) -> None:
        """Move failed tasks out of `_open`, so that they do not slow down the search. This changes no answer."""
        if self._past_deadline and clients_now < self._past_deadline[-1][0]:  # this client's clock is behind
            self._open = {name: task for name, task in self.all.items() if task.state != COMPLETED}
            self._past_deadline.clear()

        failed = [task for task in self._open.values() if task.status(now, clients_now - _CLOCK_SKEW_US) == FAILED]
        for task in failed:
            del self._open[task.id]
            if task.last is not None and task.claims <= task.wanted["retries_max"]:
                insort(self._past_deadline, (task.last, task.id))

    def open(self) -> Iterable[StoredTask]:
        """Return the tasks that may still be completed, the oldest first. The order must be the same on all nodes."""
        return self._open.values()

    def _rank(self, task: StoredTask, worker: str) -> tuple[int, bool, int]:
        """Return how well a task suits a worker, as a sort key. The greatest key is the best."""
        last_worker = self._last_worker.get(task.wanted["affinity"] or "")
        if last_worker is None:
            affinity = 0
        elif last_worker == worker:
            affinity = 1
        else:
            affinity = -1
        return task.wanted["priority"], worker in task.wanted["preferred"], affinity

    def give(self, task: StoredTask, worker: str, now: int) -> None:
        """Let a worker have a task, under a new epoch."""
        task.state = CLAIMED
        task.worker = worker
        task.epoch += 1
        task.end = now + task.wanted["timeout"]
        self._drop_ended(now)
        heappush(self._ends, (task.end, task.id, task.epoch))
        if task.wanted["affinity"]:
            self._last_worker[task.wanted["affinity"]] = worker

    def held(self, name: str, epoch: int, now: int) -> StoredTask | None:
        """Return the task that a claim holds; None if the claim has ended."""
        task = self.all.get(name)
        return task if task is not None and task.is_held(now) and task.epoch == epoch else None

    def give_back(self, task: StoredTask) -> None:
        """End a claim."""
        task.state = SUBMITTED

    def complete(self, task: StoredTask, result: Any) -> None:
        """Store a result."""
        task.state = COMPLETED
        task.result = result
        self._open.pop(task.id, None)
