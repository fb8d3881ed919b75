"""A request that is in flight while its test goes on.

A client's method is a plain function that waits for its answer. So it gets a thread, which runs only while the test's
thread waits for it. The event loop sees the same order of steps each time, and a simulation still repeats exactly.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextvars import ContextVar
from queue import SimpleQueue
from typing import Any, Final, NamedTuple, TypeVar

from kingslayer.api.errors import UsageError
from kingslayer.harness.cluster.experiment.loops import Wait
from kingslayer.workloads.requests.base import Answer

T = TypeVar("T")


class _Handed(NamedTuple):
    """A request that the thread has handed over, and the place for its result."""

    work: Coroutine[Any, Any, Any]
    is_sent: asyncio.Event
    result: Future[Any]


class Pending:
    """A request that was sent. `answer()` waits for its end."""

    def __init__(self, request: Callable[[], Answer], wait: Wait) -> None:
        __tracebackhide__ = True
        self._wait = wait
        self._handed: SimpleQueue[_Handed | None] = SimpleQueue()
        self._answer: Future[Answer] = Future()
        threading.Thread(target=self._call, args=(request,), name="kingslayer request", daemon=True).start()

        self._open = self._send_next()
        if self._open is None:
            self._answer.result()  # a wrong call raises at once

    def answer(self) -> Answer:
        """Wait until the request has ended or timed out, and return its Answer."""
        __tracebackhide__ = True
        while self._open:
            task, result = self._open
            result.set_result(self._wait(_result_of(task)))
            self._open = self._send_next()
        return self._answer.result()

    def __bool__(self) -> bool:
        raise UsageError("a request in flight is neither true nor false", "ask its `answer()`")

    def hand_over(self, work: Coroutine[Any, Any, T], is_sent: asyncio.Event) -> T:
        """In the request's thread: let the test's thread start the work, and wait for its result."""
        result: Future[T] = Future()
        self._handed.put(_Handed(work, is_sent, result))
        return result.result()

    def _call(self, request: Callable[[], Answer]) -> None:
        OF_THIS_THREAD.set(self)
        try:
            self._answer.set_result(request())
        except BaseException as error:
            self._answer.set_exception(error)
        self._handed.put(None)

    def _send_next(self) -> tuple[asyncio.Task[Any], Future[Any]] | None:
        handed = self._handed.get()
        return None if handed is None else (self._wait(_begun(handed)), handed.result)


OF_THIS_THREAD: Final[ContextVar[Pending | None]] = ContextVar("pending", default=None)


async def _begun(handed: _Handed) -> asyncio.Task[Any]:
    """Start a request, and return when it was sent or has failed."""
    task = asyncio.create_task(handed.work)
    sent = asyncio.create_task(handed.is_sent.wait())
    await asyncio.wait([task, sent], return_when=asyncio.FIRST_COMPLETED)
    sent.cancel()
    return task


async def _result_of(task: asyncio.Task[T]) -> T:
    return await task
