"""Fault families restricted to one role, worker or server. For example, `kill-worker` is `kill` on a worker.

Every family that needs no special capability has a `-worker` and a `-server` variant. Only workers have `stop-worker`
and `cancel`. Only a server that is a cluster has `partition-server`.

A fault stops a worker of the library under test at a *breakpoint* before the nth request of a call. A call is a "take",
such as acquire, or a "give", such as release.

A breakpoint can name a site (see sites.py) instead of a request number. The site RAREST lets the fault choose one at
run time. `reach_s` is how long a fault waits for a worker to get there; 0 if these workers have no breakpoints.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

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
from kingslayer.nemesis.workers import RAREST, Breakpoint, Point, Side, WorkerGroup, WorkerTarget
from kingslayer.text.short_forms import plain

SERVER: Final = "server"
"""The node name of the server in a library test, if that server is not a cluster."""
KILL_SERVER: Final = "kill-server"
PARTITION_SERVER: Final = "partition-server"
STOP_WORKER: Final = "stop-worker"
CANCEL: Final = "cancel"
GRACE_S: Final = 90.0
"""How long a worker may take to exit after SIGTERM, in addition to finishing its job. This is systemd's default."""
_EARLIEST_REQUEST: Final = 2
"""The first request before which a breakpoint is useful. Before request 1, the call has not done anything."""
_NO_BREAKPOINT_SHARE: Final = 0.15
"""The share of the faults that hit the current holder wherever it is, mostly between two calls."""
_TAKE_SHARE: Final = 0.7
"""The share of the breakpoints that are in acquiring calls."""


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
        return _worker_family(f"{family.name}-{role}", family.effects, partial(_OnWorker, family), choose)

    def build(group: NodeGroup[BasicNode], server_params: ServerParams) -> Fault:
        # A family such as kill takes target nodes. A partition takes none: its own parameters list the nodes.
        target = {"target": "one", "nodes": server_params.nodes} if family.fits_any_node else {}
        fault = family.make(group, server_params.params | target)
        return _UntilRecovered(fault, group) if isinstance(group, Recovers) else fault

    # `cluster_wide` reserves the family's resources on all nodes, so two such faults never overlap.
    return replace(
        family,
        name=f"{family.name}-{role}",
        params=ServerParams,
        choose=lambda random, nodes: ServerParams(family.plan_untargeted(random, nodes)),
        build=build,
        cluster_wide=True,
        role=role,
        wording=Wording(_describe_server) if family.fits_any_node else _with_nested_params(family.wording),
    )


def _describe_server(fault: FaultWindow) -> str:
    """Describe a server fault for reports. The target nodes are named only if the server is a cluster."""
    is_cluster = "target" in fault.params
    return sentences.listing(fault, where=None if is_cluster else "")


def _with_nested_params(wording: Wording) -> Wording:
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
    # Request 0 sets no breakpoint. Each later request is about half as likely as the one before it.
    request = 0 if random.random() < _NO_BREAKPOINT_SHARE else _EARLIEST_REQUEST + int(random.expovariate(0.8))
    return Point("take" if random.random() < _TAKE_SHARE else "give", request, params)


