"""Until when a holder may think that it still holds a lease. Times come in from outside."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from math import inf
from pathlib import Path
from typing import Final

from kingslayer.platforms.clock import now_s as now_s
from kingslayer.platforms.processes import boot_id

DRIFT: Final = 0.01
"""How much faster than the holder's clock the clock of a successor may run."""
MARGIN_S: Final = 0.1
"""The holder stops this much earlier, because stopping takes time."""


class Belief:
    """What a holder may believe about its lease.

    The holder counts one lease from the moment at which it asked for a renewal that found its key. A successor counts
    one lease from the moment at which it found the key gone, which was later. So the two never overlap,
    even if the service ends a lease early, as etcd does after a pause of its own leader.

    The clock of the caller must go on while the machine sleeps. See `now_s`.

    Args:
        ttl_s: the time to live of the lease, in seconds.

    Attributes:
        until_s: the holder holds the lease before this time. It may also hold it later, but nobody knows.
    """

    def __init__(self, ttl_s: float) -> None:
        self._trusted_s = ttl_s * (1 - DRIFT) - MARGIN_S
        self.until_s = -inf

    def confirmed(self, asked_s: float) -> None:
        """Take note that the service granted or renewed the lease.

        Args:
            asked_s: the time just before the request was sent.
        """
        self.until_s = max(self.until_s, asked_s + self._trusted_s)

    def refused(self) -> None:
        """Take note that the service says that the lease has ended."""
        self.until_s = -inf

    def holds(self, now_s: float) -> bool:
        """Return whether the lease is certainly held. False also means that nobody knows."""
        return now_s < self.until_s


@cache
def machine() -> str:
    """Return a name that processes share if they have the same clock `now_s` and the same process ids."""
    parts = [boot_id()]
    with suppress(OSError):  # only Linux has namespaces
        for kind in ("pid", "time"):
            parts.append(str(Path(f"/proc/self/ns/{kind}").stat().st_ino))
    return "-".join(parts)


def host() -> str:
    """Return a name that processes share if they run on one kernel, and so see the same load."""
    return machine()[:36]  # the boot id
