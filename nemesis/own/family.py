"""Makes the Family of an own fault."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any, Final, Literal

from kingslayer.api.own_faults import OwnFault
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family, Resource, shared
from kingslayer.nemesis.own.fault import Injection
from kingslayer.nemesis.targets import TargetParams, pick_nodes, sizes

_RESOURCE_OF: Final[Mapping[Effect, Resource]] = {
    Effect.CUTS_LINKS: "links",
    Effect.REPLACES_NODE: "links",
    Effect.SKEWS_CLOCKS: "clocks",
    Effect.FAILS_DISK: "flushes",
    Effect.SLOWS_DISK: "flushes",
}
_NODES_MIN: Final = {"minority": 3, "all-but-leader": 2}


class OwnParams(TargetParams, frozen=True, kw_only=True):
    """Parameters of an own fault. They never include its steps.

    Attributes:
        shares: what other faults may disturb on its nodes at the same time.
    """

    shares: tuple[Literal["servers", "access"], ...] = ()


def family_of_own(fault: OwnFault, why_only_by_name: str = "") -> Family:
    """Return the family that injects an own fault."""
    effects = _effects(fault)
    of_effects = [_RESOURCE_OF[effect] for effect in effects if effect in _RESOURCE_OF]
    usual: tuple[Resource, ...] = ("servers", "access")
    reserved = [resource for resource in usual if resource not in fault.shares]
    return Family(
        name=fault.name,
        summary=f"is your own fault, from {fault.source}",
        params=OwnParams,
        choose=partial(_choose, fault),
        build=partial(_build, fault),
        effects=effects,
        resources=tuple(dict.fromkeys([*reserved, *of_effects])),
        waives=partial(_waived, fault),
        nodes_min=min(_NODES_MIN.get(target, 1) for target in fault.target),
        why_not_in_all=fault.why_only_by_name or why_only_by_name,
        is_own=True,
    )


def _effects(fault: OwnFault) -> tuple[Effect, ...]:
    """Return the effects that a fault declares, with those that follow from them."""
    effects = [*map(Effect, fault.effects)]
    # A kill by the harness is no exit of the server. A kill by the action is one, which only SIGNALS excuses.
    if Effect.KILLS in effects or Effect.RESTARTS in effects:
        effects += [Effect.RESTARTS, Effect.SIGNALS]
    if fault.while_stopped:
        effects.append(Effect.RESTARTS)
    return tuple(dict.fromkeys(effects))


def _choose(fault: OwnFault, random: Random, nodes: Sequence[str]) -> OwnParams:
    possible = [target for target in sizes(len(nodes)) if target in fault.target]
    return OwnParams(*pick_nodes(random, nodes, random.choice(possible)))


def _waived(fault: OwnFault, params: Mapping[str, Any]) -> Collection[str]:
    """Return what a fault leaves to others. Its restart would end their kill or pause."""
    return {*shared(params)} - {"servers"} if fault.while_stopped else shared(params)


def _build(fault: OwnFault, cluster: Cluster, params: OwnParams) -> Injection:
    needs_servers = "servers" not in (*fault.shares, *params.shares)
    return Injection(fault, cluster, params.nodes, needs_servers=needs_servers)
