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
    ) -> None:
        super().__init__(name, operations)
        self.protocol = protocol
        self.promises = [*promises]
        self.workloads = workloads
        self.traits = {*traits}
