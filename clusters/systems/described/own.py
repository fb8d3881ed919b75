"""The operations that `extends` adds to a description: their requests, and their clients."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from functools import partial
from types import NoneType
from typing import Any, NamedTuple

import msgspec

from kingslayer.api.errors import ContractError, unreadable
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.facet import AnsweredNo, Arguments, Channel, Unsupported
from kingslayer.clusters.systems.described.methods import Method
from kingslayer.clusters.systems.described.operations import HttpOperation
from kingslayer.clusters.systems.described.requests import HttpDefaults
from kingslayer.clusters.systems.described.tables import require_keys
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.signatures import signatures_of, widened


class OwnTable(NamedTuple):
    """A user's primitive, and the HTTP requests that the description has for its operations."""

    primitive: Primitive
    requests: Mapping[str, Any]

    @property
    def facet(self) -> str:
        """The NAME in the primitive's [client.NAME], which is also the facet that a client program is asked to open."""
        return self.primitive.extends or self.primitive.name

    @property
    def refusable(self) -> tuple[str, ...]:
        """The operations whose requests describe a refusal."""
        return tuple(f for f, request in self.requests.items() if isinstance(request, dict) and "no" in request)

    def operations(self, defaults: HttpDefaults, known: Collection[str], where: str) -> dict[str, HttpOperation]:
        """Parse its requests. Raise UsageError if one is missing or wrong."""
        methods = own_methods(self.primitive)
        require_keys(self.requests, self.primitive.operations, [*methods], where)
        # Without its name, a user's `read` or `submit` gets none of the special treatment of the built-in one.
        return {
            f: HttpOperation(method._replace(name=""), self.requests[f], defaults, known, f"{where} {f}")
            for f, method in methods.items()
        }


def take_own_tables(client_table: Any, primitives: Sequence[Primitive]) -> list[OwnTable]:
    """Remove the requests of users' operations from the raw [client], and return them."""
    if not isinstance(client_table, dict):  # its conversion to a ClientTable reports this
        return []
    tables = []
    for primitive in primitives:
        if isinstance(primitive, ClassPrimitive):  # it has no requests of its own
            continue

        # A new primitive has its own table. An extension's requests are in the table of the facet that it extends.
        requests = {}
        if not primitive.extends:
            requests = client_table.pop(primitive.name, {})
        elif isinstance(base_table := client_table.get(primitive.extends), dict):
            requests = {f: base_table.pop(f) for f in own_methods(primitive) if f in base_table}
            # The built-in workload still needs the plain request of an operation that gains choices.
            if isinstance(client_table.get(primitive.name), dict):
                requests |= client_table.pop(primitive.name)
        tables.append(OwnTable(primitive, requests))
    return tables


def own_methods(primitive: Primitive) -> dict[str, Method]:
    """Return the methods that a primitive adds."""
    signatures = signatures_of(primitive)
    return {
        f: Method(primitive.name, f, signatures[f].arguments, {}, signatures[f].returns, is_stream=False)
        for f in primitive.operations
        if f not in widened(primitive)
    }


class ChoicesChannel:
    """A channel that adds `chosen` to the arguments of a built-in client, which knows nothing of them."""

    def __init__(self, channel: Channel) -> None:
        self.source = channel.source
        self.chosen: Arguments = {}
        self._channel = channel

    async def open(self) -> None:
        """See Channel."""
        await self._channel.open()

    async def close(self) -> None:
        """See Channel."""
        await self._channel.close()

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """See Channel."""
        return await self._channel.ask(method, arguments | self.chosen)

    def stream(self, method: Method, arguments: Arguments) -> AsyncIterator[Any]:
        """See Channel."""
        return self._channel.stream(method, arguments)


class OwnFacet:
    """The client of a user's primitive. `base` is that of the extended one, and has the same channel."""

    def __init__(self, primitive: Primitive, channel: ChoicesChannel, base: object = None) -> None:
        self._channel = channel
        self._base = base
        for f, method in own_methods(primitive).items():
            setattr(self, f, partial(self._call, method))
        for f in widened(primitive):
            setattr(self, f, partial(self._call_inherited, f, [*primitive.operations[f].choices]))

    def __getattr__(self, method: str) -> Any:
        return getattr(self._base, method)

    async def open(self) -> None:
        """Connect to the node."""
        await self._channel.open()

    async def close(self) -> None:
        """Disconnect from the node."""
        await self._channel.close()

    async def _call_inherited(self, f: str, choices: Sequence[str], *arguments: Any) -> Any:
        """Call a built-in operation. The values of its added choices are the last arguments."""
        self._channel.chosen = dict(zip(choices, arguments[-len(choices) :], strict=True))
        try:
            return await getattr(self._base, f)(*arguments[: -len(choices)])
        finally:
            self._channel.chosen = {}

    async def _call(self, method: Method, *arguments: Any) -> Any:
        """Send one call of a user's operation, and convert the result to its return type."""
        source = self._channel.source
        try:
            result = await self._channel.ask(method, dict(zip(method.arguments, arguments, strict=True)))
        except Unsupported:
            raise ContractError(f"{source} does not support {method.name}", "implement it") from None
        except AnsweredNo as refusal:
            refusal.observed = None  # the server has looked at its state
            raise

        if method.returns is NoneType:
            return None
        if method.returns is bool and result is None:
            return True  # a success needs no value, because a refusal arrives as AnsweredNo
        try:
            return msgspec.convert(result, method.returns, strict=False)
        except msgspec.ValidationError as error:
            raise unreadable(
                f"{source}: {method.name} returned the invalid result {excerpt(result)}: {error}"
            ) from None
