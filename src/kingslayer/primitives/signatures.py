"""The operations that clients send for a user's primitive, with their types."""

from __future__ import annotations

import copy
import typing
from types import NoneType
from typing import Any, Final, NamedTuple

from kingslayer.api.features import FULL, Features
from kingslayer.primitives.catalog import BUILT_IN, functions_of
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Primitive

KEYS: Final = frozenset(("key", "election", "task"))
GRANTS: Final = frozenset(("grant", "leadership", "claim"))
OWNERS: Final = frozenset(("owner", "candidate", "worker"))
"""The arguments that name a key, a grant and an actor. Built-in primitives have their own words for them."""
NUMBER: Final = "#"
"""Among the recorded arguments of a request, the number of its grant."""

EXTENSIBLE: Final = ("register", "lock", "election", "tasks")


class OperationSignature(NamedTuple):
    """An operation with the types of its arguments and of its result."""

    operation: Operation
    arguments: dict[str, Any]
    returns: Any

    @property
    def needs_grant(self) -> bool:
        """Whether only an actor that has got a grant can send it."""
        return self.operation.role in (Role.RENEW, Role.END) or not GRANTS.isdisjoint(self.arguments)


def signatures_of(primitive: Primitive, features: Features = FULL) -> dict[str, OperationSignature]:
    """Return the operations of the extended primitive that a service has, and then the primitive's own."""
    signatures = _inherited(primitive.extends, features) if primitive.extends else {}
    grant_types = [signature.returns for signature in signatures.values() if signature.operation.role is Role.TAKE]
    grant_types += [primitive.operations[f].returns for f in primitive.with_role(Role.TAKE)]

    for f, operation in primitive.operations.items():
        if f in widened(primitive):
            signatures[f] = _with_choices(signatures.get(f) or _inherited(primitive.extends, FULL)[f], operation)
            continue
        arguments = {name: grant_types[0] if name in GRANTS else Any for name in operation.arguments}
        signatures[f] = OperationSignature(operation, arguments, operation.returns or NoneType)
    return signatures


def widened(primitive: Primitive) -> list[str]:
    """Return the inherited operations to which an extension adds choices."""
    inherited = _inherited(primitive.extends, FULL) if primitive.extends else {}
    return [f for f in primitive.operations if f in inherited]


def _with_choices(inherited: OperationSignature, added: Operation) -> OperationSignature:
    operation = copy.copy(inherited.operation)
    operation.choices = operation.choices | added.choices
    operation.arguments = (*operation.arguments, *added.choices)
    return OperationSignature(operation, inherited.arguments | dict.fromkeys(added.choices, Any), inherited.returns)


def _inherited(base: str, features: Features) -> dict[str, OperationSignature]:
    """Return a built-in primitive's operations that do not wait, with only one way to get a grant.

    That leaves out streams. The way to get a grant may wait, if the service has no other.
    """
    present = {f: operation for f, operation in BUILT_IN[base].operations.items() if features.has_method(base, f)}
    takes = [f for f, operation in present.items() if operation.role is Role.TAKE]
    quickest_take = min(takes, key=lambda f: present[f].waits, default="")

    signatures = {}
    for f, operation in present.items():
        if f == quickest_take or not (operation.waits or f in takes):
            types = typing.get_type_hints(functions_of(base)[f])
            signatures[f] = OperationSignature(
                operation, {name: types[name] for name in operation.arguments}, types["return"]
            )
    return signatures
