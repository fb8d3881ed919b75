"""The workload `watch`: clients watch all keys with a prefix while others write them.

Each watch is one operation, on a stream of its own. It collects changes for a while and is then cancelled. It may start
now, at an old revision, where another watch ended (on any node), or at a revision that does not exist yet. Sometimes a
client compacts the store, which makes the oldest starts impossible.

The oldest revision that a compaction keeps is a boundary, which random choices would rarely test in a short run. So
each prefix is watched from there after a compaction, and the change there is about as often a deletion as a put.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from functools import partial
from heapq import heappop, heappush
from random import Random
from types import MappingProxyType
from typing import Any, Final, Protocol

import msgspec
from msgspec import UNSET

from kingslayer.api.errors import ContractError, Definite, OpError, UsageError
from kingslayer.api.facets import FROM_NOW, Change, Watch
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.facet_rule import FacetRule, JudgedAnswer
from kingslayer.checkers.watches.checker import WatchChecker
from kingslayer.generator import Generator, calls, mix, on_keys, until_ok
from kingslayer.history.history import History
from kingslayer.history.op import Call
from kingslayer.workloads.workload import LAST, STUCK_S, FacetClient, Traits, until_changed

PREFIXES: Final = ("a/", "b/", "c/")
KEYS_PER_PREFIX: Final = 4
WATCH_S_MAX: Final = 0.15
"""The longest time for which a short watch collects changes."""
FINAL_WATCH_S: Final = 0.5
CANCEL_S: Final = 0.1
"""The timeout for cancelling a watch. The collected changes are recorded even if it expires."""
BACK_MAX: Final = 80
"""How many revisions back a watch may start."""
AHEAD_MAX: Final = 10
"""How many revisions ahead a watch may start."""
KEPT: Final = 40
"""The fewest revisions that a compaction keeps. It is below BACK_MAX, so some watches start at a compacted revision."""
COMPACTIONS: Final = ("behind", "newest")
PROGRESS: Final = ("no", "yes")
WATCHES: Final = ("short", "slow", "long")
"""The values of the option `watches`: brief watches, watches with a slow consumer, or ones that outlast faults."""
BURST_MAX: Final = 24  # with compactions=newest: the most operations in a write burst
REST_MAX: Final = 60
"""With compactions=newest: the maximum number of watches in the write-free period after each compaction."""
LONG_WATCHES: Final = 8  # the most long or slow watches at a time
LONG_S: Final = 30.0  # the duration of a long watch
LONG_AHEAD_MAX: Final = 20_000  # how many revisions ahead a long watch may start
IDLE_S: Final = 3.0
"""A long watch ends early if the newest known revision has not advanced for this long."""
STALL_S: Final = 4.0  # how long a slow watch stops reading
SLOW_S: Final = 6.0  # the duration of a slow watch
PADDING: Final = "." * 2000
"""With watches=slow: filler for each written value, so that buffers fill up while a watcher is not reading."""

DELETE_SHARE: Final = 0.2
"""The share of writes that are deletions. Most keys must exist, or a deletion would change nothing."""
LONG_WATCH_CHANCE: Final = 0.05
"""The probability of starting a long or slow watch. It is low, so that these watches begin at different times."""


class ProgressWatch(Watch, Protocol):
    """The "progress" client interface: watches that also deliver progress notifications, as in etcd."""

    def watch_with_progress(self, prefix: str, start: int | None) -> AsyncIterator[Change | int]:
        """Yield changes and progress notifications.

        A notification is an int: all changes up to that revision were sent.
        """


class _Put(msgspec.Struct):
    """The result of a successful put, as the history records it."""

    revision: int


def _revisions(history: History) -> Iterator[JudgedAnswer]:
    """Yield whether each put's revision exceeds those of all puts that completed before it began."""
    newest = 0
    pending_puts: list[tuple[int, int]] = []  # a heap of (end_ns, revision)
    for operation in history.operations(("put",)):
        if operation.answer is None:
            continue
        while pending_puts and pending_puts[0][0] < operation.begin_ns:
            newest = max(newest, heappop(pending_puts)[1])
        revision = history.value(operation.answer, _Put).revision
        # The first puts have nothing to be compared with.
        if newest:
            yield JudgedAnswer("watch.put", revision > newest, revision)
        heappush(pending_puts, (operation.end_ns, revision))


REVISIONS_GROW: Final = FacetRule(
    "the revision must be greater than those of all earlier changes, of any key", _revisions
)
"""Catches a client that returns another number as the revision. That mistake would look like a bug of the server."""


