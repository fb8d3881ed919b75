"""The event loop of a simulation: what simulated processes get in place of connections, threads and signals."""

from __future__ import annotations

import asyncio
import errno
import gc
import sys
import time
from collections.abc import Callable, Coroutine
from contextvars import Context
from random import Random
from traceback import FrameSummary
from typing import Any, Final
from weakref import WeakKeyDictionary

from kingslayer.api.errors import place_of_frame
from kingslayer.clusters._kernels.events import Agenda, DueCall
from kingslayer.clusters.backends.simulated import tcp
from kingslayer.clusters.backends.simulated.calls import simulated_calls
from kingslayer.clusters.backends.simulated.entropy import seeded_urandom
from kingslayer.clusters.backends.simulated.process import PROCESS, SimulatedProcess

STEPS_S: Final = (0.0005, 0.004, 0.008, 0.009, 0.01, 0.01, 0.011, 0.012)
"""Each run draws one of these. Data travel for one or two steps, and a flush takes up to three. What arrives in the
same step comes together, as it does for a busy server. So a run with long steps has fewer messages, and costs less."""


class SimulatedLoop(Agenda, asyncio.SelectorEventLoop):  # type: ignore[misc]  # its handles are Calls
    """An event loop with virtual time and a simulated network.

    The Agenda holds all scheduled calls, and runs them inside one callback of asyncio's loop. That loop handles only
    real events: signals, and the results of threads.

    Args:
        seed: the random seed for all delays.

    Attributes:
        seed: as above.
        links: the network; None while there are no machines.
        random: draws the delays.
    """

    def __init__(self, seed: object = 0) -> None:
        self.seed = seed
        self.links: tcp.SimulatedLinks | None = None
        self.random = Random(f"delays {seed}")  # noqa: S311 (to replay, not to hide)
        self._entropy = Random(f"entropy {seed}")  # noqa: S311
        self._owners: set[SimulatedProcess] = set()  # a task that ignores its end must not reach the garbage collector
        self._busy_until_s: WeakKeyDictionary[Any, float] = WeakKeyDictionary()  # by executor
        self._next_work: asyncio.Handle | None = None
        Agenda.__init__(self, self.random.choice(STEPS_S), self.random.random)
        asyncio.SelectorEventLoop.__init__(self)
        self._zero_s = time.monotonic() - self.time()

    def run_forever(self) -> None:
        # A KeyboardInterrupt may have struck between `wake` and `work`. The Agenda would then never ask again, and the
        # cleanup of the tasks would wait for ever.
        if self._next_work is not None:
            self._next_work.cancel()
        self.wake()
        with seeded_urandom(self._entropy), simulated_calls(self, self._zero_s, self.seed):
            super().run_forever()

    def stop(self) -> None:
        if (process := PROCESS.get()) is not None:
            process.refuse("loop.stop()", "sys.exit")
        self.end_work()
        super().stop()

    def close(self) -> None:
        super().close()
        if any(process.is_watched for process in self._owners):
            gc.unfreeze()  # `SimulatedProcess.end` froze the objects of a user's killed programs
            gc.collect()  # Python would never do so by itself, because each freeze resets its counters

    def wake(self) -> None:
        self._next_work = asyncio.SelectorEventLoop.call_soon(self, self.work, context=Context())

    def failed(self, call: DueCall, error: BaseException) -> None:
        self.call_exception_handler({"message": f"Exception in callback {call.callback}", "exception": error})

    def create_task(self, work: Coroutine[Any, Any, Any], **options: Any) -> asyncio.Task[Any]:  # type: ignore[override]
        task = super().create_task(work, **options)
        context = options.get("context")
        process = PROCESS.get() if context is None else context.get(PROCESS)
        if process is not None:
            process.own(task)
            self._owners.add(process)
        return task

    # What processes ask of the operating system

    async def create_connection(self, factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:  # type: ignore[override]
        if self.links is None:
            raise OSError(errno.ENETUNREACH, f"cannot connect to {host}:{port}: this simulation has no network")
        return await tcp.connect(self, self.links, factory, host, int(port))

    async def create_server(self, factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:  # type: ignore[override]
        process = PROCESS.get()
        assert process is not None, "only simulated processes serve"
        server = tcp.ListeningSocket(process, host, int(port or 0), factory)
        if options.get("start_serving", True):
            await server.start_serving()
        return server

    def run_in_executor(self, executor: Any, work: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        """Run a simulated process's executor job after a virtual delay, without a thread."""
        if (process := PROCESS.get()) is None:
            return super().run_in_executor(executor, work, *args)
        done = self.create_future()
        caller = place_of_frame(sys._getframe()) if process.is_watched else None  # noqa: SLF001 (it is documented)
        at_s = self.soon_after(self.now_s + process.storage.delay_s, 3)
        if getattr(executor, "_max_workers", None) == 1:  # a single thread runs its jobs in their order
            at_s = max(at_s, self._busy_until_s.get(executor, 0.0))
            self._busy_until_s[executor] = at_s
        self.inside(at_s, _do, process, done, work, args, caller)
        return done

    def call_soon_threadsafe(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        call_soon = super().call_soon_threadsafe if PROCESS.get() is None else self.call_soon
        return call_soon(callback, *args, context=context)

    def set_exception_handler(self, handler: Any) -> None:
        if (process := PROCESS.get()) is None:
            super().set_exception_handler(handler)
        else:
            process.exception_handler = handler

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if (process := PROCESS.get()) is None or process.exception_handler is None:
            super().call_exception_handler(context)
        else:
            process.exception_handler(self, context)

    def add_signal_handler(self, number: int, callback: Callable[..., Any], *args: Any) -> None:  # type: ignore[override]
        if (process := PROCESS.get()) is None:
            super().add_signal_handler(number, callback, *args)
        else:
            process.handlers[number] = lambda: callback(*args)


def _do(
    process: SimulatedProcess,
    done: asyncio.Future[Any],
    work: Callable[..., Any],
    args: Any,
    place: FrameSummary | None,
) -> None:
    """Run an executor job as if in another thread, and pass its outcome to the future `done`."""
    process.is_in_thread = True
    process.thread_place = place
    try:
        result = work(*args)
    except Exception as error:
        if not done.cancelled():
            done.set_exception(error)
    else:
        if not done.cancelled():
            done.set_result(result)
    finally:
        process.is_in_thread = False
        process.thread_place = None
