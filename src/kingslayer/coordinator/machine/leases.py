"""Leases: when each one ends, and which keys hang on it."""

from __future__ import annotations

from heapq import heappop, heappush
from typing import Any


class StoredLease:
    """A lease. Times are those of the cluster, in microseconds."""

    __slots__ = ("end", "keys", "ttl")

    def __init__(self, ttl: int, end: int) -> None:
        self.ttl = ttl
        self.end = end
        self.keys: dict[str, None] = {}  # a dictionary keeps the order, which must be the same on all nodes


class LeaseTable:
    """All leases that have not ended, by their ids."""

    def __init__(self) -> None:
        self.all: dict[int, StoredLease] = {}
        self._ends: list[tuple[int, int]] = []  # a heap of (end, id); an end may be outdated by a renewal

    def dump(self) -> Any:
        """Return everything as JSON."""
        return [[lease, record.ttl, record.end, list(record.keys)] for lease, record in self.all.items()]

    def load(self, dumped: Any) -> None:
        """Take over what `dump` returned."""
        for lease, ttl, end, keys in dumped:
            self.grant(lease, ttl, end - ttl)  # as if granted at its last renewal
            self.all[lease].keys = dict.fromkeys(keys)

    def get(self, lease: int) -> StoredLease | None:
        """Return a lease; None if it has ended, or never existed."""
        return self.all.get(lease)

    def grant(self, lease: int, ttl: int, now: int) -> None:
        """Add a lease."""
        self.all[lease] = StoredLease(ttl, now + ttl)
        heappush(self._ends, (now + ttl, lease))

    def renew(self, lease: int, now: int) -> None:
        """Restart a lease's TTL at `now`."""
        record = self.all[lease]
        record.end = now + record.ttl
        heappush(self._ends, (record.end, lease))

    def end(self, lease: int) -> list[str]:
        """Remove a lease, and return its keys."""
        return list(self.all.pop(lease).keys)

    @property
    def next_end(self) -> int | None:
        """When the next lease ends; None if there is none."""
        while self._ends:
            end, lease = self._ends[0]
            record = self.all.get(lease)
            if record is not None and record.end == end:
                return end
            heappop(self._ends)  # the lease was renewed or has ended
        return None

    def next_ended(self, now: int) -> int | None:
        """Return the id of a lease whose time is over; None if there is none."""
        end = self.next_end
        # `next_end` has left the (end, id) of the earliest lease at the top of the heap.
        return self._ends[0][1] if end is not None and end <= now else None
