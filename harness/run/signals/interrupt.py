"""Ctrl-C, SIGTERM and SIGHUP: the first one ends a run early, the second one quits at once.

However the code of a user's system behaves, the command ends QUIT_S after the first signal. See watchdog.py.
"""

from __future__ import annotations

import asyncio
import math
import signal
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, ClassVar, TypeVar

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.harness.run.signals.hooks import END_S, is_users
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.signals.watchdog import BLOCKED_S, Watchdog
from kingslayer.history.causes import Cause
from kingslayer.platforms.signals import ALARM

T = TypeVar("T")

left: list[asyncio.Task[Any]] = []
"""Tasks that ignore their cancellation. Python might wait for ever when it removes them at the end of the process."""


class Interrupted(HarnessError):
    """The command was stopped before there was a verdict."""

    exit_code: ClassVar[int] = 130
    cause = Cause.INTERRUPTED


@contextmanager
def stopped_by_signals(stop: Stop, tell: Callable[[str], None], blocked_s: float) -> Iterator[Watchdog]:
    """Inside the block, let the first signal set `stop`, and the second one cancel the current task.

    Args:
        stop: ends the run early.
        tell: receives a message for the user at the first signal.
        blocked_s: how long code may block the event loop. Then the run fails.

    Raises:
        Interrupted: a signal ended the block.
        Exception: the failure that ended it.
    """
    task = asyncio.current_task()
    assert task is not None

    signals = 0

    def on_signal() -> None:
        nonlocal signals
        signals += 1
        if signals > 1:
            task.cancel()
        elif stop.exit_code is None:  # the run has no verdict yet
            tell("stopping: healing the faults and checking the history so far (press Ctrl-C again to quit at once)")
            stop.set()

    watchdog = Watchdog(asyncio.get_running_loop(), task, stop, on_signal, blocked_s)
    try:
        yield watchdog
    except Interrupted as interrupted:
        raise stop.error or interrupted from None
    except asyncio.CancelledError:
        hint = "check the events so far with `kingslayer check store/latest`"
        raise stop.error or Interrupted("the run was stopped before there was a verdict", hint) from None
    finally:
        watchdog.close()


@contextmanager
def alarms_end(cancel: Callable[[], object]) -> Iterator[None]:
    """End the block with the exception that a handler of SIGALRM raises, such as that of pytest-timeout.

    Without this, asyncio would swallow an exception that strikes in a callback of the event loop.

    Args:
        cancel: is called at the alarm, and must make the block return soon.
    """
    handler = ALARM and signal.getsignal(ALARM)
    if not ALARM or not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    raised: list[BaseException] = []

    def defer_exception(number: int, frame: FrameType | None) -> None:
        try:
            handler(number, frame)
        except BaseException as error:
            raised.append(error)
            cancel()

    signal.signal(ALARM, defer_exception)
    try:
        yield
    finally:
        signal.signal(ALARM, handler)
        if raised:
            raise raised[0].with_traceback(None) from None


def require_plain_caller(who: str, *, handles_signals: bool = True) -> None:
    """Raise UsageError if the function `who` cannot run an event loop here."""
    if handles_signals and threading.current_thread() is not threading.main_thread():
        raise UsageError(f"{who} installs signal handlers, so it must be called from the main thread")
    with suppress(RuntimeError):
        asyncio.get_running_loop()  # raises RuntimeError if no loop is running
        raise UsageError(f"{who} runs its own event loop: call it from a plain function, not from an async one")


def may_block_s(system: object) -> float:
    """Return how long the code of a system may block the event loop. kingslayer's own systems are trusted."""
    return BLOCKED_S if is_users(system) else math.inf


async def unless(stop: Stop, work: Coroutine[Any, Any, T], *, last: bool = False) -> T:
    """Await `work`, but cancel it when `stop` is set.

    Args:
        last: whether `work` is one of the steps that follow an early stop. It may then go on for `stop.left_s()`.

    Raises:
        Interrupted: `stop` was set first.
    """
    task = asyncio.ensure_future(work)
    stopper = asyncio.ensure_future(stop.wait())
    try:
        await asyncio.wait({task, stopper}, return_when=asyncio.FIRST_COMPLETED)
        if not task.done() and last:
            await asyncio.wait({task}, timeout=stop.left_s())
        if not task.done() or (stop.is_set() and not last):
            raise Interrupted("the run was stopped before the clients started")
        return task.result()
    finally:
        for future in (task, stopper):
            was_done = not future.cancel()
            if was_done and not future.cancelled():
                future.exception()  # asyncio warns of an exception that nobody retrieved
        await asyncio.wait({task, stopper}, timeout=2 * END_S)  # code that ignores its cancellation is left alone


async def certainly(work: Coroutine[Any, Any, None]) -> None:
    """Await `work` to its end, even if the caller is cancelled meanwhile."""
    task = asyncio.ensure_future(work)
    while not task.done():
        with suppress(asyncio.CancelledError):
            await asyncio.wait({task})
    task.result()


def run(work: Coroutine[Any, Any, T], loop: asyncio.AbstractEventLoop | None = None) -> T:
    """Run a coroutine like asyncio.run, but leave tasks and threads alone that do not end.

    If another task calls sys.exit(), only that task ends.

    Args:
        work: the coroutine.
        loop: the loop on which it runs, and which is closed afterwards; by default a new one.
    """
    loop = asyncio.new_event_loop() if loop is None else loop
    asyncio.set_event_loop(loop)
    try:
        task = loop.create_task(work)
        while not task.done():
            with suppress(SystemExit):
                loop.run_until_complete(task)
        return task.result()
    finally:
        if all_end(loop):
            loop.run_until_complete(loop.shutdown_asyncgens())
        else:
            left.extend(asyncio.all_tasks(loop))
        asyncio.set_event_loop(None)
        loop.close()


def all_end(loop: asyncio.AbstractEventLoop) -> bool:
    """Cancel all tasks of a loop that is not running. Return whether they end within END_S."""
    tasks = asyncio.all_tasks(loop)
    for task in tasks:
        task.cancel()
    # `asyncio.wait` returns (done, pending).
    return not tasks or not loop.run_until_complete(asyncio.wait(tasks, timeout=END_S))[1]
