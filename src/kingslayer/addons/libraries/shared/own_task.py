"""Runs all async calls of one worker in the same asyncio task. Some locks belong to the task that acquired them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any


class OwnTask:
    """A task that outlives its calls. A caller's cancellation reaches only its own call."""

    def __init__(self) -> None:
        self._task: asyncio.Task[None] | None = None
        self._wake = asyncio.Event()
        self._next: Callable[[], Awaitable[Any]] | None = None
        self._outcome: asyncio.Future[tuple[Any, BaseException | None]] | None = None
        self._cancels = 0
        self._is_over = False

    async def run(self, call: Callable[[], Awaitable[Any]]) -> Any:
        """Run a call in the long-lived task, and return its result.

        While an earlier call, such as a campaign, occupies that task, the call runs in the caller's task instead.
        """
        is_occupied = self._outcome is not None
        if is_occupied or self._is_over:
            return await call()
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._serve())
        self._next = call
        outcome = asyncio.get_running_loop().create_future()
        self._outcome = outcome
        self._wake.set()

        while not outcome.done():
            try:
                await asyncio.shield(outcome)
            except asyncio.CancelledError:
                if self._next is call:  # it has not begun
                    self._next = None
                    self._outcome = None
                if self._outcome is not outcome:  # the call was withdrawn above, or has already finished
                    raise
                # Pass the cancellation on to the running call, and go on waiting for its outcome.
                self._cancels += self._task.cancel()

        result, error = outcome.result()
        if error is not None:
            raise error
        return result

    def end(self) -> None:
        """Let the task end after its last call."""
        self._is_over = True
        self._wake.set()

    async def _serve(self) -> None:
        """Run the calls one by one, until `end` is called or the task is cancelled from outside."""
        assert self._task is not None
        while not self._task.cancelling() and (self._next or not self._is_over):
            if self._next is None or self._outcome is None:
                self._wake.clear()
                await self._wake.wait()
                continue
            call = self._next
            self._next = None
            try:
                self._outcome.set_result((await call(), None))
            except GeneratorExit:
                raise
            except BaseException as error:
                self._outcome.set_result((None, error))

            # These cancellations were meant for the call, and must not end the task.
            for _ in range(self._cancels):
                self._task.uncancel()
            self._outcome = None
            self._cancels = 0
