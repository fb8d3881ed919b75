"""The nemesis: a client that injects and heals faults, and waits for the events that trigger them.

Within an episode, the nemesis resolves ranks to nodes.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Protocol, cast

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, Definite, InternalError
from kingslayer.api.injector import FaultCalls
from kingslayer.api.nodes import BasicNode, Role
from kingslayer.api.protocols import Cluster, Fault, NodeGroup
from kingslayer.history.effects import Effect
from kingslayer.history.op import AWAIT, HEAL, INJECT, Call
from kingslayer.history.roster import OPERATE, Roster
from kingslayer.nemesis.combining import Combining, Instruments, Neighbour
from kingslayer.nemesis.families import family
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.groups import GROUP, AtStores
from kingslayer.nemesis.measure import FaultLost, NothingToHit, log_sizes, states
from kingslayer.nemesis.schedule.follow import follow, workers_needed
from kingslayer.nemesis.schedule.moments import SUCCESSOR, UNSEEN, WRITE, Moment, MomentWatcher
from kingslayer.nemesis.schedule.overlap import conflict
from kingslayer.nemesis.supervisor import Supervisor
from kingslayer.nemesis.targets import aim, depends_on_order, placed, renamed
from kingslayer.options.config import Schedule, When

_END_LEASES: Final = frozenset((Effect.PAUSES, Effect.SKEWS_CLOCKS))
SECOND_MS: Final = 1000
LEADER_POLL_S: Final = 0.05
STILL_ACTIVE: Final = "is still active"
"""Part of the error of each injection that another fault has prevented."""
_MAY_END_SERVERS: Final = frozenset(
    (
        *(Effect.RESTARTS, Effect.REPLACES_NODE, Effect.DAMAGES_DATA, Effect.SIGNALS),
        *(Effect.FAILS_CALLS, Effect.FAILS_DISK, Effect.LIMITS_MEMORY),
    )
)
"""A server that ends under a fault with one of these effects is started by that fault's heal."""


@dataclass(slots=True)
class _Active:
    """The record of an active fault: its target nodes, start time and effects, and whether it was verified.

    Attributes:
        away: the nodes that it hits or cuts off, none of which can be a successor.
    """

    family: Family
    fault: Fault
    nodes: tuple[str, ...]
    since_s: float
    effects: Collection[Effect]
    verified: bool = False
    hits_store: bool = False
    away: Sequence[str] = ()
    has_successor: bool = False
    is_healing: bool = False


class Fallback(Protocol):
    """Decides how a scripted fault sequence continues if the leader is unknown, or a trigger event does not occur."""

    def leader(self, episode: int) -> str | None:
        """Return the node to treat as leader in this repetition of the fault sequence; None selects the first node."""

    def does_without(self, when: When) -> bool:
        """Return whether to inject a fault although its trigger event did not occur.

        The last follower then stands in for the node on which the event would have occurred.
        """


