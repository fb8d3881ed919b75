"""Generators that contain no other generator: calls, and pauses."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random

from kingslayer.generator.base import Context, Generator, Source, Wait
from kingslayer.history.op import Call
from kingslayer.units import SECOND_NS


@dataclass(frozen=True, slots=True)
class calls(Generator):  # noqa: N801 - generators read as verbs where they are composed
    """The calls that `make(random)` returns, without end."""

    make: Callable[[Random], Call]

    def start(self, random: Random) -> Source:
        return _Calls(self.make, random)


class _Calls(Source):
    def __init__(self, make: Callable[[Random], Call], random: Random) -> None:
        self._make = make
        self._random = random

    def next(self, context: Context) -> Call:
        return self._make(self._random)


@dataclass(frozen=True, slots=True)
class sequence(Generator):  # noqa: N801
    """These calls, each once and in order. Any worker may get the next one."""

    items: Sequence[Call]

    def start(self, random: Random) -> Source:
        return _Timeline([(0.0, call) for call in self.items])


def once(call: Call) -> Generator:
    """This call, once."""
    return sequence((call,))


@dataclass(frozen=True, slots=True)
class timeline(Generator):  # noqa: N801
    """Calls, each with its earliest time in seconds since a worker first asked. Any worker may get the next one."""

    items: Sequence[tuple[float, Call]]

    def start(self, random: Random) -> Source:
        return _Timeline(self.items)


class _Timeline(Source):
    def __init__(self, items: Sequence[tuple[float, Call]]) -> None:
        self._items = items
        self._at = 0
        self._start_ns = -1

    def next(self, context: Context) -> Call | Wait | None:
        if self._start_ns < 0:
            self._start_ns = context.time_ns
        if self._at == len(self._items):
            return None
        seconds, call = self._items[self._at]
        due_ns = self._start_ns + int(seconds * SECOND_NS)
        if context.time_ns < due_ns:
            return Wait(due_ns)
        self._at += 1
        return call


@dataclass(frozen=True, slots=True)
class sleep(Generator):  # noqa: N801
    """No calls. All workers wait until this many seconds have passed since the first of them asked."""

    seconds: float

    def start(self, random: Random) -> Source:
        return _Sleep(self.seconds)


class _Sleep(Source):
    def __init__(self, seconds: float) -> None:
        self._length_ns = int(seconds * SECOND_NS)
        self._until_ns = -1

    def next(self, context: Context) -> Wait | None:
        if self._until_ns < 0:
            self._until_ns = context.time_ns + self._length_ns
        return Wait(self._until_ns) if context.time_ns < self._until_ns else None
