"""The ordered keys of one project, in the facet "keyspace": reads of ranges, and optimistic transactions."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final, NamedTuple, TypeVar

from kingslayer.addons.team.storage.calls import ConflictError, FacetClients
from kingslayer.api.errors import Definite
from kingslayer.api.facets import Compare, Delete, Entry, Part, Put

PAGE: Final = 300
SPANS_MAX: Final = 100
"""This many ranges fit into one request."""
_TEAMS: Final = "team/"
_KEYSPACE: Final = "keyspace/"
"""Where the facet "keyspace" has its keys, as the facet "leases" sees them."""

T = TypeVar("T")


class KeyRange(NamedTuple):
    """The first `limit` keys from `first` on and before `end`."""

    first: str
    end: str
    limit: int


def only(key: str) -> KeyRange:
    """Return the span of one key."""
    return KeyRange(key, f"{key}\0", 1)


def below(prefix: str, limit: int = PAGE, after: str = "") -> KeyRange:
    """Return the span of the keys with a prefix. With `after`, the span starts behind that key."""
    return KeyRange(f"{after}\0" if after else prefix, prefix + "\U0010ffff", limit)


class Store:
    """The keys of one project.

    Args:
        keyspace: calls of the facet. Its clients also have `scan`, which reads ranges with limits.
        project: its name.
        prepare: is awaited before each read, until it has succeeded once.
    """

    def __init__(
        self, keyspace: FacetClients, project: str, prepare: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        self._prepare = prepare
        self._keyspace = keyspace
        self._root = f"{_TEAMS}{project}/"

    def leased_name(self, key: str) -> str:
        """Return the name under which the facet "leases" sets this key."""
        return _KEYSPACE + self._root + key

    async def scan(self, *spans: KeyRange) -> list[list[Entry]]:
        """Return the entries of each span. Up to SPANS_MAX spans are read at one moment.

        Raises:
            UnreachableError: there was no answer for some time.
        """
        if self._prepare:
            await self._prepare()
            self._prepare = None

        root = self._root
        found = []
        for start in range(0, len(spans), SPANS_MAX):
            asked = [(root + first, root + end, limit) for first, end, limit in spans[start : start + SPANS_MAX]]
            found += await self._keyspace.read("scan", asked)
        return [[Entry(entry.key[len(root) :], entry.value, entry.revision) for entry in span] for span in found]

    async def get(self, *keys: str) -> list[Entry | None]:
        """Return the entry of each key; None for one that does not exist."""
        return [found[0] if found else None for found in await self.scan(*map(only, keys))]

    async def entries(self, prefix: str, after: str = "") -> AsyncIterator[Entry]:
        """Yield all entries with a prefix, page by page. Each page is read at a moment of its own."""
        while True:
            (page,) = await self.scan(below(prefix, PAGE, after))
            for entry in page:
                yield entry
            if len(page) < PAGE:
                return
            after = page[-1].key

    async def transact(self, plan: Callable[[Transaction], Awaitable[T]]) -> T:
        """Commit what a plan writes, if nothing that it has read has changed. Otherwise run the plan again.

        The plan also runs again after an unknown outcome, so it must see what it has done already.

        Raises:
            UnreachableError: there was no answer for some time. The transaction may have happened.
        """

        async def attempt() -> T:
            transaction = Transaction(self)
            result = await plan(transaction)
            if transaction.writes:
                try:
                    await self._keyspace.once("commit", transaction.parts(self._root))
                except Definite as error:
                    if "another revision" in error.error:
                        raise ConflictError from None
                    raise
            return result

        return await self._keyspace.repeat(attempt)

    async def put(self, key: str, value: Any) -> None:
        """Set a key, whatever it has now. This may happen twice, and may happen late."""

        async def plan(transaction: Transaction) -> None:
            transaction.writes[key] = value

        await self.transact(plan)

    async def remove(self, entry: Entry) -> None:
        """Remove a key, unless it has changed."""

        async def plan(transaction: Transaction) -> None:
            if await transaction.read(entry.key) == [entry]:
                transaction.writes[entry.key] = REMOVED

        await self.transact(plan)


async def projects_in(keyspace: FacetClients) -> list[str]:
    """Return the names of the projects that have a key. This reads one key of each."""
    names: list[str] = []
    while True:
        first = f"{_TEAMS}{names[-1]}0" if names else _TEAMS  # "0" comes right after "/"
        (found,) = await keyspace.read("scan", [(first, below(_TEAMS).end, 1)])
        if not found:
            return names
        names.append(found[0].key.split("/")[1])


REMOVED: Final = object()


class Transaction:
    """What one attempt has read, and what it wants to write.

    Attributes:
        writes: by key, the new value, or REMOVED.
    """

    def __init__(self, store: Store) -> None:
        self.writes: dict[str, Any] = {}
        self._store = store
        self._read: dict[str, Entry | None] = {}

    async def read(self, *keys: str) -> list[Entry | None]:
        """Return the entry of each key. The transaction happens only if none of them changes meanwhile."""
        new = [key for key in keys if key not in self._read]
        self._read.update(zip(new, await self._store.get(*new), strict=True))
        return [self._read[key] for key in keys]

    def parts(self, root: str) -> list[Part]:
        """Return the request, with keys below a root."""
        # Revision 0 expects that the key is still absent.
        parts: list[Part] = [Compare(root + key, entry.revision if entry else 0) for key, entry in self._read.items()]
        for key, value in self.writes.items():
            parts.append(Delete(root + key, f"{root}{key}\0") if value is REMOVED else Put(root + key, value))
        return parts


Fence = Callable[[Transaction], Awaitable[None]]
"""Raises LeaseLostError if this agent acts for a leader that was replaced, and stops the transaction if it is soon."""


async def no_fence(_: Transaction) -> None:
    """Let every transaction happen."""
