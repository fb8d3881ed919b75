"""The services with the key `system`, and the choice of a class for each [services.NAME] table."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Node
from kingslayer.api.stores import Store
from kingslayer.clusters.systems.described import postgres
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.keys import ServiceTable
from kingslayer.clusters.systems.described.postgres_pair import PostgresPair
from kingslayer.clusters.systems.described.services import CommandService, Service
from kingslayer.clusters.systems.described.starter import Starter
from kingslayer.clusters.systems.described.tables import require_known
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.server import ServerSystem
from kingslayer.clusters.systems.store_cluster import StoreCluster, store_class

if TYPE_CHECKING:
    from kingslayer.clusters.systems.redis.system import Redis

REDIS: Final = "redis"
REDIS_PORT: Final = 6379
TOLERATED: Final[Mapping[str, tuple[str, ...]]] = {
    REDIS: (),  # it replicates asynchronously, so each failover may lose writes
    "etcd": ("kill", "partition"),  # a leader that was paused revokes renewed leases
    "zookeeper": ("kill", "pause", "partition"),
    "consul": ("kill", "partition"),  # by default, a leader that was paused may answer a read from its old state
    "nats": ("kill",),  # a leader that was paused or cut off answers reads
}
"""The faults of one member under which a cluster of each system keeps its promises."""
BUILT_IN: Final = (postgres.NAME, *TOLERATED)
_CLUSTER_WITHOUT_COMPOSE: Final = (
    "for a store that fails over, replace `compose` in [server] with `start` or `image`, and give this table `nodes` "
    "and a built-in `system`, such as etcd. With `compose`, each service is one server"
)
MEMBERS_FOR_FAILOVER: Final = 3
"""With fewer members, the others are no majority."""


class PostgresServer(CommandService):
    """One server of the PostgreSQL that is installed on this host."""

    def __init__(
        self, description: Description, name: str, table: ServiceTable, chosen: Values, starter: Starter
    ) -> None:
        commands = postgres.spelled_out(table, description.where(f"services.{name}"))
        super().__init__(description, name, commands, chosen, starter)

    @property
    def store(self) -> Store:
        # PostgreSQL is durable by default, so its table need not say that it survives a kill.
        survives = postgres.SURVIVES if self._table.survives is None else tuple(self._table.survives)
        return Store(name=self._name, members=(self._name,), survives=survives, system=postgres.NAME)

    def addresses(self, ips: Mapping[str, str]) -> dict[str, str]:
        ip = ips[self._name]
        return {self._name: ip, f"{self._name}.endpoints": f"{ip}:{postgres.port_of(self._table)}"}


class BuiltInService(Service):
    """A service that is one server or a cluster of a built-in system, such as etcd."""

    def __init__(self, description: Description, name: str, table: ServiceTable) -> None:
        super().__init__(description, name, table)
        wanted = table.system or ""
        system_class = store_class(wanted)
        self._is_redis = system_class.name == REDIS
        # Redis takes all other options as settings of its server.
        others = [key for key in table.options if key not in system_class.options] if self._is_redis else []
        self._settings = {key: table.options[key] for key in others}
        options = {key: str(value) for key, value in table.options.items() if key not in others}
        if self._is_redis and table.nodes > 1:
            self._check_sentinels()

        # A cluster's members are killed in turn, so they keep their data unless the table says otherwise.
        is_durable_by_default = table.nodes > 1 and not self._is_redis
        default_survives = ("kill",) if is_durable_by_default else ()
        self._survives = default_survives if table.survives is None else tuple(table.survives)
        # A service that must keep its data through a fault has to write it to the disk.
        durable = {"fsync": "on"} if self._survives and "on" in system_class.options.get("fsync", ()) else {}
        try:
            self._cluster = StoreCluster(wanted, table.nodes, durable | options)
        except UsageError as error:
            raise UsageError(f"{self._where}: {error.message}", error.hint) from None

    def _check_sentinels(self) -> None:
        """Raise UsageError for what only a single Redis can have."""
        for setting in ("port", "requirepass"):
            if setting in self._settings:
                what = f"{self._where} options: `{setting}` works only for a single Redis"
                raise UsageError(what, "remove it, or remove `nodes`")
        if self._table.survives:
            what = f"{self._where} survives: Redis with Sentinels may fail over as it restarts, and then loses writes"
            raise UsageError(what, "remove `survives`, or remove `nodes`")

    @cached_property
    def _system(self) -> ServerSystem:
        """The built-in system, in a version that this host can obtain."""
        system = self._cluster.obtain()
        if self._settings:
            cast("Redis", system).own_settings = self._settings
        return system

    @property
    def store(self) -> Store:
        system = self._cluster.system
        return Store(
            name=self._name,
            members=self._table.members(self._name),
            survives=self._survives,
            tolerates=TOLERATED[system.name] if self._table.nodes >= MEMBERS_FOR_FAILOVER else (),
            system=system.name,
            version=system.version,
        )

    def install(self) -> Sequence[Path]:
        return self._system.installed.paths

    def addresses(self, ips: Mapping[str, str]) -> dict[str, str]:
        members = {name: ips[name] for name in self._table.members(self._name)}
        is_plain_redis = self._is_redis and len(members) == 1
        port = self._settings.get("port", REDIS_PORT) if is_plain_redis else self._cluster.system.port
        endpoints = ",".join(f"{ip}:{port}" for ip in members.values())
        return members | {self._name: ",".join(members.values()), f"{self._name}.endpoints": endpoints}

    async def start(self, node: Node, values: Values, machines: Sequence[Node]) -> None:
        await self._system.start(node)

    async def leader(self) -> str | None:
        return await self._cluster.leader()

    async def why_not_ready(self, node: Node, values: Values) -> str:
        """Check a member. The table's `ready` may be answered by another member, so it is not enough in a cluster."""
        needs_both_checks = self._ready is not None and self._table.nodes > 1
        if needs_both_checks and not await self._system.ready(node):
            return "no answer"
        return await super().why_not_ready(node, values)

    async def _start_on_empty_machines(
        self, nodes: Sequence[Node], values_of: Callable[[Node], Values], machines: Sequence[Node]
    ) -> None:
        self.install()
        await self._cluster.boot(nodes)

    async def _require_health(self, node: Node) -> None:
        if not await self._system.ready(node):
            raise OSError("no answer")


