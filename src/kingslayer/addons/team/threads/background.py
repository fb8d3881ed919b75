"""The event loop on which a team talks to its service and renews its leases.

It runs in a thread of its own, so a program that blocks its event loop keeps its tasks, holds and leadership. All teams
of a process share this loop, because gRPC serves only one.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from functools import cache
from typing import Any, TypeVar

T = TypeVar("T")


class Background:
    """Runs coroutines on one event loop, for callers on any loop.

    Args:
        loop: that loop. None stands for the caller's own, as in a simulation.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self._loop = loop

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the background loop, and return its result. A cancellation is passed on to it."""
        if self._loop in (None, asyncio.get_running_loop()):
            return await work
        assert self._loop is not None
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))

    def call(self, function: Callable[[], object]) -> None:
        """Call a function on the background loop, without waiting for it. Calls keep their order."""
        if self._loop in (None, asyncio.get_running_loop()):
            function()
        elif self._loop is not None:
            self._loop.call_soon_threadsafe(function)


class BackgroundJob:
    """A coroutine that runs in the background until it ends or is cancelled."""

    _task: asyncio.Task[None]

    def __init__(self, background: Background, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        def start() -> None:
            self._task = asyncio.create_task(work())

        self._background = background
        background.call(start)

    def cancel(self) -> None:
        """Tell it to end."""
        self._background.call(lambda: self._task.cancel())  # `_task` exists only after `start` has run

    async def stop(self) -> None:
        """Tell it to end, and wait until it has."""

        async def ended() -> None:
            await asyncio.wait([self._task])

        self.cancel()
        await self._background.run(ended())


_STARTING = threading.Lock()


def thread_loop() -> asyncio.AbstractEventLoop:
    """Return the loop of this process's background thread, which starts at the first call."""
    with _STARTING:
        return _loop_of(os.getpid())


@cache
def _loop_of(pid: int) -> asyncio.AbstractEventLoop:
    """Start a loop. A forked child has another pid, and so gets its own."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="kingslayer team", daemon=True).start()
    return loop
