"""Idle: the clients pause, so that new writes cannot repair a stuck replica before it is detected.

After the heal they stay stopped until the other faults are healed, and the run has seen every replica catch up.

Clients begin no operation while the set `traffic.stops` has any reason in it. `traffic.calls` counts those that they
have begun.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Cluster
from kingslayer.history.op import CATCH_UP
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.targets import Params

IDLE: Final = "idle"
VERIFY_S: Final = 0.02


class IdleParams(Params, frozen=True):
    """The clients stop until all active faults are healed, and every replica has caught up.

    New writes can repair a replica that is stuck, and so hide it. The fault is of use only beside others, in a schedule
    or a scenario.
    """


class Idle:
    """A pseudo-fault that keeps the clients from starting new operations."""

    def __init__(self, cluster: Cluster, params: IdleParams) -> None:
        self._traffic = cluster.traffic
        self._calls_at_injection = 0

    async def inject(self) -> dict[str, Any]:
        self._traffic.stops.add(IDLE)
        self._calls_at_injection = self._traffic.calls
        return {"nodes": []}

    async def verify(self) -> dict[str, Any]:
        """Check that no client has begun an operation since the injection."""
        await asyncio.sleep(VERIFY_S)
        if begun := self._traffic.calls - self._calls_at_injection:
            raise FaultError(f"the clients began {begun} operations while they were stopped")
        return {"operations": begun}

    async def heal(self) -> dict[str, Any]:
        """Keep the clients stopped, now for CATCH_UP. The run lifts that stop once every replica has caught up."""
        self._traffic.stops.add(CATCH_UP)
        self._traffic.stops.discard(IDLE)
        return {"operations": self._traffic.calls - self._calls_at_injection}


FAMILY = Family(
    name=IDLE,
    summary="stops the clients until the other faults are healed and every replica has caught up",
    params=IdleParams,
    choose=lambda random, nodes: IdleParams(),
    build=Idle,
    effects=(),
    resources=("clients",),
    cluster_wide=True,
    why_not_in_all="it only helps other faults; scenarios and schedules use it",
)
