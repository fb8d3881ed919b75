"""The workload `register`: clients read, write and compare-and-set many registers, each of which must be linearizable.

Every written value is unique on its key. So each read identifies the write that it saw, which lets the checker decide
long histories quickly.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from types import MappingProxyType
from typing import Any, Final, cast

from msgspec import UNSET

from kingslayer.api.errors import ContractError, Definite, ImpossibleValue
from kingslayer.api.facets import Deletes, Register
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers import checker_for
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.generator import Context, Generator, Source, Wait, calls, limit, mix, on_keys, retry
from kingslayer.history.op import Call
from kingslayer.options.conditions import CONDITIONS
from kingslayer.primitives.register import REGISTER
from kingslayer.workloads.asking_again import ASKS_AGAIN, AskingAgain
from kingslayer.workloads.data import canaries
from kingslayer.workloads.data.witnesses import FreshKeys
from kingslayer.workloads.padding import BIG, Bulk, padded
from kingslayer.workloads.workload import LAST, STUCK_S, FacetClient, Traits, features_in, require, until_changed

CLIENTS_PER_KEY: Final = 5
"""More clients on a key give more overlaps, and make the search for a linearization more costly."""
OPS_PER_KEY: Final = 200
"""Clients move on after this many operations, so that each key's history stays quick to check."""
RECENT: Final = 2
"""A compare-and-set expects one of the last RECENT values that were sent, so it sometimes succeeds and sometimes
fails."""

DELETE_SHARE: Final = 0.1
"""The fraction of operations that test deletion, on separate keys, if the system supports deletes."""
KEPT: Final = 8
"""The deletion test deletes a key only after this many newer keys were written."""

WHOLE: Final = 1
DAMAGED: Final = 2
"""A large value in the history. Nobody writes DAMAGED, so a read of it is an anomaly."""
BULK_WRITES: Final = 1000

READ: Final = Call("read")
VALUES: Final = "return each value with the same type as it was written with, and None for a key that was never written"


class RegisterClient(FacetClient):
    """The client of the register workload: performs read, write and cas. All written values are positive integers.

    The history shows a delete as a write of None.
    """

    _facet: Register

    def __init__(self, facet: Register, own_keys: Collection[Any] = ()) -> None:
        super().__init__(facet)
        self._own_keys = own_keys

    async def invoke(self, call: Call) -> Any:
        """Do one call; return the value that was read, or else the value of the call."""
        is_free = call.key in self._own_keys  # a test may write any value
        if type(call.key) is str and call.key.startswith(BIG) and not is_free:
            return await self._invoke_padded(call)
        if call.f == "read":
            value = await self._facet.read(call.key)
            require(is_free or _is_possible_value(value), "register.read", value, VALUES, ImpossibleValue)
            return value
        if call.f == "write" and call.value is None:
            await cast(Deletes, self._facet).delete(call.key)
        elif call.f == "write":
            await self._facet.write(call.key, call.value)
        elif call.f == "cas":
            old, new = call.value
            try:
                await self._facet.cas(call.key, old, new)
            except Definite as reason:
                # A refused cas may report the value that it found. The checker uses that like a read.
                observed = reason.observed
                rule = f"as the observed value, {VALUES}"
                require(
                    is_free or observed is UNSET or _is_possible_value(observed),
                    "register.cas",
                    observed,
                    rule,
                    ImpossibleValue,
                )
                raise
        else:
            raise ContractError(f"the register client does not support the operation {call.f!r}")
        return call.value

    async def _invoke_padded(self, call: Call) -> Any:
        """Write or read a large key or value. The history shows the value as WHOLE, or as DAMAGED."""
        key = padded(call.key, "key")
        whole = padded(call.key, "value") if key == call.key else WHOLE
        if call.f == "write":
            await self._facet.write(key, whole)
            return WHOLE
        value = await self._facet.read(key)
        if value is None or value == whole:
            return value and WHOLE
        # Any other text may be an error message that the client has taken for the value.
        is_damaged = str(value).startswith(BIG) or _is_possible_value(value)
        require(is_damaged, "register.read", str(value)[:80], VALUES, ImpossibleValue)
        return DAMAGED


async def _is_whole(client: Client, key: str) -> bool:
    return bool(await client.invoke(Call("read", key)) == WHOLE)


def _read_after(call: Call) -> Call | None:
    return None if call.f == READ.f else Call(READ.f, call.key)


def _is_possible_value(value: Any) -> bool:
    """Return whether a value could have been written by this workload, or means "no value"."""
    # `isinstance` would also accept True.
    return value is None or (type(value) is int and value > 0)


class _Writes:
    """Generates the write and cas calls for one key, with the unique values 1, 2, …"""

    def __init__(self) -> None:
        self._values = itertools.count(1)
        self._recent: list[int | None] = [None]

    def _new(self) -> int:
        """Return the next unique value, and remember it for later compare-and-sets."""
        value = next(self._values)
        self._recent = [*self._recent[1 - RECENT :], value]
        return value

    def write(self, random: Random) -> Call:
        return Call("write", None, self._new())

    def cas(self, random: Random) -> Call:
        """Return a compare-and-set that expects a recent value. None expects that the key has no value yet."""
        old = self._recent[int(random.random() * len(self._recent))]
        return Call("cas", None, [old, self._new()])


