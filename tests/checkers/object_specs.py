"""Specifications of locks, sets, queues, counters and sources of ids for the oracle.

A spec makes calls, does them, and says whether one that was recorded may have happened in a state.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

Choose = Callable[[int], int]
"""Returns a number from 0 to below its argument."""

UNKNOWN = "unknown"
"""The result of an operation of unknown outcome."""

REFUSED = "refused"
"""The result of an operation that cannot happen now."""


class Try(NamedTuple):
    """A recorded operation that did not fail. `complete` is infinite for an unknown outcome."""

    f: str
    value: Any
    result: Any
    process: int
    invoke: int
    complete: float

    @property
    def certain(self) -> bool:
        return self.complete != float("inf")


class Spec:
    """One kind of object.

    Attributes:
        initial: its state at first.
    """

    initial: Hashable

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        """Return the name and argument of an operation. `fresh` is a number that was not used before."""
        raise NotImplementedError

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        """Return the state after an operation and its result, which may be REFUSED."""
        raise NotImplementedError

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        """Return an invented result, or a changed `value` if that is a result."""
        raise NotImplementedError

    def may(self, state: Any, item: Try) -> Any:
        """Return the state after a recorded operation, or None if the operation is impossible."""
        after, result = self.perform(state, item.f, item.value, item.process)
        return after if result == item.result or (item.result == UNKNOWN and result != REFUSED) else None

    def pure(self, item: Try) -> bool:
        """Return whether a recorded operation changes no state."""
        return item.f == "read"


class MutexSpec(Spec):
    """A mutex. Only its owner releases it if it is `owned`, and it gives tokens if it is `fenced`."""

    def __init__(self, *, owned: bool = False, fenced: bool = False) -> None:
        self._owned, self._fenced = owned, fenced
        self.initial = (None, -1)

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        return ("acquire", "release")[choose(2)], None

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        holder, token = state
        if f == "acquire":
            return ((process, token + 1), token + 1 if self._fenced else None) if holder is None else (state, REFUSED)
        allowed = holder == process if self._owned else holder is not None
        return ((None, token), None) if allowed else (state, REFUSED)

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        return choose(6) if self._fenced and f == "acquire" else None

    def may(self, state: Any, item: Try) -> Any:
        if item.f == "release" or not self._fenced:
            after, result = self.perform(state if self._fenced else (state[0], 0), item.f, None, item.process)
            return None if result == REFUSED else after
        if state[0] is not None or (item.result != UNKNOWN and item.result <= state[1]):
            return None
        return (item.process, state[1] if item.result == UNKNOWN else item.result)


class SetSpec(Spec):
    """A growing set, with `few` elements or always new ones."""

    initial: Hashable = frozenset()

    def __init__(self, *, few: bool) -> None:
        self._few = few

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        if choose(2):
            return "read", None
        return "add", choose(4) if self._few else fresh

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        return (state, sorted(state)) if f == "read" else (state | {value}, value)

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        if f != "read":
            return value
        if value is None:
            return [element for element in range(4) if choose(2)]
        return [element for element in value if choose(3)]

    def may(self, state: Any, item: Try) -> Any:
        if item.f == "add":
            return state | {item.value}
        return state if set(item.result or []) == state else None


class AppendSpec(Spec):
    """A growing list, with `distinct` elements or not."""

    initial: Hashable = ()

    def __init__(self, *, distinct: bool = True) -> None:
        self._distinct = distinct

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        if choose(2):
            return "read", None
        return "append", fresh if self._distinct else choose(4)

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        return (state, list(state)) if f == "read" else ((*state, value), value)

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        if f != "read":
            return value
        if not value:
            return [1 + choose(5) for _ in range(choose(4))]
        altered = list(value)
        place = choose(len(altered))
        if choose(2):
            return altered[:place] + altered[place + 1 :]
        other = choose(len(altered))
        altered[place], altered[other] = altered[other], altered[place]
        return altered

    def may(self, state: Any, item: Try) -> Any:
        if item.f == "append":
            return (*state, item.value)
        return state if tuple(item.result or ()) == state else None


class QueueSpec(Spec):
    """A first-in, first-out queue, from which None comes out if it is empty."""

    initial: Hashable = ()

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        return ("enqueue", fresh) if choose(2) else ("dequeue", None)

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        if f == "enqueue":
            return (*state, value), value
        return (state[1:], state[0]) if state else (state, None)

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        return value if f == "enqueue" else (None, 1, 2, 3, 4, 5)[choose(6)]

    def pure(self, item: Try) -> bool:
        return item.f == "dequeue" and item.result is None


class StackSpec(QueueSpec):
    """Last in, first out; None comes out of an empty one."""

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        return ("push", fresh) if choose(2) else ("pop", None)

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        if f == "push":
            return (*state, value), value
        return (state[:-1], state[-1]) if state else (state, None)

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        return value if f == "push" else (None, 1, 2, 3, 4, 5)[choose(6)]

    def may(self, state: Any, item: Try) -> Any:
        return (*state, item.value) if item.f == "push" else super().may(state, item)

    def pure(self, item: Try) -> bool:
        return item.f == "pop" and item.result is None


class UnorderedQueueSpec(QueueSpec):
    """Any value comes out. The state is the set of all contents that are possible."""

    initial: Hashable = frozenset({frozenset()})

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        (inside,) = state
        if f == "enqueue":
            return frozenset({inside | {value}}), value
        taken = sorted(inside)[len(inside) // 2] if inside else None
        return frozenset({inside - {taken}}), taken

    def may(self, state: Any, item: Try) -> Any:
        if item.f == "enqueue":
            return frozenset(inside | {item.value} for inside in state)
        if item.result == UNKNOWN:
            return frozenset(inside - {taken} for inside in state for taken in inside) | (state & {frozenset()})
        if item.result is None:
            return state & {frozenset()} or None
        return frozenset(inside - {item.result} for inside in state if item.result in inside) or None


class CounterSpec(Spec):
    """A counter to which one of `deltas` is added."""

    initial: Hashable = 0

    def __init__(self, *deltas: int) -> None:
        self._deltas = deltas

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        return ("read", None) if choose(2) else ("add", self._deltas[choose(len(self._deltas))])

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        return (state, state) if f == "read" else (state + value, value)

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        if f == "add":
            return value
        return sum(self._deltas[choose(len(self._deltas))] for _ in range(choose(5))) + (choose(8) == 0)


class IdsSpec(Spec):
    """A source of new ids, each greater than all before if they are `growing`."""

    initial: Hashable = frozenset()

    def __init__(self, *, growing: bool) -> None:
        self._growing = growing

    def call(self, choose: Choose, fresh: int) -> tuple[str, Any]:
        return "generate", None

    def perform(self, state: Any, f: str, value: Any, process: int) -> tuple[Any, Any]:
        given = max(state, default=0) + 1
        return state | {given}, given

    def invent(self, choose: Choose, f: str, value: Any) -> Any:
        return choose(9)

    def may(self, state: Any, item: Try) -> Any:
        if item.result == UNKNOWN:
            return state
        if item.result in state or (self._growing and state and item.result < max(state)):
            return None
        return state | {item.result}
