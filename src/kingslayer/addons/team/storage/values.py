"""Values on which all agents agree. Each change also goes into a short log, so that a watch misses none."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator
from typing import Any, Final

import msgspec

from kingslayer.addons.team.limits import as_json
from kingslayer.addons.team.storage.store import REMOVED, Fence, Store, Transaction, no_fence
from kingslayer.addons.team.storage.versions import decode, encode
from kingslayer.api.errors import ClusterError, UsageError

VALUE_BYTES_MAX: Final = 10_000
KEY_CHARS_MAX: Final = 200
CHANGES_KEPT: Final = 1000
POLL_S: Final = 0.5
_COUNT: Final = "changes"


class Value(msgspec.Struct, frozen=True):
    """A value that was agreed on.

    Attributes:
        key, value: as they were proposed.
        revision: grows by 1 with each change of any value of the project.
        by: the agent that proposed it.
        token: tells this proposal from an equal one.
    """

    key: str
    value: Any
    revision: int
    by: str
    token: str = ""


class Values:
    """The values of one project.

    Args:
        me: the name of this agent.
        store: the project's keys.
        fence: see Fence.
    """

    def __init__(self, me: str, store: Store, fence: Fence = no_fence) -> None:
        self._me = me
        self._store = store
        self._fence = fence

    async def propose(self, key: str, value: Any, *, first: bool) -> Any:
        """Set a value, and return the one that is agreed; see Team.propose."""
        require_key(key)
        value = as_json("a value", value, VALUE_BYTES_MAX)
        token = secrets.token_hex(8)
        tried_revisions: list[int] = []

        async def plan(transaction: Transaction) -> Any:
            count, entry = await transaction.read(_COUNT, f"value/{key}")

            # If the outcome of the previous attempt was unknown, the log shows whether it was committed.
            earlier = await self._store.get(*map(_change_key, tried_revisions[-1:]))
            if any(entry and _value(entry.value).token == token for entry in earlier):
                return value

            await self._fence(transaction)
            old = _value(entry.value) if entry else None
            if old and first:
                return old.value
            revision = (decode("the count of changes", count.value, int) if count else 0) + 1
            new = encode(Value(key, value, revision, self._me, token))
            tried_revisions.append(revision)
            transaction.writes |= {_COUNT: revision, f"value/{key}": {**(entry.value if entry else {}), **new}}
            transaction.writes[_change_key(revision)] = new
            if revision > CHANGES_KEPT:
                transaction.writes[_change_key(revision - CHANGES_KEPT)] = REMOVED
            return value

        return await self._store.transact(plan)

    async def get(self, key: str) -> Value | None:
        """Return the value of a key; None if nobody has proposed one."""
        require_key(key)
        (entry,) = await self._store.get(f"value/{key}")
        return _value(entry.value) if entry else None

    async def all(self, prefix: str = "") -> list[Value]:
        """Return the values of the keys with a prefix."""
        return [_value(entry.value) async for entry in self._store.entries(f"value/{prefix}")]

    async def watch(self, prefix: str) -> AsyncIterator[Value]:
        """Yield the present values of the keys with a prefix, and then every change; see Team.watch."""
        (count,) = await self._store.get(_COUNT)
        revision = decode("the count of changes", count.value, int) if count else 0
        present = sorted(await self.all(prefix), key=lambda value: value.revision)
        initial_revisions = {value.key: value.revision for value in present}
        for value in present:
            yield value
        while True:
            async for entry in self._store.entries("change/", _change_key(revision)):
                value = _value(entry.value)
                revision = revision + 1
                if value.revision != revision:
                    raise ClusterError(
                        f"the watch fell more than {CHANGES_KEPT:,} changes behind, "
                        "and the service no longer has the changes that it missed",
                        "start a new watch",
                    )
                if value.key.startswith(prefix) and revision > initial_revisions.get(value.key, 0):
                    yield value
            await asyncio.sleep(POLL_S)


def require_key(key: str) -> None:
    """Check the key of a value.

    Raises:
        UsageError: it is not valid.
    """
    if not key or not key.isprintable() or len(key) > KEY_CHARS_MAX:
        raise UsageError(
            f"{key[:KEY_CHARS_MAX]!r} is not a valid key",
            f"use 1 to {KEY_CHARS_MAX} printable characters on a single line",
        )


def _change_key(revision: int) -> str:
    return f"change/{revision:012}"


def _value(stored: Any) -> Value:
    return decode("a value", stored, Value)
