"""The workload `keyspace`: transactions on ordered keys, each of which returns its revision.

The weights of the random choices are not critical: they keep most keys present and often read.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final, Protocol

import msgspec

from kingslayer.api.errors import ContractError
from kingslayer.api.facet_values import Committed, OldRange
from kingslayer.api.facets import Compare, Delete, Keyspace, Part, Put, Range
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers import checker_for
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.transactions.keyspace_records import COMPACT
from kingslayer.generator import Generator, calls, retry
from kingslayer.history.op import Call
from kingslayer.workloads.workload import LAST, STUCK_S, FacetClient, Traits, until_changed

TXN: Final = "txn"
KEYS: Final = [f"k{number}" for number in range(8)]
MORTAL: Final = [f"m{number}" for number in range(3)]
"""The keys that are always written with a TTL. They may expire at any time, so reads of them prove less."""
TTL_S: Final = 2.0
ALL: Final = Range("a", "z")
OLD_READS: Final = ("no", "alone", "in-writes")
"""The values of `old_reads`: reads at past revisions occur never, in read-only transactions, or in any transaction."""
KEPT: Final = 40
"""How many recent revisions remain readable after a compaction."""
BACK_MAX: Final = 80
"""How many revisions back a read may ask. It is above KEPT, so some reads meet a compacted revision."""
AHEAD_MAX: Final = 5
"""How far beyond the newest revision a read may ask, to test reads of revisions that do not exist yet."""


class Revisions(Keyspace, Protocol):
    """The "revisions" client interface: a key space that can be read at old revisions until they are compacted."""

    async def commit_with(self, parts: Sequence[Part], old: Sequence[OldRange]) -> tuple[Committed, Sequence[OldRange]]:
        """Commit a transaction that also reads at old revisions.

        Return (commit result, `old` with the entries read).

        Raises:
            Definite: nothing was done, for example because a revision is compacted or does not exist yet.
        """

    async def compact(self, revision: int) -> None:
        """Drop the revisions before this one."""


class _Known:
    """The newest revision that the clients of a run know, and the keys for which a test gives the revisions itself."""

    def __init__(self) -> None:
        self.newest = 0
        self.own_keys: set[str] = set()


class KeyspaceClient(FacetClient):
    """The client of the keyspace workload. Conditional writes expect the revision at which it last saw each key."""

    _facet: Revisions  # a Keyspace will do without the option old_reads

    def __init__(self, facet: Keyspace, known: _Known | None = None) -> None:
        super().__init__(facet)
        self._known = known or _Known()
        self._seen: dict[str, int] = {}

    async def invoke(self, call: Call) -> Any:
        """Perform one transaction or compaction, and return its result.

        Reads at old revisions need the optional method `commit_with`, so they are passed and recorded separately.
        """
        if call.f == COMPACT:
            await self._facet.compact(call.value)
            return call.value
        if call.f != TXN:
            raise ContractError(f"the key space client does not support the operation {call.f!r}")

        parts = msgspec.convert(call.value, list[Part | OldRange])
        old_reads: Sequence[OldRange] = [part for part in parts if isinstance(part, OldRange)]
        current = [self._with_expected_revision(part) for part in parts if not isinstance(part, OldRange)]
        if old_reads:
            committed, old_reads = await self._facet.commit_with(current, old_reads)
        else:
            committed = await self._facet.commit(current)

        self._note_revisions(committed)
        result = msgspec.to_builtins(committed)
        if old_reads:
            result["old"] = msgspec.to_builtins(old_reads)
        return result

    def _with_expected_revision(self, part: Part) -> Part:
        """Fill in the revision of a comparison, which the generator cannot know. 0 expects that the key is absent."""
        if isinstance(part, Compare) and part.key not in self._known.own_keys:
            return Compare(part.key, self._seen.get(part.key, 0))
        return part

    def _note_revisions(self, committed: Committed) -> None:
        """Remember the revision of each key that a transaction wrote or read, and forget the keys that are gone."""
        self._known.newest = max(self._known.newest, committed.revision)
        for part in committed.parts:
            if isinstance(part, Put):
                self._seen[part.key] = committed.revision
            elif isinstance(part, Range | Delete):
                self._seen = {key: revision for key, revision in self._seen.items() if not part.first <= key < part.end}
                if isinstance(part, Range):
                    self._seen |= {entry.key: entry.revision for entry in part.entries}


def _writes(call: Call) -> bool:
    """Return whether a call puts a key. A delete may find nothing, and then changes nothing."""
    return call.f == TXN and any(part[0] == Put.__struct_config__.tag for part in call.value)


class KeyspaceWorkload:
    """Clients run transactions of range reads, puts, deletes and conditional writes, as in etcd.

    Every result must match what the transactions would return if they ran one by one, in the order of their revisions.
    """

    name = "keyspace"
    summary = "transactions on ordered keys; the order of their revisions must explain what they saw"
    traits = Traits(writes=_writes)
    facets: Sequence[str] = ("keyspace",)
    options: Mapping[str, Sequence[str]] = MappingProxyType({"old_reads": OLD_READS})

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._values = itertools.count(1)
        self._known = _Known()
        self._old_reads = options.get("old_reads", "no")
        if self._old_reads != "no":
            # Only systems with this client interface can read old revisions; see `Revisions`.
            self.facets = ("revisions",)

    def add_own_key(self, key: str) -> None:
        """Note a key that a test uses. A comparison of it is sent as it is."""
        self._known.own_keys.add(key)

    def client(self, facet: Keyspace) -> Client:
        """Return a client that performs this workload's transactions through the system's key-value client."""
        return KeyspaceClient(facet, self._known)

    def generator(self) -> Generator:
        """Return an infinite generator of transactions."""
        return calls(self._transaction if self._old_reads == "no" else self._call_with_old_reads)

    def change(self) -> Generator:
        """Return a put of a fresh key, retried until it succeeds, to show that the healed cluster accepts changes."""
        return until_changed(LAST, lambda _: _call(Put(LAST, next(self._values))))

    def final(self) -> Generator:
        """Return the final operation: a read of all keys, retried until it succeeds."""
        return retry(_call(ALL))

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for transaction results, and for liveness after the last heal."""
        return (checker_for(self.name), Liveness((TXN,), STUCK_S))

    def _call_with_old_reads(self, random: Random) -> Call:
        """Return an ordinary transaction, one that reads at an old revision, or rarely a compaction."""
        kind = random.choices(("usual", "old", COMPACT), (68, 30, 2))[0]
        newest = self._known.newest
        if kind == COMPACT and newest > KEPT:
            return Call(COMPACT, None, newest - KEPT)
        if kind != "old":
            return self._transaction(random)

        keys = _random_span(random, Range, len(KEYS))
        revision = max(1, newest + random.randint(-BACK_MAX, AHEAD_MAX))
        old_read = OldRange(keys.first, keys.end, revision)
        transaction = self._transaction(random) if self._old_reads == "in-writes" else _call()
        return Call(TXN, None, [*transaction.value, msgspec.to_builtins(old_read)])

    def _transaction(self, random: Random) -> Call:
        """Return a random transaction. Each written value is unique, so a read identifies its write."""
        kind = random.choices(("read", "put", "lease", "delete", "compare"), (40, 25, 5, 10, 20))[0]
        if kind == "read":
            return _call(_random_span(random, Range, len(KEYS)))
        if kind == "put":
            return _call(*(Put(key, next(self._values)) for key in random.sample(KEYS, random.randint(1, 3))))
        if kind == "lease":
            return _call(Put(random.choice(MORTAL), next(self._values), TTL_S))
        if kind == "delete":
            return _call(_random_span(random, Delete, 2))
        key = random.choice(KEYS)
        # The range from "k1" to "k1!" contains only that key.
        change = Put(key, next(self._values)) if random.random() < 0.7 else Delete(key, f"{key}!")
        return _call(Compare(key), change, _random_span(random, Range, len(KEYS)))


def _random_span(random: Random, kind: type[Range | Delete], count_max: int) -> Range | Delete:
    """Return a Range or a Delete over up to `count_max` consecutive keys."""
    # The end of a span is exclusive, so the last key needs a name after it.
    names = [*KEYS, *MORTAL, ALL.end]
    first = random.randrange(len(names) - 1)
    end = min(first + random.randint(1, count_max), len(names) - 1)
    return kind(names[first], names[end])


def _call(*parts: Part) -> Call:
    return Call(TXN, None, msgspec.to_builtins(parts))
