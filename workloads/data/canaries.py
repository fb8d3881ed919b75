"""Canaries: values that are stored before a fault and left alone, to detect whether the fault loses them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from kingslayer.api.facets import Register, Transactions


class Canary(NamedTuple):
    """How to store a value, and how to see that it still exists. Both take an open client and a key."""

    facet: str
    store: Callable[[Any, str], Awaitable[None]]
    is_there: Callable[[Any, str], Awaitable[bool]]


async def _write(facet: Register, key: str) -> None:
    await facet.write(key, 1)


async def _read(facet: Register, key: str) -> bool:
    return await facet.read(key) is not None


VALUE: Final = Canary("register", _write, _read)


def of_transactions(write: str) -> Canary:
    """Return a canary that a transaction writes. `write` is "w" or "append"."""

    async def store(facet: Transactions, key: str) -> None:
        await facet.transact([[write, key, 1]])

    async def is_there(facet: Transactions, key: str) -> bool:
        ((_, _, value),) = await facet.transact([["r", key, None]])
        # A lost key reads as None, or as an empty list.
        return bool(value)

    return Canary("transactions", store, is_there)
