"""Workers: each takes operations from the generator, performs them on its client, and records both events.

All workers run on one event loop. A timeout of asyncio for each operation would halve the rate, so one task checks the
deadlines of all workers every TICK_S. Only this module decides whether an operation is recorded as ok, fail or info.

A client may be the user's code, so it is called through `contained`, which turns a sys.exit() into an ordinary
exception, or through `limited`, which adds a timeout.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import UNSET

from kingslayer.api.errors import (
    ContractError,
    Definite,
    HarnessError,
    Indefinite,
    NotLeader,
    NotSent,
    classify,
    describe,
    is_programming_error,
    is_unexpected,
)
from kingslayer.api.protocols import Client
from kingslayer.generator.base import FOREVER_NS, Context, Generator, Source, Wait
from kingslayer.harness.run.last_phase import LastPhase
from kingslayer.harness.run.recorder import FLUSH_S, Recorder
from kingslayer.harness.run.routes import Route, Routes
from kingslayer.harness.run.signals.hooks import contained, limited
from kingslayer.history.failures import Failure
from kingslayer.history.op import INJECT, NEMESIS, OPEN_TIMED_OUT, TIMED_OUT, Call, EventType
from kingslayer.units import SECOND_NS

HASTY_NS: Final = SECOND_NS // 20
"""The timeout of a hasty call."""
TICK_S: Final = 0.01
"""How often deadlines are checked, and so how late a timeout may come."""
BACK_OFF_MIN_S: Final = 0.005
BACK_OFF_MAX_S: Final = 0.1
"""The pause after a refusal doubles up to this, which is short enough to notice a recovery almost at once."""
_DOUBLINGS_MAX: Final = 8
"""Keeps the power of two small. BACK_OFF_MAX_S is reached sooner."""
QUICK_ERRORS_MAX: Final = 5
"""In the last phase, which has no rate, a client pauses after more errors of unknown outcome in a row than this."""
RESIDENT_PAUSE_S: Final = 0.25
"""The pause between requests of a client that is pinned to a follower."""

LASTING_MARGIN_S: Final = 0.15
"""Extra timeout for operations that deliberately last a while, such as watches."""

OPEN_MIN_S: Final = 1.0
"""The minimum connection timeout, which applies even if the operation timeout is shorter."""

CONNECT_S: Final = 15.0
"""The timeout for a client's first connection.

The timeout for reconnecting is OPEN_FACTOR times the duration of that first connection attempt.
"""
OPEN_FACTOR: Final = 3

CLOSE_S: Final = 0.5
"""How long a client may take to close. The connection to a paused node may never close."""
CUT_AGAIN_S: Final = 0.5
"""How long a cancelled operation may clean up before it is cancelled again."""
CUTS_MAX: Final = 3
"""The number of attempts to cancel an overdue operation, after which the run fails with a client error."""

EXTRA_CLIENTS_MAX: Final = 10_000
"""Up to this many clients from `Drive.with_one_client` never share a process number."""

ClientFactory = Callable[[str], Client]
"""Makes a client of the node with this name; the client is not opened yet."""
Listener = Callable[[Call, str, int, EventType], None]
"""A callback for each finished operation. It receives the call, the node, the start time and the outcome."""


class _Failed(NamedTuple):
    """How an operation ended that did not succeed.

    Attributes:
        outcome: "fail" if it certainly had no effect, and else "info".
        observed: what it saw nevertheless, such as the actual value in a failed compare-and-set.
        cause: what the client raised.
    """

    outcome: EventType
    error: str
    observed: Any = msgspec.UNSET
    cause: Exception | None = None
    failure: Failure | None = None

    @classmethod
    def of(cls, raised: Exception) -> _Failed:
        """Classify a client's exception. Unless the exception is Definite, the operation may have happened."""
        if isinstance(raised, Definite):
            return cls("fail", raised.error, raised.observed, raised, classify(raised))
        if isinstance(raised, Indefinite):
            return cls("info", raised.error, raised.observed, raised, classify(raised))
        error = str(raised) if isinstance(raised, HarnessError) else describe(raised)
        return cls("info", error, cause=raised, failure=classify(raised))

    @property
    def is_answered(self) -> bool:
        """Whether the node has processed the request."""
        return self.observed is not msgspec.UNSET

    @property
    def is_refusal(self) -> bool:
        """Whether a repeat is likely to fail at once, too: the node took no request, or the client has a bug."""
        if self.cause is None or isinstance(self.cause, Definite):
            return self.outcome == "fail" and not self.is_answered
        return is_unexpected(self.cause)


