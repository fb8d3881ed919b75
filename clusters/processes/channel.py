"""Remote calls to objects in a child process. The harness has a Caller, and the child has a Callee.

Client processes and the workers of a library both use this channel. frames.py defines its messages.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from kingslayer.api.errors import Indefinite
from kingslayer.clusters.processes.frames import CallAnswer, Cancel, decode, encode, portable


class Caller:
    """Sends numbered calls, and routes each answer to its call. Calls may overlap.

    Args:
        reader, writer: connected to the child.
        on_eof: called when the child closes its end. It must call `fail`.

    Attributes:
        reading: the task that reads the answers, until the child closes its end.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, on_eof: Callable[[], None]) -> None:
        self._writer = writer
        self._numbers = itertools.count(1)
        self._pending: dict[int, asyncio.Queue[CallAnswer]] = {}
        self._failure: Exception | None = None
        self.reading = asyncio.create_task(self._read(reader, on_eof))

    def next_number(self) -> int:
        """Return a positive number that this channel has not used yet."""
        return next(self._numbers)

    def send(self, message: object) -> None:
        """Send a message, or drop it if the child has ended."""
        if self._failure is None and not self._writer.is_closing():
            self._writer.write(encode(message))

    @contextmanager
    def call(self, number: int, request: object) -> Iterator[asyncio.Queue[CallAnswer]]:
        """Send a request, and yield the queue of its answers. An exception in the block cancels the remote call.

        Raises:
            ConnectionError: the child has ended.
        """
        if self._failure is not None:
            raise ConnectionError(str(self._failure))
        answers = asyncio.Queue[CallAnswer]()
        self._pending[number] = answers
        try:
            self.send(request)
            yield answers
        except BaseException:
            self.send(Cancel(number))
            raise
        finally:
            del self._pending[number]

    def fail(self, error: Exception) -> None:
        """Answer all pending calls with an error, and refuse new calls. Only the first error counts."""
        if self._failure is None:
            self._failure = error
            for number, answers in self._pending.items():
                answers.put_nowait(CallAnswer(number, error=error))

    async def _read(self, reader: asyncio.StreamReader, on_eof: Callable[[], None]) -> None:
        async for answer in _messages(reader):
            if answers := self._pending.get(answer.number):
                answers.put_nowait(answer)
        on_eof()


class Callee:
    """Runs each call in a task of its own, and sends back its result or its error."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self.writer = writer
        self._tasks: dict[int, asyncio.Task[None]] = {}

    async def serve(self, handle: Callable[[Any], None]) -> None:
        """Pass each message except cancellations to `handle`, until the harness closes its end."""
        async for message in _messages(self._reader):
            if not isinstance(message, Cancel):
                handle(message)
            elif task := self._tasks.get(message.number):
                task.cancel()

    def start(self, number: int, function: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        """Start the call with this number. The result of `function` is its last answer."""
        task = asyncio.create_task(self._answer(number, function))
        self._tasks[number] = task
        task.add_done_callback(lambda _: self._tasks.pop(number))

    def send_partial(self, number: int, value: object) -> None:
        """Send an intermediate value of a call that is still running."""
        self.writer.write(encode(CallAnswer(number, value, last=False)))

    async def _answer(self, number: int, function: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        try:
            data = encode(CallAnswer(number, await function()))
        except asyncio.CancelledError:
            data = encode(CallAnswer(number, error=Indefinite("the client cancelled it")))
        except Exception as error:  # the harness decides what it means
            data = encode(CallAnswer(number, error=portable(error)))
        self.writer.write(data)


async def _messages(reader: asyncio.StreamReader) -> AsyncIterator[Any]:
    with suppress(EOFError, ConnectionError):
        while True:
            yield await decode(reader)
