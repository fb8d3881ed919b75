"""Defines Family, which describes one kind of fault: its name, its parameters, and its requirements."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Final, Literal, NamedTuple, cast

import msgspec

from kingslayer.api.capabilities import HasServices, services_of
from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import BasicNode, Role, missing_parts
from kingslayer.api.protocols import CLIENT_PROCESSES, Backend, Cluster, Fault, HasUpgrades, NodeGroup, System
from kingslayer.api.relays import RELAYS
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import groups, sentences
from kingslayer.nemesis.targets import Params, TargetParams

Resource = Literal[
    "links", "packets", "access", "connections", "servers", "flushes", "clocks", "clients", "roster", "names"
]
"""A resource that a fault uses exclusively while it is active."""
HEALTH: Final[tuple[Resource, ...]] = ("servers", "flushes", "links", "packets", "access", "names")
"""What a fault reserves if the cluster must be able to work during it, as for a change of members."""
_ANY_MEMBERS: Final = ("1", "2", "3")
_SHARED_WITH: Final = {"links": ("packets", "names"), "servers": ("flushes",)}


def log_uniform(random: Random, low: float, high: float, digits: int) -> float:
    """Draw a log-uniform number between `low` and `high`, rounded to `digits` significant digits."""
    return float(f"{math.exp(random.uniform(math.log(low), math.log(high))):.{digits}g}")


def shared(params: Mapping[str, Any]) -> Collection[str]:
    """Return the resources that a fault leaves to other faults by its parameter `shares`.

    A fault that tolerates cut links also tolerates slow ones ("packets") and wrong names, and one that tolerates dead
    servers also tolerates slow disks ("flushes").
    """
    resources = params.get("shares") or ()
    implied = (other for resource, others in _SHARED_WITH.items() if resource in resources for other in others)
    return {*resources, *implied}


def why_no_names(system: System) -> str:
    """Return why a built-in system cannot have faults of names and addresses; "" if it can, or is a user's."""
    why: str = getattr(system, "why_no_names", "")
    return why


class Wording(NamedTuple):
    """How reports describe a family's faults. The default lists the parameters; see sentences.py for helpers.

    Attributes:
        fault: returns what a fault did to which nodes. The name of the family stands before it.
        evidence: returns what was measured.
    """

    fault: Callable[[FaultWindow], str] = sentences.listing
    evidence: Callable[[Any], str] = sentences.measured


