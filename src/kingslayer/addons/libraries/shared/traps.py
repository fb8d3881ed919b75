"""Stops a user's call between two of its requests, so that a fault can hit it there.

The place between two requests is the line at which the stack of the second one leaves the stack of the first. That is
the function which sends both, in the user's code or deep in a library.
"""

from __future__ import annotations

import asyncio
import io
import socket
import sys
import types
from collections.abc import Awaitable, Callable, Generator, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path
from types import CodeType, FrameType
from typing import Any, Final, NamedTuple

from kingslayer.addons.libraries.checkers.workers import CANCELLED
from kingslayer.api.errors import Indefinite
from kingslayer.nemesis.sites import AFTER_HANDOVER, AWAIT, BEFORE_HANDOVER, CallAim

_CHANGES: Final = frozenset(
    {"send", "sendall", "sendto", "sendmsg", "write", "writev", "pwrite", "open", "flock", "lockf", "fcntl", "utime"}
    | {"link", "symlink", "unlink", "remove", "rename", "replace", "mkdir", "rmdir", "truncate", "ftruncate"}
)
_OUTSIDE: Final = (types.ModuleType, socket.socket, io.FileIO)
"""A function in C with one of those names is a request if it belongs to one of these, or to a connection of ssl."""

_QUERIES: Final = ("execute", "executemany", "commit")
"""Any function with these names is a request: the driver of a database may show nothing else."""

_INSTALLED: Final = frozenset({"site-packages", "dist-packages"})


class CallBreakpoint(NamedTuple):
    """A point in one call.

    Attributes:
        aim: where the call stops, once at most.
        reached: gets the place, such as "lock.py:120", and returns whether to cancel the call.
        passed: gets each place that the call passes.
        block: does the work of `reached` without the event loop, so that an async call can stop before a request.
            Only a worker's own process may be blocked.
    """

    aim: CallAim
    reached: Callable[[str], Awaitable[bool]]
    passed: set[str]
    block: Callable[[str], object] | None = None


class _Frame(NamedTuple):
    code: CodeType
    line: int

    def __str__(self) -> str:
        return f"{Path(self.code.co_filename).name}:{self.line}"


class _Steps:
    """Follows the requests of one call, or its waits, and says where it stops.

    Args:
        number: the number of the step at which it stops; 0 for none.
        prefix: the prefix of the location names.
    """

    def __init__(self, trap: CallBreakpoint, number: int, prefix: str = "") -> None:
        self._trap = trap
        self._left = number
        self._prefix = prefix
        self._last: Sequence[_Frame] | None = None
        self._has_stopped = False

    def stop_at(self, stack: Sequence[_Frame]) -> str:
        """Note the call's next request or wait. Return its location if the call must stop there, or else ""."""
        location = self._place(stack)
        self._last = stack
        self._left = self._left - 1
        if location:
            self._trap.passed.add(location)
        if self._has_stopped:
            return ""

        is_chosen_step = self._left == 0
        if is_chosen_step:
            self._has_stopped = True
            unnamed_place = "a wait" if self._prefix else "a request"
            return _line(stack) or unnamed_place
        if location and self._trap.aim.includes(location):
            self._has_stopped = True
            return location
        return ""

    def _place(self, stack: Sequence[_Frame]) -> str:
        """Return the location between the last step and this one: the first frame in which their stacks differ.

        Return "" for the first request, before which nothing has happened, and for the parts of one statement.
        """
        # Only waits have a prefix.
        is_first_request = self._last is None and not self._prefix
        if not stack or is_first_request:
            return ""
        if self._last is None or stack == self._last:
            return self._prefix + _line(stack)
        for frame, earlier in zip(stack, self._last, strict=False):
            if frame != earlier:
                is_one_statement = frame.code.co_name in _QUERIES and not self._prefix
                return "" if is_one_statement else f"{self._prefix}{frame}"
        return ""


def call_plain(function: Callable[[], Any], trap: CallBreakpoint, stop: Callable[[str], object]) -> Any:
    """Return the result of a plain function. If it reaches the breakpoint, call `stop` with the location."""
    with _watching(_Steps(trap, trap.aim.request), stop):
        return function()


@contextmanager
def _watching(requests: _Steps, stop: Callable[[str], object]) -> Iterator[None]:
    """Inside the block, detect requests with a profiler hook, and call `stop` before the chosen one."""

    def watch(frame: FrameType, event: str, called: Any) -> None:
        if event == "c_call":
            is_request = _is_request(called.__name__, called.__self__)
        else:
            is_request = event == "call" and frame.f_code.co_name in _QUERIES
        if is_request and (location := requests.stop_at(_stack(frame))):
            stop(location)

    previous_profiler = sys.getprofile()
    sys.setprofile(watch)
    try:
        yield
    finally:
        sys.setprofile(previous_profiler)


def _is_request(name: str, owner: object) -> bool:
    """Return whether a function in C may change what other processes see."""
    if name in _QUERIES:
        return True
    if name not in _CHANGES:
        return False
    return isinstance(owner, _OUTSIDE) or type(owner).__module__ == "_ssl"


