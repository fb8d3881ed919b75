"""The client that calls a user's functions: plain ones in a thread of its own, async ones on the event loop."""

from __future__ import annotations

import asyncio
import inspect
import reprlib
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, Final

from kingslayer.errors import ClientError, ContractError, Definite, NotLeader, describe, traceback_of
from kingslayer.harness.libraries.work import Board
from kingslayer.op import Call
from kingslayer.plain_values import as_type, plain

Connect = Callable[[str], Any]
"""Takes the name of a new worker, and returns an object with that worker's functions. Usually it is a class."""

MISTAKES: Final = (TypeError, NameError, AttributeError)
"""These exceptions end the run. After any other one, the outcome of the call is unknown."""


class Caller:
    """Calls plain functions one after the other in one thread, as SQLite's connections require.

    The thread is a daemon, unlike those of an executor: a function that hangs must not keep the process alive.
    """

    def __init__(self) -> None:
        self._calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = SimpleQueue()
        threading.Thread(target=self._serve, name="kingslayer worker", daemon=True).start()

    async def call(self, function: Callable[..., Any], *args: Any) -> Any:
        """Return the result of a plain or async function. A plain one runs even if this is cancelled."""
        if inspect.iscoroutinefunction(function):
            return await function(*args)
        future: Future[Any] = Future()
        future.set_running_or_notify_cancel()
        self._calls.put((partial(function, *args), future))
        result = await asyncio.wrap_future(future)
        return await result if inspect.isawaitable(result) else result

    def end(self) -> None:
        """Let the thread end after its last call."""
        self._calls.put(None)

    def _serve(self) -> None:
        for function, future in iter(self._calls.get, None):
            try:
                future.set_result(function())
            except StopIteration as error:  # asyncio cannot pass it on
                future.set_exception(ClientError(describe(error), traceback_of(error)))
            except BaseException as error:
                future.set_exception(error)


class FunctionClient:
    """One worker's object of the user's class.

    Args:
        connect: makes the object.
        board: on which the tasks are noted.
        seat: the place of this worker, such as "w3". A worker that replaces it has the same seat and a new name.
    """

    def __init__(self, connect: Connect, board: Board, seat: str) -> None:
        self._connect, self._board, self._seat = connect, board, seat
        self._functions: Any = None

    async def open(self) -> None:
        """Make the object."""
        self._name, self._caller = self._board.new_name(self._seat), Caller()
        self._functions = await self._caller.call(self._connect, self._name)

    def has(self, method: str) -> bool:
        """Return whether the object has a method."""
        return callable(getattr(self._functions, method, None))

    async def close(self) -> None:
        """Close the object, if it can be closed."""
        try:
            if self.has("close"):
                with suppress(Exception):  # as for all clients: it changes nothing of what was recorded
                    await self._caller.call(self._functions.close)
        finally:
            self._functions = None
            self._caller.end()

    async def invoke(self, call: Call) -> str | None:
        """Do one call; return the task for a claim."""
        match call.f:
            case "claim":
                return await self._claim()
            case "acquire":
                if not await self._ask("acquire", bool, "True or False"):
                    raise Definite("the lock is taken", None)
            case "lead":
                if (leader := await self._ask("leader", str | None, "a worker's name or None")) != self._name:
                    raise Definite("not the leader", leader)
            case "die":
                await self.close()
                await self.open()
            case _:
                answer = plain(await self._call(call.f, *filter(None, [call.key])))
                if isinstance(answer, int) and not answer:  # False, or a count of no rows
                    raise Definite("refused")
        return None

    async def _claim(self) -> str:
        task: str | None = await self._ask("claim", str | None, "the str that submit got, or None")
        if task is None:
            raise Definite("no task", None)
        if task not in self._board.claims:
            raise self._wrong("claim", f"returned {task!r}, which this run did not submit: begin with an empty queue")
        self._board.claimed(self._seat, task)
        return task

    async def _ask(self, method: str, kind: Any, expected: str) -> Any:
        answer = as_type(await self._call(method), kind)
        if not isinstance(answer, kind):
            raise self._wrong(method, f"returned {reprlib.repr(answer)}: it must return {expected}")
        return answer

    async def _call(self, method: str, *args: str) -> Any:
        try:
            return await self._caller.call(getattr(self._functions, method), *args)
        except NotLeader as refusal:  # a worker keeps its seat
            raise Definite(refusal.error) from None
        except MISTAKES as error:
            raise self._wrong(method, f"raised {describe(error)}") from error

    def _wrong(self, method: str, what: str) -> ContractError:
        return ContractError(f"{type(self._functions).__name__}.{method} {what}")