class _KnownRevisions:
    """The revisions that the clients of a run know.

    Attributes:
        compacted: the first revision that a watch can start from, as far as the clients know.
        unwatched: the prefixes that are still to be watched from `compacted`.
        deletions: the revisions of the latest acknowledged deletions.
        next: by prefix, the revision after the last one that a watch delivered.
        written: by prefix, the newest revision of an acknowledged write.
        from_now: whether the service stores no changes, so that a watch can only begin now.
        expires: whether the service drops old changes by itself, so that nobody asks for a compaction.
        watching: how many watches run.
        has_watched: whether a watch has succeeded. Until then all watches are short: the first fault waits for that
            success, and would otherwise begin just when the long or slow watches end.
    """

    def __init__(self) -> None:
        self.newest = 0
        self.compacted = 1
        self.unwatched: list[str] = []
        self.deletions: deque[int] = deque(maxlen=BACK_MAX)
        self.next: dict[str, int] = {}
        self.written: dict[str, int] = {}
        self.from_now = False
        self.expires = False
        self.watching = 0
        self.has_watched = False

    def refused(self, observed: Any) -> None:
        """Update the oldest available revision from the error of a watch or a compaction.

        The error carries the first stored revision, or FROM_NOW if the service stores no changes, or {"from": revision}
        if it drops old changes by itself.
        """
        if observed == FROM_NOW:
            self.from_now = True
        if isinstance(observed, dict) and "from" in observed:
            self.expires = True
            observed = observed["from"]
        if type(observed) is int:
            self.compacted = max(self.compacted, observed)

    def wrote(self, key: str, revision: int) -> None:
        """Note an acknowledged write."""
        self.newest = max(self.newest, revision)
        prefix = "".join(key.partition("/")[:2])  # a test's own key may have no slash
        self.written[prefix] = max(self.written.get(prefix, 0), revision)

    def delivered(self, prefix: str, revision: int) -> None:
        """Note the last change that a watch delivered."""
        self.newest = max(self.newest, revision)
        self.next[prefix] = max(self.next.get(prefix, 0), revision + 1)


class WatchClient(FacetClient):
    """The client of the watch workload: performs put, delete, revision, compact and watch."""

    _facet: ProgressWatch  # a Watch will do without `with_progress`

    def __init__(
        self, facet: Watch, known: _KnownRevisions, with_progress: bool = False, *, pads: bool = False
    ) -> None:
        super().__init__(facet)
        self._known = known
        self._with_progress = with_progress
        self._pads = pads

    async def invoke(self, call: Call) -> Any:
        """Perform one operation, and return its value for the history.

        Returns:
            put: {"value", "revision"}; delete: {"revision"}; revision, compact: a revision;
            watch: {"changes": [[revision, key, value], …]}, without the value if the service does not tell it. There
            may also be "late", the changes after the cancellation, and "ended", the reason if the watch ended early,
            and "progress": [[number of changes before it, revision], …].
        """
        if call.f == "watch":
            self._known.watching += 1
            try:
                return await self._watch(call.key, **call.value)
            finally:
                self._known.watching -= 1
        if call.f == "put":
            revision = await self._facet.put(call.key, [call.value, PADDING] if self._pads else call.value)
            self._known.wrote(call.key, revision)
            return {"value": call.value, "revision": revision}
        if call.f == "delete":
            deleted = await self._facet.delete(call.key)
            if deleted is not None:
                self._known.wrote(call.key, deleted)
                self._known.deletions.append(deleted)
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
            self._known.unwatched = [*PREFIXES]
            return call.value
        raise ContractError(f"the watch client does not support the operation {call.f!r}")

    async def _watch(
        self, prefix: str, start: int | None, seconds: float, until: int | None = None, stall_s: float = 0
    ) -> Any:
        """Collect changes for `seconds`. With `until`, stop at that revision, and fail if it does not arrive.

        To simulate a slow consumer, sleep for `stall_s` after the first change.
        """
        result: dict[str, Any] = {"changes": []}
        changes = result["changes"]
        watch = self._facet.watch_with_progress if self._with_progress else self._facet.watch
        try:
            async with asyncio.timeout(seconds) as limit, self._ended_when_idle(limit, seconds):
                async for change in watch(prefix, start):
                    if isinstance(change, int):
                        result.setdefault("progress", []).append([len(changes), change])
                        continue
                    changes.append(_recorded(change))
                    if until is not None and change.revision >= until:
                        break
                    if stall_s and len(changes) == 1:
                        await asyncio.sleep(stall_s)
        except TimeoutError:  # the normal end of a watch
            pass
        except OpError as reason:
            self._known.refused(reason.observed)
            if not changes:
                raise
            # The changes so far are evidence, so the watch counts as a success.
            result["ended"] = reason.error
        if "ended" not in result:
            await self._cancel(result)

        revisions = [revision for revision, *_ in changes]
        if revisions:
            self._known.delivered(prefix, max(revisions))
        if until is not None and (not revisions or revisions[-1] < until):
            raise Definite(f"the watch did not reach revision {until} within {seconds:g} s")
        self._known.has_watched = True
        return result

    async def _cancel(self, result: dict[str, Any]) -> None:
        """Cancel the watch, and add the changes that still arrive after that to its result."""
        with contextlib.suppress(OpError, TimeoutError):
            async with asyncio.timeout(CANCEL_S):
                if late := await self._facet.cancel():
                    result["late"] = [_recorded(change) for change in late]

    @contextlib.asynccontextmanager
    async def _ended_when_idle(self, limit: asyncio.Timeout, seconds: float) -> AsyncIterator[None]:
        """End a long watch once the revision stops advancing, as it does at the end of a run."""

        async def end() -> None:
            before = -1
            while before != self._known.newest:
                before = self._known.newest
                await asyncio.sleep(IDLE_S)
            if not limit.expired():
                # A deadline in the past ends the watch like its normal timeout.
                limit.reschedule(0)

        task = asyncio.create_task(end()) if seconds > IDLE_S else None
        try:
            yield
        finally:
            if task:
                task.cancel()


