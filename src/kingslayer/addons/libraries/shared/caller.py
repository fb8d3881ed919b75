"""Calls a user's functions, plain or async, for the event loop of a run."""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue
from typing import Any, Final

from kingslayer.addons.libraries.shared.own_task import OwnTask
from kingslayer.addons.libraries.shared.traps import CallBreakpoint, Handovers, call_async, call_plain
from kingslayer.api.errors import ClientError
from kingslayer.harness.run.signals.hooks import contained

VIRTUAL_CALL_S: Final = 0.001
"""In virtual time, each call takes at least this long. Or a worker that never waits would stop the clock."""


class ThreadCaller:
    """Calls plain functions in one thread, as SQLite's connections require, and async functions in one task.

    The thread is a daemon, unlike those of an executor: a function that hangs must not keep the process alive.

    Args:
        is_virtual: time is virtual. It would not wait for a thread, so plain functions run on the event loop.
        handovers: the handovers of the workers with which it shares the event loop.
    """

    def __init__(self, is_virtual: bool = False, handovers: Handovers | None = None) -> None:
        self._task = OwnTask()
        self._handovers = handovers
        self._is_virtual = is_virtual
        self._calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = SimpleQueue()
        self._last: Future[Any] | None = None
        if not is_virtual:
            threading.Thread(target=self._serve, name="kingslayer worker", daemon=True).start()

    @property
    def is_busy(self) -> bool:
        """Whether a plain function has not returned yet."""
        return self._last is not None and not self._last.done()

    async def call(
        self, function: Callable[[], Any], trap: CallBreakpoint | None = None, *, gives: bool = False
    ) -> Any:
        """Return the result of a plain or async function. A plain one runs even if this is cancelled.

        `gives` says that the function may hand a lock or a task to a worker that waits.
        """
        if self._is_virtual:
            await asyncio.sleep(VIRTUAL_CALL_S)
        if self._is_virtual or inspect.iscoroutinefunction(function):
            return await self._task.run(partial(self._on_loop, function, trap, gives))
        if not inspect.isawaitable(result := await self._in_thread(function, trap)):
            return result
        return await self._task.run(partial(self._on_loop, lambda: result, trap, gives))

    async def _on_loop(self, function: Callable[[], Any], trap: CallBreakpoint | None, gives: bool) -> Any:
        """Call a function on the event loop, and await its result, if necessary, under the breakpoint `trap`."""
        if gives and self._handovers:
            await self._handovers.begin()
        result = function()
        if not inspect.isawaitable(result):
            return result
        if trap is None:
            return await result
        handovers = None if gives else self._handovers
        return await call_async(result, trap, handovers)

    def end(self) -> None:
        """Let the thread and the task end after their last calls."""
        self._task.end()
        self._calls.put(None)

    def _in_thread(self, function: Callable[[], Any], trap: CallBreakpoint | None) -> asyncio.Future[Any]:
        """Queue a plain function for the thread. At a breakpoint, the thread waits for the event loop."""
        if trap is not None:
            loop = asyncio.get_running_loop()
            reached = partial(contained, trap.reached)
            stop = lambda place: asyncio.run_coroutine_threadsafe(reached(place), loop).result()  # noqa: E731
            function = partial(call_plain, function, trap, stop)
        future = Future[Any]()
        self._last = future
        future.set_running_or_notify_cancel()
        self._calls.put((function, future))
        return asyncio.wrap_future(future)

    def _serve(self) -> None:
        for function, future in iter(self._calls.get, None):
            try:
                future.set_result(function())
            except StopIteration as error:  # asyncio cannot pass it on
                future.set_exception(ClientError.of(error))
            except BaseException as error:
                future.set_exception(error)
