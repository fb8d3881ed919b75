"""A primitive: one thing that a service offers, such as a lock, with its operations and its promises."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from enum import StrEnum
from typing import Any, TypeVar

from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.requests import Request
from kingslayer.primitives.rules import HistoryFunction, HistoryRule, ModelRule, Rule, StepRule
from kingslayer.promises.code import Code
from kingslayer.promises.row import Promise, own_row

StepFunction = TypeVar("StepFunction", bound=Callable[[Any, Request], Any])


class Trait(StrEnum):
    """A property of a primitive by which the suite chooses its tests."""

    CORE = "core"
    """Is in each short suite, which tests each of its promises."""
    SCRIPTED = "scripted"
    """Scripts carry its state across faults."""
    EXPIRING = "expiring"
    """Grants something for a time to live."""
    VALUES = "values"
    """Clients read what others have written."""
    HANDOUTS = "handouts"
    """Hands out a hold, a task or a message."""
    EXCLUSIVE = "exclusive"
    """Clients compete for a key."""
    DELIVERIES = "deliveries"
    """What one client submits, another one receives."""
    CLIENT_STATE = "client state"
    """Each actor of a script keeps its client, and only that client can use its grants."""
    RANKED = "ranked"
    """Scenarios know which mistakes it can show. Any other gets every scenario."""


class Primitive:
    """The operations and the promises of one thing that a service offers.

    Args:
        name: also that of its facet, and of its table in a description.
        operations: by name. The first one that changes something must succeed on a new key, unless it waits.
        extends: a built-in primitive whose operations it has besides its own, and whose table it shares.

    Attributes:
        workloads: those that test it, the main one first.
        reading: a function that gets a judged run and this primitive. It returns what the `reading` of each promise
            gets, or None if the run did not use the primitive.
    """

    def __init__(self, name: str, operations: Mapping[str, Operation] = {}, *, extends: str = "") -> None:
        self.name = name
        self.extends = extends
        self.reading = Code("kingslayer.checkers.evidence.pieces:read_run")
        self.operations = dict(operations)
        self.promises: list[Promise] = []
        self.workloads: Sequence[str] = (name,)
        self.traits = {Trait.CORE, Trait.SCRIPTED}
        if any("ttl_s" in operation.arguments for operation in operations.values()):
            self.traits.add(Trait.EXPIRING)
        if any(operation.ephemeral for operation in operations.values()):
            self.traits.add(Trait.CLIENT_STATE)

    @property
    def rules(self) -> dict[str, Rule]:
        """The rule of each promise that a user has added, by the promise's name."""
        return {row.name: rule for row in self.promises for rule in row.rules if not isinstance(rule, Code)}

    def with_role(self, *roles: Role) -> list[str]:
        """Return the names of the operations that have one of these roles."""
        return [name for name, operation in self.operations.items() if operation.role in roles]

    def promise(self, sentence: str, *, rare: bool = False) -> Callable[[HistoryFunction], HistoryFunction]:
        """Add a promise with the name of the decorated function, which reads the history and yields Kept or Broken.

        Args:
            rare: a run may be valid without evidence for it. A whole session still needs some.
        """
        _require_sentence(sentence)

        def add(function: HistoryFunction) -> HistoryFunction:
            self._add(function.__name__, sentence, HistoryRule(function, rare))
            return function

        return add

    def step(
        self, sentence: str, *, initial: Hashable, expires_within_s: float | None = None
    ) -> Callable[[StepFunction], StepFunction]:
        """Add a promise with the name of the decorated function, which gets the state of a key and one request.

        The function returns the next state, or None if the request's answer is wrong in that state.

        Args:
            expires_within_s: a grant must have expired so long after its time to live. By default it need not.
        """
        _require_sentence(sentence)
        if initial is None or not isinstance(initial, Hashable):
            raise TypeError("`initial` must be hashable and not None, such as 0, () or frozenset()")

        def add(function: StepFunction) -> StepFunction:
            self._add(function.__name__, sentence, StepRule(function, initial, expires_within_s))
            return function

        return add

    def model(self, sentence: str, model: ModelRule) -> None:
        """Add the promise that each key follows a model of `kingslayer check`. It gets the model's name."""
        self._add(model.name, sentence, model)

    def _add(self, name: str, sentence: str, rule: Rule) -> None:
        row = own_row(f"{self.name}.{name}", sentence, rule)
        if row.name in self.rules:
            raise ValueError(f"two promises have the name {row.name}")
        self.promises.append(row)


def _require_sentence(sentence: object) -> None:
    """Refuse a decorator without its parentheses, which would silently add no promise."""
    if not isinstance(sentence, str):
        raise TypeError('a promise needs a sentence, as in @ids.promise("No id is given twice")')