class Worker:
    """Performs one operation at a time, as a client or as the nemesis.

    A client's logical process ends with an operation of unknown outcome, or when the worker moves to another node. The
    worker then goes on as a new process.

    Args:
        context: this worker's state as the generator sees it, such as its process number.
        route: chooses the node of its clients; None for the nemesis.
        client: creates a client for a node.
        timeout_s: the operation timeout; None disables it.

    Attributes:
        deadline_ns: when the present operation is cancelled; 0 while there is none.
        timeout_ns: the timeout for future operations.
        open_s: the timeout for opening a client, unless that of an operation is longer.
        listener: called after each operation.
        must_reconnect: it goes on as a new client before its next operation.
        address_of: returns a node's address. A client whose node has moved is replaced before its next operation.
    """

    def __init__(
        self,
        context: Context,
        route: Route | None,
        client: ClientFactory,
        recorder: Recorder,
        timeout_s: float | None,
    ) -> None:
        self.context = context
        self.deadline_ns = 0
        self.must_reconnect = False
        self.address_of: Callable[[str], str] = str
        self._address = ""
        self._route = route
        self._node = None if route is None else route.node
        self._make_client = client
        self._recorder = recorder
        self.timeout_ns = None if timeout_s is None else int(timeout_s * SECOND_NS)
        self.listener: Listener | None = None
        self.open_s = OPEN_MIN_S
        self._client: Client | None = None
        self._task: asyncio.Task[Any] | None = None
        self._cancellations = 0
        self._method = ""  # the client's method that is running
        self._refusals_in_a_row = 0
        self._unknowns_in_a_row = 0

    def cut_off(self, now_ns: int) -> None:
        """Cancel the current operation because it has timed out. Its outcome is unknown.

        Raises:
            ContractError: the client ignored CUTS_MAX cancellations.
        """
        if self._cancellations == CUTS_MAX:
            message = (
                f"a client of {self._node} ignores cancellation: its operation timed out, and kept running after it "
                f"was cancelled {CUTS_MAX} times"
            )
            raise ContractError(message, f"do not swallow asyncio.CancelledError in the client's method {self._method}")
        self._cancellations += 1
        self.deadline_ns = now_ns + int(CUT_AGAIN_S * SECOND_NS)
        assert self._task is not None
        self._task.cancel()

    def bind(self) -> None:
        """Remember the current asyncio task as this worker's, so that a timeout can cancel it."""
        self._task = asyncio.current_task()

    async def perform(self, call: Call) -> EventType:
        """Perform one operation, record its invocation and completion, and return its outcome.

        Raises:
            ContractError: the client broke its protocol, and what it returned is not recorded; or the System's own code
                fails when a fault is healed.
        """
        has_old_address = self._client is not None and self.address_of(self._node or "") != self._address
        if self.must_reconnect or has_old_address:
            self.must_reconnect = False
            await self._retire()
        if self._client is None and not await self._reconnect(call):
            self.context.failure = Failure.NOT_SENT
            self.context.was_answered = False
            self.context.result = None
            return "fail"
        assert self._client is not None
        process = self.context.process
        node = self._node

        started_ns = self._recorder.record(process, "invoke", call.f, node, call.key, call.value)
        min_timeout_s = call.lasts_s + LASTING_MARGIN_S if call.lasts_s else 0
        self._set_deadline("invoke", started_ns, min_timeout_s)
        if call.is_hasty:
            self.deadline_ns = started_ns + HASTY_NS
        result = None
        failed = None
        try:
            result = await contained(self._client.invoke, call)
        except asyncio.CancelledError as reason:
            # A cancellation has three sources: the end of the run, a timeout (`cut_off`), or the client itself. Only
            # the first ends the worker. Its operation stays open in the history.
            if not self._cancellations and self._is_being_stopped():
                await self._retire()
                raise
            failed = _Failed("info", str(reason) or "the client cancelled it")
        except Exception as reason:
            failed = _Failed.of(reason)

        has_timed_out = self._clear_deadline()
        if has_timed_out:
            # The request may still arrive, whatever the client made of its cancellation.
            cause = failed.cause if failed else None
            failed = _Failed("info", TIMED_OUT, cause=cause, failure=Failure.TIMEOUT)
        self.context.result = result
        self.context.error = failed.error if failed else ""
        self.context.failure = failed.failure if failed else None
        self.context.was_answered = failed is None or failed.observed is not UNSET
        if failed:
            await self._complete_failed(call, started_ns, failed)
            return failed.outcome

        self._recorder.record(process, "ok", call.f, node, call.key, result)
        if self.listener is not None:
            self.listener(call, node or "", started_ns, "ok")
        if self._route is not None:
            self._route.succeeded(call)
        self._refusals_in_a_row = 0
        self._unknowns_in_a_row = 0
        return "ok"

    async def _complete_failed(self, call: Call, started_ns: int, failed: _Failed) -> None:
        """Record an operation that did not succeed, and get ready for the next one."""
        process = self.context.process
        failure = None if process == NEMESIS else failed.failure  # the kinds of failures describe requests
        self._recorder.record(
            process, failed.outcome, call.f, self._node, call.key, call.value, failed.observed, failed.error, failure
        )
        if self.listener is not None:
            self.listener(call, self._node or "", started_ns, failed.outcome)

        if isinstance(failed.cause, ContractError):
            raise failed.cause
        if failed.cause is not None and not isinstance(failed.cause, Definite):
            self._record_exception(call.f, failed.cause, failed.error or "")

        # A process has one node, and one open operation. An operation of unknown outcome stays open for ever.
        has_moved = self._reroute(call, started_ns, failed.cause, answered=failed.is_answered)
        if has_moved or failed.outcome == "info":
            await self._retire()
        await self._back_off(failed)

    async def _back_off(self, failed: _Failed) -> None:
        """Pause after immediate failures, so that the clients of a dead node do not use up the run's whole rate."""
        is_last_phase = self._route is not None and self._route.is_last_phase
        is_pinned = self._route is not None and self._route.stays
        self._refusals_in_a_row = self._refusals_in_a_row + 1 if failed.is_refusal else 0
        self._unknowns_in_a_row = self._unknowns_in_a_row + 1 if failed.outcome == "info" and is_last_phase else 0

        if not failed.is_refusal:
            if self._unknowns_in_a_row > QUICK_ERRORS_MAX:
                await asyncio.sleep(BACK_OFF_MAX_S)
        elif is_pinned and isinstance(failed.cause, NotLeader):
            await asyncio.sleep(RESIDENT_PAUSE_S)
        else:
            doublings = min(self._refusals_in_a_row, _DOUBLINGS_MAX)
            await asyncio.sleep(min(BACK_OFF_MIN_S * 2**doublings, BACK_OFF_MAX_S))

    async def connect(self) -> None:
        """Open a client before the first operation. If that fails, the operation tries again, and records why."""
        self._client = self._new_client()
        begin_ns = self._recorder.now_ns()
        try:
            await limited(CONNECT_S, self._client.open)
        except Exception:  # a client may fail to connect with any error
            client = self._client
            self._client = None
            with contextlib.suppress(Exception):
                await limited(CLOSE_S, client.close)
        else:
            # The timeout for reconnecting follows from the duration of this first connection.
            self.open_s = max(OPEN_MIN_S, OPEN_FACTOR * (self._recorder.now_ns() - begin_ns) / SECOND_NS)

    async def close(self) -> None:
        """Close the client, if one is open."""
        client = self._client
        self._client = None
        if client is None:
            return
        is_in_own_task = asyncio.current_task() is self._task
        if is_in_own_task:
            # A client that ignores the timeout below is cut off later.
            self._set_deadline("close", self._recorder.now_ns() + int(CLOSE_S * SECOND_NS))
        # An error or a hang at this point changes nothing of what was recorded.
        with contextlib.suppress(Exception, asyncio.CancelledError):
            async with asyncio.timeout(CLOSE_S):
                await contained(client.close)
        if is_in_own_task:
            self._clear_deadline()

    async def move(self, node: str) -> None:
        """Let an idle worker go on as a new client that stays at this node."""
        await self._retire()
        # Without a Route, no failure moves the worker to another node.
        self._route = None
        self._node = node
        self.open_s = CONNECT_S

    @property
    def node(self) -> str:
        """The node of the next call."""
        return self._node or ""

    async def redirect(self, node: str) -> None:
        """Let an idle worker go on as a new client at this node. Failures may move it on from there."""
        assert self._route is not None
        self._route.node = node
        self._node = node
        await self._retire()

    async def confine(self, nodes: Sequence[str], instead: str) -> None:
        """Send an idle worker to another node, unless it is at one of these."""
        if self.node not in nodes:
            await (self.redirect(instead) if self._route else self.move(instead))

    def _reroute(self, call: Call, began_ns: int, reason: BaseException | None, *, answered: bool = False) -> bool:
        """Tell the worker's Route about a failed operation. Return whether the worker now talks to another node."""
        if self._route is None or not self._route.failed(call, began_ns, reason, answered=answered):
            return False
        self._node = self._route.node
        return True

    def _set_deadline(self, method: str, started_ns: int, least_s: float = 0.0) -> None:
        """Give a call of the client's `method` the operation timeout, or `least_s` if that is longer."""
        self._method = method
        if self.timeout_ns is not None:
            self.deadline_ns = started_ns + max(self.timeout_ns, int(least_s * SECOND_NS))

    def _clear_deadline(self) -> bool:
        """Clear the current operation's deadline, and return whether the operation timed out."""
        self.deadline_ns = 0
        if not self._cancellations:
            return False
        assert self._task is not None
        for _ in range(self._cancellations):  # they were meant for the operation, and the worker goes on
            self._task.uncancel()
        self._cancellations = 0
        return True

    def _new_client(self) -> Client:
        node = self._node or ""
        self._address = self.address_of(node)
        return self._make_client(node)

    def _is_being_stopped(self) -> bool:
        """Return whether this worker is being stopped; if not, the client itself raised CancelledError."""
        return self._task is not None and self._task.cancelling() > 0

    async def _reconnect(self, call: Call) -> bool:
        """Open a client. If that fails, record the operation as fail, because it was never sent."""
        client = self._new_client()
        self._client = client
        reason: BaseException | None = None
        self._set_deadline("open", self._recorder.now_ns(), self.open_s)
        try:
            await contained(client.open)
        except (Exception, asyncio.CancelledError) as raised:  # a client may fail to connect with any error
            reason = raised
        cause = reason.__cause__ if reason else None
        if self._clear_deadline():
            reason = TimeoutError(OPEN_TIMED_OUT)
        if reason is None:
            return True

        await self.close()
        if self._is_being_stopped():
            raise asyncio.CancelledError

        process = self.context.process
        record = self._recorder.record
        began_ns = record(process, "invoke", call.f, self._node, call.key, call.value)
        error = f"no connection: {str(reason) or type(reason).__name__}"
        if isinstance(cause, NotSent):  # the client knows what it was waiting for
            error = cause.error
        elif isinstance(reason, Exception) and is_unexpected(reason):
            error = f"open raised {describe(reason)}"
        self.context.error = error
        record(process, "fail", call.f, self._node, call.key, call.value, msgspec.UNSET, error, Failure.NOT_SENT)
        if isinstance(reason, Exception):
            self._record_exception("open", reason, error)
        if self._reroute(call, began_ns, reason):
            await self._retire()
        await asyncio.sleep(BACK_OFF_MAX_S)
        return False

    def _record_exception(self, during: str, raised: Exception, error: str) -> None:
        """Record the traceback of an unexpected exception, and whether it is a bug in the user's code."""
        self._recorder.exception(during, self._node, raised)
        # Mistakes are recognized by their message, so marking TIMED_OUT would blame the user for every timeout.
        if is_programming_error(raised) and error != TIMED_OUT:
            self._recorder.mistake(error)

    async def _retire(self) -> None:
        """Close the client, and continue under a new process number. The nemesis has a name instead, and keeps both."""
        if isinstance(self.context.process, int):
            self.context.process += self.context.workers  # so no two workers ever share a number
            await self.close()


