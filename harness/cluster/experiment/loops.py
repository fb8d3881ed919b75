"""Two ways for a test's plain code to share the time with the event loop of its run."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Protocol, TypeVar

T = TypeVar("T")


class Wait(Protocol):
    """Runs a coroutine in the run's event loop, and returns its result."""

    def __call__(self, work: Coroutine[Any, Any, T], /) -> T: ...


@contextmanager
def in_turns(wait: Wait) -> Iterator[Wait]:
    """Run the loop only while the test waits for it. So virtual time passes only then, and the run repeats exactly."""
    yield wait


@contextmanager
def in_background(loop: asyncio.AbstractEventLoop) -> Iterator[Wait]:
    """Run the loop in a thread during the block. So the clients go on while the test sleeps, or calls a library."""
    has_left = loop.create_future()
    thread = threading.Thread(target=_run_until, args=(loop, has_left), name="kingslayer run", daemon=True)

    def wait(work: Coroutine[Any, Any, T], /) -> T:
        future = asyncio.run_coroutine_threadsafe(work, loop)
        try:
            return future.result()
        finally:
            future.cancel()  # Ctrl-C or a timeout may have ended the wait

    thread.start()
    try:
        yield wait
    finally:
        loop.call_soon_threadsafe(has_left.set_result, None)
        _certainly(thread.join)


def _run_until(loop: asyncio.AbstractEventLoop, future: asyncio.Future[None]) -> None:
    while not future.done():
        try:
            loop.run_until_complete(future)
        except SystemExit:  # a task of the user's has called sys.exit(), which ends only that task
            continue


def _certainly(join: Callable[[], None]) -> None:
    """Wait for the thread even after Ctrl-C, because the loop must not run twice."""
    try:
        join()
    finally:
        join()
