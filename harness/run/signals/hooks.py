"""Calls of a System's methods. An unexpected exception there is an error of the system's author, not of kingslayer.

Each method has a time limit, which also holds for code that ignores cancellation. Code that blocks the event loop is
interrupted by harness/run/signals/watchdog.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from traceback import FrameSummary
from typing import Any, Final, TypeVar

from kingslayer.api.errors import (
    ClientError,
    ClusterError,
    ContractError,
    HarnessError,
    describe,
    first_of_group,
    place_of,
    place_of_coroutine,
)
from kingslayer.api.system_info import info_of

T = TypeVar("T")

LIMITS_S: Final[Mapping[str, float]] = {
    "install": 1800.0,
    "boot": 300.0,
    "start": 60.0,
    "ready": 5.0,
    "status": 0.5,
    "digest": 2.0,
    "add": 120.0,
    "remove": 120.0,
    "members": 5.0,
}
"""How long each method of a System may take."""

HINTS: Final[Mapping[str, str]] = {
    "install": "make the method raise ClusterError if a download fails",
    "boot": "make the method raise ClusterError if a server does not become ready",
    "start": (
        "make the method return as soon as the server's process is running; it need not wait until the server is ready"
    ),
}

END_S: Final = 1.0
"""How long a method that was cancelled may take to end. Then it is left alone."""


class TookTooLong(TimeoutError):
    """A method did not return in time.

    Args:
        limit_s: its time limit.
        place: where it waited in the user's code; None if that is not known.
    """

    def __init__(self, limit_s: float, place: FrameSummary | None) -> None:
        where = f"; it waited at {Path(place.filename).name}:{place.lineno}" if place is not None else ""
        super().__init__(f"did not return within {limit_s:g} s{where}")
        self.place = place


async def call(system: object, method: str, *args: Any) -> Any:
    """Call a method of a System that changes something, and return its result.

    Raises:
        ContractError: a user's method raised an unexpected exception, or did not return in time.
        ClusterError: the method raised this error, or a built-in system's method did not return in time.
    """
    with hook(system, method):
        try:
            return await limited(LIMITS_S[method], getattr(system, method), *args)
        except TookTooLong as timeout:
            error_class = ContractError if is_users(system) else ClusterError
            hint = HINTS.get(method, "make the method raise ClusterError if a server does not answer")
            full_hint = (
                f"{hint}. It waited here: {timeout.place.line}"
                if timeout.place is not None and timeout.place.line
                else hint
            )
            raise error_class(f"{class_of(system).__name__}.{method} {timeout}", full_hint) from None


async def limited(limit_s: float, method: Callable[..., Awaitable[T]], *args: Any) -> T:
    """Call a user's method for a limited time, even if it ignores its cancellation.

    Raises:
        TookTooLong: it did not return in time.
        ContractError: it cancelled itself, or it was interrupted because it blocked the event loop.
    """
    task = asyncio.create_task(contained(method, *args))
    try:
        await asyncio.wait({task}, timeout=limit_s)
        if task.done():
            try:
                return task.result()
            except asyncio.CancelledError as error:  # nobody cancelled it from outside
                raise ContractError(
                    str(error) or "the method raised CancelledError, although kingslayer did not cancel it", ""
                ) from None
    finally:
        if not task.done():
            task.cancel()
            await asyncio.wait({task}, timeout=END_S)
        if task.done() and not task.cancelled():
            task.exception()  # asyncio warns of an exception that nobody retrieved
    raise TookTooLong(limit_s, _place(task))


async def contained(method: Callable[..., Awaitable[T]], *args: Any) -> T:
    """Call a user's method. If it calls sys.exit(), that is an exception like others, and does not end the harness.

    Raises:
        ClientError: it raised SystemExit or KeyboardInterrupt.
    """
    try:
        return await method(*args)
    except (SystemExit, KeyboardInterrupt) as error:
        raise ClientError.of(error) from error


def _place(task: asyncio.Task[Any]) -> FrameSummary | None:
    """Return where a cancelled task was in the user's code."""
    if not task.done():
        return place_of_coroutine(task.get_coro())
    try:
        task.result()
    except BaseException as error:
        return place_of(error)
    return None


@contextmanager
def hook(system: object, method: str) -> Iterator[None]:
    """Turn an unexpected exception of a user's System into an error that names the line in the user's code.

    Args:
        system: the System, or its class.
        method: the method that is called inside the block, for the message.

    Raises:
        ContractError: the method raised an exception that is not a HarnessError.
        Exception: the same exception, if the system is one of kingslayer's own: then it is a bug in kingslayer.
    """
    try:
        yield
    except (Exception, SystemExit) as raised:
        error = first_of_group(raised)
        if isinstance(error, HarnessError):
            raise error from None
        if not is_users(system):
            raise
        place = place_of(error)
        hint = f"correct this line: {place.line}" if place is not None and place.line else "correct this method"
        raise ContractError(f"{class_of(system).__name__}.{method} raised {describe(error)}", hint) from error


def is_users(system: object) -> bool:
    """Return whether a System was written or described by a user, and not by kingslayer."""
    return _is_users_class(class_of(system))


@cache  # this is called for each status of each node
def _is_users_class(kind: type) -> bool:
    return kind.__module__.partition(".")[0] != "kingslayer" or info_of(kind).is_described


def class_of(system: object) -> type:
    """Return the class of a System; the class itself if that was given."""
    return system if isinstance(system, type) else type(system)
