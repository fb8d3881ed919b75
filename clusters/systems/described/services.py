"""The tables [services.NAME]: databases and other servers that the nodes share, on machines of their own.

Placeholders are filled from `chosen`, the run's version and options.
"""

from __future__ import annotations

import asyncio
import dataclasses
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kingslayer.api.errors import ClusterError
from kingslayer.api.nodes import Node
from kingslayer.api.stores import Store
from kingslayer.clusters.relay.addresses import ports_of
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.health_checks import HealthCheck
from kingslayer.clusters.systems.described.keys import ServerTable, ServiceTable
from kingslayer.clusters.systems.described.servers import ImageServers, Launch, ProgramServers, Servers, commands_of
from kingslayer.clusters.systems.described.starter import Starter
from kingslayer.clusters.systems.described.steps import step_of
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.server import log_tail, write_files

if TYPE_CHECKING:
    from kingslayer.clusters.systems.described.compose_servers import ComposeServers

POLL_S: Final = 0.1
READY_S: Final = 5.0
"""The timeout of one readiness check."""
PAUSE_MAX_S: Final = 10.0
"""The longest pause before a health check of a service that listens on no port. Docker's default is 30 s."""
LOOK_S: Final = 0.3
"""How often to look for a listening port during the pause before a health check."""


class Service(ABC):
    """A server that the nodes share, such as a database. It runs on its own machines.

    Raises:
        UsageError: its table is wrong.
    """

    def __init__(self, description: Description, name: str, table: ServiceTable) -> None:
        self._name = name
        self._table = table
        self._where = description.where(f"services.{name}")
        self._ready, self._migrate = (
            None if raw is None else step_of(raw, description, f"{self._where} {key}")
            for key, raw in (("ready", table.ready), ("migrate", table.migrate))
        )
        for key in ("env", "config"):
            templates.check([*getattr(table, key).values()], description.placeholders, f"{self._where} {key}")

    @abstractmethod
    def install(self) -> Sequence[Path]:
        """Prepare the service's program or image, and return the paths that its machine must be able to read."""

    @abstractmethod
    async def start(self, node: Node, values: Values, machines: Sequence[Node]) -> None:
        """Start the service on its existing data."""

    @property
    def store(self) -> Store:
        """Its machines, and the faults that it can take."""
        return Store(name=self._name, members=(self._name,), survives=tuple(self._table.survives or ()))

    def addresses(self, ips: Mapping[str, str]) -> dict[str, str]:
        """Return the values of its placeholders, such as {db}, from the address of each machine."""
        return {self._name: ips[self._name]}

    async def leader(self) -> str | None:
        """Return the member that leads; None if that is unknown."""
        return self.store.members[0]

    async def fail_over(self, lost: Collection[str]) -> dict[str, Any]:
        """See HasStores. Most services have no operator."""
        return {}

    async def rejoin(self, *, keeps_silent: bool) -> None:  # noqa: B027 (most services have no operator)
        """See HasStores."""

    async def boot(self, nodes: Sequence[Node], values_of: Callable[[Node], Values], machines: Sequence[Node]) -> None:
        """Start the service on its empty `nodes`, wait until it is ready, and run its migration.

        Raises:
            ClusterError: the service exits, is not ready in time, or fails its migration.
        """
        await self._start_on_empty_machines(nodes, values_of, machines)
        limit_s = self._table.timeout_s
        for node in nodes:
            why_not = partial(self.why_not_ready, node, values_of(node))
            await until_ready(node, why_not, self._where, limit_s, self._timed_check())

        if self._migrate is not None:
            try:
                async with asyncio.timeout(limit_s):
                    await self._migrate(values_of(nodes[0]))
            except OSError as error:
                what = f"{self._where} migrate: {str(error) or f'it did not finish within {limit_s:g} s'}"
                raise ClusterError(what, "correct the step; it runs once, as soon as `ready` succeeds") from None

    async def why_not_ready(self, node: Node, values: Values) -> str:
        """Check readiness once. Return the reason for a failure, or "" if the service is ready."""
        try:
            async with asyncio.timeout(self._check_limit_s()):
                if self._ready:
                    await self._ready(values)
                else:
                    await self._require_health(node)
        except OSError as error:
            return str(error) or "no answer"
        return ""

    def _check_limit_s(self) -> float:
        """Return the timeout of one readiness check."""
        return READY_S

    def _timed_check(self) -> HealthCheck | None:
        """Return the health check whose intervals the boot follows, if there is one."""
        return None

    async def _start_on_empty_machines(
        self, nodes: Sequence[Node], values_of: Callable[[Node], Values], machines: Sequence[Node]
    ) -> None:
        """Start the service on its empty machines. Subclasses also create its files here."""
        (node,) = nodes
        await self.start(node, values_of(node), machines)

    async def _require_health(self, node: Node) -> None:
        """Raise OSError if the service is unhealthy. This is the default when `ready` is not set."""
        if await node.state() != "running":
            raise OSError("it does not run")

    def _with_env(self, launch: Launch, values: Values) -> Launch:
        """Return a launch with the variables of the table's `env` added."""
        variables = {name: templates.fill(str(text), values) for name, text in self._table.env.items()}
        return launch._replace(env={**launch.env, **variables})


