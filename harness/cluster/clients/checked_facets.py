"""Type-checks what user-written clients return, so that a client bug is not reported as an anomaly.

It also converts library-specific result types to built-in ones, and the address in a NotLeader to a node name.
"""

from __future__ import annotations

import asyncio
import re
import types
import typing
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from functools import cache
from typing import Any, TypeVar

from kingslayer.api.errors import ContractError, ImpossibleValue, NotLeader, OpError, unreadable
from kingslayer.api.facets import Facet
from kingslayer.api.features import FULL, Features
from kingslayer.api.nodes import Node, node_named
from kingslayer.api.optional_parts import parts_of
from kingslayer.api.plain_values import as_type, fits, plain
from kingslayer.api.protocols import Client
from kingslayer.clusters.systems.described.methods import methods_of
from kingslayer.clusters.systems.described.receipts import Receipts
from kingslayer.history.op import Call
from kingslayer.primitives.catalog import BUILT_IN, functions_of
from kingslayer.primitives.registry import OWN

T = TypeVar("T")


class CheckedFacet:
    """Wraps a user-written client, and raises ContractError if a method returns a value of the wrong type.

    Args:
        name: such as "lock" or "lock=recipe".
        facet: the user's object.
        has_cas, features: see SystemInfo.
        receipts: keeps the new receipts that renewals return.

    Raises:
        ContractError: the object lacks a method of the protocol.
    """

    def __init__(
        self,
        name: str,
        facet: Any,
        nodes: Collection[Node] = (),
        *,
        has_cas: bool = True,
        features: Features = FULL,
        receipts: Receipts | None = None,
    ) -> None:
        kind = name.partition("=")[0]
        self.close = _required_method(facet, "close", kind)
        # `open` may return anything. It is wrapped only to convert its errors.
        self.open = _with_type_check(_required_method(facet, "open", kind), Any, "open", "", nodes)
        for method in methods(kind, has_cas=has_cas, features=features):
            result_type = _result_types(kind)[method]
            name = f"{type(facet).__name__}.{method}"
            unchecked = _required_method(facet, method, kind)
            if receipts:
                unchecked = receipts.renewing(methods_of(kind)[method], unchecked, features)
            call = _with_type_check(unchecked, result_type, name, rule(kind, method), nodes)
            setattr(self, method, receipts.noting_grants(call) if receipts else call)
        # A client in a subprocess has this extra method, by which a workload waits for the end of a freeze.
        if callable(getattr(facet, "alive", None)):
            self.alive = facet.alive


class DescribedClient:
    """Wraps the client of a TOML-defined system, and treats a read of an impossible value as an unknown outcome.

    Such a client extracts values from responses by pattern, so it may mistake an error message for a value.
    """

    def __init__(self, client: Client) -> None:
        self._client = client

    async def open(self) -> None:
        """Open the wrapped client."""
        await self._client.open()

    async def close(self) -> None:
        """Close the wrapped client."""
        await self._client.close()

    async def invoke(self, call: Call) -> Any:
        """Perform an operation. If it reads a value that no client can have written, make its outcome unknown."""
        try:
            return await self._client.invoke(call)
        except ImpossibleValue as error:
            raise unreadable(f"{error.message}, which no client has written") from None


class _OwnFacet:
    """Wraps the client of a user's primitive, and converts its errors. Its workload checks the results."""

    def __init__(self, facet: Facet, nodes: Collection[Node]) -> None:
        self._facet = facet
        self._nodes = nodes

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._facet, name)
        return lambda *args: _with_plain_errors(method(*args), self._nodes)


def checked(
    name: str,
    facet: Facet,
    nodes: Collection[Node] = (),
    *,
    has_cas: bool = True,
    features: Features = FULL,
    receipts: Receipts | None = None,
) -> Facet:
    """Wrap a user-written client so that its results are type-checked against its interface, such as Lock.

    `name` selects the interface, as in "lock" or "lock=recipe". For an unknown name, the client is returned unchanged.
    """
    is_users_primitive = name in OWN
    if is_users_primitive:
        return _OwnFacet(facet, nodes)
    if name.partition("=")[0] not in BUILT_IN:
        return facet
    return CheckedFacet(name, facet, nodes, has_cas=has_cas, features=features, receipts=receipts)


