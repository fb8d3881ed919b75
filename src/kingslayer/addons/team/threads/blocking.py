"""The Python interface for scripts without asyncio: the same methods as Team, and each one blocks until it is done."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from typing import Any, TypeVar

from kingslayer.addons.team.leaders.leading import Leading
from kingslayer.addons.team.tasks.claims import ClaimedTask
from kingslayer.addons.team.tasks.loop_exits import caller, is_turn
from kingslayer.addons.team.tasks.work_loop import WorkLoop, why_left
from kingslayer.addons.team.team import Team, connect
from kingslayer.addons.team.threads.background import thread_loop
from kingslayer.addons.team.threads.contexts import OpenContext

T = TypeVar("T")


def connect_sync(on: str = "", *, project: str = "", name: str = "") -> AbstractContextManager[Any]:
    """Join a team, as `connect` does, for a program without asyncio. Write `with` and `for`, and no `await`.

    A thread renews the leases. Nothing can cancel the bodies of `lead` and `hold`: they ask `is_leader()` or
    `is_held()` before each step, and LeaseLostError is raised at their end if the answer was no.
    """
    return _entered(connect(on, project=project, name=name))


class _Blocking:
    """Stands for a Team, a ClaimedTask or a Leading, which lives on the background loop."""

    _target: Any

    def __init__(self, target: object) -> None:
        self.__dict__["_target"] = target

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the target. A method is wrapped, so that it runs on the background loop and blocks."""
        attribute = getattr(self._target, name)
        if not inspect.ismethod(attribute):
            return attribute

        async def call(*args: Any, **keywords: Any) -> Any:
            result = attribute(*args, **keywords)
            return await result if inspect.isawaitable(result) else result

        return lambda *args, **keywords: _blocking(_wait(call(*args, **keywords)))

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._target, name, value)

    def __enter__(self) -> _Blocking:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        _wait(self._target.__aexit__(kind, error, traceback))


class _Items:
    """Stands for an asynchronous iterator.

    Each `for` statement gets a copy, also through `enumerate` or `islice`, and drops it at its end; see loop_exits.py.
    """

    def __init__(self, items: AsyncIterator[Any], *, is_copy: bool = False) -> None:
        self._items = items
        self._is_copy = is_copy
        self._loop: int | None = None

    def __iter__(self) -> _Items:
        return _Items(self._items, is_copy=True)

    def __next__(self) -> Any:
        # Remember the frame of the `for` statement, so that `__del__` can find out how the loop was left.
        self._loop = id(caller()) if self._is_copy and is_turn(caller()) else None
        try:
            return _blocking(_wait(anext(self._items)))
        except StopAsyncIteration:
            raise StopIteration from None

    def __del__(self) -> None:
        if self._loop is not None and isinstance(self._items, WorkLoop):
            self._items.leave(why_left(caller(), self._loop))


def _blocking(value: Any) -> Any:
    """Return the blocking form of what a method returned."""
    if isinstance(value, Team | ClaimedTask | Leading):
        return _Blocking(value)
    if isinstance(value, AbstractAsyncContextManager):
        return _entered(value)
    return _Items(value) if isinstance(value, AsyncIterator) else value


def _wait(work: Awaitable[T]) -> T:
    """Await something on the background loop, and block this thread until the result is there."""

    async def awaited() -> T:
        return await work

    future = asyncio.run_coroutine_threadsafe(awaited(), thread_loop())
    try:
        return future.result()
    finally:
        future.cancel()  # after Ctrl-C


@contextmanager
def _entered(manager: AbstractAsyncContextManager[Any]) -> Iterator[Any]:
    held = OpenContext(manager)
    try:
        yield _blocking(_wait(held.enter()))
    except BaseException as error:
        _wait(held.leave(error))
        raise
    _wait(held.leave())
