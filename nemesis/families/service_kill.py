"""`service-kill` is a name for `kill` at the stores. Without `group`, it hits each store that survives a kill."""

from __future__ import annotations

import msgspec

from kingslayer.api.capabilities import HasServices
from kingslayer.api.protocols import Cluster
from kingslayer.api.stores import stores_of
from kingslayer.history.effects import Effect
from kingslayer.nemesis.families.kill import FAMILY as KILL
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.groups import OnStores, store_named
from kingslayer.nemesis.targets import Params, Target


class ServiceKillParams(Params, frozen=True, omit_defaults=True):
    """[Shared services](#services) crash and restart."""

    group: str = ""
    """The service. By default, each one that has `survives = ["kill"]`."""
    target: Target = "all"
    """Which of its members are killed."""
    members: tuple[str, ...] = ()
    """The members to kill, by name."""

    def __post_init__(self) -> None:
        if self.members and not self.group:
            raise ValueError("`members` needs the `group` to which they belong")


def build(cluster: Cluster, params: ServiceKillParams) -> OnStores:
    """Return the kill."""
    if params.group:
        stores = [store_named(cluster.system, params.group)]
    else:
        stores = [store for store in stores_of(cluster.system).values() if KILL.name in store.survives]
    return OnStores(cluster, stores, KILL.name, KILL.make, msgspec.to_builtins(params))


FAMILY = Family(
    name="service-kill",
    summary="kills the shared services that promise to survive that, and restarts them",
    params=ServiceKillParams,
    choose=lambda random, nodes: ServiceKillParams(),
    build=build,
    effects=(Effect.RESTARTS, Effect.LOSES_SERVICE),
    resources=("servers",),
    cluster_wide=True,
    needs=HasServices,
    service_survives=KILL.name,
)
