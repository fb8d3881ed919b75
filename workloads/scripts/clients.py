"""The clients that are set aside for scripts.

A script hands a call to a client, and the client's worker fetches it like any other call. So scripts have the same
timeouts, routes and records as the usual load.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterable
from contextlib import asynccontextmanager
from typing import Any, Final, NamedTuple

from kingslayer.api.holders import HOLDER_CLIENTS
from kingslayer.generator.base import Context
from kingslayer.history.failures import Failure
from kingslayer.history.op import HOLDER, Call, EventType
from kingslayer.workloads.scripts.times import now_s

PATIENT_S: Final = 3.0
"""The least timeout of a request that waits for nobody. A timeout would cost its client all of its grants."""


class Answer(NamedTuple):
    """How a call has ended, who sent it, and when."""

    outcome: EventType
    value: Any
    failure: Failure | None
    process: int | str
    asked_s: float
    is_yes_or_no: bool = False

    @property
    def is_ok(self) -> bool:
        """Whether the call has succeeded."""
        return self.outcome == "ok"

    @property
    def is_undelivered(self) -> bool:
        """Whether no server has looked at the request."""
        return self.failure in (Failure.NOT_SENT, Failure.NOT_LEADER)


class _Order(NamedTuple):
    call: Call
    process: int | str
    answer: asyncio.Future[Answer]


Wake = Callable[[int], None]
"""Lets the worker with this number ask for a call."""


class ScriptClient:
    """One worker, as scripts see it. After an unknown outcome it goes on as a new process.

    Args:
        holders: by process, what its clients remember; None if holders do not move. All script clients share it.

    Attributes:
        roles: how many actors or claims rely on it.
        is_exclusive: it takes no further role.
        users: how many scripts are using it, or waiting for their turn.
    """

    def __init__(
        self, context: Context, wake: Wake, holders: defaultdict[object, dict[type, Any]] | None = None
    ) -> None:
        self.worker = context.worker
        self.roles = 0
        self.is_exclusive = False
        self.users = 0
        self.is_calling = False
        self.used_s = 0.0
        self._context = context
        self._wake = wake
        self._holders = holders
        self._turn = asyncio.Lock()
        self._order: _Order | None = None

    @property
    def process(self) -> int | str:
        """The worker's present process."""
        return self._context.process

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Keep other scripts from using the client."""
        self.users += 1
        self.used_s = now_s()
        try:
            async with self._turn:
                yield
        finally:
            self.users -= 1

    async def send(self, call: Call) -> Answer:
        """Let the present process make a call."""
        assert self._turn.locked()
        self._order = _Order(call, self.process, asyncio.get_running_loop().create_future())
        self._wake(self.worker)
        return await self._order.answer

    async def deliver(self, call: Call, nodes: int) -> Answer:
        """Make a call that any process may make. If a follower sends the client on, call anew at the next node."""
        answer = await self.send(call)
        for _ in range(nodes - 1):
            if answer.is_undelivered and answer.process != self.process:
                answer = await self.send(call)
        return answer

    def fetch(self) -> Call | None:
        """Return the call that the worker must make now, if any."""
        order = self._order
        self._order = None
        if order is None or order.answer.done():
            return None
        asked_s = now_s()
        if order.process != self.process:  # the client was replaced since the script handed it the call
            order.answer.set_result(Answer("fail", None, Failure.NOT_SENT, order.process, asked_s))
            return None

        def deliver(outcome: EventType) -> None:
            self.is_calling = False
            HOLDER_CLIENTS.set(None)
            if not order.answer.done():  # its script may have been cancelled
                answer = Answer(outcome, context.result, context.failure, order.process, asked_s, context.was_answered)
                order.answer.set_result(answer)

        # This runs in the worker's task, so the variable reaches its client.
        if self._holders is not None:
            value = order.call.value
            holder = value.get(HOLDER, order.process) if type(value) is dict else order.process
            HOLDER_CLIENTS.set(self._holders[holder])
        self.is_calling = True
        context = self._context
        context.on_end.append(deliver)
        return order.call


def least_busy(clients: Iterable[ScriptClient]) -> ScriptClient:
    """Return the client that can send soonest. Among idle ones, those without grants take turns."""
    return min(clients, key=lambda client: (client.users, client.roles, client.used_s))


class Pool:
    """Chooses the clients for actors and probes, and keeps scripts to the run's rate.

    Args:
        holds_many: whether a client can keep several holds apart. Otherwise it can only refer to its latest one.

    Attributes:
        probers: the clients that never wait with a grant, so that probes always find one.
    """

    def __init__(self, clients: list[ScriptClient], nodes: int, rate: Callable[[], float], *, holds_many: bool) -> None:
        self.clients = clients
        self.nodes = nodes
        self.holds_many = holds_many
        probers = max(1, len(clients) // 3)
        self.holders = clients[:-probers]
        self.probers = clients[-probers:]
        self._rate = rate
        self._next_slot_s = 0.0

    async def await_slot(self, calls: int = 1) -> None:
        """Wait until the rate allows some more calls. A holder never waits for this, because its grant may expire."""
        rate = self._rate()
        due_s = max(self._next_slot_s, now_s())
        self._next_slot_s = due_s + (calls / rate if rate else 0)
        await asyncio.sleep(due_s - now_s())

    def candidates(self, taken: Collection[ScriptClient], *, is_exclusive: bool) -> list[ScriptClient]:
        """Return the clients that can play one more actor of a script, which already uses the clients `taken`.

        Once half of the holders are shared, a shared role leaves the free clients to exclusive roles if it can.
        """
        free = [client for client in self.holders if not client.roles and not client.users]
        if is_exclusive:
            return free
        shared = [client for client in self.holders if client.roles and not client.is_exclusive]
        usable = [client for client in shared if client not in taken]
        is_half_shared = 2 * len(shared) >= len(self.holders)
        return usable if usable and is_half_shared else usable + free

    def on_same_node(self, first: ScriptClient, second: ScriptClient) -> bool:
        """Return whether two clients began at one node. Workers are assigned to nodes round-robin."""
        return (first.worker - second.worker) % self.nodes == 0
