"""What the election clients of several systems share: observing who leads, and remembering what was won."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any, TypeVar

from kingslayer.api.errors import NotSent
from kingslayer.api.facets import ElectionEvent, Leadership

T = TypeVar("T")


class Won(dict[tuple[str, int], T]):
    """By election and term, what a client needs to renew a leadership that it won, such as a session."""

    def __missing__(self, key: tuple[str, int]) -> T:
        """Refuse to renew or resign the leadership of another client."""
        raise NotSent(f"this client has not won the election {key[0]} in term {key[1]}")


async def changes_of_leader(
    look: Callable[[], Awaitable[Leadership | None]], pause_s: float
) -> AsyncGenerator[ElectionEvent, None]:
    """Yield who leads now, and every change that a later look shows.

    Two changes between two looks are seen as one.

    Args:
        look: asks the service who leads.
        pause_s: time between two looks, in seconds.
    """
    previous: Any = ()  # unlike None, which means that nobody leads, () makes the first look always yield an event
    while True:
        current = await look()
        if current is None and previous is not None:
            yield ElectionEvent("resigned")
        elif current != previous:
            yield ElectionEvent("changed" if previous else "elected", current)
        previous = current
        await asyncio.sleep(pause_s)
