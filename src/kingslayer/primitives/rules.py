"""The three forms in which a user says how a promise is judged."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from typing import Any, NamedTuple, Protocol

from kingslayer.history.op import Op
from kingslayer.primitives.requests import Broken, Kept, Request, Requests

HistoryFunction = Callable[[Requests], Iterable[Kept | Broken]]


class HistoryRule(NamedTuple):
    """A function over the whole history; see `Primitive.promise`."""

    function: HistoryFunction
    is_rare: bool


class StepRule(NamedTuple):
    """The specification of one key; see `Primitive.step`."""

    function: Callable[[Any, Request], Any]
    initial: Hashable
    expires_within_s: float | None


class ModelRule(Protocol):
    """A model of kingslayer.checkers.models, which the core does not import."""

    @property
    def name(self) -> str: ...
    @property
    def initial(self) -> Hashable: ...
    @property
    def step(self) -> Callable[[Any, Any], Any]: ...
    @property
    def interpret(self) -> Callable[[Op, Op | None], Any]: ...


Rule = HistoryRule | StepRule | ModelRule
