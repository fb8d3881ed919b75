"""How a `for` statement was left: by an exception, or in order.

Python tells an iterator neither. But CPython drops the iterator at once, while the loop's frame still stands where it
left the loop. No list of instructions is kept here, because each release changes them: two sample loops show what
this interpreter does for `break`. An exception is reported only on evidence, and only for a loop of this very frame.

This module imports nothing of kingslayer, so that its test can run under any interpreter.
"""

from __future__ import annotations

import gc
import inspect
from contextlib import suppress
from functools import cache
from types import FrameType, TracebackType
from typing import Final, NamedTuple, Self

_YIELDS: Final = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR


class _Steps(NamedTuple):
    """The instructions with which a `for` statement asks for an iterator, asks for an item, and is left in order."""

    begins: set[int]
    turns: set[int]
    leaves: set[int]


def caller() -> FrameType | None:
    """Return the frame that has called the function that calls this."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back  # a frame that names itself is a cycle, which would keep the caller's iterator alive
    return frame and frame.f_back


def is_loop(frame: FrameType | None) -> bool:
    """Return whether a frame asks for an iterator in order to begin a `for` statement, and not by a call of `iter`."""
    return frame is not None and _instruction(frame) in _steps().begins


def is_turn(frame: FrameType | None) -> bool:
    """Return whether a frame asks for an item for the next turn of a `for` statement, and not by a call of `next`."""
    return frame is not None and _instruction(frame) in _steps().turns


def is_raising(frame: FrameType) -> bool:
    """Return whether an exception makes this frame drop the iterator of its loop. False also means that nobody knows.

    Nobody knows in a generator: a `break` of its consumer leaves its loop by an exception, too.
    """
    leaves = _steps().leaves
    if not leaves or _instruction(frame) in leaves or frame.f_code.co_flags & _YIELDS:
        return False
    return any(isinstance(referrer, TracebackType) for referrer in gc.get_referrers(frame))


def _instruction(frame: FrameType) -> int:
    return frame.f_code.co_code[frame.f_lasti]


class _Sample:
    """An endless iterator that notes the instructions which use it."""

    def __init__(self, steps: _Steps) -> None:
        self._steps = steps

    def __iter__(self) -> Self:
        self._note(self._steps.begins, caller())
        return self

    def __next__(self) -> None:
        self._note(self._steps.turns, caller())

    async def __anext__(self) -> None:
        pass

    def __del__(self) -> None:
        self._note(self._steps.leaves, caller())

    __aiter__ = __iter__

    @staticmethod
    def _note(instructions: set[int], frame: FrameType | None) -> None:
        if frame and frame.f_code is _leave_loops.__code__:
            instructions.add(_instruction(frame))


async def _leave_loops(steps: _Steps) -> None:
    """Run sample loops that end without an exception, so that `steps` records their instructions."""
    for _ in _Sample(steps):
        break
    async for _ in _Sample(steps):
        break
    for _ in _Sample(steps):
        return


@cache
def _steps() -> _Steps:
    steps = _Steps(set(), set(), set())
    with suppress(StopIteration):
        _leave_loops(steps).send(None)  # it never suspends, so it needs no event loop
    return steps
