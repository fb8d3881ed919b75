"""Aims the ordinary faults at a store, with the parameter `group`. Without it, a fault hits the nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

from kingslayer.api.errors import FaultError, UsageError
from kingslayer.api.protocols import Cluster, Fault
from kingslayer.api.relays import ClientLink
from kingslayer.api.stores import HasStores, Store, stores_of
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.nemesis.measure import LOGS, log_sizes
from kingslayer.nemesis.services import revive
from kingslayer.nemesis.targets import LEADER, aim, sizes

GROUP: Final = "group"
MEMBERS: Final = "members"
READY_S: Final = 60.0
READY_POLL_S: Final = 0.1


def store_named(system: object, name: object) -> Store:
    """Return the store that a fault's `group` names. Raise UsageError if there is none."""
    stores = stores_of(system)
    if str(name) not in stores:
        hint = f"choose from {', '.join(stores)}" if stores else "add a table such as [services.db], or remove `group`"
        raise UsageError(f"a fault aims at the group {name!r}, which is not a shared service", hint)
    return stores[str(name)]


def check_machines(system: object, params: Mapping[str, Any], nodes: Sequence[str]) -> None:
    """Raise UsageError if a fault names a store, a member of one, or the end of a link that the system lacks."""
    stores = [store_named(system, params[GROUP])] if GROUP in params else stores_of(system).values()
    members = [member for store in stores for member in store.members]
    named = [*params.get("beside", ()), *(params.get(MEMBERS, ()) if GROUP in params else ())]
    if unknown := [name for name in named if name not in members]:
        hint = f"choose from {', '.join(members)}" if members else "add a table such as [services.db]"
        raise UsageError(f"a fault names {unknown[0]!r}, which is not a member of its store", hint)
    if GROUP in params:
        with_targets(params, members)

    machines = [machine for store in stores for machine in store.machines]
    links = params.get("links")
    ends = [name for link in links for name in link] if isinstance(links, list | tuple) else []
    if strangers := [name for name in ends if name not in (*machines, *nodes)]:
        raise UsageError(
            f"a link ends at {strangers[0]!r}, which is no machine", f"choose from {', '.join((*nodes, *machines))}"
        )


def with_targets(params: Mapping[str, Any], members: Sequence[str]) -> dict[str, Any]:
    """Return a fault's parameters as its family takes them: with members of the group as its `nodes`.

    Raises:
        UsageError: the target is wrong.
    """
    if "nodes" in params:
        raise UsageError("a fault with `group` has no `nodes`", 'give a `target`, or members = ["db1"]')
    own = {name: value for name, value in params.items() if name not in (GROUP, MEMBERS)}
    if MEMBERS in params:
        return {"target": "one"} | own | {"nodes": params[MEMBERS]}

    target = own.setdefault("target", "all")
    counts = sizes(len(members))
    if not isinstance(target, str) or target not in counts:
        raise UsageError(f"{target!r} is not a valid target in this group", f"choose one of {', '.join(counts)}")
    if target == LEADER:
        return own | {"nodes": [LEADER], "otherwise": members[0]}
    if target == "all-but-leader":
        return own | {"nodes": [*members], "otherwise": members[0]}
    return own | {"nodes": [*members[: counts[own["target"]]]]}


