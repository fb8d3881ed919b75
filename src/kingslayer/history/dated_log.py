"""A server's log together with the times at which its lines arrived."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Self

Arrivals = Sequence[tuple[int, int]]
"""(offset in the log, time of the history in ns), in ascending order. Each time holds until the next offset."""


def arrival_ns(arrivals: Arrivals, offset: int) -> int | None:
    """Return when the byte at an offset arrived; None if that is not known."""
    count = bisect_right(arrivals, offset, key=lambda arrival: arrival[0])
    return arrivals[count - 1][1] if count else None


class DatedLog(str):
    """The text of a log. `times_ns` has the arrival of each of its lines, as newlines divide them."""

    times_ns: Sequence[int | None] = ()

    @classmethod
    def of(cls, data: bytes, offset: int, arrivals: Arrivals) -> Self:
        """Decode `data`, which begins at byte `offset` of a log, and attach each line's arrival time."""
        log = cls(data.decode(errors="replace"))
        times_ns = []
        for line in data.split(b"\n") if arrivals else ():
            times_ns.append(arrival_ns(arrivals, offset))
            offset += len(line) + 1
        log.times_ns = times_ns
        return log
