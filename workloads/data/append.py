"""The workload `append`: clients append unique elements to lists and read the lists, each of which must be
linearizable.

A list is the value of a register. To append an element, a client reads the list and then sets the longer one by a
compare-and-set. So every system with registers can run this workload. Only the compare-and-set has an effect: it
appends the element in one step, or does nothing if another client was faster.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import ContractError, Definite, ImpossibleValue, NotLeader
from kingslayer.api.facets import Register
from kingslayer.api.protocols import Client
from kingslayer.generator import Generator, calls, limit, mix
from kingslayer.history.op import Call
from kingslayer.workloads.data.register import READ, VALUES, RegisterWorkload
from kingslayer.workloads.workload import FacetClient, Traits, require

OPS_PER_KEY: Final = 80
"""Operations per list. This is lower than for registers, because every read returns the whole list."""


class ListClient(FacetClient):
    """A client that reads lists, and appends to them by compare-and-set.

    Args:
        facet: the register that holds the lists.
        append: the name of the operation that appends.
    """

    _facet: Register

    def __init__(self, facet: Register, append: str) -> None:
        super().__init__(facet)
        self._append = append

    async def invoke(self, call: Call) -> Any:
        """Do one call; return the whole list for a read, and the element for an append."""
        if call.f == READ.f:
            return await self._read(call.key) or []
        if call.f != self._append:
            raise ContractError(f"the list client does not support the operation {call.f!r}")
        before = await self._read(call.key)
        try:
            await self._facet.cas(call.key, before, [*(before or []), call.value])
        except NotLeader:  # it must keep its type, so that the harness tries another node
            raise
        except Definite as reason:
            # Drop the list that the compare-and-set observed: in the history, this operation's value is an element.
            raise Definite(reason.error) from None
        return call.value

    async def _read(self, key: str) -> list[Any] | None:
        """Return a key's list, or None if it has none. Any other value is a mistake of the system's client."""
        value = await self._facet.read(key)
        require(value is None or isinstance(value, list), "register.read", value, VALUES, ImpossibleValue)
        return value  # type: ignore[no-any-return]


class AppendWorkload(RegisterWorkload):
    """Half of the operations append a unique integer to a list, and half read the list.

    The list is stored in a register. To add an element, a client reads the list, and replaces it with one `cas`.
    """

    name = "append"
    model = name
    keys = name
    summary = "clients append unique elements to lists and read them; each list must be linearizable"
    traits = Traits(stores=("append",))
    options: Mapping[str, Sequence[str]] = MappingProxyType({})
    append = "append"

    def client(self, facet: Register) -> Client:
        """Return a client that reads and appends to lists, which it stores through the system's register client."""
        return ListClient(facet, self.append)

    def on_key(self, key: str) -> Generator:
        """Return a generator of OPS_PER_KEY appends and reads on one list."""
        elements = itertools.count(1)

        def append(_: Random) -> Call:
            return Call(self.append, None, next(elements))

        return limit(OPS_PER_KEY, mix(calls(append), calls(lambda _: READ)))
