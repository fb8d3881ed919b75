"""Lets a step function use the result of a lost answer.

The function gets a placeholder. If nothing decides a comparison with it, the function is called once for each outcome,
and the state remembers what was assumed: after `result > 5`, the comparison `1 > result` is false. Any other use of the
placeholder raises UnknownResult.

The assumptions may allow more values than the comparisons did, but never fewer. So they accuse nobody.
"""

from __future__ import annotations

import dataclasses
import itertools
import math
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from types import NoneType
from typing import Any, Final, NamedTuple, NoReturn

import msgspec

from kingslayer.checkers.words import state_text
from kingslayer.primitives.requests import Fields, Request, UnknownResult

CHOICES_MAX: Final = 8
"""The most undecided comparisons in one call. The limit ends a loop such as `while count < result`."""
STRUCTS_MAX: Final = 16
"""Each field that is optional or a flag multiplies the guesses at a struct."""
_FINITE: Final = (None, True, False)


class _Range(NamedTuple):
    """The least and the greatest value of an integer. Of any other value, it can only say that it is known."""

    least: Any = -math.inf
    most: Any = math.inf

    @property
    def is_known(self) -> bool:
        return bool(self.least == self.most)


class Assuming(NamedTuple):
    """A user's state with placeholders, and what was assumed about them, by their names."""

    state: Hashable
    ranges: frozenset[tuple[str, _Range]]

    def __repr__(self) -> str:
        assumed = (f"{least!r}" if least == most else f"{least} to {most}" for _, (least, most) in sorted(self.ranges))
        state = state_text(self.state)
        return f"{state} ({', '.join(assumed)})" if self.ranges else state


class _Branch:
    """One call of a step function. Open comparisons take the `given` outcomes, and then come out true."""

    def __init__(self, ranges: Iterable[tuple[str, _Range]], given: list[bool]) -> None:
        self.ranges = dict(ranges)
        self.choices: list[bool] = []
        self.kept: set[str] | None = None
        self._given = given
        self._unrecorded: set[str] = set()

    def choose(self) -> bool:
        position = len(self.choices)
        if position == CHOICES_MAX:
            raise UnknownResult
        self.choices.append(self._given[position] if position < len(self._given) else True)
        return self.choices[-1]

    def are_equal(self, lost: LostResult, other: Any) -> bool:
        if not (_is_integer(lost) and _is_integer(other)):
            return self._are_equal_values(lost, other)
        first = self._range_of(lost)
        second = self._range_of(other)
        common = _Range(max(first.least, second.least), min(first.most, second.most))
        if common.least > common.most or not ((first.is_known and second.is_known) or self.choose()):
            return False
        self._narrow(lost, common)
        self._narrow(other, common)
        return True

    def is_less(self, left: Any, right: Any) -> bool:
        if not (_is_integer(left) and _is_integer(right)):
            raise UnknownResult
        may_be_less = self._range_of(left).least < self._range_of(right).most
        must_be_less = self._range_of(left).most < self._range_of(right).least
        if must_be_less or (may_be_less and self.choose()):
            self._order(left, right, distance=1)
            return True
        self._order(right, left, distance=0)
        return False

    def is_true(self, lost: LostResult) -> bool:
        if _is_integer(lost):
            return not self.are_equal(lost, 0)
        known = self._range_of(lost)
        return bool(known.least) if known.is_known else self.choose()

    def with_assumptions(self, state: Hashable) -> Hashable:
        """Return a state with the ranges of the placeholders that it still has."""
        self.kept = set()
        hash(state)  # this reaches each placeholder, wherever the state has it
        if self.kept & self._unrecorded:
            raise UnknownResult
        if not self.kept:
            return state
        return Assuming(state, frozenset(item for item in self.ranges.items() if item[0] in self.kept))

    def _are_equal_values(self, lost: LostResult, other: Any) -> bool:
        if other is None or type(other) in (tuple, frozenset):  # None is tried by itself, and JSON has no others
            return False
        known = self._range_of(lost)
        if known.is_known:
            return bool(known.least == other)
        if type(other) is LostResult and self._range_of(other).is_known:
            other = self._range_of(other).least
        if not self.choose():
            return False

        if type(other) in (str, int, float) and not _is_integer(lost):
            self.ranges[lost.lost_name] = _Range(other, other)
        elif type(other) in (list, dict, Fields):
            self._unrecorded.add(lost.lost_name)
        return True

    def _order(self, lower: Any, upper: Any, distance: int) -> None:
        self._narrow(upper, _Range(least=self._range_of(lower).least + distance))
        self._narrow(lower, _Range(most=self._range_of(upper).most - distance))

    def _range_of(self, value: Any) -> _Range:
        if type(value) is not LostResult:
            return _Range(value, value)
        known = self.ranges.get(value.lost_name, _Range())
        return _Range(known.least + value.added, known.most + value.added) if value.added else known

    def _narrow(self, value: Any, limits: _Range) -> None:
        if type(value) is LostResult:
            known = self._range_of(value)
            least = max(known.least, limits.least)
            most = min(known.most, limits.most)
            self.ranges[value.lost_name] = _Range(least - value.added, most - value.added)


