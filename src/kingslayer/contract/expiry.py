"""The bounds on a timer of a server, whose clock may run a little faster or slower than that of the clients."""

from __future__ import annotations

from typing import Final

from kingslayer.history.history import NEVER_COMPLETES

CLOCKS_AGREE: Final = 0.01
"""Two clocks differ by at most this share of the time that they measure."""


def earliest_expiry_ns(sent_ns: int, ttl_ns: float) -> int:
    """Return the earliest end of a time to live that a request has started. `ttl_ns` may be infinite.

    No fault makes it earlier. Only a withdrawal can allow that; see `Freedom.ENDS_EARLY`.
    """
    if ttl_ns >= NEVER_COMPLETES:
        return NEVER_COMPLETES
    return min(NEVER_COMPLETES, sent_ns + int(ttl_ns * (1 - CLOCKS_AGREE)))