def _worker_family(
    name: str,
    effects: tuple[Effect, ...],
    build: Callable[[WorkerGroup[WorkerTarget], Point], Fault],
    choose: Callable[[Random, Sequence[str]], Point] = lambda random, nodes: _point(random, {}),
) -> Family:
    """Build a fault family that targets a worker.

    The worker is chosen only at run time. So the fault reserves the client and server processes on all nodes
    (`cluster_wide`), and never overlaps with another fault on a process. `decides` stores the site that was hit in the
    schedule, so that a replay stops at the same place.
    """
    return Family(
        name=name,
        summary="hits one worker, mostly inside a call",
        params=Point,
        choose=choose,
        build=build,
        effects=effects,
        resources=("clients", "servers"),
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

    They are {"site": ""}, so a replay goes straight to the request number instead of choosing a site anew. If the
    location was fixed in advance, there is nothing to store.
    """
    return {"site": ""} if point.site == RAREST else {}


class _Victim(NamedTuple):
    """The worker that was hit, and the fault that hit it."""

    name: str
    fault: Fault


class _OnWorker:
    """A fault that targets the first worker to reach a breakpoint inside a library call.

    If no worker gets there in time, it targets the current holder of the lock or task.
    """

    def __init__(self, family: Family, workers: WorkerGroup[WorkerTarget], point: Point) -> None:
        self._family = family
        self._workers = workers
        self._point = point
        self._victim: _Victim | None = None
        self._details: dict[str, Any] = {}
        self._earliest_heal_s = 0.0
        self._is_lost: Callable[[], bool] = lambda: True

    async def inject(self) -> dict[str, Any]:
        """Wait for a worker to reach the breakpoint, and inject the fault into it.

        On timeout, use any running worker.

        Raises:
            Definite: no worker has a process.
        """
        workers = self._workers
        point = self._point
        uses_breakpoint = point.request and workers.reach_s
        if uses_breakpoint:
            # Try the site first, and then the request number. A site that was hit overrides the empty one of
            # `_no_site`.
            caught = await workers.catch_at_site(point, self._family.name, self._strike)
            if not caught:
                caught = await workers.catch(Breakpoint(point), self._strike)
            if caught:
                return self._details | _no_site(point) | caught

        # The current holder is tried first, because it has something to lose. The spared worker is tried last: its
        # release was refused, and it must live on to show whether it still acts as a holder.
        names = (*filter(None, [workers.holder()]), *workers.nodes)
        for name in sorted(names, key=lambda name: name == workers.spared()):
            if await self._strike(name):
                return self._details | _no_site(point)
        raise Definite("no worker is running")

    async def _strike(self, name: str) -> bool:
        """Inject the fault into one worker. Return False if that worker is not running."""
        fault = self._family.make(self._workers, self._point.params | {"target": "one", "nodes": [name]})
        self._victim = _Victim(name, fault)  # already now, so that an injection that fails half-way is healed
        try:
            self._details = await fault.inject() | {"nodes": [name]}
        except NothingToHit:
            self._victim = None
        return self._victim is not None

    async def verify(self) -> dict[str, Any]:
        """Verify the fault. For a pause, also note what the heal must wait for: the lease's end, and a takeover."""
        assert self._victim is not None
        if Effect.PAUSES in self._family.effects:
            self._earliest_heal_s = asyncio.get_running_loop().time() + self._workers.pause_s
            self._is_lost = self._workers.loss_of(self._victim.name)
        return await self._victim.fault.verify()

    async def heal(self) -> dict[str, Any]:
        """End the fault. A pause lasts at least `pause_s`, and until another worker has taken over."""
        if self._victim is None:
            return {}
        await asyncio.sleep(self._earliest_heal_s - asyncio.get_running_loop().time())
        await self._workers.outlast(self._is_lost)
        evidence = await self._victim.fault.heal()
        # Any signal stops the automatic replacement of a worker, and `restart` switches that on again. It starts a
        # process only if the old one is dead, so a worker that was merely paused keeps running.
        await self._workers.restart(self._victim.name)
        return evidence


class _Stop:
    """A fault that shuts a worker down with SIGTERM, as a deployment does. The heal starts a replacement.

    A worker that ignores the signal is not killed, because the queue would then be blamed for the lost job.
    """

    def __init__(self, workers: WorkerGroup[WorkerTarget], params: TargetParams) -> None:
        self._nodes = workers.nodes
        self._targets = params.nodes
        self._grace_s = GRACE_S + workers.reach_s

    async def inject(self) -> dict[str, Any]:
        await require_running(self._nodes, self._targets)
        await signal_servers(self._nodes, self._targets, signal.SIGTERM)
        return {}

    async def verify(self) -> dict[str, Any]:
        """Wait until the worker has exited. It may finish its job first."""

        async def find_mismatches() -> list[str]:
            current_states = await states(self._nodes, self._targets)
            return [f"{name} is {state}" for name, state in current_states.items() if state != "dead"]

        hint = "make the worker exit on SIGTERM; if a shell script starts the worker, the script must use `exec`"
        await until(
            find_mismatches,
            f"the worker did not exit within {self._grace_s:.0f} s after SIGTERM",
            hint,
            polls_max=int(self._grace_s / PAUSE_S),
        )
        return {"states": dict.fromkeys(self._targets, "dead")}

    async def heal(self) -> dict[str, Any]:
        """Do nothing: _OnWorker, which wraps this fault, starts the replacement."""
        return {}


class _Cancel:
    """A fault that cancels a worker's async call while the call awaits a response."""

    def __init__(self, workers: WorkerGroup[WorkerTarget], point: Point) -> None:
        self._workers = workers
        self._point = point
        self._caught: dict[str, Any] = {}

    async def inject(self) -> dict[str, Any]:
        """Cancel a call at the breakpoint. If none reaches it, fall back to an early await of any call.

        Each await ends a request, so the first await is the breakpoint before request 2.

        Raises:
            Definite: no call waited in time.
        """

        async def strike(name: str) -> bool:
            return True  # no signal is needed: the worker cancels its call when it learns that it was hit

        workers = self._workers
        point = self._point
        self._caught = await workers.catch_at_site(point, CANCEL, strike, cancels=True)

        # The last resort is any acquiring call, even one that is likely to be refused.
        places = dict.fromkeys(((point.call, max(point.request, _EARLIEST_REQUEST)), *_FIRST_WAITS))
        fallbacks = [Breakpoint(Point(call, request), cancels=True) for call, request in places]
        fallbacks.append(Breakpoint(Point("take", _EARLIEST_REQUEST), cancels=True, needs_winner=False))
        for fallback in fallbacks:
            if not self._caught:
                self._caught = await workers.catch(fallback, strike)

        if not self._caught:
            raise Definite("found no async call to cancel: no worker's call was suspended at an await in time")
        return _no_site(point) | self._caught

    async def verify(self) -> dict[str, Any]:
        """Return the location of the await at which the call was cancelled, as evidence."""
        return {"waited_at": self._caught["at"]}

    async def heal(self) -> dict[str, Any]:
        """Do nothing: the worker keeps running after a cancelled call."""
        return {}


_FIRST_WAITS: Final[tuple[tuple[Side, int], ...]] = (("take", _EARLIEST_REQUEST), ("give", _EARLIEST_REQUEST))
_STOP: Final = Family(
    name="stop",
    summary="asks a worker to end with SIGTERM, and waits for that",
    params=TargetParams,
    choose=lambda random, nodes: TargetParams(*pick(random, nodes)),
    build=_Stop,
    effects=(Effect.RESTARTS, Effect.KILLS),
    resources=("servers",),
)
ONLY_OF_WORKERS: Final = {STOP_WORKER: on_role(_STOP, Role.WORKER), CANCEL: _worker_family(CANCEL, (), _Cancel)}
