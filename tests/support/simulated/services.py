"""The harness's own workloads on simulated nodes, in virtual time, judged by the checkers that judge real clusters."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final
from urllib.parse import urlencode

from kingslayer import workloads
from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.coordinator.connection import Connection, result
from kingslayer.clusters.systems.coordinator.election import CoordinatorElection
from kingslayer.clusters.systems.coordinator.keyspace import CoordinatorKeyspace
from kingslayer.clusters.systems.coordinator.leases import CoordinatorLeases
from kingslayer.clusters.systems.coordinator.lock import CoordinatorLock
from kingslayer.clusters.systems.coordinator.membership import CoordinatorMembership
from kingslayer.clusters.systems.coordinator.register import CoordinatorRegister
from kingslayer.clusters.systems.coordinator.tasks import CoordinatorTasks
from kingslayer.clusters.systems.coordinator.watch import CoordinatorWatch
from kingslayer.coordinator.bugs import PlantedBug
from kingslayer.coordinator.machine.outcome import RequestOutcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.api import handle, watch_fields
from kingslayer.coordinator.node.replica import StepOutput
from kingslayer.generator import stagger, time_limit
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.worker import Drive
from kingslayer.history.history import History
from kingslayer.history.op import END, FINAL, HEAL, INJECT, NEMESIS, RUN
from kingslayer.history.verdict import Summary
from tests import virtual_time
from tests.support.simulated.faults import Faults
from tests.support.simulated.invariants import Violation
from tests.support.simulated.world import Node, World

CLIENTS: Final = 50
RATE: Final = 500
OP_TIMEOUT_S: Final = 0.25
RARITY: Final = 4
PHASE_S: Final = 5.0
START_S: Final = 1.0
CALM_S: Final = 7.0
"""Between the last fault and the final operations. Whatever lease nobody renewed must have ended then."""
WIRE_US: Final = 200
"""Between a client and its node, at most."""

WORKLOADS: Final = ("register", "watch", "lease", "lock", "task-claim", "keyspace", "membership")
FACETS: Final[dict[str, Callable[..., Any]]] = {
    "register": CoordinatorRegister,
    "watch": CoordinatorWatch,
    "leases": CoordinatorLeases,
    "lock": CoordinatorLock,
    "election": CoordinatorElection,
    "tasks": CoordinatorTasks,
    "keyspace": CoordinatorKeyspace,
    "membership": CoordinatorMembership,
}


class LoopTimer:
    """A Timer on the running event loop, whose time is virtual."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()

    def now_us(self) -> int:
        return round(self._loop.time() * 1e6)

    def later(self, delay_us: int, call: Callable[..., None], *arguments: Any) -> None:
        self._loop.call_later(delay_us / 1e6, call, *arguments)