class _Deletions(Source):
    """Generates operations on separate keys: writes each, deletes it a few seconds later, and then reads it.

    This detects resurrected keys, as when a replica misses a delete and then merges a snapshot into its old state.
    """

    def __init__(self, inner: Source, used: list[str], random: Random) -> None:
        self._inner = inner
        self._random = random
        self._used = used
        self._written = 0
        self._deleted = 0

    def next(self, context: Context) -> Call | Wait | None:
        """Usually pass the request on. Otherwise read a deleted key, delete the oldest key, or write a new one."""
        random = self._random
        if random.random() >= DELETE_SHARE:
            return self._inner.next(context)
        # Deletes (40%) are likelier than writes (30%), so the number of live keys stays near KEPT. The share of an
        # operation that is not possible yet goes to the next one.
        chance = random.random()
        if chance < 0.3 and self._deleted:
            return Call("read", f"d{random.randrange(self._deleted)}")
        if chance < 0.7 and self._written - self._deleted >= KEPT:
            self._deleted += 1
            return Call("write", f"d{self._deleted - 1}", None)
        self._used.append(f"d{self._written}")
        self._written += 1
        return Call("write", self._used[-1], 1)


@dataclass(frozen=True)
class _WithDeletions(Generator):
    """Mixes the operations of `_Deletions` into another generator, and appends their keys to `used`."""

    inner: Generator
    used: list[str]

    def start(self, random: Random) -> Source:
        return _Deletions(self.inner.start(random), self.used, random)


class RegisterWorkload:
    """Half of the operations are reads, a quarter writes, and a quarter compare-and-sets.

    Clients also delete keys, if the system can. A few clients share a key for a while, and then go on to the next one.
    The model [cas-register](models.md) judges the answers.
    """

    name = "register"
    summary = "read, write and compare-and-set on many keys; each key must be linearizable"
    traits = Traits(stores=("write", "cas"), canary=canaries.VALUE)
    facets: Sequence[str] = ("register",)
    options: Mapping[str, Sequence[str]] = MappingProxyType(
        {"cas": ("yes", "no"), "witnesses": ("no", "yes"), ASKS_AGAIN: ("no", "yes"), CONDITIONS: ()}
    )
    model: str = REGISTER.specification.name
    keys = "k"
    """The prefix of this workload's key names."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._used: list[str] = []
        self._own_keys: set[Any] = set()
        self._has_cas = options.get("cas") != "no"
        self._writes_fresh_keys = options.get("witnesses") == "yes"
        self._asks_again = options.get(ASKS_AGAIN) == "yes"
        # The subclasses store lists, whose models have no delete.
        self._has_delete = "delete" in features_in(options) and self.name == "register"
        if self.name == "register":
            bulk = Bulk(("value", "key"), self._big_write, BULK_WRITES, _is_whole, lambda key: Call("read", key))
            self.traits = self.traits._replace(bulk=bulk)

    def client(self, facet: Register) -> Client:
        """Return a client that performs this workload's operations through the system's register client."""
        return RegisterClient(facet, self._own_keys)

    def generator(self) -> Generator:
        """Return an infinite generator of operations, which moves through a series of fresh keys."""
        operations: Generator = on_keys(self._new_keys, CLIENTS_PER_KEY, self.on_key)
        # With the option `witnesses`, most writes get a key of their own, so that no later write hides their loss.
        if self._writes_fresh_keys:
            operations = FreshKeys(self._used, self._has_cas)
            if self._asks_again:
                operations = AskingAgain(operations, _read_after)
        return _WithDeletions(operations, self._used) if self._has_delete else operations

    def change(self) -> Generator:
        """Return a write of a fresh key, to show that the healed cluster accepts changes."""
        self._used.append(LAST)
        values = itertools.count(1)
        # `stores[0]` is the plain write: "write" here, and "append" or "add" in the subclasses.
        return until_changed(LAST, lambda _: Call(self.traits.stores[0], None, next(values)))

    def final(self) -> Generator:
        """Return the final operations: for each used key, one client reads it until that succeeds."""
        return on_keys(lambda: self._used, 1, lambda _: retry(READ))

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for each key's consistency, and for liveness after the last heal."""
        return (checker_for(self.model), Liveness((READ.f, self.traits.stores[0]), STUCK_S))

    def add_own_key(self, key: Any, *, is_read_at_end: bool) -> None:
        """Note a key that a test uses, and that may have any value."""
        self._own_keys.add(key)
        if is_read_at_end and key not in self._used:
            self._used.append(key)

    def on_key(self, key: str) -> Generator:
        """Return a generator of OPS_PER_KEY reads, writes and compare-and-sets on one key."""
        writes = _Writes()
        read = calls(lambda _: READ)
        return limit(
            OPS_PER_KEY, mix(read, read, calls(writes.write), calls(writes.cas if self._has_cas else writes.write))
        )

    def _big_write(self, key: str) -> Call:
        self._used.append(key)
        return Call("write", key, WHOLE)

    def _new_keys(self) -> Iterator[str]:
        """Yield fresh keys, and remember them for the final reads."""
        for number in itertools.count():
            self._used.append(f"{self.keys}{number}")
            yield self._used[-1]