@cache
def rule(kind: str, method: str) -> str:
    """Return a method's contract for error hints: the first paragraph of its docstring in the protocol."""
    text = (functions_of(kind).get(method) or getattr(Facet, method)).__doc__ or ""
    return " ".join(text.partition("\n\n")[0].split())


def methods(kind: str, *, has_cas: bool = True, features: Features = FULL) -> Sequence[str]:
    """Return the methods that a client of this kind, such as "lock", must have besides `open` and `close`."""
    return tuple(
        method for method in _result_types(kind) if features.has_method(kind, method) and (has_cas or method != "cas")
    )


@cache
def _result_types(kind: str) -> Mapping[str, Any]:
    """Return the result type of each method of a client interface, such as "lock". None is mapped to Any.

    Nobody uses the result of a method that is declared to return None, so a client may return anything there.
    """
    result_types = {}
    for name, method in functions_of(kind).items():
        result_type = typing.get_type_hints(method)["return"]
        result_types[name] = Any if result_type is types.NoneType else result_type
    return result_types


def _required_method(facet: object, name: str, kind: str) -> Callable[..., Any]:
    """Return a client's method, or raise ContractError. For an optional one, the hint says how to do without."""
    method = getattr(facet, name, None)
    if not callable(method) and name in parts_of(kind):
        parts = [part for part in parts_of(kind) if hasattr(facet, part)]
        raise ContractError(
            f"{type(facet).__name__} has no method {name}",
            f"if the server lacks it, list its parts: info = SystemInfo(features={{{kind!r}: Features(has={parts})}}). "
            f"Otherwise add the method, with this contract: {rule(kind, name)}",
        )
    if not callable(method):
        what = f"{type(facet).__name__} has no method {name}, which every client for {kind!r} operations must have"
        raise ContractError(what, f"add the method, with this contract: {rule(kind, name)}")
    return typing.cast(Callable[..., Any], method)


def _with_type_check(
    call: Callable[..., Any], result_type: Any, method: str, rule: str, nodes: Collection[Node]
) -> Callable[..., Any]:
    """Wrap a client's method so that its result, or each item that it streams, is converted and type-checked.

    `method` and `rule` are the method's name and its contract, for the error message.
    """

    def check(value: Any, expected: Any = result_type) -> Any:
        converted = as_type(value, expected)
        if not fits(converted, expected):
            raise ContractError(
                f"{method} returned {value!r}, which is not of the type {_type_name(expected)}",
                f"the method's contract is: {rule}",
            )
        return converted

    async def answer(*args: Any) -> Any:
        return check(await _with_plain_errors(call(*args), nodes))

    def stream(*args: Any) -> _Stream:
        items = call(*args)
        if not isinstance(items, AsyncIterable):
            if asyncio.iscoroutine(items):
                items.close()  # or Python would warn that it was never awaited
            raise ContractError(
                f"{method} did not return an async iterator",
                f"write the method with `async def` and `yield`; its contract is: {rule}",
            )
        return _Stream(aiter(items), lambda item: check(item, typing.get_args(result_type)[0]), nodes)

    return stream if typing.get_origin(result_type) is AsyncIterator else answer


async def _with_plain_errors(answer: Awaitable[T], nodes: Collection[Node]) -> T:
    """Await a client's call. Convert the fields of its OpError to plain values, which a history can store."""
    try:
        return await answer
    except OpError as reason:
        reason.error = str(as_type(reason.error, str))
        reason.observed = plain(reason.observed)
        if isinstance(reason, NotLeader):
            reason.leader = node_named(str(as_type(reason.leader, str)), nodes)
        raise


def _type_name(expected: Any) -> str:
    """Return a type as a user would write it, without the names of modules."""
    return expected.__name__ if isinstance(expected, type) else re.sub(r"(\w+\.)+", "", str(expected))


class _Stream:
    """Wraps the async iterator of a streaming method, such as `watch`, and type-checks each item."""

    def __init__(self, items: AsyncIterator[Any], check: Callable[[Any], Any], nodes: Collection[Node]) -> None:
        self._nodes = nodes
        self._items = items
        self._check = check

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        return self._check(await _with_plain_errors(anext(self._items), self._nodes))