class SimulatedConnection(Connection):
    """A client's connection to a simulated node. It ends when the node's process does.

    If that node was removed from the cluster, the next connection goes to another one.
    """

    def __init__(self, world: World, address: str) -> None:
        super().__init__(address)
        self._world = world
        self._place = int(address.lstrip("n")) - 1
        self._node = self._member()
        self._start = 0

    def _member(self) -> Node:
        return self._world.nodes[self._place % len(self._world.nodes)]

    async def open(self) -> None:
        self._node = self._member()
        if self._node.replica is None:
            raise ConnectionRefusedError("no server")
        self._start = self._node.start

    async def close(self) -> None:
        pass

    async def _request(self, method: str, path: str, body: bytes) -> tuple[int, bytes]:
        answer = await self._send(lambda replica, client: handle(replica, client, method, path, body))
        return answer.status, answer.body.encode()

    async def changes(self, **fields: Any) -> AsyncIterator[Any]:
        wanted = watch_fields(f"/changes?{urlencode(fields)}")
        assert wanted is not None
        watch = self._world.parts.watch(*wanted)
        lines: asyncio.Queue[str | None] = asyncio.Queue()
        start = self._node.start

        def tell(node: Node, turn: StepOutput) -> None:
            if node is self._node:
                lines.put_nowait(None if turn.changes is None or node.start != start else watch.tell(turn.changes))

        def begin(state: ReplicatedState) -> RequestOutcome:
            self._world.watching.append(tell)
            begun = watch.begin(state)
            lines.put_nowait(watch.tell(state.keys.changes(watch.next)))
            return begun

        try:
            answer = await self._send(lambda replica, client: replica.read(client, begin))
            text: str | None = answer.body
            while text is not None:
                for line in text.splitlines():
                    yield result(answer.status, line.encode())
                text = await lines.get()
        except Indefinite as error:
            raise Definite(error.error) from None
        finally:
            if tell in self._world.watching:
                self._world.watching.remove(tell)
        raise Definite("the server ended the watch")

    async def _send(self, request: Callable[[Any, Hashable], RequestOutcome | None]) -> RequestOutcome:
        if self._start != self._node.start or self._node.replica is None:
            await self._reopen()
        waiting: asyncio.Future[RequestOutcome] = asyncio.get_running_loop().create_future()
        delay = self._world.random.randrange(WIRE_US)
        self._world.timer.later(delay, self._arrive, self._node.start, request, waiting)
        return await waiting

    async def _reopen(self) -> None:
        try:
            await self.open()
        except OSError as error:
            raise Definite(f"no connection: {error}") from None

    def _arrive(
        self,
        start: int,
        request: Callable[[Any, Hashable], RequestOutcome | None],
        waiting: asyncio.Future[RequestOutcome],
    ) -> None:
        node, world = self._node, self._world
        if world.runs(node, start, self._arrive, start, request, waiting):
            now = request(node.replica, waiting)
            if now is not None:
                answered(waiting, now)
            world.turn(node)
        elif node.replica is None or node.start != start:
            answered(waiting, Indefinite("the connection was lost"))


def answered(client: Hashable, outcome: RequestOutcome | Exception) -> None:
    """Give a waiting client its answer."""
    if isinstance(client, asyncio.Future) and not client.done():
        if isinstance(outcome, Exception):
            client.set_exception(outcome)
        else:
            client.set_result(outcome)


def simulate(workload_name: str, seed: int, folder: Path, bug: PlantedBug) -> tuple[Summary, World]:
    """Run a workload on a simulated cluster with random faults.

    Args:
        workload_name: such as "register".
        folder: for the history.

    Returns:
        The verdict, and the cluster.

    Raises:
        Violation: an invariant does not hold; with what happened to the nodes.
    """
    workload = workloads.find(workload_name)({})
    path = folder / f"{workload_name}-{seed}.jsonl"

    worlds: list[World] = []

    async def run() -> None:
        random = Random(seed)
        world = World(random, LoopTimer(), bug.parts, bug.replica, answered)
        worlds.append(world)
        connect = partial(SimulatedConnection, world)
        recorder = Recorder(path, virtual_time.now_ns)
        names = [f"n{node.number}" for node in world.nodes]

        def client(name: str) -> Any:
            return workload.client(*(FACETS[facet](name, connect) for facet in workload.facets))

        drive = Drive(recorder, names, client, None, CLIENTS, OP_TIMEOUT_S)
        await asyncio.sleep(START_S)
        recorder.record(NEMESIS, "invoke", INJECT, None, 0, {"kind": "simulated"})
        recorder.record(NEMESIS, "ok", INJECT, None, 0, {"kind": "simulated"})
        # The checker of members must know of each change.
        faults = Faults(world, RARITY, changes_members=workload_name != "membership")
        await drive.run(time_limit(PHASE_S, stagger(1 / RATE, workload.generator())), random, asyncio.Event())
        faults.end()
        recorder.record(NEMESIS, "invoke", HEAL, None, 0, None)
        recorder.record(NEMESIS, "ok", HEAL, None, 0, None)
        await asyncio.sleep(CALM_S)
        recorder.record(RUN, "invoke", FINAL, None, None, {"late": [], "nodes": len(names)})
        await drive.run(time_limit(PHASE_S, workload.final()), random, asyncio.Event())
        recorder.record(RUN, "ok", FINAL, None, None, None)
        await drive.close()
        recorder.record(RUN, "ok", END, None, None, {})
        recorder.close()

    try:
        virtual_time.run(run())
    except Violation as error:
        raise Violation("\n".join([*worlds[0].trace, str(error)])) from None
    return judge(History.load(path), workload.checkers(), seed=1), worlds[0]
