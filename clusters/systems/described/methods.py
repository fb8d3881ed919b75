"""The signatures of client methods, derived by introspection from interfaces such as Register and Lock."""

from __future__ import annotations

import inspect
import types
import typing
from collections.abc import AsyncIterator, Mapping
from functools import cache
from typing import Any, Final, NamedTuple

import msgspec

from kingslayer.primitives.catalog import functions_of

FIELDS_FROM_ARGUMENTS: Final = {
    "acquire": {"key": "key"},
    "try_acquire": {"key": "key"},
    "campaign": {"id": "candidate"},
}
"""For each method, the result fields that are copied from its arguments, as {field: argument}."""

DEFAULTED_FIELDS: Final = {"claim": "worker", "offer": "worker", "steal": "worker", "grant": "ttl_s"}
"""For each method, a result field that defaults to the argument of the same name."""


class RenewalMethod(NamedTuple):
    """The method that renews a hold, and the argument that is the hold.

    Attributes:
        placeholders: by the field of a new receipt in `result`, the placeholder that it replaces.
    """

    method: str
    hold: str
    placeholders: Mapping[str, str]


RENEWALS: Final = {
    "lock": RenewalMethod("extend", "grant", {"id": "grant.id", "token": "grant.token"}),
    "tasks": RenewalMethod("heartbeat", "claim", {"id": "claim.id", "token": "claim.token"}),
    "election": RenewalMethod("renew", "leadership", {"lease": "leadership.lease"}),
    "leases": RenewalMethod("keep_alive", "lease", {"id": "lease"}),
}


class Method(NamedTuple):
    """The signature of one client method, such as `Lock.extend`.

    Attributes:
        facet, name: such as "lock" and "extend".
        arguments: their types, by name, in order.
        returns: the type of its result; of each item, if it is a stream.
        is_stream: whether it yields items.
    """

    facet: str
    name: str
    arguments: Mapping[str, Any]
    defaults: Mapping[str, Any]
    returns: Any
    is_stream: bool

    @property
    def may_be_none(self) -> bool:
        """Whether the method may return None for "not found", as a read of a missing key does."""
        # `read` returns Any, so its type does not show that.
        return self.name == "read" or types.NoneType in typing.get_args(self.returns)

    @property
    def struct(self) -> type[msgspec.Struct] | None:
        """The struct type that the method returns; None for any other type."""
        kinds = typing.get_args(self.returns) if self.may_be_none else (self.returns,)
        return next((kind for kind in kinds if is_struct(kind)), None)


@cache
def methods_of(facet: str, *, has_server_ids: bool = False) -> Mapping[str, Method]:
    """Return the methods of a client interface, such as "lock", by name, without `open` and `close`."""
    methods = {}
    for name, function in functions_of(facet).items():
        arguments = typing.get_type_hints(function)
        returns = arguments.pop("return")
        # `submit` returns something only if the server chooses the ids of tasks.
        if name == "submit" and not has_server_ids:
            returns = types.NoneType
        is_stream = typing.get_origin(returns) is AsyncIterator
        parameters = inspect.signature(function).parameters.values()
        defaults = {
            parameter.name: parameter.default for parameter in parameters if parameter.default is not parameter.empty
        }
        item = typing.get_args(returns)[0] if is_stream else returns
        methods[name] = Method(facet, name, arguments, defaults, item, is_stream)
    return methods


def is_struct(kind: Any) -> bool:
    """Return whether a type is a subclass of msgspec.Struct."""
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)
