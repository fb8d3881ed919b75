"""Measures how long a cluster takes to replace its leader."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection
from typing import Final

from kingslayer.api.system_info import SystemInfo
from kingslayer.checkers.every_run.serving import outage_bound_s
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.leader_guess import LeaderGuess
from kingslayer.nemesis import family
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER
from kingslayer.nemesis.schedule.moments import FAST_POLL_S

PATIENCE_S: Final = 30.0
"""How long to wait for a new leader if the system declares no failover time."""


async def measure_failover(cluster: Cluster, guess: LeaderGuess | None = None) -> float | None:
    """Pause the leader until another node leads, and return how long that took.

    The result is infinite if no other node takes over, and None if nothing can be measured. This is done before the
    first operation, so the history has no trace of it.
    """
    loop = asyncio.get_running_loop()
    leader = await cluster.leader()
    if leader not in cluster.nodes or len(cluster.serving) < NODES_FOR_FAILOVER:
        return None

    pause = family("pause").make(cluster, {"target": "one", "nodes": [leader]})
    try:
        await pause.inject()
        start_s = loop.time()
        async with asyncio.timeout(failover_timeout_s(cluster.info)):
            await until_one_leads(cluster, [name for name in cluster.serving if name != leader], guess)
        return loop.time() - start_s
    except TimeoutError:
        return math.inf
    finally:
        await pause.heal()


def failover_timeout_s(info: SystemInfo) -> float:
    """Return how long to wait for a new leader: as long as an outage may last by the system's own promise."""
    return outage_bound_s(info.failover_s) if info.failover_s else PATIENCE_S


async def until_one_leads(cluster: Cluster, names: Collection[str], guess: LeaderGuess | None) -> None:
    """Wait until one of these nodes leads: by the logs if there is a `guess`, and otherwise by its status."""
    while True:
        if guess:
            await guess.read_logs()
            leads = cluster.guessed_leader in names
        else:
            answers = await asyncio.gather(*map(cluster.status, names), return_exceptions=True)
            leads = any(getattr(answer, "role", "") == "leader" for answer in answers)
        if leads:
            return
        await asyncio.sleep(FAST_POLL_S)
