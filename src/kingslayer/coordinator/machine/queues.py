"""Clients that wait until a key is free: first come, first served."""

from __future__ import annotations

from collections import deque
from typing import Any, NamedTuple


class Waiter(NamedTuple):
    """A request that waits. Times are those of the cluster, in microseconds.

    Attributes:
        number: the number of the request.
        text: the value that it wants to set.
        ttl: the TTL of its lease.
        asked: when it came.
        end: until when it waits.
    """

    number: int
    text: str
    ttl: int
    asked: int
    end: int


class Queues:
    """The waiting requests, by key."""

    def __init__(self) -> None:
        self._queues: dict[str, deque[Waiter]] = {}

    def dump(self) -> Any:
        """Return everything as JSON."""
        return {key: list(queue) for key, queue in self._queues.items()}

    def load(self, dumped: Any) -> None:
        """Take over what `dump` returned."""
        self._queues = {key: deque(Waiter(*waiter) for waiter in queue) for key, queue in dumped.items()}

    def add(self, key: str, waiter: Waiter) -> None:
        """Let a request wait for a key."""
        self._queues.setdefault(key, deque()).append(waiter)

    def next(self, key: str) -> Waiter | None:
        """Remove the request whose turn it is, and return it; None if nobody waits."""
        queue = self._queues.get(key)
        if queue is None:
            return None
        waiter = queue.popleft()
        if not queue:
            del self._queues[key]
        return waiter

    def take_ended(self, now: int) -> list[tuple[Waiter, str]]:
        """Remove the requests that have waited long enough, and return them with their keys."""
        if not self._queues:
            return []
        ended = [(waiter, key) for key, queue in self._queues.items() for waiter in queue if waiter.end <= now]
        if ended:
            left = {key: deque(waiter for waiter in queue if waiter.end > now) for key, queue in self._queues.items()}
            self._queues = {key: queue for key, queue in left.items() if queue}
        return ended

    @property
    def next_end(self) -> int | None:
        """When the next request has waited long enough; None if nobody waits."""
        return min(waiter.end for queue in self._queues.values() for waiter in queue) if self._queues else None
