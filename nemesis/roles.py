"""Fault families restricted to one role, worker or server. For example, `kill-worker` is `kill` on a worker.

Every family that needs no special capability has a `-worker` and a `-server` variant. Only workers have `stop-worker`
and `cancel`. Only a server that is a cluster has `partition-server`.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, Final, Protocol, runtime_checkable

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.api.nodes import BasicNode, Role
from kingslayer.api.protocols import Fault, NodeGroup
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import sentences
from kingslayer.nemesis.family import Family, Wording
from kingslayer.nemesis.measure import PAUSE_S, NothingToHit, require_running, signal_servers, states, until
from kingslayer.nemesis.targets import Params, Target, TargetParams, pick
from kingslayer.nemesis.workers import RAREST, Breakpoint, Point, Side, Worker, WorkerGroup
from kingslayer.text.short_forms import plain

SERVER: Final = "server"
"""The node name of the server in a library test, if that server is not a cluster."""
KILL_SERVER: Final = "kill-server"
PARTITION_SERVER: Final = "partition-server"
STOP_WORKER: Final = "stop-worker"
CANCEL: Final = "cancel"
GRACE_S: Final = 90.0
"""How long a worker may take to exit after SIGTERM, in addition to finishing its job. This is systemd's default."""


class ServerParams(Params, frozen=True, omit_defaults=True):
    """Parameters of a fault on the server.

    Attributes:
        params: the underlying fault family's parameters, other than its target.
        target, nodes, otherwise: as in TargetParams, if the server is a cluster.
    """

    params: dict[str, Any] = msgspec.field(default_factory=dict)
    target: Target = "one"
    nodes: tuple[str, ...] = (SERVER,)
    otherwise: str = ""


@runtime_checkable
class Recovers(Protocol):
    """A group of servers whose recovery from a fault can be awaited."""

    async def recovered(self) -> None:
        """Wait until the servers serve again."""


def on_role(family: Family, role: Role) -> Family:
    """Derive a fault family that targets only workers or only the server, such as `kill-worker` from `kill`."""
    if role is Role.WORKER:
        choose = lambda random, nodes: _point(random, family.plan_untargeted(random, nodes))  # noqa: E731
        return _of_workers(f"{family.name}-{role}", family.effects, partial(_OnWorker, family), choose)

    def build(group: NodeGroup[BasicNode], given: ServerParams) -> Fault:
        target = {"target": "one", "nodes": given.nodes} if family.fits_any_node else {}
        fault = family.make(group, given.params | target)
        return _UntilRecovered(fault, group) if isinstance(group, Recovers) else fault

    return replace(
        family,
        name=f"{family.name}-{role}",
        params=ServerParams,
        choose=lambda random, nodes: ServerParams(family.plan_untargeted(random, nodes)),
        build=build,
        cluster_wide=True,
        role=role,
        wording=Wording(_describe_server) if family.fits_any_node else _without_params(family.wording),
    )


def _describe_server(fault: FaultWindow) -> str:
    """Describe a server fault for reports. The target nodes are named only if the server is a cluster."""
    return sentences.listing(fault, where=None if "target" in fault.params else "")


def _without_params(wording: Wording) -> Wording:
    """Adapt a family's report wording to faults whose parameters are nested under the key "params"."""

    def describe(fault: FaultWindow) -> str:
        params = {name: value for name, value in fault.params.items() if name not in ("params", "nodes")}
        return wording.fault(replace(fault, params=params | fault.params.get("params", {})))

    return wording._replace(fault=describe)


class _UntilRecovered:
    """Wraps a fault so that its heal also waits until the cluster serves requests again."""

    def __init__(self, fault: Fault, servers: Recovers) -> None:
        self._fault = fault
        self._servers = servers

    async def inject(self) -> dict[str, Any]:
        return await self._fault.inject()

    async def verify(self) -> dict[str, Any]:
        return await self._fault.verify()

    async def heal(self) -> dict[str, Any]:
        evidence = await self._fault.heal()
        await self._servers.recovered()
        return evidence


def _point(random: Random, params: dict[str, Any]) -> Point:
    """Choose at which request of a library call to stop a worker, favouring early requests and acquiring calls."""
    request = 0 if random.random() < 0.15 else 2 + int(random.expovariate(0.8))
    return Point("take" if random.random() < 0.7 else "give", request, params)


def _of_workers(
    name: str,
    effects: tuple[Effect, ...],
    build: Callable[[WorkerGroup[Worker], Point], Fault],
    choose: Callable[[Random, Sequence[str]], Point] = lambda random, nodes: _point(random, {}),
) -> Family:
    """Build a fault family that targets a worker.

    Its faults overlap with no others, because a stopped worker could not verify a network fault.
    """
    return Family(
        name=name,
        summary="hits one worker, mostly inside a call",
        params=Point,
        choose=choose,
        build=build,
        effects=effects,
        holds=("clients", "servers"),
        cluster_wide=True,
        decides=("site",),
        role=Role.WORKER,
        wording=Wording(_describe),
    )


def _describe(fault: FaultWindow) -> str:
    """Describe for reports where a fault interrupted a worker: `w3 inside acquire, at lock.py:120`."""
    params = fault.params
    where = f" inside {plain(params['inside'])}, at {plain(params.get('at'))}" if "inside" in params else ""
    return sentences.joined(f"{plain(params.get('nodes'))}{where}", plain(params.get("params")))


def _no_site(point: Point) -> dict[str, Any]:
    """Return the parameters to store if a fault was to pick its code location at run time, but no worker reached one.

    They are {"site": ""}. If the location was fixed in advance, there is nothing to store.
    """
    return {"site": ""} if point.site == RAREST else {}


