"""The connection of a test's client: it performs calls as the workers of the load do, and records them."""

from __future__ import annotations

import asyncio
import inspect
import weakref
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, cast

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.facets import Facet
from kingslayer.api.holders import HOLDER_CLIENTS
from kingslayer.api.protocols import Client
from kingslayer.generator import sequence
from kingslayer.harness.cluster.experiment.loops import Wait
from kingslayer.harness.cluster.experiment.patience import Patience
from kingslayer.harness.cluster.experiment.pending import OF_THIS_THREAD
from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.harness.run.runner import Run
from kingslayer.history.op import Call, EventType
from kingslayer.workloads.requests import requests_of
from kingslayer.workloads.requests.base import Requests, Sent


class Channels:
    """Makes the channels of one test, and closes those that it has dropped."""

    def __init__(self, run: Run, subject: ExperimentSubject, wait: Wait) -> None:
        self.run = run
        self.subject = subject
        self.wait = wait
        self.memory = subject.new_memory()
        self.patience = Patience(subject)
        self.holder_clients: dict[int, dict[type, Any]] = defaultdict(dict)
        self._count = 0
        self._open: dict[NodeChannel, weakref.ref[Requests]] = {}

    async def new_client(self, node: str, through: object, timeout_s: float | None) -> Requests:
        """Return a new client at a node. It connects at its first call."""
        await self._close_dropped()
        channel = NodeChannel(self, node, through, timeout_s, self._count)
        self._count += 1
        client = requests_of(self.subject.workload)(channel, self.memory)
        self._open[channel] = weakref.ref(client)
        return client

    async def _close_dropped(self) -> None:
        """Close the clients that the test can use no more, unless a grant may depend on their connection."""
        holding = {granted.channel for granted in self.memory.grants if not granted.is_ended}
        for channel in [channel for channel, client in self._open.items() if not (client() or channel in holding)]:
            del self._open[channel]
            await channel.close()


class NodeChannel:
    """Implements Channel. It stays at its node, whatever that answers."""

    def __init__(self, channels: Channels, node: str, through: object, timeout_s: float | None, number: int) -> None:
        subject = channels.subject
        self.node = node
        self.through = through
        self._channels = channels
        self._timeout_s = timeout_s
        self._mistakes: list[Exception] = []
        self._is_busy = False
        self._is_sent = asyncio.Event()
        self._returned: Any = None
        self._outcome: EventType = "fail"
        self._drive = subject.source.drive.with_one_client(number, node, self._new_client, subject.config.op_timeout_s)
        self._drive.observe(self._note_outcome)
        subject.at_end.push_async_callback(self.close)

    async def close(self) -> None:
        """Close the connection."""
        await self._drive.close()

    @property
    def is_own_library(self) -> bool:
        return self.through is not None

    @property
    def process(self) -> int:
        return cast(int, self._drive.contexts[0].process)

    @property
    def moment(self) -> int:
        source = self._channels.subject.source
        return 2 * source.next_number() - len(source.active)

    def send(self, call: Call, holder: int | None = None) -> Sent:
        if self._is_busy:
            raise UsageError("this client has a request in flight", "wait for its `answer()`, or use another client")
        self._is_busy = True
        self._is_sent = asyncio.Event()
        work = self._perform(call, holder)
        pending = OF_THIS_THREAD.get()
        try:
            sent = self._channels.wait(work) if pending is None else pending.hand_over(work, self._is_sent)
        finally:
            self._is_busy = False
        if self._mistakes:  # as a mere unknown outcome, it would let the test pass without its request
            raise self._mistakes.pop()
        return sent

    async def _perform(self, call: Call, holder: int | None) -> Sent:
        run = self._channels.run
        process = self.process
        self._outcome = "fail"  # the listener hears nothing of a call that found no connection
        self._returned = None
        HOLDER_CLIENTS.set(self._channels.holder_clients[process if holder is None else holder])
        patience = self._channels.patience
        faults_before = patience.fault_count()
        self._drive.set_timeout(self._timeout_s or patience.request_s(call.f))
        self._drive.set_open_timeout(patience.open_s())
        await self._drive.run(sequence([call]), run.random, run.stop)

        context = self._drive.contexts[0]
        patience.note(f"`{call.f}` at {self.node}", self._outcome, context.error, faults_before)
        return Sent(self._outcome, context.error, context.result, self._returned, process, context.was_answered)

    def _note_outcome(self, call: Call, node: str, began_ns: int, outcome: EventType) -> None:
        self._outcome = outcome

    def _note_call(self) -> None:
        self._is_sent.set()

    def _note_result(self, returned: Any) -> None:
        self._returned = returned

    def _new_client(self, node: str) -> Client:
        subject = self._channels.subject
        own = cast(Facet, _OwnLibrary(self.through, self._mistakes))
        facets = [own] if self.is_own_library else subject.facets_at(node)
        overheard = [_Overheard(facet, self._note_call, self._note_result) for facet in facets]
        return subject.client_through(cast(list[Facet], overheard))


class _Overheard:
    """Passes calls on to a facet, and tells what they return. The history has only a part of a grant."""

    def __init__(self, facet: Facet, on_call: Callable[[], None], tell: Callable[[Any], None]) -> None:
        self._facet = facet
        self._on_call = on_call
        self._tell = tell

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._facet, name)
        if not callable(member) or name in ("open", "close", "alive"):
            return member

        async def told(pending: Awaitable[Any]) -> Any:
            returned = await pending
            self._tell(returned)
            return returned

        def call(*arguments: Any, **named: Any) -> Any:
            self._on_call()
            result = member(*arguments, **named)
            return told(result) if inspect.isawaitable(result) else result  # a watch returns an iterator

        return call


class _OwnLibrary:
    """Makes a facet of a test's object. Its methods may be plain functions, and the test opens and closes it.

    Args:
        mistakes: gets the exceptions that show a mistake in its code.
    """

    def __init__(self, target: object, mistakes: list[Exception]) -> None:
        self._target = target
        self._mistakes = mistakes

    async def open(self) -> None:
        """Do nothing."""

    async def close(self) -> None:
        """Do nothing."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or name == "alive":
            raise AttributeError(name)
        method = getattr(self._target, name, None)
        if method is None:
            raise ContractError(
                f"the object in `through` has no method {name}", "add it, with the primitive's arguments"
            )
        return method if inspect.isasyncgenfunction(method) else partial(self._call, method)

    async def _call(self, method: Callable[..., Any], *arguments: Any) -> Any:
        try:
            if inspect.iscoroutinefunction(method):
                return await method(*arguments)
            return await asyncio.to_thread(method, *arguments)
        except (NameError, AttributeError, TypeError, ImportError) as mistake:
            self._mistakes.append(mistake)
            raise
