"""PostgreSQL with `nodes = 2`: a primary and a synchronous standby behind one address, as managed databases have.

This module is the operator. No acknowledged commit is lost, because it promotes only a standby that is in sync, and
lets a primary commit alone only while its standby cannot be promoted. A former primary never serves again: the front
leaves it before the promotion, and it returns as a new copy of its successor.

A third machine, the front, forwards the address to the primary. When a fault kills, pauses or cuts off the primary, the
standby is promoted. After a kill, the old connections are closed at once. After a pause or a partition, they are silent
until the heal resets them, and with `silent_session_s` they stay silent. The heal waits until the former primary is a
synchronous standby. While a fault keeps the standby away, the primary commits alone.

Commits wait only for this standby, never for the user's own followers. The failover ignores the user's defaults for a
database or a role.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, Final

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.nodes import Node
from kingslayer.api.stores import Store
from kingslayer.clusters.systems.described import postgres, postgres_front
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.keys import ServiceTable
from kingslayer.clusters.systems.described.services import POLL_S, CommandService, Service
from kingslayer.clusters.systems.described.starter import Starter
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.server import log_tail, write_files
from kingslayer.platforms.signals import SIGKILL

_OF_THE_OPERATOR: Final = ("synchronous_standby_names", "primary_conninfo", "hot_standby", "max_wal_senders")
_SETTINGS: Final = {
    "wal_keep_size": "256MB",  # a standby that was away must still find its place in the log
    "wal_retrieve_retry_interval": "200ms",  # a standby reconnects after this long, instead of 5 s
    "max_wal_senders": "64",  # the application's followers could take all 10 that PostgreSQL has by default
}
_WAITS_FOR_STANDBY: Final = ("on", "true", "yes", "1", "remote_write", "remote_apply")
"""The values of `synchronous_commit` with which a failover loses no commit."""
_FRONT: Final = "front.py"
_OWN_SESSION: Final = (
    r"-c default_transaction_isolation=read\\ committed -c default_transaction_read_only=off -c role=none"
    " -c search_path=pg_catalog -c statement_timeout=0 -c lock_timeout=0 -c client_min_messages=error"
)
"""The options of our connections. They override the application's defaults for the server, a database or a role."""
_NO_TIMEOUTS: Final = (
    "select count(set_config(name, '0', false)) from pg_settings"
    " where name in ('idle_session_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout')"
)
"""Older versions lack some of these settings, and would refuse a connection that names one."""


