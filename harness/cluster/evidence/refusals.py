"""Finds the replicas that refuse even fresh locks or elections for good, while another replica grants them.

Tasks are left out. A claim names no key, so nothing shows that two nodes ever served the same part of a queue.

Before the first fault, the replica must have granted the same keys side by side with other nodes, so a former leader or
a shard is not accused. It may be waiting for old holds to end, so its time limit grows by `lock_delay_s` and the
longest time to live, which includes `ttl_max_s`. If these add up to more than five minutes, refusals are not judged.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from kingslayer.api.system_info import info_of
from kingslayer.checkers.every_run.recovery import Silence
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.cluster.evidence.probes import AGAIN_S, ProbeAttempt, RecoveryProbe
from kingslayer.harness.run.routes import EarlyGrant, Routes

TURNS_MIN: Final = 6
"""A turn is a series of grants by one node. One change of leader and a late answer make four turns."""
GRANTS_PER_TURN_MAX: Final = 4
"""The limit on the average turn. That of two equal replicas has two grants, and that of a leader has many."""
GRACE_MAX_S: Final = 300.0
"""If old holds may last longer than this, the run does not wait for their end, and judges no refusal."""


def equal_replicas(grants: Sequence[EarlyGrant]) -> set[str]:
    """Return the nodes that granted side by side with others, unlike a leader, and the same keys, unlike a shard."""
    turns = len(list(groupby(grant.node for grant in grants)))
    if turns < max(TURNS_MIN, len(grants) / GRANTS_PER_TURN_MAX):
        return set()

    nodes_by_key = defaultdict(set)
    for grant in grants:
        nodes_by_key[grant.key].add(grant.node)
    return {node for nodes in nodes_by_key.values() if len(nodes) > 1 for node in nodes}


async def refusing_nodes(
    cluster: Cluster,
    routes: Routes,
    probe: RecoveryProbe,
    first: Mapping[str, ProbeAttempt],
    patience_s: float,
    tell: Callable[[str], None],
) -> dict[str, Silence]:
    """Keep asking the replicas that refused their `first` probe. Return a diagnosis for each that never stops."""
    refused = {node: attempt.last for node, attempt in first.items() if attempt.refusal}
    # A follower may forward a waiting `acquire`, and yet refuse each `try_acquire`.
    grants = [grant for grant in routes.early_grants if grant.f in refused.values()]
    suspects = sorted(equal_replicas(grants) & refused.keys())
    granting = [node for node, attempt in first.items() if attempt.has_grant]
    grace_s = _grace_s(cluster, routes)
    if not (suspects and granting) or grace_s > GRACE_MAX_S:
        return {}

    async def ask(node: str) -> str:
        await asyncio.sleep(AGAIN_S)
        return (await probe.send(node)).refusal

    asks = {node: partial(ask, node) for node in suspects}
    silences = await recovery.silent_nodes(cluster, patience_s + grace_s, tell=tell, asks=asks)

    # The refusals are right if the whole service is at a limit, such as a single lock that the first probe still has.
    if not silences or not (await probe.send(granting[0])).has_grant:
        return {}
    return {
        node: replace(silence, answered=routes.served[node], operation=refused[node], log=silence.log[-1:])
        for node, silence in silences.items()
    }


def _grace_s(cluster: Cluster, routes: Routes) -> float:
    """Return how long a node that has lost track of the holds may refuse every key: until all of them have ended."""
    longest_hold_s = routes.longest_ttl_s
    delay_s = 0.0
    for features in info_of(cluster.system).features.values():
        longest_hold_s = max(longest_hold_s, features.ttl_s or 0.0, features.ttl_max_s or 0.0)
        delay_s = max(delay_s, features.lock_delay_s or 0.0)
    return longest_hold_s + delay_s