class StoreGroup:
    """The members of a running store, as a NodeGroup. Each fault has its own object."""

    def __init__(self, cluster: Cluster, store: Store) -> None:
        self.store = store
        self.nodes = {name: cluster.services[name] for name in store.members}
        self.relays: Mapping[str, ClientLink] = {}
        self._cluster = cluster
        self._operator = cluster.system if isinstance(cluster.system, HasStores) else None
        self.has_failed_over = False
        self.is_healed = False

    async def leader(self) -> str | None:
        """Return the member that leads. A single server leads its store."""
        if self._operator is None or len(self.nodes) == 1:
            return self.store.members[0]
        return await self._operator.store_leader(self.store.name)

    async def restart(self, name: str) -> None:
        """Start a dead member again, with its data."""
        await self._cluster.restart(name)

    async def facts(self, action: str, hit: Collection[str]) -> dict[str, Any]:
        """Return what the history records about the store, just before a fault hits these members."""
        store = self.store
        return {
            "system": store.system,
            "version": store.version,
            "hits_leader": len(self.nodes) > 1 and await self.leader() in hit,
            "is_tolerated": action in store.tolerates and len(hit) == 1,
        }

    async def fail_over(self, lost: Collection[str]) -> dict[str, Any]:
        """Let the store's operator react to the loss of these members, and return the evidence."""
        evidence = await self._operator.fail_over(self.store.name, lost) if self._operator else {}
        self.has_failed_over = bool(evidence)
        return evidence

    async def recover(self, beside: Sequence[Fault], killed: Collection[str] = ()) -> None:
        """End one fault's trouble for the store. If other faults still hit it, the last heal does the rest.

        Args:
            killed: the members that this fault has killed.
        """
        self.is_healed = True
        groups = (group for other in beside if isinstance(other, AtStores) for group in other.groups)
        others = [group for group in groups if group.store.name == self.store.name and not group.is_healed]
        if not others:
            await self._recover_all()
        elif not any(group.has_failed_over for group in (self, *others)):
            for name in self.nodes.keys() & killed:
                await self.restart(name)

    async def _recover_all(self) -> None:
        """Start the dead members, and wait until all serve, so that their recovery is not blamed on the nodes."""
        silent_session_s = info_of(self._cluster.system).silent_session_s
        if self._operator:
            await self._operator.rejoin(self.store.name, keeps_silent=silent_session_s is not None)
        for name, member in self.nodes.items():
            if await member.state() == "dead":
                await self.restart(name)

        loop = asyncio.get_running_loop()
        end_s = loop.time() + READY_S
        for name, member in self.nodes.items():
            while why := await self._cluster.why_silent(name):
                if loop.time() >= end_s or await member.state() == "dead":
                    raise FaultError(f"the service {name} did not recover from the fault: {why}", LOGS)
                await asyncio.sleep(READY_POLL_S)
        if self.has_failed_over and silent_session_s:
            await asyncio.sleep(silent_session_s)


class AtStores:
    """The base class of a fault that may hit members of stores. `groups` has these stores."""

    groups: Sequence[StoreGroup] = ()
    beside: Callable[[], Sequence[Fault]] = staticmethod(tuple)
    """Returns the other active faults. The nemesis sets it."""


_FELT_BY_NODES: Final = {
    "kill": (Effect.RESTARTS, Effect.LOSES_SERVICE),
    "pause": (Effect.LOSES_SERVICE,),
    "clock": (Effect.SKEWS_CLOCKS, Effect.LOSES_SERVICE),  # a lease in the store may end early
}
ACTIONS: Final = tuple(_FELT_BY_NODES)
"""The families that `OnStores` can aim. A partition involves all machines, so it reads `group` itself."""


class OnStores(AtStores):
    """An ordinary fault on members of some stores. To the nodes, it is the loss of a service.

    Args:
        make: builds the ordinary fault for a group of machines.
    """

    def __init__(
        self,
        cluster: Cluster,
        stores: Sequence[Store],
        action: str,
        make: Callable[[StoreGroup, Mapping[str, Any]], Fault],
        params: Mapping[str, Any],
    ) -> None:
        self._cluster = cluster
        self.groups = [StoreGroup(cluster, store) for store in stores]
        self._action = action
        self._make = make
        self._params = params
        self._faults: dict[StoreGroup, Fault] = {}
        self._hit: list[str] = []

    async def inject(self) -> dict[str, Any]:
        """Hit the members. The nodes' log sizes let checkers excuse a panic for the lost service."""
        details = await log_sizes(self._cluster, self._cluster.nodes)
        for group in self.groups:
            params = with_targets(self._params, group.store.members)
            params |= await aim(params, group.leader)
            if "note" in params:
                details["note"] = params.pop("note")
            if len(self.groups) == 1:
                details["store"] = await group.facts(self._action, params["nodes"])

            self._hit += params["nodes"]
            self._faults[group] = self._make(group, params)
            await self._faults[group].inject()
        return details | {"services": self._hit, "effects": _FELT_BY_NODES[self._action]}

    async def verify(self) -> dict[str, Any]:
        """Measure the fault. A store with an operator then fails over."""
        evidence: dict[str, Any] = {}
        for group, fault in self._faults.items():
            for name, value in (await fault.verify()).items():
                evidence[name] = evidence.get(name, {}) | value if isinstance(value, dict) else value
            if self._action != "clock":
                evidence |= await group.fail_over([name for name in self._hit if name in group.nodes])
        return evidence

    async def heal(self) -> dict[str, Any]:
        """End the fault, wait for the stores, and start the nodes that have exited meanwhile."""
        for group, fault in self._faults.items():
            if self._action != "kill":  # a former primary must not start before it has become a standby
                await fault.heal()
            await group.recover(self.beside(), self._hit if self._action == "kill" else ())
        return {"serving": self._hit} | await revive(self._cluster, self._cluster.nodes)