class CommandService(Service):
    """A service that runs a program from this host or from an image."""

    def __init__(
        self, description: Description, name: str, table: ServiceTable, chosen: Values, starter: Starter
    ) -> None:
        super().__init__(description, name, table)
        self._chosen = chosen
        self._starter = starter
        self._descriptions = {}
        # Build a description for each command, with that command as `start` in [server]. This reuses the code that
        # validates and launches servers.
        for key in ("start", "init") if table.init else ("start",):
            server = ServerTable(
                start=getattr(table, key), image=table.image, files=table.files, config=table.config, ready=None
            )
            renamed = {"server": f"services.{name}", "start": key}
            self._descriptions[key] = dataclasses.replace(description, server=server, renamed=renamed)
            commands_of(self._descriptions[key])  # only to validate it

    @cached_property
    def _servers(self) -> Mapping[str, Servers]:
        """The launchers of `start` and `init`. They are created late, because that copies programs or images."""
        return {
            key: ImageServers(description, self._chosen)
            if self._table.image
            else ProgramServers(description, self._chosen, is_installed=True)
            for key, description in self._descriptions.items()
        }

    def install(self) -> Sequence[Path]:
        return [path for servers in self._servers.values() for path in servers.paths]

    async def start(self, node: Node, values: Values, machines: Sequence[Node]) -> None:
        launch = self._with_env(self._servers["start"].launch(values, machines), values)
        await _start(self._starter, node, launch, self._where)

    async def _start_on_empty_machines(
        self, nodes: Sequence[Node], values_of: Callable[[Node], Values], machines: Sequence[Node]
    ) -> None:
        """Write the configuration files, run `init` to its end, and start the service."""
        (node,) = nodes
        values = values_of(node)
        if config := self._table.config:
            await write_files(node, {name: templates.fill(text, values) for name, text in config.items()})
        if init := self._servers.get("init"):
            launch = self._with_env(init.launch(values, machines), values)
            await run_to_end(self._starter, node, launch, f"{self._where} init", self._table.timeout_s)
        await self.start(node, values, machines)


