"""Checks what the facets of a user's System return. A wrong type must not look like a broken promise of the system."""

from __future__ import annotations

import asyncio
import re
import types
import typing
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import cache
from typing import Any, Final, Literal, TypeVar

import msgspec

from kingslayer import facets
from kingslayer.errors import ContractError
from kingslayer.facets import Facet
from kingslayer.workloads.workload import Freezable

PROTOCOLS: Final[Mapping[str, type]] = {
    "register": facets.Register,
    "lock": facets.Lock,
    "election": facets.Election,
    "leases": facets.Leases,
    "watch": facets.Watch,
    "tasks": facets.Tasks,
    "membership": facets.Membership,
    "transactions": facets.Transactions,
    "keyspace": facets.Keyspace,
}
"""The protocols of the facets, by name."""

T = TypeVar("T")


class CheckedFacet:
    """A facet whose methods raise a ContractError if they return something that its protocol does not allow.

    Args:
        name: of the facet, such as "lock" or "lock=recipe".
        facet: the user's object.

    Raises:
        ContractError: the object lacks a method of the protocol.
    """

    def __init__(self, name: str, facet: Any) -> None:
        kind = name.partition("=")[0]
        self.open, self.close = _method(facet, "open", kind), _method(facet, "close", kind)
        for method, returned in _returns(kind).items():
            call = _method(facet, method, kind)
            if returned is not Any:
                call = _checked(call, returned, f"{type(facet).__name__}.{method}", rule(kind, method))
            setattr(self, method, call)
        if isinstance(facet, Freezable):
            self.alive = facet.alive


def checked(name: str, facet: Facet) -> Facet:
    """Return a facet as a CheckedFacet; itself if kingslayer knows no protocol of this name."""
    return CheckedFacet(name, facet) if name.partition("=")[0] in PROTOCOLS else facet


def rule(kind: str, method: str) -> str:
    """Return what the protocol of a facet says that a method does, without its arguments and errors."""
    text = getattr(PROTOCOLS[kind], method).__doc__ or ""
    return " ".join(text.partition("\n\n")[0].split())


def fits(value: object, expected: Any) -> bool:
    """Return whether a value has a type, such as `Sequence[Member]`. A list or a struct is checked to its depth."""
    if expected is Any:
        return True
    origin, parts = typing.get_origin(expected), typing.get_args(expected)
    if origin in (typing.Union, types.UnionType):
        return any(fits(value, part) for part in parts)
    if origin is Literal:
        return value in parts
    if origin is Sequence:
        return isinstance(value, list | tuple) and all(fits(item, parts[0]) for item in value)
    if expected in (int, float):
        return isinstance(value, int | expected) and not isinstance(value, bool)
    if issubclass(expected, msgspec.Struct) and isinstance(value, expected):
        return all(fits(getattr(value, name), kind) for name, kind in _fields(expected).items())
    return isinstance(value, expected)


def methods(kind: str) -> Sequence[str]:
    """Return the names of the methods of a facet, besides `open` and `close`."""
    return tuple(_returns(kind))


@cache
def _returns(kind: str) -> Mapping[str, Any]:
    """Return the methods of a facet with what they return; Any for those that return any JSON or nothing."""
    found = {}
    for name, method in vars(PROTOCOLS[kind]).items():
        if isinstance(method, types.FunctionType) and not name.startswith("_"):
            returned = typing.get_type_hints(method)["return"]
            found[name] = Any if returned is types.NoneType else returned
    return found


@cache
def _fields(struct: type) -> Mapping[str, Any]:
    return typing.get_type_hints(struct)


def _method(facet: object, name: str, kind: str) -> Callable[..., Any]:
    found = getattr(facet, name, None)
    if not callable(found):
        what = f"{type(facet).__name__} has no method {name}, which every facet {kind!r} has"
        raise ContractError(what, f"add it: {rule(kind, name)}")
    return typing.cast(Callable[..., Any], found)


def _checked(call: Callable[..., Any], returned: Any, method: str, rule: str) -> Callable[..., Any]:
    def check(value: T, expected: Any = returned) -> T:
        if not fits(value, expected):
            raise ContractError(f"{method} returned {value!r}, which is no {_words(expected)}", f"its rule: {rule}")
        return value

    async def answer(*args: Any) -> Any:
        return check(await typing.cast(Awaitable[Any], call(*args)))

    def stream(*args: Any) -> _Stream:
        items = call(*args)
        if not isinstance(items, AsyncIterable):
            if asyncio.iscoroutine(items):
                items.close()
            raise ContractError(f"{method} returned no stream", f"write it with `async def` and `yield`: {rule}")
        return _Stream(aiter(items), lambda item: check(item, typing.get_args(returned)[0]))

    return stream if typing.get_origin(returned) is AsyncIterator else answer


def _words(expected: Any) -> str:
    return expected.__name__ if isinstance(expected, type) else re.sub(r"kingslayer\.\w+\.", "", str(expected))


class _Stream:
    """An async iterator that checks each item."""

    def __init__(self, items: AsyncIterator[Any], check: Callable[[Any], Any]) -> None:
        self._items = items
        self._check = check

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        return self._check(await anext(self._items))
