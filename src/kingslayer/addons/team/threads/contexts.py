"""An `async with` block that one call enters and a later one leaves, for callers that have no task of their own."""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class _LeftError(BaseException):
    """Stands for an error of the caller that is not an Exception. KeyboardInterrupt itself would end the event loop."""


class OpenContext(Generic[T]):
    """Runs the block in a task of its own. Even if that is cancelled, it waits for `leave`: the caller works on."""

    def __init__(self, manager: AbstractAsyncContextManager[T]) -> None:
        self._manager = manager
        self._task: asyncio.Task[None] | None = None
        self._left = asyncio.Event()
        self._error: BaseException | None = None
        self._is_entered = False

    async def enter(self) -> T:
        """Enter the block, and return its value."""
        entered: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._task = asyncio.create_task(self._block(entered))
        try:
            either: list[asyncio.Future[Any]] = [entered, self._task]
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            self._left.set()
            self._task.cancel()
            raise
        if not entered.done():
            await self._task  # raises the error that prevented the entry
        return entered.result()

    async def leave(self, error: BaseException | None = None) -> None:
        """Leave the block, as if it had raised this error. Other errors that its end raises come through."""
        self._error = error if error is None or isinstance(error, Exception) else _LeftError()
        self._left.set()
        if self._task and self._is_entered:
            await asyncio.wait([self._task])
            if not self._task.cancelled() and (raised := self._task.exception()) and raised is not self._error:
                raise raised

    async def _block(self, entered: asyncio.Future[T]) -> None:
        """Enter the context, pass its value to `entered`, and stay inside until `leave` is called."""
        async with self._manager as value:
            self._is_entered = True
            entered.set_result(value)
            try:
                await self._left.wait()
            finally:
                await self._left.wait()  # even after a cancellation, because the caller is still working
            if self._error:
                raise self._error