def _recorded(change: Change) -> list[Any]:
    """Return a change as the history records it, without the padding of its value if that is intact."""
    value = change.value
    if value is UNSET:
        return [change.revision, change.key]
    if isinstance(value, list) and value[1:] == [PADDING]:
        value = value[0]
    return [change.revision, change.key, value]


def _some_key(random: Random) -> str:
    return f"{random.choice(PREFIXES)}{random.randrange(KEYS_PER_PREFIX)}"


class WatchWorkload:
    """Writers put and delete keys, and sometimes compact. Other clients watch a prefix from a past or future revision.

    A watch may lag behind, but must skip no change, and the final watches must reach the newest one. About half of the
    compactions aim at the revision of a deletion. After each, one watch of each prefix starts at the oldest revision
    that remains. For a service without past changes or without values, the verdict says what could not be checked.
    """

    name = "watch"
    summary = "clients watch keys while others write them; a watch must deliver every change once and in order"
    traits = Traits(stores=("put",))
    facets: Sequence[str] = ("watch",)
    options: Mapping[str, Sequence[str]] = MappingProxyType(
        {"compactions": COMPACTIONS, "progress": PROGRESS, "watches": WATCHES}
    )

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._known = _KnownRevisions()
        self._values = itertools.count(1)
        self._in_bursts = options.get("compactions") == "newest"
        self._is_long = options.get("watches") == "long"
        self._is_slow = options.get("watches") == "slow"
        if (self._is_long or self._is_slow) and self._in_bursts:
            raise UsageError(
                f"watches={options['watches']} cannot be combined with compactions=newest",
                "leave out one of the two options",
            )
        self._coming: list[Callable[[Random], Call]] = []
        self._with_progress = options.get("progress") == "yes"
        if self._with_progress:
            self.facets = ("progress",)

    def client(self, facet: Watch) -> Client:
        """Return a client that performs this workload's operations through the system's watch client."""
        return WatchClient(facet, self._known, self._with_progress, pads=self._is_slow)

    def generator(self) -> Generator:
        """Return an infinite mix of writes, watches and compactions, as the workload's options select."""
        if self._is_long:
            return calls(self._with_long_watches)
        if self._is_slow:
            return calls(self._with_slow_watches)
        if self._in_bursts:
            return calls(self._next_in_burst_cycle)
        # Repeats are weights: 50% writes, 45% watches, and 5% revision queries or compactions.
        return mix(*[calls(self._write)] * 10, *[calls(self._watch)] * 9, calls(self._revision_or_compaction))

    def change(self) -> Generator:
        """Return the final change: a put of a fresh key, which the final watches must deliver."""
        return until_changed(PREFIXES[0] + LAST, lambda _: Call("put", None, next(self._values)))

    def final(self) -> Generator:
        """Let one client for each prefix watch it from the first stored revision to the newest."""

        def watch_until_ok(prefix: str) -> Generator:
            return until_ok(calls(lambda _: self._final_watch(prefix)))

        return on_keys(lambda: PREFIXES, 1, watch_until_ok)

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for revision order, watch delivery, and liveness after the last heal."""
        return (REVISIONS_GROW, WatchChecker(), Liveness(("watch", "put"), STUCK_S))

    def _with_long_watches(self, random: Random) -> Call:
        """Return a write, or occasionally a long watch if fewer than LONG_WATCHES are running."""
        known = self._known
        if known.watching >= LONG_WATCHES or random.random() >= LONG_WATCH_CHANCE:
            return self._write(random)
        call = self._watch(random)
        if not known.has_watched:  # keep it short, because the first fault waits for a successful watch
            return call
        start = call.value["start"]
        if start is not None and random.random() < 0.5:
            # A watch of a future revision is still waiting for its first change when a fault hits.
            start += random.randrange(LONG_AHEAD_MAX)
        return Call("watch", call.key, {"start": start, "seconds": LONG_S}, LONG_S)

    def _with_slow_watches(self, random: Random) -> Call:
        """Return mostly writes, with an occasional slow watch and a rare compaction.

        Compactions must be rare, because one may end a watch that has fallen behind.
        """
        draw = random.random()
        if draw < LONG_WATCH_CHANCE and self._known.watching < LONG_WATCHES:
            call = self._watch(random)
            if not self._known.has_watched:  # keep it short, because the first fault waits for a successful watch
                return call
            return Call("watch", call.key, call.value | {"seconds": SLOW_S, "stall_s": STALL_S}, SLOW_S)
        return self._revision_or_compaction(random) if draw > 0.999 else self._write(random)

    def _next_in_burst_cycle(self, random: Random) -> Call:
        """Return the next operation of the cycle: a write burst, a compaction, and then only watches."""
        if not self._coming:
            burst = random.choices((self._write, self._write, self._watch), k=random.randint(1, BURST_MAX))
            burst += itertools.repeat(self._delete, random.randint(0, 4))  # so the compaction often ends at a deletion
            compact = partial(self._revision_or_compaction, kept=0, share=1.0)
            self._coming = [*burst, self._watch, compact, *[self._watch] * random.randint(0, REST_MAX)]
        make_call = self._coming.pop(0)
        return make_call(random)

    def _delete(self, random: Random) -> Call:
        return Call("delete", _some_key(random))

    def _write(self, random: Random) -> Call:
        """Return a put of a unique value or a deletion, on a random key."""
        key = _some_key(random)
        return Call("delete", key) if random.random() < DELETE_SHARE else Call("put", key, next(self._values))

    def _watch(self, random: Random) -> Call:
        """Return a short watch: from the last compaction if a prefix still lacks that, or else from a random start."""
        known = self._known
        if known.unwatched and not (known.from_now or self._is_slow):  # slow watches are too few to spare any
            return Call("watch", known.unwatched.pop(), {"start": known.compacted, "seconds": WATCH_S_MAX}, WATCH_S_MAX)
        prefix = random.choice(PREFIXES)
        seconds = round(random.uniform(0.01, WATCH_S_MAX), 3)
        starts = (
            None,  # now
            max(1, known.newest - random.randrange(BACK_MAX)),
            known.next.get(prefix),  # where the last watch ended, with twice the weight
            known.next.get(prefix),
            known.compacted,
            known.newest + random.randrange(1, AHEAD_MAX),
        )
        at_compaction = (known.compacted,) * len(starts) if self._in_bursts else ()  # bursts are about this boundary
        start = None if known.from_now else random.choice((*starts, *at_compaction))
        return Call("watch", prefix, {"start": start, "seconds": seconds}, seconds)

    def _revision_or_compaction(self, random: Random, kept: int = KEPT, share: float = 0.3) -> Call:
        """Return a revision query or, with probability `share`, a compaction that keeps `kept` or more revisions."""
        known = self._known
        revision = known.newest - kept
        can_compact = revision > known.compacted and not known.from_now
        if not can_compact or random.random() >= share:
            return Call("revision")
        if known.expires:  # the service drops old changes by itself
            known.compacted = revision  # or watches would start ever further back, and not catch up in time
            return Call("revision")
        if not self._in_bursts and random.random() < 0.5:  # a burst often ends with deletions anyway
            # Compact exactly at a deletion, which a server may drop together with the older revisions.
            revision = max(
                (deletion for deletion in known.deletions if known.compacted < deletion <= revision), default=revision
            )
        return Call("compact", None, revision)

    def _final_watch(self, prefix: str) -> Call:
        """Return a watch of all stored changes of a prefix. It must reach the last write, unless that is compacted."""
        if self._known.from_now:  # the service stores no changes
            return Call("watch", prefix, {"start": None, "seconds": WATCH_S_MAX}, WATCH_S_MAX)
        start = self._known.compacted
        until = self._known.written.get(prefix, 0)
        asked: dict[str, Any] = {"start": start, "seconds": FINAL_WATCH_S}
        if until >= start:
            asked["until"] = until
        return Call("watch", prefix, asked, FINAL_WATCH_S)
