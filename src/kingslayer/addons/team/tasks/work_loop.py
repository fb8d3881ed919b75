"""The loop `async for task in team.work()`, which ends each task as its body ended."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from pathlib import Path
from types import FrameType
from typing import Any

from kingslayer.addons.team.tasks.claims import ClaimedTask
from kingslayer.addons.team.tasks.loop_exits import caller, is_loop, is_raising
from kingslayer.api.errors import ClientError


def why_left(frame: FrameType | None, loop: int) -> BaseException:
    """Return why a loop was left early: an Exception if its body certainly raised one, otherwise GeneratorExit.

    Args:
        frame: the one that drops the loop's iterator.
        loop: the id of the frame that has the loop.
    """
    if frame is None or id(frame) != loop or not is_raising(frame):
        return GeneratorExit()
    return ClientError(f"an exception left the loop at {Path(frame.f_code.co_filename).name}:{frame.f_lineno}")


class WorkLoop(AsyncGenerator[ClaimedTask, None]):
    """Tasks, one after the other. Asking for the next one completes the last one.

    Args:
        claim: returns the next task; None at the end.
        left: called with the task in hand and the reason if a loop is left early. It must not block.
    """

    def __init__(
        self, claim: Callable[[], Awaitable[ClaimedTask | None]], left: Callable[[ClaimedTask, BaseException], None]
    ) -> None:
        self._claim = claim
        self._left = left
        self._task: ClaimedTask | None = None
        self._is_closed = False

    def __aiter__(self) -> Any:
        """Give an `async for` statement its own iterator, whose deletion shows that the loop was left."""
        frame = caller()
        return _Loop(self, id(frame)) if is_loop(frame) else self

    async def asend(self, value: None) -> ClaimedTask:
        """Complete the last task, and return the next one."""
        task = self._task
        self._task = None
        if task:
            await task.settle()
        self._task = None if self._is_closed else await self._claim()
        if self._task is None:
            self._is_closed = True
            raise StopAsyncIteration
        return self._task

    async def athrow(self, typ: Any, val: Any = None, tb: Any = None) -> ClaimedTask:
        """End the loop with an error, and raise it. After `aclose`, the caller still has the last task."""
        error: BaseException = val or (typ() if isinstance(typ, type) else typ)
        task = self._task
        self._task = None
        self._is_closed = True
        if task and not isinstance(error, GeneratorExit):
            await task.settle(error)
        raise error

    def leave(self, reason: BaseException) -> None:
        """Take note that a loop was left early."""
        task = self._task
        self._task = None
        if task:
            self._left(task, reason)


class _Loop:
    """The iterator of one `async for` statement. Only that statement refers to it."""

    def __init__(self, work: WorkLoop, frame: int) -> None:
        self._work = work
        self._frame = frame
        self._owner = asyncio.current_task()

    def __aiter__(self) -> _Loop:
        return self

    def __anext__(self) -> Awaitable[ClaimedTask]:
        return self._work.asend(None)

    def __del__(self) -> None:
        is_cancelled = self._owner is not None and self._owner.cancelling()
        self._work.leave(GeneratorExit() if is_cancelled else why_left(caller(), self._frame))
