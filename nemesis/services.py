"""Helpers for the faults between nodes and their shared services.

A replica may exit when it loses its database, and expect a supervisor to start it again. These faults do that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Any, Final

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Cluster
from kingslayer.nemesis.measure import PAUSE_S, log_sizes, restart_dead

STABLE_S: Final = 0.5
"""How long a server must stay up after a heal. It may notice a broken connection, and exit, only at its next query."""
STARTS_MAX: Final = 5


def addresses(cluster: Cluster) -> list[str]:
    """Return the IP addresses of the services that the nodes share, such as a database."""
    return [service.ip for service in cluster.services.values()]


async def revive(cluster: Cluster, names: Collection[str]) -> dict[str, Any]:
    """Restart dead servers until they stay up, at most STARTS_MAX times. Return evidence as `restart_dead` does.

    The evidence includes the log sizes of the restarted servers, so that their later panics are not excused by the
    fault.
    """
    restarted: set[str] = set()
    for _ in range(STARTS_MAX):
        await asyncio.sleep(STABLE_S)
        evidence = await restart_dead(cluster, names)
        if not evidence["restarted"]:
            break
        restarted.update(evidence["restarted"])
    return evidence | {"restarted": sorted(restarted)} | await log_sizes(cluster, sorted(restarted))


async def counts(cluster: Cluster, names: Collection[str]) -> dict[str, dict[str, int]]:
    """Return each node's counters of the queries to shared services that the fault has intercepted."""
    return {name: dict(await cluster.nodes[name].queries.counts()) for name in names}


async def is_hit(cluster: Cluster, names: Collection[str]) -> bool:
    """Return whether the fault has intercepted a query from one of these nodes to a shared service."""
    return any(counted["hits"] for counted in (await counts(cluster, names)).values())


async def await_hit(cluster: Cluster, names: Collection[str], within_s: float) -> bool:
    """Wait until a query from one of these nodes to a shared service is intercepted.

    On timeout, stop intercepting and return False.
    """
    loop = asyncio.get_running_loop()
    end_s = loop.time() + within_s
    while not await is_hit(cluster, names):
        if loop.time() >= end_s:
            await disarm(cluster, names)
            return False
        await asyncio.sleep(PAUSE_S)
    return True


async def disarm(cluster: Cluster, names: Collection[str]) -> None:
    """Stop intercepting the traffic between these nodes and the shared services.

    Raises:
        FaultError: a node keeps its rules.
    """
    if any(await asyncio.gather(*(cluster.nodes[name].queries.disarm() for name in names))):
        raise FaultError("a node still intercepts queries after the heal", "look at its rules with iptables -S")