class Nemesis:
    """Injects and heals faults through the Client interface. Calls for different faults may run concurrently.

    Args:
        nodes: what the faults act on, unless they name a role.
        watcher: detects trigger events, such as elections. Without it, faults cannot wait for events.
        roles: the nodes of each role, in a run that has several.
        fills_defaults: whether `Family.defaults` apply.
        has_leases: whether the nodes elect their leader through a store. A leader may then exit when it loses its
            lease, and is started again.
        leader_wait_s: how long a fault that depends on the leader waits until one is known, before it is left out.
            With 0, another node stands in for an unknown leader.

    Attributes:
        longest_s: the time from injection to heal of the longest fault so far.
        supervisor: starts the servers that end by themselves, if the run has one.
        has_begun: whether a fault may have had an effect yet.
        log_sizes: each size of a log, named "node/log", that a fault has noted at its start or its heal.
    """

    def __init__(
        self,
        nodes: NodeGroup[BasicNode],
        watcher: MomentWatcher | None = None,
        roles: Mapping[Role, NodeGroup[BasicNode]] = {},
        fallback: Fallback | None = None,
        *,
        fills_defaults: bool = False,
        has_leases: bool = False,
        leader_wait_s: float = 0.0,
    ) -> None:
        self.supervisor: Supervisor | None = None
        self._has_leases = has_leases
        self._leader_wait_s = leader_wait_s
        self._fills_defaults = fills_defaults
        self._survivors: set[str] = set()
        self._fallback = fallback
        self.longest_s = 0.0
        self.has_begun = False
        self._nodes = nodes
        self._roles = roles
        self.log_sizes: list[tuple[str, int]] = []
        self._over: set[int] = set()
        self._watcher = watcher
        self._active: dict[int, _Active] = {}
        self._moments: dict[int, Moment] = {}
        self._decided: dict[int, dict[str, Any]] = {}
        self._ranks: dict[int, dict[str, str]] = {}
        self._leaderless_episodes: set[int] = set()
        self._ranking = asyncio.Lock()
        self._instruments = Instruments()

    async def open(self) -> None:
        """Do nothing: there is no connection."""

    async def invoke(self, call: Call) -> dict[str, Any]:
        """Inject or heal a fault and verify the result, or wait for the event that triggers a fault.

        Args:
            call: its key is the fault's number.
                - "await" waits for a trigger event; the value is {"kind", "within_s", **When}.
                - "inject" injects a fault; the value is {"kind", **params}, and "effects" for the history.
                - "heal" heals the fault. It does nothing if the fault is not active.

        Returns:
            The call's value, with the nodes that were hit, the evidence, and the effects that the fault had.

        Raises:
            Definite: there is no fault: the trigger event did not occur in time, another active fault uses the same
                resource, the fault found no target, or it needs a leader and none is known.
            FaultError: the fault did not take effect. It counts as active until it is healed.
            UsageError: the parameters are wrong.
        """
        self.has_begun = True
        is_over = call.f == HEAL
        try:
            if call.f == INJECT:
                return await self._inject(call.key, dict(call.value))
            if call.f == HEAL:
                return dict(call.value or {}) | await self._heal(call.key)
            if call.f == AWAIT:
                return await self._await(call.key, dict(call.value))
        except Definite:
            is_over = True
            raise
        finally:
            if is_over:
                self._over.add(call.key)
        raise InternalError(f"the nemesis does not support the operation {call.f!r}")

    async def close(self) -> None:
        """Do nothing. The runner calls `heal_all` instead, so that it can report failed heals."""

    def calls(self, schedule: Schedule) -> FaultCalls:
        """Return the calls that follow a schedule by the clock."""
        return FaultCalls(follow(schedule, self.is_settled), workers_needed(schedule))

    def active(self) -> list[Call]:
        """Return the calls that heal the active faults, the latest fault first."""
        return [Call(HEAL, number, {"kind": self._active[number].family.name}) for number in reversed(self._active)]

    def fault(self, number: int) -> Fault | None:
        """Return an active fault, also during its injection; None if no active fault has this number."""
        return self._active[number].fault if number in self._active else None

    def has_failed_heal(self) -> bool:
        """Return whether a fault is still active after its heal. Only the end of the run tries that heal again."""
        return not self._over.isdisjoint(self._active)

    def verified(self) -> list[str]:
        """Return the kinds of the active faults that are confirmed to have taken effect.

        A multi-step fault, such as a rolling restart, counts as soon as it has begun.
        """
        return [active.family.name for active in self._active.values() if active.verified or active.family.has_steps]

    def next_s(self, schedule: Schedule) -> float:
        """Return the planned start of the earliest fault that is not over; infinity after the last heal."""
        return next((step.start_s for step in schedule.steps if step.fault not in self._over), math.inf)

    def followed(self, schedule: Schedule) -> Schedule:
        """Return the schedule with the parameters that were chosen at injection, so that a replay uses them too."""
        steps = (replace(step, params=step.params | self._decided.get(step.fault, {})) for step in schedule.steps)
        return replace(schedule, steps=tuple(steps))

    def is_settled(self) -> bool:
        """Return whether the cluster has recovered from the faults so far; always True if nodes report no status."""
        return self._watcher is None or self._watcher.is_settled()

    async def heal_all(self) -> list[Exception]:
        """Heal every active fault, the latest first, and return the errors."""
        errors: list[Exception] = []
        for number in reversed(list(self._active)):
            try:
                await self._heal(number)
            except Exception as error:
                errors.append(error)
        return errors

    async def _await(self, number: int, value: dict[str, Any]) -> dict[str, Any]:
        """Wait for a fault's trigger event and its delay, and remember the event's node for the injection.

        An active fault may also wait for a client's write. That wait never fails; its result says whether one came.
        """
        if self._watcher is None:
            raise InternalError(
                "a fault waits for a cluster event, but the nemesis was created without an event watcher"
            )

        within_s = value["within_s"]
        if "after_s" in value:
            await asyncio.sleep(value["after_s"])
        if value["moment"] == WRITE:
            writes: dict[str, Any] = msgspec.to_builtins(await self._watcher.write_within(within_s))
            return value | writes
        if value["moment"] == SUCCESSOR:
            active = self._active[number]
            awaited = await self._watcher.write_within(within_s, active.away)
            active.has_successor = awaited.served
            return value | dict(msgspec.to_builtins(awaited))

        ranks = await self._ranks_in(value.get("episode", 0))
        when = When(**{name: item for name, item in value.items() if name in When.__struct_fields__})
        try:
            async with asyncio.timeout(within_s):
                moment = await self._watcher.wait(when)
        except TimeoutError:
            # Within an episode, the fault may go ahead without its event.
            if ranks and self._fallback and self._fallback.does_without(when):
                last_follower = list(ranks.values())[-1]
                self._moments[number] = Moment(last_follower, {UNSEEN: when.moment}, math.nan)
                return value | {UNSEEN: when.moment}
            raise Definite(
                f"the moment did not come within {within_s:g} s: {when.moment} {when.pattern}".rstrip()
            ) from None

        self._moments[number] = moment
        # The delay counts from when the event was seen.
        waited_s = asyncio.get_running_loop().time() - moment.seen_s
        await asyncio.sleep(when.delay_ms / SECOND_MS - waited_s)
        return value | {"node": moment.node, "said": moment.said}

    async def _inject(self, number: int, value: dict[str, Any]) -> dict[str, Any]:
        """Resolve a fault's targets, inject it and verify it. Return what the history records about it."""
        if number in self._active:
            raise InternalError(f"fault {number} cannot be injected, because it is already active")
        fault_family = family(value["kind"])
        params = {name: item for name, item in value.items() if name not in ("kind", "effects", "episode")}
        defaults = self._defaults(fault_family, params)
        params |= defaults
        await self._restart_late_deaths()

        # A schedule may name a node by its rank, as the node of the trigger event, or as the leader.
        episode = value.get("episode", 0)
        params = renamed(params, await self._ranks_in(episode))
        has_unknown_ranks = episode in self._leaderless_episodes and GROUP not in params
        if has_unknown_ranks and depends_on_order(params, [*self._nodes.nodes]):
            raise self._no_leader()
        params = self._with_spares(fault_family, params)
        trigger: dict[str, Any] = {}
        if moment := self._moments.get(number):
            params = placed(params, moment.node)
            trigger = {"moment": {"node": moment.node} | moment.said}

        group = self._roles[fault_family.role] if fault_family.role else self._nodes
        targets = {} if GROUP in params else await self._aim(params, group)  # a store finds its own leader
        if targets:
            params["nodes"] = targets["nodes"]
        params = self._sparing_reserved(fault_family.given(params), params)
        if self.supervisor and fault_family.disturbs_servers and GROUP not in params:
            params = await self._sparing_dead(self.supervisor, params)

        nodes = tuple(params.get("nodes", ()))
        fault = fault_family.make(group, params)
        # Its parameters may let a fault share resources that its family usually reserves.
        fault_family = fault_family.given(params)
        self._require_no_conflict(fault_family, nodes)

        # The fault is active from now on, so that an injection that fails half-way is healed too.
        active = _Active(fault_family, fault, nodes, asyncio.get_running_loop().time(), fault_family.effects)
        self._active[number] = active
        if isinstance(fault, Combining):
            fault.neighbours = partial(self._neighbours, number)
        if isinstance(fault, AtStores):
            fault.beside = lambda: [other.fault for other in self._neighbours(number)]

        for other in self._neighbours(number):
            if fault_family.disturbs_servers and isinstance(other.fault, Combining):
                await other.fault.make_room(nodes or group.nodes)

        lease_loss = await self._lease_loss(fault_family, nodes)
        async with self._instruments.of(fault_family, nodes):
            try:
                details = await fault.inject()
            except Definite:
                # A fault that waits for a failpoint or a worker fails if it hits nothing, and then needs no heal.
                if fault_family.waits or fault_family.role is Role.WORKER or fault_family.name == OPERATE:
                    del self._active[number]
                raise
            except NothingToHit as error:
                if self.supervisor is None:
                    raise
                del self._active[number]  # its target has ended just now, and the checkers judge that
                raise Definite(error.message) from None
            # Keep what the fault has chosen at run time, such as a failpoint, for `followed`.
            decided = {name: details[name] for name in fault_family.decides if name in details}
            self._decided[number] = defaults | decided
            self.log_sizes += details.get("logs", {}).items()
            evidence = await fault.verify()

        active.verified = True
        active.effects = details.get("effects", fault_family.effects)
        active.hits_store = "services" in details
        active.away = nodes or _isolated(params, details)
        if lease_loss and not _END_LEASES.isdisjoint(active.effects):
            active.effects = [*active.effects, Effect.LOSES_LEASE]
            details = lease_loss | details
        notes = [part["note"] for part in (targets, details) if "note" in part]
        if notes:
            details["note"] = "; ".join(notes)
        # Targets and notes speak of leaders and majorities, which workers do not have.
        if "target" in params and group is self._roles.get(Role.WORKER):
            details |= {"target": "", "note": ""}
        measured = {"evidence": evidence, "effects": [*map(str, active.effects)]}
        return {"kind": fault_family.name} | params | trigger | details | measured

    async def _aim(self, params: Mapping[str, Any], group: NodeGroup[BasicNode]) -> dict[str, Any]:
        """Return the result of `aim`. Raise Definite if the fault has waited for a leader in vain."""
        if group is not self._nodes or not self._waits_for_leader:
            return await aim(params, group.leader)

        async def require_leader() -> str:
            leader = await self._find_leader()
            if leader is None:
                raise self._no_leader()
            return leader

        if params.get("shape") == "isolate-leader":  # such a fault looks the leader up by itself
            await require_leader()
        return await aim(params, require_leader)

    @property
    def _waits_for_leader(self) -> bool:
        """Whether an unknown leader is worth a wait. Replicas may report a status, and never have a leader."""
        has_leaders = self._has_leases or (self._watcher is not None and self._watcher.has_seen_leader)
        return has_leaders and self._leader_wait_s > 0

    async def _find_leader(self) -> str | None:
        """Return the leader. If none is known, an election may be under way, or the leader's answer was slow."""
        clock = asyncio.get_running_loop().time
        end_s = clock() + self._leader_wait_s
        leader = await self._nodes.leader()
        while leader is None and self._waits_for_leader and clock() < end_s:
            await asyncio.sleep(LEADER_POLL_S)
            leader = await self._nodes.leader()
        return leader

    def _no_leader(self) -> Definite:
        return Definite(f"the fault depends on the leader, and no node led within {self._leader_wait_s:g} s")

    def _with_spares(self, fault_family: Family, params: dict[str, Any]) -> dict[str, Any]:
        """Return a partition's parameters with a place for each spare that has joined. A plan knows none of them."""
        if fault_family.name != "partition" or GROUP in params or not hasattr(self._nodes, "spares"):
            return params
        cluster = cast("Cluster", self._nodes)
        joined = [name for name in cluster.roster.serving if name in cluster.spares and name not in params["order"]]
        return params | {"order": [*params["order"], *joined]} if joined else params

    def _defaults(self, fault_family: Family, params: Mapping[str, Any]) -> dict[str, Any]:
        """Return the parameters that a new run adds to a fault, and stores for its replay."""
        if not self._fills_defaults:
            return {}
        defaults = dict(fault_family.defaults(params))
        if fault_family.name == "partition" and GROUP in params:
            defaults["zones"] = True
        return {name: item for name, item in defaults.items() if name not in params}

    async def _lease_loss(self, fault_family: Family, nodes: Sequence[str]) -> dict[str, Any]:
        """Return the leaders whom a fault may cost their lease, with the sizes of their logs; nothing if none."""
        may_end_lease = not _END_LEASES.isdisjoint(fault_family.effects)
        if not (self._has_leases and may_end_lease) or Effect.LOSES_SERVICE in fault_family.effects:
            return {}

        cluster = cast("Cluster", self._nodes)
        leader = await cluster.leader()
        claiming = self._watcher.leaders() if self._watcher else []
        holders = [name for name in nodes if leader in (None, name) or name in claiming]
        if not holders:
            return {}
        sizes = await log_sizes(cluster, holders)
        self.log_sizes += sizes["logs"].items()
        return {"without_store": holders} | sizes

    def is_in_charge_of(self, name: str) -> bool:
        """Return whether an active fault decides when a node's server runs, so that its supervisor must not."""
        for active in self._active.values():
            # A heal starts servers itself. One that was started beside it might meet the fault, and have no excuse.
            if active.is_healing:
                return True
            # A replica that exits without its database would only exit again.
            waits_for_heal = Effect.LOSES_SERVICE in active.effects and not self._has_leases
            is_hit = (active.family.cluster_wide and active.family.name != OPERATE) or name in active.nodes
            may_end_it = is_hit and not active.hits_store and not _MAY_END_SERVERS.isdisjoint(active.effects)
            if waits_for_heal or may_end_it:
                return True
        return False

    async def _restart_late_deaths(self) -> None:
        """Without a supervisor, start the servers that outlived a fault's heal and died later."""
        if self.supervisor or not self._survivors:
            return
        for name, state in (await states(self._nodes.nodes, sorted(self._survivors))).items():
            if state == "dead" and name in self._survivors and not self.is_in_charge_of(name):
                self._survivors.remove(name)
                await self._nodes.restart(name)

    async def _sparing_dead(self, supervisor: Supervisor, params: dict[str, Any]) -> dict[str, Any]:
        """Start a fault's dead targets. Leave out those that are in a crash loop, so that it still hits the others."""
        targets = [name for name in params.get("nodes", ()) if name in self._nodes.nodes]
        dead = await supervisor.revive(targets or self._nodes.nodes)
        alive = [name for name in targets if name not in dead]
        return params | {"nodes": alive} if dead and alive else params

    def _sparing_reserved(self, fault_family: Family, params: dict[str, Any]) -> dict[str, Any]:
        """Return a fault's parameters without the targets that another fault has reserved.

        The heal of a kill would start a removed member on its empty disk, where it may found a second cluster.

        Raises:
            Definite: the fault cannot spare these nodes.
        """
        for number, other in self._active.items():
            reserved = other.fault.reserved if isinstance(other.fault, Combining) else ()
            if not (reserved and fault_family.disturbs_servers):
                continue
            free = [name for name in params.get("nodes", ()) if name not in reserved]
            if fault_family.cluster_wide or not free:
                raise Definite(f"fault {number} ({other.family.name}) {STILL_ACTIVE} on {', '.join(reserved)}")
            params = params | {"nodes": free}
        return params

    def _require_no_conflict(self, fault_family: Family, nodes: tuple[str, ...]) -> None:
        """Raise Definite if an active fault uses the same resource. A plan cannot foresee, for example, who leads."""
        for number, other in self._active.items():
            if resource := conflict(fault_family, nodes, other.family, other.nodes):
                raise Definite(f"fault {number} ({other.family.name}) {STILL_ACTIVE}, and also affects {resource}")

    def _neighbours(self, number: int) -> list[Neighbour]:
        """Return the other active faults, which this fault must allow for when it changes or measures a node."""
        return [
            Neighbour(active.family, active.fault, active.nodes)
            for key, active in self._active.items()
            if key != number
        ]

    async def _ranks_in(self, episode: int) -> dict[str, str]:
        """Map the schedule's node names to real nodes, so that "n1" is the leader when this fault sequence starts.

        Episode 0 stands for faults outside any episode. Their node names are real ones.
        """
        if not episode:
            return {}
        async with self._ranking:  # concurrent faults of one episode must agree on the leader
            if episode not in self._ranks:
                leader = await self._find_leader()
                names = list(self._nodes.nodes)
                if leader is None and self._waits_for_leader:
                    self._leaderless_episodes.add(episode)
                elif leader is None and self._fallback:
                    leader = self._fallback.leader(episode)
                roster: Roster | None = getattr(self._nodes, "roster", None)
                serving = roster.serving if roster else names
                leader_first = sorted(names, key=lambda name: (name != leader, name not in serving))
                self._ranks[episode] = dict(zip(names, leader_first, strict=True))
        return self._ranks[episode]

    async def _heal(self, number: int) -> dict[str, Any]:
        """Heal a fault if it is active, with one retry, and return the evidence and the effects that it had.

        FaultLost says that the fault had ended too early. A retry would succeed, and hide that.
        """
        if number not in self._active:
            return {"evidence": {}}
        active = self._active[number]
        active.is_healing = True
        async with self._instruments.of(active.family, active.nodes):
            try:
                evidence = await active.fault.heal()
            except ClusterError as error:  # on a busy machine, a step of the heal may have timed out
                if isinstance(error, FaultLost) or Effect.REPLACES_NODE in active.effects:
                    raise  # a membership change has already retried by itself
                evidence = await active.fault.heal() | {"first_attempt": error.message}

        del self._active[number]
        if active.has_successor:
            evidence["has_successor"] = True
        self._survivors.update(evidence.get("survivors", ()))
        self.log_sizes += evidence.get("logs", {}).items()
        self.longest_s = max(self.longest_s, asyncio.get_running_loop().time() - active.since_s)
        restarts = [Effect.RESTARTS] if evidence.get("restarted") else []  # a server may have died under any fault
        return {"evidence": evidence, "effects": [*map(str, dict.fromkeys((*active.effects, *restarts)))]}


def _isolated(params: Mapping[str, Any], details: Mapping[str, Any]) -> list[str]:
    """Return the nodes on a partition's first side, or on that of the leader that it isolates."""
    order = params.get("order", ())
    if not order or GROUP in params:
        return []
    unheard = details.get("unheard", {}).get(details.get("leader", order[0]), ())
    return [name for name in order if name not in unheard]
