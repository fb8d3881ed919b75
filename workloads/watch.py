"""The workload `watch`: clients watch all keys with a prefix while others write them.

Each watch is one operation, on a stream of its own. It collects changes for a while and is then cancelled. It may start
now, at an old revision, where another watch ended (on any node), or at a revision that does not exist yet. Sometimes a
client compacts the store, which makes the oldest starts impossible.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Iterator, Mapping, Sequence
from heapq import heappop, heappush
from random import Random
from types import MappingProxyType
from typing import Any, Final

import msgspec
from msgspec import UNSET

from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.facet_rule import Answer, FacetRule
from kingslayer.checkers.watches.checker import WatchChecker
from kingslayer.errors import ContractError, Definite, OpError
from kingslayer.facets import FROM_NOW, Change, Watch
from kingslayer.generator import Generator, calls, mix, on_keys, until_ok
from kingslayer.history import History
from kingslayer.op import Call
from kingslayer.protocols import Checker, Client
from kingslayer.workloads.workload import STUCK_S, FacetClient

PREFIXES: Final = ("a/", "b/", "c/")
KEYS_PER_PREFIX: Final = 4
WATCH_S_MAX: Final = 0.15
"""How long a watch lasts, at most. An operation may take much longer."""
FINAL_WATCH_S: Final = 0.5
CANCEL_S: Final = 0.1
"""How long a watch waits for the answer to its cancellation. The changes that it collected count without it, too."""
BACK_MAX: Final = 80
"""How many revisions back a watch may start."""
AHEAD_MAX: Final = 10
"""How many revisions ahead a watch may start."""
KEPT: Final = 40
"""How many revisions a compaction leaves: fewer than BACK_MAX, so some watches start too early."""


class _Put(msgspec.Struct):
    """The value of an ok put."""

    revision: int


def _revisions(history: History) -> Iterator[Answer]:
    """Return the revisions of all puts but the first. Each must be greater than those that were known before it."""
    newest = 0
    returned: list[tuple[int, int]] = []  # a heap of the end of each put with its revision
    for operation in history.operations(("put",)):
        if operation.answer is None:
            continue
        while returned and returned[0][0] < operation.begin_ns:
            newest = max(newest, heappop(returned)[1])
        revision = history.value(operation.answer, _Put).revision
        if newest:
            yield Answer("watch.put", revision > newest, revision)
        heappush(returned, (operation.end_ns, revision))


REVISIONS_GROW: Final = FacetRule(
    "the revision must be greater than those of all earlier changes, of any key", _revisions
)


class _Known:
    """The revisions that the clients of a run know.

    Attributes:
        newest: the newest revision.
        compacted: the first revision that a watch can start from, as far as the clients know.
        next: by prefix, the revision after the last one that a watch delivered.
        written: by prefix, the newest revision of an acknowledged write.
        from_now: whether the service stores no changes, so that a watch can only begin now.
        expires: whether the service drops old changes by itself, so that nobody asks for a compaction.
    """

    def __init__(self) -> None:
        self.newest = 0
        self.compacted = 1
        self.next: dict[str, int] = {}
        self.written: dict[str, int] = {}
        self.from_now = False
        self.expires = False

    def refused(self, observed: Any) -> None:
        """Note what the error of a watch or a compaction tells about the changes that the service stores."""
        self.from_now |= observed == FROM_NOW
        if isinstance(observed, dict) and "from" in observed:
            self.expires, observed = True, observed["from"]
        if type(observed) is int:
            self.compacted = max(self.compacted, observed)

    def wrote(self, key: str, revision: int) -> None:
        """Note an acknowledged write."""
        self.newest = max(self.newest, revision)
        prefix = key.partition("/")[0] + "/"
        self.written[prefix] = max(self.written.get(prefix, 0), revision)

    def delivered(self, prefix: str, revision: int) -> None:
        """Note the last change that a watch delivered."""
        self.newest = max(self.newest, revision)
        self.next[prefix] = max(self.next.get(prefix, 0), revision + 1)


class WatchClient(FacetClient):
    """Does the operations put, delete, revision, compact and watch."""

    _facet: Watch

    def __init__(self, facet: Watch, known: _Known) -> None:
        super().__init__(facet)
        self._known = known

    async def invoke(self, call: Call) -> Any:
        """Do one call.

        Returns:
            put: {"value", "revision"}; delete: {"revision"}; revision, compact: a revision;
            watch: {"changes": [[revision, key, value], …]}, without the value if the service does not tell it. There
            may also be "late", the changes after the cancellation, and "ended", the reason if the watch ended early.
        """
        if call.f == "watch":
            return await self._watch(call.key, **call.value)
        if call.f == "put":
            revision = await self._facet.put(call.key, call.value)
            self._known.wrote(call.key, revision)
            return {"value": call.value, "revision": revision}
        if call.f == "delete":
            deleted = await self._facet.delete(call.key)
            if deleted is not None:
                self._known.wrote(call.key, deleted)
            return {"revision": deleted}
        if call.f == "revision":
            newest = await self._facet.revision()
            self._known.newest = max(self._known.newest, newest)
            return newest
        if call.f == "compact":
            try:
                await self._facet.compact(call.value)
            except Definite as reason:
                self._known.refused(reason.observed)
                raise
            self._known.compacted = max(self._known.compacted, call.value)
            return call.value
        raise ContractError(f"a watch has no operation {call.f!r}")

    async def _watch(self, prefix: str, start: int | None, seconds: float, until: int | None = None) -> Any:
        """Collect changes for `seconds`; with `until`, up to that revision, which must come in time."""
        found: dict[str, Any] = {"changes": []}
        changes = found["changes"]
        try:
            async with asyncio.timeout(seconds):
                async for change in self._facet.watch(prefix, start):
                    changes.append(_recorded(change))
                    if until is not None and change.revision >= until:
                        break
        except TimeoutError:
            pass
        except OpError as reason:
            self._known.refused(reason.observed)
            if not changes:
                raise
            found["ended"] = reason.error
        if "ended" not in found:
            with contextlib.suppress(OpError, TimeoutError):
                async with asyncio.timeout(CANCEL_S):
                    late = await self._facet.cancel()
                    if late:
                        found["late"] = [_recorded(change) for change in late]
        if changes:
            self._known.delivered(prefix, max(change[0] for change in changes))
        if until is not None and (not changes or changes[-1][0] < until):
            raise Definite(f"the watch did not reach revision {until} within {seconds:g} s")
        return found


def _recorded(change: Change) -> list[Any]:
    """Return a change as the history records it."""
    told = [] if change.value is UNSET else [change.value]
    return [change.revision, change.key, *told]


class WatchWorkload:
    """About half of the operations are writes, of unique values, and half are watches."""

    name = "watch"
    summary = "clients watch keys while others write them; a watch must deliver every change once and in order"
    facets: Sequence[str] = ("watch",)
    options: Mapping[str, Sequence[str]] = MappingProxyType({})

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._known = _Known()
        self._values = itertools.count(1)

    def client(self, facet: Watch) -> Client:
        """Return a client of one watch facet."""
        return WatchClient(facet, self._known)

    def generator(self) -> Generator:
        """Return the mix of operations, without end."""
        return mix(*[calls(self._write)] * 10, *[calls(self._watch)] * 9, calls(self._look))

    def final(self) -> Generator:
        """Watch each prefix from the first stored revision to the newest."""

        def of(prefix: str) -> Generator:
            return until_ok(calls(lambda _: self._last(prefix)))

        return on_keys(lambda: PREFIXES, 1, of)

    def checkers(self) -> Sequence[Checker]:
        """Check the watches, and that they reach the newest change in the end."""
        return (REVISIONS_GROW, WatchChecker(), Liveness(("watch",), STUCK_S))

    def _write(self, random: Random) -> Call:
        key = f"{random.choice(PREFIXES)}{random.randrange(KEYS_PER_PREFIX)}"
        return Call("delete", key) if random.random() < 0.2 else Call("put", key, next(self._values))

    def _watch(self, random: Random) -> Call:
        known, prefix = self._known, random.choice(PREFIXES)
        seconds = round(random.uniform(0.01, WATCH_S_MAX), 3)
        starts = (
            None,
            max(1, known.newest - random.randrange(BACK_MAX)),
            known.next.get(prefix),
            known.next.get(prefix),
            known.compacted,
            known.newest + random.randrange(1, AHEAD_MAX),
        )
        start = None if known.from_now else random.choice(starts)
        return Call("watch", prefix, {"start": start, "seconds": seconds}, seconds)

    def _look(self, random: Random) -> Call:
        revision = self._known.newest - KEPT
        if revision > self._known.compacted and not self._known.from_now and random.random() < 0.3:
            if not self._known.expires:
                return Call("compact", None, revision)
            self._known.compacted = revision  # or watches would start ever further back, and not catch up in time
        return Call("revision")

    def _last(self, prefix: str) -> Call:
        if self._known.from_now:
            return Call("watch", prefix, {"start": None, "seconds": WATCH_S_MAX}, WATCH_S_MAX)
        start, until = self._known.compacted, self._known.written.get(prefix, 0)
        asked: dict[str, Any] = {"start": start, "seconds": FINAL_WATCH_S}
        return Call("watch", prefix, asked | {"until": until} if until >= start else asked, FINAL_WATCH_S)