class ComposeService(Service):
    """A server that the nodes share, such as a database, started as the Compose file defines it."""

    def __init__(
        self, description: Description, name: str, machine: str, servers: Callable[[], ComposeServers], starter: Starter
    ) -> None:
        super().__init__(description, name, description.services.get(name, ServiceTable()))
        self._machine = machine
        self._servers = servers
        self._starter = starter

    @property
    def store(self) -> Store:
        """Each replica of a Compose service is a store of its own."""
        return dataclasses.replace(super().store, name=self._machine, members=(self._machine,))

    def install(self) -> Sequence[Path]:
        return self._servers().paths

    async def start(self, node: Node, values: Values, machines: Sequence[Node]) -> None:
        await _start(self._starter, node, self._with_env(self._servers().launch(values, machines), values), self._where)

    @cached_property
    def _check(self) -> HealthCheck | None:
        """The container's health check, unless the table's `ready` replaces it."""
        return None if self._ready else self._servers().health_check(self._name)

    def _check_limit_s(self) -> float:
        """Return a timeout above the health check's own timeout, so that the check's error is reported."""
        return READY_S + (self._check.timeout_s if self._check else 0)

    def _timed_check(self) -> HealthCheck | None:
        """Return the health check if another service waits for it. Only then does Docker's timing matter."""
        return self._check if self._servers().file.is_awaited(self._name) else None

    async def _require_health(self, node: Node) -> None:
        """Raise OSError if the health check fails or, without a check, if the service has crashed.

        A service that has exited once, with code 0, was a one-shot job, and counts as healthy.
        """
        if check := self._check:
            # Allow at least READY_S, because a busy test machine may exceed a short timeout.
            await check._replace(timeout_s=max(check.timeout_s, READY_S)).require(node)
        elif await node.state() == "dead" and [end.code for end in await node.ends()] != [0]:
            raise OSError("it does not run")


async def until_ready(
    node: Node, why_not: Callable[[], Awaitable[str]], where: str, limit_s: float, times: HealthCheck | None
) -> None:
    """Wait until a service that has just started is ready.

    Args:
        why_not: checks once, and returns the reason for a failure.
        times: the health check whose intervals to follow. Its retries may extend `limit_s`. None polls every POLL_S.

    Raises:
        ClusterError: the service exits, or is not ready in time.
    """
    clock = asyncio.get_running_loop().time
    start_s = clock()
    if times:
        # Allow at least the health check's start period and all its retries.
        limit_s = max(limit_s, times.start_period_s + times.retries * times.pause_s(times.start_period_s))

    while True:
        if times:
            await _pause_before_check(node, min(PAUSE_MAX_S, times.pause_s(clock() - start_s)))
        why = await why_not()
        if not why:
            return
        if await node.state() == "dead":
            what = f"{where}: the service ended with exit code {(await node.ends())[-1].code}"
            raise ClusterError(what, f"it must stay in the foreground; {await log_tail(node)}")
        if clock() - start_s >= limit_s:
            hint = f"if it only starts slowly, raise `timeout_s` in its table; {await log_tail(node)}"
            raise ClusterError(f"{where}: not ready within {limit_s:g} s: {why}", hint)
        await asyncio.sleep(0 if times else POLL_S)


async def _pause_before_check(node: Node, pause_s: float) -> None:
    """Wait as Docker does, but only until the service listens for other machines.

    An earlier check could pass too soon: PostgreSQL's entrypoint first runs a temporary server on a Unix socket.
    """
    clock = asyncio.get_running_loop().time
    due_s = clock() + pause_s
    while clock() < due_s:
        await asyncio.sleep(min(LOOK_S, due_s - clock()))
        if await node.state() == "dead" or await ports_of(node):
            return


async def run_to_end(starter: Starter, node: Node, launch: Launch, where: str, limit_s: float) -> None:
    """Run a one-shot program on a node until it exits. Retry failures only if `launch.restarts` is set.

    Raises:
        ClusterError: it fails, or takes too long.
    """
    why = f"it did not finish within {limit_s:g} s"
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            while True:
                await _start(starter, node, launch, where)
                while await node.state() != "dead":
                    await asyncio.sleep(POLL_S)
                code = (await node.ends())[-1].code
                if not code:
                    return
                why = f"it failed with exit code {code}"
                if not launch.restarts:
                    break
    raise ClusterError(f"{where}: {why}", await log_tail(node))


async def _start(starter: Starter, node: Node, launch: Launch, where: str) -> None:
    """Start a service's process. If that fails, the error names the table at `where`."""
    try:
        await starter.start(node, launch)
    except ClusterError as error:
        hint = error.hint or "only nodes on this machine have its programs; elsewhere, use an `image`"
        raise ClusterError(f"{where} cannot start: {error.message}", hint) from None