class Handovers:
    """The calls that wait for a lock or a task, of the workers on one event loop.

    A library must cope with a waiter that is cancelled in the same turn of the loop in which it is handed the lock,
    whichever of the two comes first.
    """

    def __init__(self) -> None:
        self.waiters: list[_AsyncCall] = []

    async def begin(self) -> None:
        """Announce that the caller hands a lock or a task to the waiters before its next await."""
        for waiter in self.waiters:
            waiter.meets_handover = True
        if self.waiters and (location := self.waiters[0].stop_at_handover(BEFORE_HANDOVER)):
            await self.waiters[0].ask(location)


async def call_async(call: Awaitable[Any], trap: CallBreakpoint, handovers: Handovers | None = None) -> Any:
    """Return the result of an async call. The call is registered as a waiter in `handovers`, if given.

    Raises:
        Indefinite: a fault cancelled the call at its breakpoint.
    """
    trapped = _AsyncCall(call, trap)
    waiters = handovers.waiters if handovers else []
    waiters.append(trapped)
    try:
        return await trapped
    except asyncio.CancelledError:
        # A second cancellation is not the fault's, and must propagate.
        if trapped.cancelled_at and trapped.task.cancelling() <= 1:
            raise Indefinite(f"{CANCELLED} {trapped.cancelled_at.removeprefix(AWAIT)}") from None
        raise
    finally:
        waiters.remove(trapped)
        trapped.is_over = True
        if trapped.cancelled_at:
            trapped.task.uncancel()


class _AsyncCall:
    """A call in the present task. At the wait at which it stops, it goes on only after the trap's decision."""

    def __init__(self, call: Awaitable[Any], trap: CallBreakpoint) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._call = call
        self._trap = trap
        self.task = task
        self.cancelled_at = ""
        self.meets_handover = False
        self.is_over = False

    async def ask(self, location: str) -> None:
        """Report that the call has reached its breakpoint, and cancel the call if the fault asks for that."""
        if await self._trap.reached(location) and not (self.is_over or self.cancelled_at):
            self.cancelled_at = location
            self.task.cancel()

    def stop_at_handover(self, when: str) -> str:
        """Note the current await as a site before or after a handover. Return the site if the call stops, or ""."""
        self._trap.passed.add(location := f"{AWAIT}{_line(_stack_of_wait(self._call)) or 'a wait'}{when}")
        return location if self._trap.aim.includes(location) and not self.cancelled_at else ""

    def __await__(self) -> Generator[Any, None, Any]:
        """Drive the user's coroutine from await to await. At the breakpoint, also wait for the fault's decision."""
        trap = self._trap
        steps = self._call.__await__()
        # Each await ends a request, so the place before request n is await n - 1. Requests stop only by location.
        requests = _Steps(trap, 0)
        waits = _Steps(trap, trap.aim.request - 1, AWAIT)
        error: BaseException | None = None
        while True:
            try:
                with _watching(requests, trap.block) if trap.block else nullcontext():
                    awaited = steps.send(None) if error is None else steps.throw(error)
            except StopIteration as end:
                return end.value

            location = waits.stop_at(_stack_of_wait(self._call))
            error = None
            self.meets_handover = False
            decision = asyncio.create_task(self.ask(location)) if location else None
            try:
                yield awaited
            except BaseException as raised:
                error = raised

            # Another worker has handed over a lock or task during this await, which is one more place to stop.
            if self.meets_handover and not (error or decision) and (location := self.stop_at_handover(AFTER_HANDOVER)):
                decision = asyncio.create_task(self.ask(location))
            if decision is not None and not decision.done():
                try:
                    yield from asyncio.shield(decision)
                except asyncio.CancelledError as cancellation:
                    error = cancellation


def _stack(frame: FrameType | None) -> list[_Frame]:
    """Return the frames of a call that runs, from the user's method on, without those of the standard library."""
    frames: list[FrameType] = []
    # The first frame of this module is the one that called the user's method.
    while frame is not None and frame.f_globals is not globals():
        frames.append(frame)
        frame = frame.f_back
    return _without_standard(frames[::-1])


def _stack_of_wait(call: object) -> list[_Frame]:
    """Return the frames of a suspended coroutine, outermost first, without those of the standard library."""
    frames = []
    while isinstance(call, types.CoroutineType) and call.cr_frame is not None:
        frames.append(call.cr_frame)
        call = call.cr_await
    return _without_standard(frames)


def _without_standard(frames: Sequence[FrameType]) -> list[_Frame]:
    return [
        _Frame(frame.f_code, frame.f_lineno)
        for frame in frames
        if frame.f_globals.get("__name__", "").partition(".")[0] not in sys.stdlib_module_names
    ]


def _line(stack: Sequence[_Frame]) -> str:
    """Return the last line of the user's in a stack. Without one, return the first line of an installed library.

    A library's innermost line is the same for all its requests, so it tells a reader nothing.
    """
    user_frames = [frame for frame in stack if _INSTALLED.isdisjoint(Path(frame.code.co_filename).parts)]
    return "".join(map(str, user_frames[-1:] or stack[:1]))
