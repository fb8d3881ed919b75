"""Which nodes the faults of a library's server hit if that server is a cluster."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Final

from msgspec.structs import replace

from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.roles import PARTITION_SERVER
from kingslayer.nemesis.targets import Target, pick, pick_nodes
from kingslayer.options.config import Step

FIRST_TARGETS: Final[tuple[Target, ...]] = ("leader", "all")
"""Whom the first pauses and kills hit, since a run has few faults: a library meets a failover, and then an outage."""


def aimed_at_cluster(step: Step, earlier: int, servers: Sequence[str], random: Random) -> Step:
    """Choose the nodes that a server fault hits. `earlier` counts the faults of its family before it."""
    if step.kind == PARTITION_SERVER:
        params = FAMILIES["partition"].plan(random, servers) | ({} if earlier else {"shape": "isolate-leader"})
        return replace(step, params={"nodes": [*servers], "params": params})
    has_fixed_target = earlier < len(FIRST_TARGETS)
    target, nodes, leader_fallback = (
        pick_nodes(random, servers, FIRST_TARGETS[earlier]) if has_fixed_target else pick(random, servers)
    )
    return replace(step, params=step.params | {"target": target, "nodes": [*nodes], "otherwise": leader_fallback})
