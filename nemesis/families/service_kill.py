"""Service kill: kills the shared services that are declared crash-safe. The heal restarts them on their data."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from kingslayer.api.capabilities import HasServices, services_of
from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import LOGS, log_sizes, require_running, signal_servers, wait_states
from kingslayer.nemesis.services import revive
from kingslayer.nemesis.targets import Params
from kingslayer.platforms.signals import SIGKILL

KILL: Final = "kill"
READY_S: Final = 60.0
READY_POLL_S: Final = 0.1


class ServiceKillParams(Params, frozen=True):
    """Parameters of the fault that kills shared services, such as a database. There are none."""


class ServiceKill:
    """Kills the shared services until the heal. It has no target nodes, because it affects all of them."""

    def __init__(self, cluster: Cluster, params: ServiceKillParams) -> None:
        self._cluster = cluster
        self._targets = [name for name, survives in services_of(cluster.system).items() if KILL in survives]

    async def inject(self) -> dict[str, Any]:
        """Kill the services. The nodes' log sizes let checkers excuse a panic for the lost service."""
        logs = await log_sizes(self._cluster, self._cluster.nodes)
        await require_running(self._cluster.services, self._targets)
        await signal_servers(self._cluster.services, self._targets, SIGKILL)
        return {"services": self._targets} | logs

    async def verify(self) -> dict[str, Any]:
        what = "the services did not all die after SIGKILL"
        return {"states": await wait_states(self._cluster.services, self._targets, {"dead"}, what)}

    async def heal(self) -> dict[str, Any]:
        """Restart the services and wait until they are ready, so that their recovery is not blamed on the nodes."""
        cluster = self._cluster
        loop = asyncio.get_running_loop()
        for name in self._targets:
            if await cluster.services[name].state() == "dead":
                await cluster.restart(name)
            end_s = loop.time() + READY_S
            while why := await cluster.why_silent(name):
                if loop.time() >= end_s or await cluster.services[name].state() == "dead":
                    raise FaultError(f"the service {name} did not recover from its kill: {why}", LOGS)
                await asyncio.sleep(READY_POLL_S)
        return {"serving": self._targets} | await revive(cluster, cluster.nodes)


FAMILY = Family(
    name="service-kill",
    summary="kills the shared services that promise to survive that, and restarts them",
    params=ServiceKillParams,
    choose=lambda random, nodes: ServiceKillParams(),
    build=ServiceKill,
    effects=(Effect.RESTARTS, Effect.LOSES_SERVICE),
    resources=("servers",),
    cluster_wide=True,
    needs=HasServices,
    service_survives=KILL,
)
