"""The three forms in which a user says how a promise is judged."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from types import CodeType, FunctionType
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

    def names(self) -> set[str]:
        """Return the attributes and globals that the function mentions, also through the functions that it calls."""
        names: set[str] = set()
        seen = set()
        unread: list[object] = [self.function]
        while unread:
            function = unread.pop()
            if not isinstance(function, FunctionType) or function in seen:
                continue
            seen.add(function)
            mentioned = _names_in(function.__code__)
            names |= mentioned
            unread += [function.__globals__.get(name) for name in mentioned]
            unread += [cell.cell_contents for cell in function.__closure__ or ()]
        return names


def _names_in(code: CodeType) -> set[str]:
    inner = (_names_in(constant) for constant in code.co_consts if isinstance(constant, CodeType))
    return set(code.co_names).union(*inner)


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