class Drive:
    """Runs generators, one at a time, on all workers of a run.

    Args:
        nodes: names of the nodes; worker w begins at nodes[w % len(nodes)]. routes.py says when it moves.
        client: makes clients.
        nemesis: injects and heals faults; None for a run without faults.
        concurrency: number of workers with clients.
        timeout_s: the timeout of each client operation.
        nemesis_workers: number of workers that share the nemesis; this many faults can be injected or healed at once.

    Attributes:
        routes: what the clients have learned about the nodes.
    """

    def __init__(
        self,
        recorder: Recorder,
        nodes: Sequence[str],
        client: ClientFactory,
        nemesis: Client | None,
        concurrency: int,
        timeout_s: float,
        nemesis_workers: int = 1,
    ) -> None:
        self._recorder = recorder
        self._make_client = client
        self._address_of: Callable[[str], str] = str
        self._timeout_ns = int(timeout_s * SECOND_NS)
        nemesis_workers = 0 if nemesis is None else nemesis_workers
        workers = concurrency + nemesis_workers
        self.routes = Routes(nodes)
        self._routes = [Route(self.routes, number, concurrency) for number in range(concurrency)]
        self._workers = [
            Worker(Context(number, number, workers, concurrency), route, client, recorder, timeout_s)
            for number, route in enumerate(self._routes)
        ]
        self._clients = [*self._workers]
        for number in range(1, nemesis_workers + 1):
            assert nemesis is not None
            # Generators recognize the workers of the nemesis by their negative numbers.
            context = Context(-number, NEMESIS, workers, concurrency)
            # The nemesis has no route and no timeout.
            self._workers.append(Worker(context, None, lambda _: nemesis, recorder, None))
        self._waiting: dict[asyncio.Future[None], None] = {}  # an ordered set; see `wake`
        self._alarms: dict[int, asyncio.Future[None]] = {}  # by worker, for its latest wait
        self._is_over = False
        self._latest: Worker | None = None  # the worker whose operation has ended last
        self._unfinished = 0  # workers for which the generator has not ended
        self._blocked = 0  # workers that wait for `wake` without a time limit

    async def connect(self) -> None:
        """Open all clients, so that the run does not begin while client programs still start."""
        await asyncio.gather(*(worker.connect() for worker in self._clients))

    @property
    def contexts(self) -> list[Context]:
        """The contexts of the workers with clients."""
        return [worker.context for worker in self._clients]

    def beside(self, clients: int, timeout_s: float) -> Drive:
        """Return a Drive with additional clients, for a run with faults. The two drives share only the history.

        The new clients take the process numbers of the nemesis's first worker, which has a name and needs none.
        """
        workers = len(self._workers)
        assert workers > len(self._clients)
        drive = Drive(self._recorder, self.routes.nodes, self._make_client, None, clients, timeout_s)
        drive.follow(self._address_of)
        # Those numbers begin after the clients' and are `workers` apart. The new clients take them in turn.
        for context in drive.contexts:
            context.process = len(self._clients) + context.worker * workers
            context.workers = clients * workers
        return drive

    def with_one_client(self, number: int, node: str, client: ClientFactory, timeout_s: float) -> Drive:
        """Return a Drive with one additional client, which stays at a node. Each needs its own `number`, from 0.

        Its process numbers are those of the nemesis's first worker, as in `beside`.
        """
        workers = len(self._workers)
        drive = Drive(self._recorder, [node], client, None, 1, timeout_s)
        drive.follow(self._address_of)
        (context,) = drive.contexts
        context.process = len(self._clients) + number * workers
        context.workers = EXTRA_CLIENTS_MAX * workers
        return drive

    def follow(self, address_of: Callable[[str], str]) -> None:
        """Let the clients follow their nodes to new addresses, also those of the drives that this one makes."""
        self._address_of = address_of
        for worker in self._clients:
            worker.address_of = address_of

    def reconnect(self) -> None:
        """Let each client make a new connection before its next operation."""
        for worker in self._clients:
            worker.must_reconnect = True

    async def move(self, worker: int, node: str) -> None:
        """Let an idle worker go on as a new client that stays at this node."""
        await self._clients[worker].move(node)

    def node_of(self, worker: int) -> str:
        """Return the node to which a worker sends its next call."""
        return self._clients[worker].node

    async def redirect(self, worker: int, node: str) -> None:
        """Let an idle worker go on as a new process at this node."""
        await self._clients[worker].redirect(node)

    async def confine(self, nodes: Sequence[str]) -> None:
        """Let the idle workers ask only these nodes from now on."""
        if [*nodes] == [*self.routes.nodes]:
            return
        self.routes.nodes = nodes
        for number, worker in enumerate(self._clients):
            await worker.confine(nodes, instead=nodes[number % len(nodes)])

    def observe(self, listener: Listener) -> None:
        """Register a listener that is called after each client operation."""
        for worker in self._clients:
            worker.listener = listener

    def set_timeout(self, timeout_s: float) -> None:
        """Set the timeout for future operations."""
        self._timeout_ns = int(timeout_s * SECOND_NS)
        for worker in self._clients:
            worker.timeout_ns = self._timeout_ns

    @property
    def open_s(self) -> float:
        """The longest time that one of the clients may take to open."""
        return max(worker.open_s for worker in self._clients)

    def set_open_timeout(self, open_s: float) -> None:
        """Set the timeout for opening a client."""
        for worker in self._clients:
            worker.open_s = open_s

    def last_phase(self, final: Generator, usual_s: float, bound_s: float) -> LastPhase:
        """Begin the last phase, and return the clients' final operations with their time limit.

        That phase reads the system's state after all faults are healed.

        Args:
            final: the generator of the final operations.
            usual_s: the time limit, which restarts at the first success on each key. A call that is failing at the
                limit is retried until it succeeds or is known to be stuck.
            bound_s: a call that has failed for this long is tried on every node. If all fail, it is stuck.
        """
        bound_ns = int(bound_s * SECOND_NS)
        self.routes.bound_ns = bound_ns
        usual_ns = int(usual_s * SECOND_NS)
        # A failing call needs one bound to become overdue, and then a turn on each node. One more turn is spare.
        longest_ns = usual_ns + (len(self.routes.nodes) + 2) * (bound_ns + 2 * self._timeout_ns)
        return LastPhase(final, self._routes, usual_ns, longest_ns)

    async def run(self, generator: Generator, random: Random, stop: asyncio.Event) -> None:
        """Run all workers until the generator has no operation left for any of them, or until `stop` is set.

        An operation that `stop` interrupts has no completion in the history: its outcome is unknown.

        Args:
            stop: ends the run early.

        Raises:
            ContractError: a client or the generator broke its protocol.
            ClusterError: the history cannot be written.
        """
        source = generator.start(random)
        self._unfinished = len(self._workers)
        self._blocked = 0
        self._loop = asyncio.get_running_loop()
        self._is_over = False
        workers = [asyncio.create_task(self._work(worker, source, stop)) for worker in self._workers]
        tick_and_stop = [asyncio.create_task(self._tick()), asyncio.create_task(stop.wait())]
        all_workers = asyncio.gather(*workers)
        tasks: list[asyncio.Future[Any]] = [all_workers, *tick_and_stop]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            self._is_over = True
            for running in (*workers, *tick_and_stop):
                running.cancel()
            # A client may ignore its cancellation: do not wait for it any longer.
            await asyncio.wait([*tasks, *workers], timeout=2 * CLOSE_S)
            if all_workers.done() and not all_workers.cancelled():
                all_workers.exception()  # asyncio warns of an exception that nobody retrieved
        self._recorder.flush()

    async def close(self) -> None:
        """Close all clients, and stop waiting for any that hangs."""
        await asyncio.wait([asyncio.create_task(worker.close()) for worker in self._workers], timeout=2 * CLOSE_S)

    async def _work(self, worker: Worker, source: Source, stop: asyncio.Event) -> None:
        """Let one worker perform the generator's operations, until there are no more or the run stops."""
        context = worker.context
        now_ns = self._recorder.now_ns
        worker.bind()
        while not self._is_over and not stop.is_set():
            context.time_ns = now_ns()
            step = source.next(context)
            if context.changed:
                context.changed = False
                self.wake()
            if type(step) is Wait:
                await self._wait(step, context)
                continue
            if step is None:
                break
            if type(step) is not Call:
                raise ContractError(
                    f"the workload's generator returned {step!r} instead of an operation",
                    "make the generator return a Call, a Wait or None",
                )

            if step.f == INJECT:
                self.routes.is_disturbed = True
            # The generator may listen for this call's outcome. It may then have new calls, so waiting workers wake up.
            listeners = context.on_end
            if not listeners:
                await worker.perform(step)
            else:
                context.on_end = []
                outcome = await worker.perform(step)
                for listener in listeners:
                    listener(outcome)
                self.wake()

            # Yield after two operations in a row: a client that answers at once would block all other tasks.
            if self._latest is worker:
                await asyncio.sleep(0)
            self._latest = worker
        self._unfinished -= 1
        self.wake()

    async def _wait(self, wait: Wait, context: Context) -> None:
        """Wait as the generator asks. An early or unlimited wait ends when another worker has made progress."""
        seconds = (wait.until_ns - context.time_ns) / SECOND_NS if wait.until_ns < FOREVER_NS else None
        if seconds is None:
            self._blocked += 1
        do_all_wait_forever = self._blocked == self._unfinished
        if do_all_wait_forever:
            raise ContractError(
                "the workload is deadlocked: all clients are waiting for one another",
                "fix the workload's generator: one of its phases never ends",
            )

        # An Event with `asyncio.timeout` costs several times as much as this bare future.
        woken = self._loop.create_future()
        self._alarms[context.worker] = woken
        if seconds is None or wait.early:
            self._waiting[woken] = None
        timer: asyncio.Handle | None = None
        if seconds is not None and seconds > 0:
            timer = self._loop.call_later(seconds, _resolve, woken)
        elif seconds is not None:
            timer = self._loop.call_soon(_resolve, woken)
        try:
            await woken
        finally:
            self._waiting.pop(woken, None)
            if timer is not None:
                timer.cancel()

    def wake(self) -> None:
        """Let all waiting workers ask the generator again."""
        for woken in self._waiting:
            _resolve(woken)
        self._waiting.clear()
        self._blocked = 0

    def wake_one(self, worker: int) -> None:
        """Let one worker ask the generator again, if it waits for a limited time."""
        if worker in self._alarms:
            _resolve(self._alarms[worker])

    async def _tick(self) -> None:
        """Cancel late operations, and write events to the file every FLUSH_S."""
        recorder = self._recorder
        flush_ns = int(FLUSH_S * SECOND_NS)
        flushed_ns = 0
        next_deadline_ns = 0
        now_ns = 0
        while True:
            due_s = (min(next_deadline_ns, flushed_ns + flush_ns) - now_ns) / SECOND_NS
            await asyncio.sleep(TICK_S * max(1, math.ceil(due_s / TICK_S)))
            now_ns = recorder.now_ns()
            if now_ns >= next_deadline_ns:
                # Scan the workers again only at the earliest deadline. No new operation can be due before that.
                next_deadline_ns = now_ns + min(self._timeout_ns, HASTY_NS)
                for worker in self._workers:
                    if 0 < worker.deadline_ns <= now_ns:
                        worker.cut_off(now_ns)
                    if 0 < worker.deadline_ns < next_deadline_ns:
                        next_deadline_ns = worker.deadline_ns
            if now_ns - flushed_ns >= flush_ns:
                recorder.flush()
                flushed_ns = now_ns


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
