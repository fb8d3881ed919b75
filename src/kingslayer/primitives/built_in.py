"""What a built-in primitive has besides that of a user."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from kingslayer.primitives.operation import Operation
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.promises.row import Promise


class BuiltIn(Primitive):
    """A primitive with workloads of its own, whose checkers have its specification and the rules of its promises.

    Args:
        protocol: the class with the types and the contract of each operation.
        optional_protocol: the class with the operations that `protocol` leaves out.
        parts: what a service may lack, each with what it means.
        default_promises: the keys that are checked unless `without` names them, each with what it means.
        further_promises: the keys that are checked only if a service's `promises` names them.
    """

    def __init__(
        self,
        name: str,
        operations: Mapping[str, Operation],
        *,
        protocol: type,
        promises: Iterable[Promise],
        workloads: Sequence[str],
        traits: Iterable[Trait] = (),
        optional_protocol: type = object,
        parts: Mapping[str, str] = {},
        default_promises: Mapping[str, str] = {},
        further_promises: Mapping[str, str] = {},
    ) -> None:
        super().__init__(name, operations)
        self.protocol = protocol
        self.promises = [*promises]
        self.workloads = workloads
        self.traits = {*traits}
        self.optional_protocol = optional_protocol
        self.parts = parts
        self.default_promises = default_promises
        self.further_promises = further_promises
