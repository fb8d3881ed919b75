"""Calls a step of an own fault, whether it is a plain or an async function, for a limited time."""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Final

from kingslayer.api.errors import Definite, HarnessError, OpError, UsageError, describe
from kingslayer.api.fault_nodes import AsyncFaultNode, FaultNode
from kingslayer.api.own_faults import FaultStep

RETRY_S: Final = 0.1


class StepFailed(Exception):
    """A step did not succeed.

    Attributes:
        did_nothing: it certainly had no effect, so even an action may be tried again.
    """

    def __init__(self, why: str, *, did_nothing: bool = False) -> None:
        super().__init__(why)
        self.did_nothing = did_nothing


def takes_result(step: FaultStep) -> bool:
    """Return whether a heal or a proof has a second parameter, for what the action has returned."""
    required = [item for item in inspect.signature(step).parameters.values() if item.default is item.empty]
    return len(required) > 1


async def call(step: FaultStep, node: AsyncFaultNode, *more: Any) -> Any:
    """Call a step once, and return its result.

    Raises:
        StepFailed: it raised an exception.
        UsageError: it asked for something that this backend lacks.
    """
    try:
        if inspect.iscoroutinefunction(step):
            return await step(node, *more)
        if node.cluster.is_simulated:  # virtual time would not wait for a thread
            return step(FaultNode(node, _without_waiting), *more)
        return await _in_thread(step, node, *more)
    except (UsageError, asyncio.CancelledError, KeyboardInterrupt):
        raise
    except (Exception, SystemExit) as error:
        raise StepFailed(_why(error), did_nothing=_did_nothing(error)) from error


async def persistently(
    attempt: Callable[[], Coroutine[Any, Any, Any]], timeout_s: float, *, is_repeatable: bool = True
) -> Any:
    """Repeat an attempt until it succeeds. Unless it `is_repeatable`, repeat it only if it did nothing.

    Raises:
        StepFailed: with the last reason.
    """
    why = f"it did not end within {timeout_s:g} s"
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    return await attempt()
                except StepFailed as failure:
                    if not (is_repeatable or failure.did_nothing):
                        raise
                    why = f"{failure} (tried for {timeout_s:g} s)"
                await asyncio.sleep(RETRY_S)
    except TimeoutError:
        raise StepFailed(why) from None


async def _in_thread(step: FaultStep, node: AsyncFaultNode, *more: Any) -> Any:
    """Call a plain function beside the event loop, so that the clients go on."""
    loop = asyncio.get_running_loop()
    outcome: Future[Any] = Future()
    is_abandoned = threading.Event()

    def wait(work: Coroutine[Any, Any, Any]) -> Any:
        if is_abandoned.is_set():  # a late command would come after the heal, or hit the next run
            work.close()
            raise TimeoutError("the step's time is over")
        return asyncio.run_coroutine_threadsafe(work, loop).result()

    def work() -> None:
        try:
            outcome.set_result(step(FaultNode(node, wait), *more))
        except Exception as error:
            outcome.set_exception(error)
        except BaseException as error:  # such as that of sys.exit or pytest.fail
            outcome.set_exception(OSError(describe(error)))

    outcome.set_running_or_notify_cancel()
    # A function that hangs must not keep the process alive, as a thread of an executor would.
    threading.Thread(target=work, name="own fault", daemon=True).start()
    try:
        return await asyncio.wrap_future(outcome)
    finally:
        is_abandoned.set()


def _without_waiting(work: Coroutine[Any, Any, Any]) -> Any:
    work.close()
    raise UsageError(
        "on the simulator, a fault runs no commands, and only an async function can ask for the leader",
        "use a real backend, or change files in node.folder",
    )


def _did_nothing(error: BaseException | None) -> bool:
    """Return whether a step failed before it reached the server. HTTP libraries wrap a refused connection."""
    while error is not None:
        if isinstance(error, Definite | ConnectionRefusedError):
            return True
        error = error.__cause__ or error.__context__
    return False


def _why(error: BaseException) -> str:
    if isinstance(error, OpError):
        return error.error
    if isinstance(error, HarnessError):
        return error.message
    return str(error) if type(error) is OSError else describe(error)