class _OnWorker:
    """A fault that targets the first worker to reach a breakpoint inside a library call.

    If no worker gets there in time, it targets the current holder of the lock or task.
    """

    def __init__(self, family: Family, workers: WorkerGroup[Worker], point: Point) -> None:
        self._family = family
        self._workers = workers
        self._point = point
        self._hit: tuple[str, Fault] | None = None
        self._found: dict[str, Any] = {}
        self._until_s = 0.0
        self._is_lost: Callable[[], bool] = lambda: True

    async def inject(self) -> dict[str, Any]:
        """Wait for a worker to reach the breakpoint, and inject the fault into it.

        On timeout, use any running worker.

        Raises:
            Definite: no worker has a process.
        """
        workers = self._workers
        point = self._point
        if point.request and workers.reach_s:
            caught = await workers.catch_at_site(point, self._family.name, self._strike)
            if caught := caught or await workers.catch(Breakpoint(point), self._strike):
                return self._found | _no_site(point) | caught
        names = (*filter(None, [workers.holder()]), *workers.nodes)
        for name in sorted(names, key=lambda name: name == workers.spared()):
            if await self._strike(name):
                return self._found | _no_site(point)
        raise Definite("no worker is running")

    async def _strike(self, name: str) -> bool:
        fault = self._family.make(self._workers, self._point.params | {"target": "one", "nodes": [name]})
        self._hit = name, fault
        try:
            self._found = await fault.inject() | {"nodes": [name]}
        except NothingToHit:
            self._hit = None
        return self._hit is not None

    async def verify(self) -> dict[str, Any]:
        assert self._hit is not None
        if Effect.PAUSES in self._family.effects:
            self._until_s = asyncio.get_running_loop().time() + self._workers.pause_s
            self._is_lost = self._workers.loss_of(self._hit[0])
        return await self._hit[1].verify()

    async def heal(self) -> dict[str, Any]:
        """End the fault. A pause lasts at least `pause_s`, and until another worker has taken over."""
        if self._hit is None:
            return {}
        await asyncio.sleep(self._until_s - asyncio.get_running_loop().time())
        await self._workers.outlast(self._is_lost)
        evidence = await self._hit[1].heal()
        await self._workers.restart(self._hit[0])
        return evidence


class _Stop:
    """A fault that shuts a worker down with SIGTERM, as a deployment does. The heal starts a replacement.

    A worker that ignores the signal is not killed, because the queue would then be blamed for the lost job.
    """

    def __init__(self, workers: WorkerGroup[Worker], params: TargetParams) -> None:
        self._nodes = workers.nodes
        self._hit = params.nodes
        self._grace_s = GRACE_S + workers.reach_s

    async def inject(self) -> dict[str, Any]:
        await require_running(self._nodes, self._hit)
        await signal_servers(self._nodes, self._hit, signal.SIGTERM)
        return {}

    async def verify(self) -> dict[str, Any]:
        async def look() -> list[str]:
            found = await states(self._nodes, self._hit)
            return [f"{name} is {state}" for name, state in found.items() if state != "dead"]

        hint = "make the worker exit on SIGTERM; if a shell script starts the worker, the script must use `exec`"
        await until(
            look,
            f"the worker did not exit within {self._grace_s:.0f} s after SIGTERM",
            hint,
            looks_max=int(self._grace_s / PAUSE_S),
        )
        return {"states": dict.fromkeys(self._hit, "dead")}

    async def heal(self) -> dict[str, Any]:
        return {}


class _Cancel:
    """A fault that cancels a worker's async call while the call awaits a response."""

    def __init__(self, workers: WorkerGroup[Worker], point: Point) -> None:
        self._workers = workers
        self._point = point
        self._caught: dict[str, Any] = {}

    async def inject(self) -> dict[str, Any]:
        """Cancel a call at the breakpoint. If none reaches it, fall back to an early await of any call.

        Raises:
            Definite: no call waited in time.
        """

        async def strike(name: str) -> bool:
            return True

        workers = self._workers
        point = self._point
        self._caught = await workers.catch_at_site(point, CANCEL, strike, cancels=True)
        points = dict.fromkeys(((point.call, max(point.request, 2)), *_FIRST_WAITS))
        stops = [Breakpoint(Point(*point), cancels=True) for point in points]
        for stop in (*stops, Breakpoint(Point("take", 2), cancels=True, needs_winner=False)):
            self._caught = self._caught or await workers.catch(stop, strike)
        if not self._caught:
            raise Definite("found no async call to cancel: no worker's call was suspended at an await in time")
        return _no_site(point) | self._caught

    async def verify(self) -> dict[str, Any]:
        """Return the location of the await at which the call was cancelled, as evidence."""
        return {"waited_at": self._caught["at"]}

    async def heal(self) -> dict[str, Any]:
        return {}


_FIRST_WAITS: Final[tuple[tuple[Side, int], ...]] = (("take", 2), ("give", 2))
_STOP: Final = Family(
    name="stop",
    summary="asks a worker to end with SIGTERM, and waits for that",
    params=TargetParams,
    choose=lambda random, nodes: TargetParams(*pick(random, nodes)),
    build=_Stop,
    effects=(Effect.RESTARTS, Effect.KILLS),
    holds=("servers",),
)
ONLY_OF_WORKERS: Final = {STOP_WORKER: on_role(_STOP, Role.WORKER), CANCEL: _of_workers(CANCEL, (), _Cancel)}
