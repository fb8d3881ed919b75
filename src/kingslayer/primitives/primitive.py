"""A primitive: one thing that a service offers, such as a lock, with its operations and its promises."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum

from kingslayer.primitives.operation import Operation, Role
from kingslayer.promises.row import Promise


class Trait(StrEnum):
    """A property of a primitive by which the suite chooses its tests."""

    CORE = "core"  # the short suite tests each of its promises
    SCRIPTED = "scripted"  # scripts carry its state across faults
    EXPIRING = "expiring"  # it grants something for a time to live
    VALUES = "values"  # clients read what others have written
    HANDOUTS = "handouts"  # it hands something out: a hold, a task or a message
    RANKED = "ranked"  # scenarios know which mistakes it can show. Without this trait, it gets every scenario


class Primitive:
    """The operations and the promises of one thing that a service offers.

    Args:
        name: also that of its facet, and of its table in a description.

    Attributes:
        workloads: those that test it, the main one first.
    """

    def __init__(self, name: str, operations: Mapping[str, Operation]) -> None:
        self.name = name
        self.operations = dict(operations)
        self.promises: list[Promise] = []
        self.workloads: Sequence[str] = (name,)
        self.traits = {Trait.CORE, Trait.SCRIPTED}
        if any("ttl_s" in operation.arguments for operation in operations.values()):
            self.traits.add(Trait.EXPIRING)

    def with_role(self, *roles: Role) -> list[str]:
        """Return the names of the operations that have one of these roles."""
        return [name for name, operation in self.operations.items() if operation.role in roles]