class PostgresPair(Service):
    """The members NAME1 and NAME2, and the front NAME, whose address the nodes get."""

    def __init__(
        self, description: Description, name: str, table: ServiceTable, chosen: Values, starter: Starter
    ) -> None:
        super().__init__(description, name, table)
        settings = postgres.settings_of(table)
        if taken := [setting for setting in _OF_THE_OPERATOR if setting in settings]:
            raise UsageError(f"{self._where} options: kingslayer sets {taken[0]} for the standby", "remove it")
        if settings.get("wal_level") == "minimal":
            raise UsageError(f"{self._where} options: a standby needs more than wal_level = minimal", "remove it")

        self._port = postgres.port_of(table)
        self._is_synchronous = settings.get("synchronous_commit", "on").lower() in _WAITS_FOR_STANDBY
        member = ServiceTable(options={**_SETTINGS, **settings}, timeout_s=table.timeout_s)
        self._member = CommandService(description, name, postgres.spelled_out(member, self._where), chosen, starter)
        program = [str(Path(sys.executable).resolve()), "-I", "-S", _FRONT, "{ip}", str(self._port)]
        self._front = CommandService(description, name, ServiceTable(start=program), chosen, starter)

        self._machines: Sequence[Node] = ()
        self._values: Mapping[str, Values] = {}
        self._nodes: Mapping[str, Node] = {}
        self._primary_name, self._standby_name = table.members(name)
        self._standby_label = ""  # its application_name, which tells it from the application's own followers
        self._is_in_sync = False
        self._needs_copy = False
        self._serials = count(1)
        self._operating = asyncio.Lock()

    @property
    def store(self) -> Store:
        return Store(
            name=self._name,
            members=self._table.members(self._name),
            front=self._name,
            survives=postgres.SURVIVES if self._table.survives is None else tuple(self._table.survives),
            tolerates=("kill", "pause", "partition") if self._is_synchronous else (),
            system=postgres.NAME,
        )

    def install(self) -> Sequence[Path]:
        return [*self._member.install(), *self._front.install()]

    def addresses(self, ips: Mapping[str, str]) -> dict[str, str]:
        return {self._name: ips[self._name], f"{self._name}.endpoints": f"{ips[self._name]}:{self._port}"}

    async def start(self, node: Node, values: Values, machines: Sequence[Node]) -> None:
        service = self._front if node.name == self._name else self._member
        await service.start(node, values, machines)

    async def why_not_ready(self, node: Node, values: Values) -> str:
        """Check a member with `pg_isready`. The table's `ready` is about the address that the nodes use."""
        if node.name == self._name:
            return await super().why_not_ready(node, values)
        return await self._member.why_not_ready(node, values)

    async def leader(self) -> str | None:
        return self._primary_name

    async def fail_over(self, lost: Collection[str]) -> dict[str, Any]:
        """Promote the standby if the primary is lost. If the standby is lost, let the primary commit alone."""
        async with self._operating:
            has_lost_both = self._primary_name in lost and self._standby_name in lost
            if has_lost_both or not (lost and self._is_in_sync):
                return {}

            self._is_in_sync = False
            if self._standby_name in lost:
                await self._require_standby(self._primary, "")
                return {}

            silenced = await self._route(postgres_front.NOWHERE)
            self._primary_name, self._standby_name = self._standby_name, self._primary_name
            self._needs_copy = True
            await self._require_standby(self._primary, "")
            await self._sql(self._primary, "select pg_promote(wait => false)")
            await self._until_true(self._primary, "select not pg_is_in_recovery()", "become the primary")
            await self._route(self._primary.ip)
            return {"promoted": self._primary_name, "silenced": silenced}

    async def rejoin(self, *, keeps_silent: bool) -> None:
        """Start the dead members, and wait until the standby is synchronous again."""
        async with self._operating:
            await self._route(self._primary.ip, keeps_silent=keeps_silent)
            await self._start_if_dead(self._primary)
            if self._needs_copy:
                await self._copy_primary()
            await self._start_if_dead(self._standby)
            await self._synchronize()

    async def _start_on_empty_machines(
        self, nodes: Sequence[Node], values_of: Callable[[Node], Values], machines: Sequence[Node]
    ) -> None:
        self._machines = machines
        self._nodes = {node.name: node for node in nodes}
        self._values = {node.name: values_of(node) for node in nodes}
        self._primary_name, self._standby_name = self.store.members
        self._needs_copy = True

        front = self._nodes[self._name]
        source = Path(postgres_front.__file__).read_text()
        await write_files(front, {_FRONT: source, postgres_front.ROUTE: ""})
        await self._start_if_dead(front)
        await self._member.boot([self._primary], values_of, machines)
        await write_files(self._standby, postgres.CONFIG)
        await self.rejoin(keeps_silent=False)

    @property
    def _primary(self) -> Node:
        return self._nodes[self._primary_name]

    @property
    def _standby(self) -> Node:
        return self._nodes[self._standby_name]

    async def _start_if_dead(self, node: Node) -> None:
        if await node.state() == "dead":
            await self.start(node, self._values[node.name], self._machines)

    async def _copy_primary(self) -> None:
        """Replace the standby's data. A former primary may have commits that nobody has acknowledged."""
        standby = self._standby
        await standby.signal(SIGKILL)

        async def is_dead() -> bool:
            return await standby.state() == "dead"

        await self._until(standby, is_dead, "end")
        await self._until_true(self._primary, "select true", "start")
        data = f"{standby.folder}/data"
        await self._run(standby, ["rm", "-rf", data])

        # Each copy has a new label, because an application's backup of a member includes that member's label.
        self._standby_label = f"kingslayer_standby_{next(self._serials)}"
        client = self._client("pg_basebackup", self._primary, f"application_name={self._standby_label}")
        flags = [f"--pgdata={data}", "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--no-slot"]
        await self._run(standby, [*client, *flags])
        self._needs_copy = False

    async def _synchronize(self) -> None:
        """Wait until the standby has every acknowledged commit, and each further commit waits for it."""
        primary = self._primary
        await self._until_true(self._standby, "select pg_is_in_recovery()", "start as a standby")
        is_ours = f"application_name = '{self._standby_label}'"
        standbys = f"select count(*) > 0 from pg_stat_replication where {is_ours} and state = 'streaming'"  # noqa: S608
        await self._until_true(primary, standbys, "stream its log to the standby")

        await self._require_standby(primary, self._standby_label)
        await self._until_true(primary, f"{standbys} and sync_state = 'sync'", "get a synchronous standby")
        # This commit returns when the standby has the log up to here, and so all that the primary committed alone.
        await self._sql(primary, "set synchronous_commit = on", "select pg_logical_emit_message(true, 'sync', '')")
        self._is_in_sync = True

    async def _require_standby(self, member: Node, label: str) -> None:
        """Set for which standby a member's commits wait; "" for none."""
        await self._sql(member, f"alter system set synchronous_standby_names = '{label}'", "select pg_reload_conf()")

    async def _route(self, primary_ip: str, *, keeps_silent: bool = True) -> int:
        """Point the front at an address, and wait until it has followed. Return how many connections are silent."""
        front = self._nodes[self._name]
        serial = next(self._serials)
        line = f"{serial} {primary_ip} {'keep' if keeps_silent else 'reset'}\n"
        await write_files(front, {postgres_front.ROUTE: line})

        async def has_followed() -> bool:
            return (await front.read(postgres_front.ROUTED)).startswith(f"{serial} ".encode())

        await self._until(front, has_followed, "move the database's address")
        return int((await front.read(postgres_front.ROUTED)).split()[1])

    def _client(self, program: str, member: Node, parameters: str) -> list[str]:
        """Return the command of a client program that connects to a member, with further connection parameters."""
        return [
            *postgres.WITHOUT_ENVIRONMENT,
            f"{postgres.programs()}/{program}",
            f"--host={member.ip}",
            f"--port={self._port}",
            "--username=postgres",
            f"--dbname={parameters}",
        ]

    def _psql(self, member: Node, *statements: str) -> list[str]:
        commands = (f"--command={statement}" for statement in (_NO_TIMEOUTS, *statements))
        client = self._client("psql", member, f"dbname=postgres options='{_OWN_SESSION}'")
        return [*client, "-XAtq", "--set=ON_ERROR_STOP=1", *commands]

    async def _sql(self, member: Node, *statements: str) -> None:
        """Run statements on a member, from its own machine, which no partition separates from it."""
        await self._run(member, self._psql(member, *statements))

    async def _run(self, node: Node, argv: Sequence[str]) -> None:
        code, output = await node.run(argv, timeout_s=self._table.timeout_s)
        if code:
            program = next(word for word in argv if word not in postgres.WITHOUT_ENVIRONMENT)
            what = f"{self._where}: {Path(program).name} failed on {node.name}: {output.strip()}"
            raise ClusterError(what, await log_tail(node))

    async def _until_true(self, member: Node, query: str, what: str) -> None:
        async def is_true() -> bool:
            code, output = await member.run(self._psql(member, query), timeout_s=self._table.timeout_s)
            return code == 0 and "t" in output.splitlines()

        await self._until(member, is_true, what)

    async def _until(self, node: Node, is_reached: Callable[[], Awaitable[bool]], what: str) -> None:
        """Poll a condition. Raise ClusterError if the node's server ends first, or after the table's `timeout_s`."""
        clock = asyncio.get_running_loop().time
        end_s = clock() + self._table.timeout_s
        while True:
            is_hopeless = clock() >= end_s or await node.state() == "dead"
            if await is_reached():
                return
            if is_hopeless:
                raise ClusterError(f"{self._where}: {node.name} did not {what}", await log_tail(node))
            await asyncio.sleep(POLL_S)