def services_in(description: Description, chosen: Values, starter: Starter) -> dict[str, Service]:
    """Validate all [services.NAME] tables, and return the services that do not come from the compose file.

    Raises:
        UsageError: a table is wrong.
    """
    services: dict[str, Service] = {}
    for name, table in description.services.items():
        _check(table, description.where(f"services.{name}"), has_compose=description.server.compose is not None)
        if table.system == postgres.NAME:
            postgres_class = PostgresServer if table.nodes == 1 else PostgresPair
            services[name] = postgres_class(description, name, table, chosen, starter)
        elif table.system:
            services[name] = BuiltInService(description, name, table)
        elif not table.is_of_compose:
            services[name] = CommandService(description, name, table, chosen, starter)
    return services


def _check(table: ServiceTable, where: str, *, has_compose: bool) -> None:
    """Raise UsageError if a [services.NAME] table lacks a key, or has one that its kind of service does not use."""
    if table.system is not None:
        system, _, version = table.system.partition(":")
        require_known(system, BUILT_IN, f"{where} system: {system!r} cannot be a service")
        if system == postgres.NAME and table.system != system:
            raise UsageError(f"{where} system: the installed PostgreSQL is used", f"remove `:{version}`")
        if system == postgres.NAME and table.nodes > 2:
            raise UsageError(f"{where} nodes: PostgreSQL has a primary and one standby", "write nodes = 2")
        if has_compose and table.nodes > 1 and system != postgres.NAME:
            what = f"{where} nodes: the services of a compose file know only one address for {system}"
            raise UsageError(what, _CLUSTER_WITHOUT_COMPOSE)
        kind = "a built-in system"
        unused_keys = ["start", "image", "init", "files", "config", "env"]
    elif table.nodes > 1 and has_compose:
        what = f'{where} nodes: with a compose file, only `system = "postgres"` can have several'
        raise UsageError(what, _CLUSTER_WITHOUT_COMPOSE)
    elif table.nodes > 1:
        raise UsageError(f"{where} has `nodes`, which needs a built-in `system`", 'add system = "etcd", or remove it')
    elif not table.is_of_compose:
        if table.ready is None:
            raise UsageError(f"{where} lacks the key `ready`", "add its port, as in ready = 5432, or a command")
        kind = "a command or an image"
        unused_keys = ["options"]
    elif has_compose:
        kind = "a service of the compose file"
        unused_keys = ["init", "files", "config", "options"]
    else:
        raise UsageError(f"{where} needs one of the keys `system`, `start` or `image`", 'add system = "postgres"')

    for key in unused_keys:
        if getattr(table, key):
            raise UsageError(f"{where} has `{key}`, which does not apply to {kind}", f"remove `{key}`")
