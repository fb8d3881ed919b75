"""Bugs in locks and tasks."""

from __future__ import annotations

from kingslayer.coordinator.machine.queues import Queues, Waiter
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.machine.tasks import StoredTask, TaskTable


class NeverLeft(Queues):
    """A request that has waited too long is refused, and keeps its place."""

    def take_ended(self, now: int) -> list[tuple[Waiter, str]]:
        ended = super().take_ended(now)
        for waiter, key in ended:
            never = 1 << 62
            self.add(key, waiter._replace(end=never))
        return ended


class GrantToTheDead(ReplicatedState):
    """A client that has given up still gets the lock, and never knows. Similar to etcd (issue 11456)."""

    def __init__(self) -> None:
        super().__init__()
        self.queues = NeverLeft()


class TokensInMemory(ReplicatedState):
    """The tokens begin again after a restart. Reported for oxia (pull request 87)."""

    _granted = 0

    def fencing_token(self, revision: int) -> int:
        self._granted += 1
        return self._granted


class ByHash(TaskTable):
    """The order of a set of strings is another one in each process of Python."""

    def open(self) -> list[StoredTask]:
        return [self.all[name] for name in {task.id for task in super().open()}]


class OrderByHash(ReplicatedState):
    """Each node gives a worker another task. Reported for nomad (pull request 13725), where a clock decided."""

    def __init__(self) -> None:
        super().__init__()
        self.tasks = ByHash()
