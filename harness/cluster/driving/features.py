"""Determines which optional features a system's locks or queues have, such as release on disconnect."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import TYPE_CHECKING, Any, Final, cast

from msgspec.structs import replace

from kingslayer.api.errors import Definite, OpError
from kingslayer.api.facet_values import TRIAL_PREFIX, Task
from kingslayer.api.features import FINAL_EXPIRY, Features, facts_of
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.run.worker import CONNECT_S
from kingslayer.options.config import RunConfig
from kingslayer.primitives.catalog import BUILT_IN, has_sessions
from kingslayer.promises.facts import WHOLE_PROTOCOL
from kingslayer.workloads.workload import Workload

if TYPE_CHECKING:
    from kingslayer.clusters.systems.described.system import DescribedSystem

POLL_S: Final = 0.05
FREED_WITHIN_S: Final = 0.4
"""How long a server gets to notice a disconnect. Each run on a server that ignores it waits this long."""


async def features_of(cluster: Cluster, config: RunConfig, workload: Workload) -> Features | None:
    """Return the optional features of the API that the workload uses, such as locks; None if none are declared.

    The harness kills a client program whose call times out. If that frees the client's locks, a correct server would
    seem to grant them twice. So unless the description declares `ends`, this function tests whether a disconnect
    releases a lock.
    """
    facet = config.facet(workload.facets[0]) if workload.facets else ""
    features = _declared(cluster, config, facet)
    if facet not in cluster.info.features:
        return None
    if features.ends or not cluster.info.is_described:
        return features
    if facet == "queue":
        # Assume it without a test. It only makes a client reconnect after an unanswered dequeue, which is always safe.
        return replace(features, ends=("ttl", "connection"))
    # A facet without client sessions has no lease to test. A task queue with the whole protocol promises that only
    # timeouts end claims.
    if not has_sessions(facet) or (facet == "tasks" and WHOLE_PROTOCOL in facts_of(facet, features)):
        return features
    if await _disconnect_frees(cluster, config, facet, features):
        return replace(features, ends=("ttl", "connection"))
    return features


async def _disconnect_frees(cluster: Cluster, config: RunConfig, facet: str, features: Features) -> bool:
    """Return whether a disconnect releases a lease on the first node that serves; False if no node serves."""
    for node in cluster.serving:
        with suppress(OpError, OSError):  # perhaps only another node serves
            async with AsyncExitStack() as stack, asyncio.timeout(CONNECT_S):
                holder = cluster.facet(facet, node, config.options)
                rival = cluster.facet(facet, node, config.options)
                for client in (holder, rival):
                    stack.push_async_callback(client.close)
                    await client.open()
                return await _is_freed(facet, features, f"{TRIAL_PREFIX}closed-{node}", holder, rival)
    return False


async def _is_freed(facet: str, features: Features, key: str, holder: Any, rival: Any) -> bool:
    """Test whether a disconnect releases a lease: let `holder` take it and disconnect, and see if `rival` gets it.

    Return True only if the rival gets the lease before its TTL expires.
    """
    ttl_s = features.ttl_s or BUILT_IN[facet].session_trial_ttl_s
    assert ttl_s is not None
    loop = asyncio.get_running_loop()

    async def take(client: Any, who: str) -> None:
        if facet == "lock":
            await client.acquire(key, ttl_s)
        elif facet == "election":
            await client.campaign(key, who, ttl_s)
        else:
            await client.claim(who, [], None)

    if facet == "tasks":
        # The task needs retries, or the rival could not claim it after the holder.
        await holder.submit(Task(key, payload=key, retries_max=3, timeout_s=ttl_s))
    expiry_s = loop.time() + ttl_s
    await take(holder, "holder")
    waiting = asyncio.create_task(_until_granted(lambda: take(rival, "rival")))
    try:
        # A rival that wins while the holder is still connected shows a broken lock, and nothing about disconnects.
        await asyncio.wait([waiting], timeout=2 * POLL_S)
        was_excluded = not waiting.done()
        await holder.close()
        await asyncio.wait([waiting], timeout=min(ttl_s, FREED_WITHIN_S * recovery.slowdown()))
        has_rival_won = waiting.done() and not waiting.exception()
        return has_rival_won and was_excluded and loop.time() < expiry_s
    finally:
        waiting.cancel()


async def _until_granted(take: Callable[[], Awaitable[None]]) -> None:
    """Repeat a request for a lease for as long as the server refuses it."""
    while True:
        with suppress(Definite):
            return await take()
        await asyncio.sleep(POLL_S)


def _declared(cluster: Cluster, config: RunConfig, facet: str) -> Features:
    """Return the features that a system states. The option `final_expiry` decides what a description leaves open."""
    features = cluster.info.features_of(facet)
    is_wanted = cluster.info.is_described and config.options.get(FINAL_EXPIRY) == "yes"
    if is_wanted and cast("DescribedSystem", cluster.system).description.leaves_expiry_open:
        return replace(features, without=[name for name in features.without if name != FINAL_EXPIRY])
    return features
