"""What a built-in primitive has besides that of a user."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from kingslayer.api.optional_parts import parts_of
from kingslayer.primitives.operation import Operation
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.promises.code import Code
from kingslayer.promises.row import Promise


class Addition(msgspec.Struct, frozen=True):
    """A suggested addition to a system's TOML file: its benefit, example lines, and the manual's page about it."""

    gain: str
    lines: str
    page: str


class ClientCode(NamedTuple):
    """The code that tries out a primitive's client.

    Attributes:
        first_calls: a short sequence of calls, which finds mistakes in a description at each boot.
        trial: the longer sequence of `kingslayer try`.
        changes: the methods of which `try` proves that they send once.
        channel: the class that sends described requests, if they need more than plain HTTP.
        sharing_probe: finds out whether two nodes are unrelated.
    """

    first_calls: Code
    trial: Code
    changes: Code
    channel: Code | None = None
    sharing_probe: Code | None = None


class BuiltIn(Primitive):
    """A primitive with workloads of its own and checkers that apply the rules of its promises.

    Args:
        protocol: the class with the types and the contract of each operation.
        workloads: their classes by name, the main one first.
        specification: says which answers are allowed on one key.
        reading: as in Primitive.
        rank: its place among the primitives of a trait, from 1. A scenario prefers the first that a system has.
        further_traits: by workload, the traits that also stand for a workload other than the main one.
        is_on_request: the suite and batches leave its workloads out, unless the user names them or nothing else fits.
        suggestion: what the results propose to a description that lacks it.
        optional_protocol: the class with the operations that `protocol` leaves out.
        emulated: the operation that a description may leave out, because polling another one emulates it.
        grant_placeholders: those by which a described request names its grant.
        session_trial_ttl_s: the time to live of the hold with which a run finds out whether a disconnect ends holds.
            None if holds cannot belong to a session.
        template: its folder in harness/templates/, for `kingslayer new system --kind`.
    """

    def __init__(
        self,
        name: str,
        operations: Mapping[str, Operation],
        *,
        protocol: type,
        promises: Iterable[Promise],
        workloads: Mapping[str, Code],
        client: ClientCode,
        specification: Code | None = None,
        reading: Code | None = None,
        traits: Iterable[Trait] = (),
        rank: float = math.inf,
        further_traits: Mapping[str, Sequence[Trait]] = {},
        is_on_request: bool = False,
        suggestion: Addition | None = None,
        optional_protocol: type = object,
        emulated: str = "",
        grant_placeholders: Sequence[str] = (),
        session_trial_ttl_s: float | None = None,
        template: str = "",
    ) -> None:
        super().__init__(name, operations)
        self.protocol = protocol
        self._specification = specification
        self.reading = reading or self.reading
        self.workloads = [*workloads]
        self.workload_classes = workloads
        self.client = client
        self.rank = rank
        self.further_traits = further_traits
        self.is_on_request = is_on_request
        self.suggestion = suggestion
        self.traits = {Trait.RANKED, *traits}
        self.optional_protocol = optional_protocol
        self.parts = parts_of(name)
        self.emulated = emulated
        self.grant_placeholders = grant_placeholders
        self.session_trial_ttl_s = session_trial_ttl_s
        self.template = template
        for promise in promises:
            self.adopt(promise)

    @property
    def specification(self) -> Any:
        """The class of its specification, or its model."""
        assert self._specification, f"{self.name} has no specification"
        return self._specification.loaded

    def adopt(self, promise: Promise) -> None:
        """Add a promise. Unless the promise names its workloads, it gets those of this primitive."""
        if not promise.workloads:
            # Promises are constants that are compared by identity, so a copy would not do.
            object.__setattr__(promise, "workloads", tuple(self.workloads))
        self.promises.append(promise)