_BRANCH: Final[ContextVar[_Branch | None]] = ContextVar("branch", default=None)


class LostResult:
    """A lost result or one of its fields, plus an integer that the step function has added.

    Outside of a step function, it is an ordinary hashable value, so that the search can keep it in sets.
    """

    def __init__(self, name: str, *, is_int: bool, added: int = 0) -> None:
        self.lost_name = name
        self.is_int = is_int
        self.added = added

    def __eq__(self, other: object) -> bool:
        if type(other) is LostResult and other.lost_name == self.lost_name:
            return other.added == self.added
        branch = _BRANCH.get()
        return branch is not None and branch.are_equal(self, other)

    def __hash__(self) -> int:
        if branch := _BRANCH.get():
            if branch.kept is None:  # a set or a dict would take the placeholder for a new value
                raise UnknownResult
            branch.kept.add(self.lost_name)
        return hash((self.lost_name, self.added))

    def __lt__(self, other: object) -> bool:
        return _present_branch().is_less(self, other)

    def __gt__(self, other: object) -> bool:
        return _present_branch().is_less(other, self)

    def __le__(self, other: object) -> bool:
        return not self > other

    def __ge__(self, other: object) -> bool:
        return not self < other

    def __bool__(self) -> bool:
        return _present_branch().is_true(self)

    def __add__(self, other: Any) -> LostResult:
        if not (self.is_int and type(other) in (int, bool)):
            raise UnknownResult
        return LostResult(self.lost_name, is_int=True, added=self.added + other)

    __radd__ = __add__

    def __sub__(self, other: Any) -> LostResult:
        return self + -other  # type: ignore[no-any-return]

    def __repr__(self) -> str:
        if _BRANCH.get():
            raise UnknownResult
        return f"a lost result {self.added:+}" if self.added else "a lost result"

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Keep `isinstance` and `match` from concluding that the result has none of their types."""
        if _BRANCH.get():
            raise UnknownResult
        return LostResult

    def _unusable(self, *_: object) -> NoReturn:
        raise UnknownResult

    # A TypeError or an AttributeError might be caught by the step function, and taken for a wrong answer.
    __getattr__ = __getitem__ = __iter__ = __len__ = __index__ = __float__ = __neg__ = __rsub__ = _unusable
    __mul__ = __rmul__ = __mod__ = __rmod__ = __truediv__ = __rtruediv__ = __floordiv__ = __rfloordiv__ = _unusable
    __and__ = __rand__ = __or__ = __ror__ = __xor__ = __lshift__ = __rshift__ = __pow__ = __divmod__ = _unusable
    __abs__ = __round__ = __format__ = _unusable


class _Guess(Request):
    """A request with placeholders. A state cannot keep it, because their ranges would be dropped."""

    def __hash__(self) -> int:
        if _BRANCH.get():
            raise UnknownResult
        return id(self)


def with_placeholders(request: Request, row: int, returns: Any) -> list[Request]:
    """Return a request with what stands for each result of a type."""
    results = _possible_results(str(row), Any if returns is NoneType else returns)
    sent = {field.name: getattr(request, field.name) for field in dataclasses.fields(request)}
    return [_Guess(**sent | {"_result": result}) for result in results]


def _possible_results(name: str, returns: Any) -> list[Any]:
    """Return placeholders. None, True and False are real, because `is` asks no method."""
    if _is_plain_struct(returns) and "." not in name:
        fields = msgspec.structs.fields(returns)
        values = {field.encode_name: _possible_results(f"{name}.{field.name}", field.type) for field in fields}
        if math.prod(map(len, values.values())) <= STRUCTS_MAX:
            return [Fields(zip(values, chosen, strict=True)) for chosen in itertools.product(*values.values())]

    results: list[Any] = []
    for value in _FINITE:
        with suppress(msgspec.ValidationError):
            results.append(msgspec.convert(value, returns))
    if returns not in (NoneType, bool, bool | None):
        results.append(LostResult(name, is_int=returns in (int, int | None)))
    return results


def _is_plain_struct(returns: Any) -> bool:
    """Return whether a history has exactly the fields of this type."""
    config = getattr(returns, "__struct_config__", None)
    return config is not None and not (config.array_like or config.omit_defaults or config.tag is not None)


def next_states(step: Callable[[Hashable], Hashable], value: Hashable) -> Iterator[Hashable]:
    """Yield what a step returns for each outcome of its open comparisons.

    Raises:
        UnknownResult: it has used a placeholder in any other way.
    """
    state, ranges = value if type(value) is Assuming else (value, frozenset())
    untried: list[list[bool]] = [[]]
    while untried:
        given = untried.pop()
        branch = _Branch(ranges, given)
        token = _BRANCH.set(branch)
        try:
            following = branch.with_assumptions(step(state))
        except Exception:
            raise UnknownResult from None  # the function need not expect a placeholder
        finally:
            _BRANCH.reset(token)
        untried += [[*branch.choices[:position], False] for position in range(len(given), len(branch.choices))]
        yield following


def _present_branch() -> _Branch:
    branch = _BRANCH.get()
    if branch is None:
        raise UnknownResult
    return branch


def _is_integer(value: Any) -> bool:
    return value.is_int if type(value) is LostResult else type(value) is int