@dataclass(frozen=True, slots=True, kw_only=True)
class Family:
    """One kind of fault, such as partition. Each file in families/ defines one as `FAMILY`.

    Attributes:
        name: the name in --nemesis, and the `kind` of a step in a schedule.
        summary: one line for `kingslayer nemeses`.
        params: the type of a step's `params`. Unknown fields are refused.
        choose: returns random parameters. It takes every choice from its random source and has no side effects.
        build: returns the fault on running nodes. It gets a Cluster if the family has `needs` or `uses`, and else any
            protocols.NodeGroup.
        effects: every Effect that its faults can have. A single fault may report fewer; see protocols.Fault.
        resources: what a fault uses exclusively. Faults that share one are never active at once.
        waives: returns the resources that a fault with these parameters does not need.
        cluster_wide: whether a fault reserves its resources on all nodes, rather than only on its targets.
        nodes_min: the smallest cluster for this fault.
        needs: the capability that the system must have. None if every system will do.
        tables: the TOML tables that give a described system this capability.
        service_survives: a fault, such as "kill", that at least one shared service must list in `survives`.
        why_not_in_all: why `--nemesis all` leaves this family out. Empty if it does not.
        uses: the parts of nodes that it acts on (see parts.Parts), CLIENT_PROCESSES, or RELAYS.
        may_use: optional fault-injection features of nodes, which it uses if the backend has them.
        interval_s: an upper limit on the default of --interval. It applies only if all of a run's families set one.
        spans_ms: the (minimum, maximum) of each duration parameter. Scenarios clamp scaled durations to this range.
        decides: parameters that a fault may decide when it is injected. The stored schedule gets their values.
        only_on_request: parameters that are not drawn for a test that names its nodes.
        defaults: returns the parameters that a run fills in for a fault with these ones, and stores. A replay fills in
            none, so a stored schedule keeps its meaning.
        check_servers: raises UsageError if the booted servers cannot have faults with these parameters.
        role: restricts the targets to workers or to servers; see roles.py. None for ordinary cluster faults.
        wording: how reports describe its faults.
        is_own: a user has defined it; see own/. `build` then gets a Cluster.
    """

    name: str
    summary: str
    params: type[Params]
    choose: Callable[[Random, Sequence[str]], Params]
    build: Callable[[Any, Any], Fault]
    effects: tuple[Effect, ...]
    resources: tuple[Resource, ...]
    waives: Callable[[Mapping[str, Any]], Collection[str]] = shared
    cluster_wide: bool = False
    nodes_min: int = 1
    needs: type | None = None
    tables: str = field(default="", kw_only=True)
    service_survives: str = ""
    why_not_in_all: str = ""
    uses: tuple[str, ...] = ()
    may_use: tuple[str, ...] = ()
    interval_s: float = math.inf
    spans_ms: Mapping[str, tuple[float, float]] = field(default_factory=dict, kw_only=True)
    decides: tuple[str, ...] = ()
    only_on_request: tuple[str, ...] = ()
    defaults: Callable[[Mapping[str, Any]], Mapping[str, Any]] = lambda params: {}
    check_servers: Callable[[Cluster, Sequence[Any]], Awaitable[None]] | None = None
    role: Role | None = None
    wording: Wording = field(default_factory=Wording)
    is_own: bool = False

    @property
    def fits_any_node(self) -> bool:
        """Whether this family targets individual nodes, and needs no special support from the system or the backend."""
        needs_cluster = self.needs or self.uses or self.may_use or self.is_own
        return issubclass(self.params, TargetParams) and not needs_cluster

    @property
    def disturbs_servers(self) -> bool:
        """Whether this family acts on servers or their disks. Its heal may then start a server that is dead."""
        return "servers" in self.resources or "flushes" in self.resources

    @property
    def needs_client_processes(self) -> bool:
        """Whether this family acts on clients, which must therefore run in separate processes."""
        return CLIENT_PROCESSES in self.uses

    @property
    def needs_relays(self) -> bool:
        """Whether this family acts on client connections, which must therefore pass through TCP relays."""
        return RELAYS in self.uses

    @property
    def changes_names(self) -> bool:
        """Whether only a system with `addresses_change` gets this family without asking for it."""
        return "resolver" in self.uses

    @property
    def waits(self) -> bool:
        """Whether this family's faults wait for a trigger, such as a failpoint, with `within_s` as the timeout."""
        return "within_s" in self.params.__struct_fields__

    @property
    def has_steps(self) -> bool:
        """Whether the injection may disturb the cluster for seconds before it is verified, as a rolling restart does.

        No field says so. It is inferred: the family reserves all nodes, restarts servers, and works on any system.
        """
        return self.cluster_wide and Effect.RESTARTS in self.effects and not self.needs

    @property
    def needs_next_version(self) -> bool:
        """Whether the system's next version must be installed before the machines start."""
        return self.needs is HasUpgrades

    def given(self, params: Mapping[str, Any]) -> Family:
        """Return a copy of this family that reserves only what a fault with these parameters needs.

        For example, `shares = ["links"]` lets a membership change overlap with a partition.
        """
        waived = self.waives(params)
        needed = tuple(resource for resource in self.resources if resource not in waived)
        return replace(self, resources=needed) if waived else self

    def concerns(self, system: System) -> bool:
        """Return False if this family acts on shared services, and the system has none."""
        return self.needs is not HasServices or bool(services_of(system))

    def why_impossible(self, backend: Backend, system: System) -> str:
        """Return why this fault family is unsupported on the given backend and system, or "" if it is supported."""
        if self.role:
            return "it applies only to tests of a library or a job queue"
        if not self.concerns(system):
            return "it needs a shared service, such as a database: see `kingslayer docs describe`"

        fault = self.service_survives
        if fault and not any(fault in survived for survived in services_of(system).values()):
            return f'no service promises to survive that; if one does, add survives = ["{fault}"] to its table'

        for part in self.uses:
            if part in backend.lacks:
                return backend.lacks[part]
        if self.changes_names and (why := why_no_names(system)):
            return why
        if self.needs and not isinstance(system, self.needs):
            if info_of(system).is_described and self.tables:
                return f"the description needs {self.tables}"
            return f"{system.name} does not support it"

        if self.needs_next_version and isinstance(system, HasUpgrades) and not system.next_version:
            return f"{system.version} has no known next version: start with an older one, or name one with --upgrade-to"
        return ""

    def plan(self, random: Random, nodes: Sequence[str]) -> dict[str, Any]:
        """Draw random parameters for one fault of this family, as a plain dict for the schedule.

        Raises:
            UsageError: the cluster has too few nodes.
        """
        self.check_count(len(nodes))
        # The round trip gives a new plan the same types as one that is read from schedule.json.
        return msgspec.json.decode(msgspec.json.encode(self.choose(random, nodes)), type=dict[str, Any])

    def plan_untargeted(self, random: Random, nodes: Sequence[str]) -> dict[str, Any]:
        """Draw a fault's random parameters, except its targets. If it has no other parameters, `random` is not used."""
        other_fields = set(self.params.__struct_fields__).difference(TargetParams.__struct_fields__)
        if not other_fields:
            return {}
        return {name: value for name, value in self.plan(random, nodes).items() if name in other_fields}

    def check(self, params: Mapping[str, Any], nodes: Collection[str]) -> Params:
        """Validate a fault's raw parameters, and return them as this family's Params struct.

        Raises:
            UsageError: a parameter is unknown or wrong, a node is not in the cluster, or there are too few nodes.
        """
        if self._is_aimed_at_store(params):  # the run checks the names of its members
            named = params.get(groups.MEMBERS)
            nodes = [*map(str, named)] if isinstance(named, list | tuple) and named else _ANY_MEMBERS
            params = groups.with_targets(params, nodes)

        self.check_count(len(nodes))
        try:
            decoded = msgspec.convert(params, self.params)
        except msgspec.ValidationError as error:
            fields = ", ".join(self.params.__struct_fields__)
            raise UsageError(
                f"the parameters of {self.name} are invalid: {error}", f"its parameters are: {fields}"
            ) from error

        if unknown := decoded.named().difference(nodes):
            names = ", ".join(sorted(unknown))
            message = f"the fault {self.name} names nodes that are not in the cluster: {names}"
            raise UsageError(message, f"the nodes are {', '.join(nodes)}")
        return decoded

    def make(self, group: NodeGroup[BasicNode], params: Mapping[str, Any]) -> Fault:
        """Return the fault with these parameters. It is not injected yet.

        Raises:
            UsageError: a node lacks a part that the fault uses, or see `check`.
        """
        for name, node in group.nodes.items():
            if missing := set(self.uses).intersection(missing_parts(node)):
                parts = " and ".join(sorted(missing))
                message = f"the fault `{self.name}` is not available: {name} was started without support for {parts}"
                raise UsageError(message, "use another --backend, or remove this fault from --nemesis")
        if self._is_aimed_at_store(params):
            cluster = cast("Cluster", group)
            store = groups.store_named(getattr(group, "system", None), params[groups.GROUP])
            return groups.OnStores(cluster, [store], self.name, self.make, params)
        # Connection faults name relays as their targets.
        return self.build(group, self.check(params, group.relays if self.needs_relays else group.nodes))

    def _is_aimed_at_store(self, params: Mapping[str, Any]) -> bool:
        return groups.GROUP in params and self.name in groups.ACTIONS

    def check_count(self, count: int) -> None:
        """Raise UsageError if `count` nodes are too few for this family."""
        if count < self.nodes_min:
            raise UsageError(
                f"the fault {self.name} needs at least {self.nodes_min} nodes, but the cluster has {count}",
                f"use more nodes, or remove {self.name} from --nemesis",
            )
