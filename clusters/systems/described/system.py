"""Builds a System class from a TOML description file.

A run has one machine for each node, and further ones for the shared services.

An image first starts as under Docker, with its own user. If that boot fails, it is repeated unprivileged, with the
node's user.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final, cast

import msgspec

from kingslayer.api.errors import ClusterError, ContractError, OpError, UsageError, first_of_group
from kingslayer.api.protocols import Node
from kingslayer.api.stores import Store
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.systems.described import postgres, templates
from kingslayer.clusters.systems.described.actions import actions_of
from kingslayer.clusters.systems.described.built_in_services import services_in
from kingslayer.clusters.systems.described.clients import DescribedClients
from kingslayer.clusters.systems.described.description import LEADERSHIP, Description, read_description
from kingslayer.clusters.systems.described.digests import Digests
from kingslayer.clusters.systems.described.faults import faults_of, host_steps
from kingslayer.clusters.systems.described.first_calls import PATIENCE_S, complete_old_tasks, require_answers
from kingslayer.clusters.systems.described.idle_keys import idle_keys
from kingslayer.clusters.systems.described.keys import ServerTable, ServiceTable
from kingslayer.clusters.systems.described.members import DescribedMembers
from kingslayer.clusters.systems.described.named_paths import named_paths
from kingslayer.clusters.systems.described.roles import LeaderFinder, LoggedRoles
from kingslayer.clusters.systems.described.servers import (
    JOINS,
    ImageServers,
    Launch,
    ProgramServers,
    Servers,
    commands_of,
)
from kingslayer.clusters.systems.described.services import ComposeService, Service
from kingslayer.clusters.systems.described.shared_state import facet_to_probe, knows_of, why_unrelated
from kingslayer.clusters.systems.described.starter import Starter
from kingslayer.clusters.systems.described.status import StatusFetcher
from kingslayer.clusters.systems.described.steps import MACHINE_PID, SendStep, step_of
from kingslayer.clusters.systems.described.tables import VERSION
from kingslayer.clusters.systems.described.templates import Values, names_in
from kingslayer.clusters.systems.described.upgrades import Upgrades
from kingslayer.clusters.systems.shared.answers import answers
from kingslayer.clusters.systems.shared.choices import choose
from kingslayer.clusters.systems.shared.http import Reply
from kingslayer.clusters.systems.shared.server import LOG, log_tail, require_on_node, write_files
from kingslayer.history.doubts import OLD_DATA, Doubt
from kingslayer.text.quoting import command_line
from kingslayer.text.secrets import masked

if TYPE_CHECKING:
    from kingslayer.clusters.backends.remote_node import RemoteNode
    from kingslayer.clusters.systems.described.compose import ComposeFile
    from kingslayer.clusters.systems.described.compose_boot import ComposeBoot
    from kingslayer.clusters.systems.described.compose_servers import ComposeServers

POLL_S: Final = 0.05
READY_S: Final = 3.0
"""The timeout of one `ready` check."""
HEAD_START_SHARE: Final = 0.1
"""The share of `timeout_s` for which the next node waits for one that may only become ready through `setup`."""
RESTARTS_MAX: Final = 2
"""The maximum number of restarts during a boot. Replicas may crash when they create their tables concurrently."""


def system_class(file: str) -> type[DescribedSystem]:
    """Return the class of the system that a file describes.

    Raises:
        UsageError: the file is wrong.
    """
    description = read_description(file)
    info = replace(description.info, own_faults=[*faults_of(description), *description.info.own_faults])
    members = {"description": description, "name": description.name, "info": info}
    return type(file, (DescribedSystem,), members)  # messages name a system by its class


class DescribedSystem:
    """The base class of Systems that are defined by a TOML file. `system_class` creates one subclass per file.

    Optional methods, such as `status`, exist only if the file has the corresponding table, such as [status].

    Raises:
        UsageError: the description is wrong.
    """

    description: ClassVar[Description]
    name: ClassVar[str]
    info: ClassVar[SystemInfo]
    backends: Sequence[str] = ("netns", "docker", "ssh")  # see default_backend.py
    logs: Sequence[str] = (LOG,)
    probed_facets: Collection[str] = ()

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        description = self.description
        self.version = version or description.version
        overrides = {name: str(options[name]) for name in description.options if name in options}
        self._chosen = {**description.defaults, **overrides, "version": self.version}
        self._uses_cas = options.get("cas") != "no"
        self._nodes: Sequence[Node] = ()
        self._contacts: dict[str, Node] = {}
        self.upgraded: set[str] = set()
        self._machines: Sequence[Node] = ()
        self._outsiders: Collection[str] = ()
        self._peers_of: dict[str, Collection[str]] = {}
        self._own_choices: dict[str, dict[str, str]] = {}
        self._servers_by_choices: dict[frozenset[tuple[str, str]], Servers] = {}
        self._configured_ips: dict[str, list[str]] = {}
        self._configured: dict[str, dict[str, str]] = {}

        commands_of(description)  # only to report mistakes now, before anything is installed
        self._starter = Starter(description)
        self._own_services = services_in(description, self._chosen, self._starter)
        ready = description.server.ready
        self._ready = (
            self._has_role if ready is None else step_of(ready, description, description.where("server", "ready"))
        )
        setup = description.server.setup
        self._setup = None if setup is None else step_of(setup, description, description.where("server", "setup"))
        self._setup_needs_all_nodes = not templates.names_in(setup).isdisjoint(("peers", "others"))

        self._clients = DescribedClients(description, self.values, lambda: {node.name: node.ip for node in self._nodes})
        self.facets = self._clients.facets
        self.builds: Mapping[str, str] = {}
        self.log_patterns = description.server.log_patterns

        record = description.record
        self._record = None if record is None else step_of(record, description, description.where("lease", "record"))

        self._add_status()
        self._add_capabilities(str(options.get("upgrade_to", "")))

    def _add_status(self) -> None:
        """Set the method `status` if the nodes tell their roles: by [status], or, without clients, in their logs."""
        description = self.description
        self._status: StatusFetcher | None = None
        self._roles: LoggedRoles | None = None
        if description.server.work_lines or (description.only_elects and description.status is None):
            self._roles = LoggedRoles(description.server)
        if description.status is not None:
            self._status = StatusFetcher(description, self.values, self._clients.program)
            self.status = self._status.ask
        elif self._roles:
            self.status = self._roles.ask

        if description.only_elects:  # the only operation of such a system is to ask who leads
            work = self._roles if description.server.work_lines else None
            self.facets[LEADERSHIP] = partial(LeaderFinder, self.status, work=work)

    @property
    def work_period_s(self) -> float:
        """How often the leader logs work."""
        return self._roles.work_period_s if self._roles else 0.0

    async def read_record(self) -> list[str]:
        """See HasRecord."""
        assert self._record is not None
        async with asyncio.timeout(READY_S):
            reply = await self._record(self.values(self._nodes[0]))
        return reply.body.decode(errors="replace").splitlines()

    async def _has_role(self, values: Values) -> Reply:
        """Stand in for a missing `ready` step: a server is ready once it reports its role."""
        try:
            await self.status(next(node for node in self._nodes if node.name == values["name"]))
        except OpError as error:
            raise OSError(error.error) from None
        return Reply(200, "", b"", last=True, headers={})

    def _add_capabilities(self, upgrade_to: str) -> None:
        """Set the optional attributes for which the description has a table.

        The harness finds out what a system can do by looking for these attributes, so the others must not exist.
        """
        description = self.description
        if description.files:
            self.files = description.files

        self._members = None if description.members is None else DescribedMembers(description, self, self._status)
        if self._members is not None:
            self.remove = self._members.remove
            self.dismiss_member = self._members.dismiss
            self.add = self._members.add
            self.members = self._members.members

        self._digests = None if description.digest is None else Digests(description, self.values)
        if self._digests is not None:
            self.digest = self._digests.ask
        if actions := actions_of(description, self._status, self._members):
            self.actions = actions

        self._upgrades = None if description.upgrade is None else Upgrades(description, self.version, upgrade_to)
        if self._upgrades is not None:
            self.next_version = self._upgrades.next_version
            self.may_go_back = self._upgrades.may_go_back
        elif upgrade_to:
            raise UsageError(
                f"--upgrade-to needs an [upgrade] table, but {description.file} has none",
                "add the table [upgrade], or leave out --upgrade-to",
            )

    @property
    def nodes(self) -> Sequence[Node]:
        """The cluster's nodes. The setter takes all machines, and filters out the services."""
        return self._nodes

    @nodes.setter
    def nodes(self, nodes: Sequence[Node]) -> None:
        self._machines = nodes
        self._nodes = [node for node in nodes if node.name not in self._services]
        if self._clients.spoken is not None:  # the built-in system whose clients `speaks` selects
            self._clients.spoken.nodes = self._nodes

    def shared_services(self) -> Mapping[str, Sequence[str]]:
        """Return the faults that each shared service survives, by the name of each of its machines."""
        return {name: service.store.survives for name, service in self._services.items()}

    def stores(self) -> Sequence[Store]:
        """See HasStores."""
        return [service.store for service in self._stores.values()]

    async def store_leader(self, store: str) -> str | None:
        """See HasStores."""
        return await self._stores[store].leader()

    async def fail_over(self, store: str, lost: Collection[str]) -> dict[str, Any]:
        """See HasStores."""
        return await self._stores[store].fail_over(lost)

    async def rejoin(self, store: str, *, keeps_silent: bool) -> None:
        """See HasStores."""
        await self._stores[store].rejoin(keeps_silent=keeps_silent)

    @property
    def node_count(self) -> int | None:
        """How many nodes the cluster must have; None if the user chooses."""
        if self.description.server.compose is None:
            return None
        return sum(map(self._compose.replicas, self._compose.services))

    @property
    def sends_payloads(self) -> bool:
        """Whether a task's payload leaves kingslayer. Many descriptions send only {task.id}."""
        submit = self.description.requests.get("tasks", {}).get("submit")
        return submit is None or not names_in(submit).isdisjoint(("task", "task.payload"))

    @property
    def has_client_program(self) -> bool:
        """Whether clients are processes of a program of the user's."""
        return self.description.client.program is not None

    @property
    def doubts(self) -> Sequence[Doubt]:
        """What the description leaves open about its compose file."""
        return () if self.description.server.compose is None else self._compose_servers.doubts

    @property
    def needs_node_folders(self) -> bool:
        """Whether a command that runs on this host may use a node's folder, such as a Unix socket in it."""
        description = self.description
        steps = [description.status, description.members, description.digest, description.actions]
        steps += host_steps(description)
        steps += [description.server.ready, description.server.setup, description.client.program]
        return "folder" in templates.names_in(steps)

    @property
    def project(self) -> Project:
        """The files and programs of this machine that the servers and services need."""
        description = self.description
        tables: list[ServerTable | ServiceTable] = [description.server, *description.services.values()]
        names = [templates.fill(name, self._chosen) for table in tables for name in table.files]
        listed = [Path(os.path.normpath(description.folder / name)) for name in names]

        commands = []
        texts = []
        for table in tables:
            if table.start and not table.image:
                others = [table.first, table.join] if isinstance(table, ServerTable) else [table.init]
                commands += [templates.words_of(command, "") for command in (table.start, *others) if command]
                texts += [*map(str, table.env.values()), *table.config.values()]
        all_words = [word for words in commands for word in words]
        texts += all_words
        values = {**self._chosen, "here": str(description.folder)}
        named = named_paths(texts, values)
        if self._upgrades and self.next_version:
            named += named_paths(texts, values | {"version": self.next_version})

        programs = [templates.fill(words[0], self._chosen) for words in commands]
        if any(table.system == postgres.NAME for table in description.services.values()):
            programs.append(postgres.NAME)
        local = description.server.local_files
        return Project(description.folder, description.file, listed, local, programs, named, all_words)

    def compose_files(self) -> Sequence[Path]:
        """Return the system's Compose files, if it has any."""
        return () if self.description.server.compose is None else self._compose.files

    def image_names(self) -> list[str]:
        """Return the names that the images of the servers and services may have, also after an upgrade."""
        server = self.description.server
        images = [server.image, *(table.image for table in self.description.services.values())]
        names = [templates.fill(image, self._chosen) for image in images if image]
        if server.image and self._upgrades and self.next_version:
            names.append(templates.fill(server.image, {**self._chosen, "version": self.next_version}))
        if server.compose is not None:
            names += [tag for service in self._compose.used for tag in self._compose.tags(service)]
        return names

    def missing_client(self) -> UsageError | None:
        """Return an error if the TOML file reuses a built-in client (`speaks`) whose library is not installed."""
        return self._clients.spoken.missing_client() if self._clients.spoken else None

    async def install(self) -> Sequence[Path]:
        """Prepare the programs and images, and return the paths that the nodes need."""
        for warning in idle_keys(self.description):
            logging.getLogger(__name__).warning("warning: %s", warning)
        self.description.read_secrets()  # to report a missing one before anything starts
        self._clients.require_program(self._chosen)
        return [*self._servers.paths, *(path for service in self._services.values() for path in service.install())]

    async def install_next(self) -> Sequence[Path]:
        """Prepare the version to which the fault `upgrade` switches, and return the paths that the nodes need."""
        return self._servers_with({"version": self.next_version}).paths

    async def running_version(self, node: Node) -> str:
        """Ask a node which version it runs."""
        assert self._upgrades is not None
        async with asyncio.timeout(READY_S):
            return await self._upgrades.running_version(self.values(node))

    async def boot(self, nodes: Sequence[Node]) -> None:
        """Start the services and servers, and smoke-test the client. Errors quote the server's command line."""
        self.nodes = nodes
        nodes = self._nodes
        # A Compose file fixes the number of nodes, unless they are replicas of one service (`scales`).
        if self.node_count not in (None, len(nodes)) and not self._compose.scales:
            what = f"{self._compose.where} has {self.node_count} services, but the run has {len(nodes)} nodes"
            raise UsageError(
                what,
                f"ask for {self.node_count} nodes, or list the services that are nodes under `services` in [server]",
            )

        self.builds = self._servers.builds
        self._contacts = {}
        if self._members is not None:
            self._members.reset()
        self.upgraded = set()
        self._outsiders = ()
        self._peers_of = {node.name: [peer.name for peer in nodes] for node in nodes}
        self._own_choices = {}
        self._configured = {}
        try:
            await self._boot_once()
        except (ClusterError, ContractError) as error:
            has_no_fallback = self._starter.is_unprivileged or not self._starter.has_tried_docker
            if has_no_fallback:
                raise
            await self._boot_unprivileged(error)

        if compose := self._compose_boot():
            await compose.refuse_shared_state()
        await self._refuse_unrelated_nodes()

    async def _refuse_unrelated_nodes(self) -> None:
        """Raise UsageError if the nodes are not described as peers, and indeed share no state."""
        # One facet is enough. Those that the run uses come first.
        facet = facet_to_probe(self.facets, self.probed_facets)
        if len(self._nodes) < 2 or self._are_peers():
            return
        if facet is None:
            user_primitives = self.description.own
            if user_primitives:
                logging.getLogger(__name__).warning(
                    "warning: [server] names no peers, and kingslayer cannot check that the nodes share the state of "
                    "your primitive. Test a single server with --nodes 1, or in pytest with --cluster=1"
                )
            return

        clients = {node.name: self.facets[facet](node, {}) for node in self._nodes[:2]}
        if why := await why_unrelated(facet, clients, self.info.features_of(facet)):
            raise UsageError(
                f"{self.description.file}: the nodes are unrelated servers: [server] names no peers, and {why}",
                "test a single server with --nodes 1, or in pytest with --cluster=1. "
                "For a cluster, tell each server its peers with {peers}, {others} or {first}",
            )

    @property
    def _names_peers(self) -> bool:
        """Whether the description tells the nodes about each other."""
        description = self.description
        server = description.server
        placeholders = templates.names_in(
            [server.start, server.first, server.setup, server.ready, server.env, server.config]
        )
        uses_peer_placeholders = not placeholders.isdisjoint(("peers", "others", "first"))
        return bool(uses_peer_placeholders or self._members or server.first)

    @property
    def has_peers(self) -> bool:
        """Whether the nodes may know each other. Different services of a compose file do so by their names."""
        has_several_services = self.description.server.compose is not None and len(self._compose.services) > 1
        return has_several_services or self._names_peers

    @property
    def refers_to_leader(self) -> bool:
        """Whether a node may tell a client that it does not lead."""
        description = self.description
        requests = [request for table in description.requests.values() for request in table.values()]
        request_has_not_leader = any(isinstance(request, dict) and "not_leader" in request for request in requests)
        return bool(description.client.not_leader or request_has_not_leader)

    def _are_peers(self) -> bool:
        """Return whether the description connects the nodes: by a service, or by telling one about another."""
        if self._services or self._names_peers:
            return True

        server = self.description.server
        for node in self._nodes:
            others = {other.ip for other in self._nodes if other is not node}
            if knows_of(self._launch(node), [*map(str, server.env.values()), *server.config.values()], others):
                return True
        return False

    async def _boot_once(self) -> None:
        """Try once to start the services and servers in the order of their dependencies, and to smoke-test them."""
        services_before_nodes: Sequence[str] = ()
        services_after_nodes: Sequence[str] = ()
        if self.node_count:  # only a Compose file fixes the number of nodes
            services_before_nodes = self._compose.before
            services_after_nodes = self._compose.after
            # Forget the files that one-shot services, such as migrations, have left in an earlier boot.
            self._compose_servers.prepared.clear()

        await self._boot_services([*self._own_services, *services_before_nodes])
        try:
            await self._start_all(self._nodes)
            await self._boot_services(services_after_nodes)
            await self._smoke_test(self._nodes)
        except (ClusterError, ContractError) as error:
            error.hint += self._how_started(self._nodes[0])
            raise

    async def _boot_unprivileged(self, docker_error: ClusterError | ContractError) -> None:
        """Retry a failed Docker-style boot as an unprivileged user. Some servers refuse to run as root."""
        self._starter.is_unprivileged = True
        await _concurrently(machine.wipe() for machine in self._machines)
        try:
            await self._boot_once()
        except (ClusterError, ContractError) as unprivileged_error:
            self._starter.is_unprivileged = False
            if unprivileged_error.message != docker_error.message:
                docker_error.hint += f"\nas an unprivileged user, the boot failed, too: {unprivileged_error.message}"
            raise docker_error from None

        logging.getLogger(__name__).warning(
            "warning: %s. That was a start as under Docker. The servers now run as an unprivileged user who owns "
            "their files; to start them so at once, add `unprivileged = true` to [server]",
            docker_error.message,
        )

    async def _boot_services(self, names: Sequence[str]) -> None:
        """Boot the named services in order. One-shot jobs run on the first node."""
        machines = {node.name: node for node in self._machines}
        compose = self._compose_boot()
        for name in names:
            if service := self._stores.get(name):
                own_machines = [machines[machine] for machine in service.store.machines]
                await service.boot(own_machines, self.values, self._machines)
            elif compose:
                limit_s = self.description.services.get(name, ServiceTable()).timeout_s
                await compose.run_once(name, self._nodes[0], limit_s)

    async def _start_all(self, nodes: Sequence[Node]) -> None:
        """Start the servers, and form the cluster.

        With `first`, `setup` either prepares the first node for the others, or adds the others when they run. The
        description does not say which. So if the likelier order fails, try the other one, and keep it for later boots.
        """
        has_two_orders = self.description.server.first is not None and self._setup is not None and len(nodes) > 1
        if not has_two_orders:
            await self._start_in_groups(nodes)
            return

        orders = [self._start_in_groups, self._start_before_setup]
        likelier, other = reversed(orders) if self._setup_needs_all_nodes else orders
        other_moment = "before the other nodes start" if self._setup_needs_all_nodes else "after all nodes have started"
        try:
            await likelier(nodes)
        except ClusterError as error:
            if await nodes[0].state() == "dead":
                raise
            await _concurrently(node.wipe() for node in nodes)
            try:
                await other(nodes)
            except ClusterError as other_error:
                error.hint += f"\nwith `setup` {other_moment}, the boot failed, too: {other_error.message}"
                raise error from None

            self._setup_needs_all_nodes = not self._setup_needs_all_nodes
            logging.getLogger(__name__).warning(
                "warning: %s. `setup` now runs %s. To skip the first try, use {peers} or {others} in `setup` if it "
                "needs the other nodes, and only then",
                error.message,
                other_moment,
            )

    async def _start_before_setup(self, nodes: Sequence[Node]) -> None:
        """Start the servers one after the other, and then let `setup` join them."""
        assert self._setup is not None
        timeout_s = self.description.server.timeout_s
        loop = asyncio.get_running_loop()
        for node in nodes[:-1]:
            await self._configure_and_start(node)
            deadline_s = loop.time() + HEAD_START_SHARE * timeout_s
            while not await self.ready(node) and loop.time() < deadline_s:
                await asyncio.sleep(POLL_S)
        await self._configure_and_start(nodes[-1])

        await self._retry_step(nodes[0], self._setup, "setup", timeout_s)
        await _concurrently(self._retry_step(node, self._ready, "ready", READY_S) for node in nodes)

    async def _start_in_groups(self, nodes: Sequence[Node]) -> None:
        """Start the servers. If the first node has a command of its own, the others join it one after the other."""
        server = self.description.server
        compose = self._compose_boot()
        groups = [nodes] if server.first is None else [[node] for node in nodes]
        for group in groups:
            # A wave is a set of nodes that start together, after the nodes that they depend on.
            waves = compose.waves(group) if compose else [group]
            for wave in waves:
                await _concurrently(self._configure_and_start(node) for node in wave)
                if compose and wave is not waves[-1]:
                    await _concurrently(compose.await_health(node, server.timeout_s) for node in wave)
            # `setup` initializes the cluster once, through the first node. `ready` may fail until then.
            if self._setup is not None and nodes[0] in group:
                await self._retry_step(nodes[0], self._setup, "setup", server.timeout_s)
            await _concurrently(self._retry_step(node, self._ready, "ready", READY_S) for node in group)

    async def _smoke_test(self, nodes: Sequence[Node]) -> None:
        """Smoke-test the TOML file's requests on the healthy cluster, where no fault can explain a failure."""
        await self._smoke_test_clients(nodes)
        await self._smoke_test_optional_tables(nodes)

    async def repeat_first_calls(self, node: Node, number: int) -> None:
        """Make the first calls again on one node. Each `number` has its own keys. Raise ContractError if they fail."""
        await self._smoke_test_clients([node], f"-{number}")

    async def _smoke_test_clients(self, nodes: Sequence[Node], key_suffix: str = "") -> None:
        """Make a few calls of each facet that the run uses, or of every facet if that is not known."""
        if self._clients.spoken is not None:
            await self._clients.spoken.prepare_for_clients(nodes)

        without_first_calls = [LEADERSHIP, *(own.primitive.name for own in self.description.own)]
        # Skip varieties such as "lock=recipe", which are only other implementations of a facet.
        facets = [name for name in self.facets if "=" not in name and name not in without_first_calls]
        if self._clients.spoken is not None:  # built-in clients are known to work, so one facet is enough
            facets = facets[:1]
        facets = [name for name in facets if name in self.probed_facets] or facets

        # The doubt OLD_DATA means that the servers have started with files from a mounted folder.
        if "tasks" in facets and any(doubt.kind == OLD_DATA for doubt in self.doubts):
            await self._complete_old_tasks(nodes)

        require = partial(
            require_answers,
            has_cas=self.info.has_cas and self._uses_cas,
            creates=self.info.cas_creates,
            key_suffix=key_suffix,
        )
        await _concurrently(require(name, self.facets[name], nodes, self._clients.sources[name]) for name in facets)

    async def _smoke_test_optional_tables(self, nodes: Sequence[Node]) -> None:
        """Check that each node answers the queries of [status], [digest], [members] and [upgrade]."""
        status = self._status
        if status is not None:
            await status.reset(nodes)
            await _concurrently(_require_answer(status.where, status.ask, node, hint=status.hint) for node in nodes)
        if self.description.server.work_lines:
            await self._require_work(nodes)
        if self.description.only_elects:
            await self._require_leader(nodes)
        if self._record is not None:
            where = self.description.where("lease", "record")
            await _require_answer(where, lambda _: self.read_record(), nodes[0], hint="correct the command")
        if self._digests is not None:
            await _concurrently(_require_answer(self._digests.where, self._digests.ask, node) for node in nodes)

        if self._members is not None:
            await _concurrently(
                _require_answer(f"{self._members.where} list", self._require_all_listed, node) for node in nodes
            )
        if self._upgrades is not None:
            await _concurrently(
                _require_answer(f"{self._upgrades.where} version", self.running_version, node) for node in nodes
            )

    async def _complete_old_tasks(self, nodes: Sequence[Node]) -> None:
        """Empty a queue that came with a mounted folder. To the checkers, its tasks would look invented."""

        async def complete_on(node: Node) -> None:
            if count := await complete_old_tasks(self.facets["tasks"], node):
                logging.getLogger(__name__).warning(
                    "warning: %s started with old tasks, probably from a mounted folder. kingslayer completed %d "
                    "of them in the node's copy; your files are unchanged",
                    node.name,
                    count,
                )

        await _concurrently(complete_on(node) for node in nodes)

    async def _require_work(self, nodes: Sequence[Node]) -> None:
        """Wait until the first leader has logged work a few times."""
        assert self._roles is not None
        require_running = partial(self._require_running, nodes)
        if not await self._roles.measure_work(nodes, self.description.server.timeout_s, require_running):
            what = f"{self.description.where('server', 'work_lines')}: no node logs such a line at least every 5 s"
            hint = "correct the pattern, flush the server's output, and give it a job that is due each second"
            raise ContractError(what, f"{hint}; {await log_tail(nodes[0])}")

    async def _require_running(self, nodes: Sequence[Node]) -> None:
        for node in nodes:
            if await node.state() == "dead":
                what = f"{self.description.file}: {node.name}: the server process ended{await _exit_code(node)}"
                raise ClusterError(what, f"the server must stay in the foreground; {await log_tail(node)}")

    async def _require_leader(self, nodes: Sequence[Node]) -> None:
        """Wait for the first election."""
        description = self.description
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + description.server.timeout_s
        while not any(status.role == "leader" for status in (await answers(self.status, nodes)).values()):
            await self._require_running(nodes)
            if loop.time() >= deadline_s:
                where = (
                    description.where("server", "leader_lines") if self._status is None else description.where("status")
                )
                what = f"{where}: no node of the new cluster leads within {description.server.timeout_s:g} s"
                raise ContractError(what, f"correct that key, or the peers; {await log_tail(nodes[0])}")
            await asyncio.sleep(POLL_S)

    async def _require_all_listed(self, node: Node) -> None:
        """Raise OSError unless a node's member list contains every node."""
        if missing := {member.name for member in self._nodes} - await self.members(node):
            raise OSError(f"the member list does not contain {', '.join(missing)}")

    def _how_started(self, node: Node) -> str:
        """Return extra hint lines: the node's command, and a warning if {peers} became a single argument."""
        argv = self._launch(node).argv
        values = self.values(node)
        lines = ["", f"{node.name} was started as: {command_line(map(masked, argv))}"]
        for name in ("peers", "others"):
            if self.description.server.separator.isspace() and values[name] in argv and len(values[name].split()) > 1:
                lines.append(
                    f"{{{name}}} is passed as one argument, even if it contains spaces; "
                    f"use {{{name}:words}} for separate arguments"
                )
        return "\n".join(lines)

    async def start(self, node: Node) -> None:
        """Start a node's server or service on its existing data."""
        values = self.values(node)
        if service := self._services.get(node.name):
            await service.start(node, values, self._machines)
            return

        await self._configure_for_new_addresses(node)
        launch = self._launch(node)
        if self._roles is not None:
            await self._roles.starting(node)

        variables = {name: templates.fill(str(text), values) for name, text in self.description.server.env.items()}
        try:
            if self.description.server.raw_sockets:
                await cast("RemoteNode", node).allow_raw_sockets()
            await self._starter.start(node, launch._replace(env={**launch.env, **variables}))
        except ClusterError as error:
            hint = error.hint or "check that the nodes have this program for their CPU, and that any user may run it"
            raise ClusterError(f"{self.description.file}: the server cannot start: {error.message}", hint) from None

    async def start_anew(self, node: Node, contact: Node) -> None:
        """Restart a removed node without data, to rejoin through `contact`, which the placeholder {first} now names."""
        self._contacts[node.name] = contact
        self._introduce(node)
        await self._configure_and_start(node)

    def follow(self, nodes: Sequence[Node], members: Collection[str]) -> None:
        """See CanBeOperated."""
        if len(nodes) > len(self._nodes) and self.description.server.compose is not None:
            raise UsageError(f"{self.description.file}: a compose file allows no spare", "leave out `spare`")
        self.nodes = [*nodes, *(machine for machine in self._machines if machine.name in self._services)]
        self._outsiders = [node.name for node in nodes if node.name not in members]
        if self._members is not None:
            self._members.outsiders = self._outsiders
        if self._status is not None:
            self._status.follow(self._nodes)

    async def reconfigure(self, node: Node, options: Mapping[str, Any]) -> None:
        """See CanBeOperated. The files of `config` are written again if they have changed."""
        if options:
            choices = self._own_choices.get(node.name, {}) | self._checked_choices(options)
            servers = self._servers_with(choices)
            if "version" in options:
                await require_on_node(node, servers.paths, choices["version"])
                self.upgraded.discard(node.name)
            self._own_choices[node.name] = choices
        if self._members is None or node.name not in self._peers_of:  # with [members], the cluster tells its servers
            self._introduce(node)
        if self._config_of(node) != self._configured.get(node.name, {}):
            await self._configure(node)

    def _introduce(self, node: Node) -> None:
        """Give a node the current members as its peers. It keeps them in later starts, as in its unit file."""
        names = [peer.name for peer in self._nodes]
        peers = [name for name in names if name not in self._outsiders]
        server = self.description.server
        uses_index = not names_in([server.join or server.start, server.config]).isdisjoint(("index", "index0"))
        if uses_index and names_in(server.peer).isdisjoint(("index", "index0", "name")):
            # The index is then the server's position among its peers, so no removed node may leave a gap.
            peers = names[: names.index(peers[-1]) + 1]
        self._peers_of[node.name] = peers

    def _checked_choices(self, options: Mapping[str, Any]) -> dict[str, str]:
        """Return a test's options for one node as text, or raise UsageError."""
        description = self.description
        if description.server.compose is not None:
            raise UsageError(f"{description.file}: a node of a compose file has no options", "leave them out")

        choices = {name: str(value) for name, value in options.items()}
        for name, value in choices.items():
            if name == "version":
                if not re.fullmatch(VERSION, value):
                    raise UsageError(f"{value!r} is not a valid version", "give it as it should replace {version}")
                if "version" not in names_in(msgspec.to_builtins(description.server)):
                    what = f"{description.file} would start the same program, because [server] has no {{version}}"
                    raise UsageError(what, 'use it there, as in start = "./server-{version}"')
            elif name not in description.options:
                known = ", ".join(("version", *description.options))
                raise UsageError(f"{description.file} has no option {name!r}", f"choose from {known}")
            elif description.options[name]:  # without a list, any value will do
                choose(name, choices, description.options[name], description.file)
        return choices

    async def ready(self, node: Node) -> bool:
        """Return whether a node passes its `ready` check."""
        if service := self._services.get(node.name):
            return not await service.why_not_ready(node, self.values(node))
        try:
            async with asyncio.timeout(READY_S):
                await self._ready(self.values(node))
        except OSError:
            return False
        return True

    @cached_property
    def _secrets(self) -> dict[str, str]:
        return self.description.read_secrets()

    @cached_property
    def _compose(self) -> ComposeFile:
        from kingslayer.clusters.systems.described.compose import ComposeFile  # late: it loads YAML and networkx

        return ComposeFile(self.description)

    @cached_property
    def _services(self) -> Mapping[str, Service]:
        """The shared services, by the name of each machine that they run on."""
        return {machine: service for service in self._stores.values() for machine in service.store.machines}

    @cached_property
    def _stores(self) -> Mapping[str, Service]:
        """The shared services, such as a database, by name."""
        helpers = {} if self.description.server.compose is None else self._compose.helpers
        return self._own_services | {
            machine: ComposeService(self.description, name, machine, lambda: self._compose_servers, self._starter)
            for machine, (name, _) in helpers.items()
        }

    @cached_property
    def _servers(self) -> Servers:
        """What launches the servers at the run's first version. Creating it copies programs or unpacks images."""
        return self._servers_with({}) if self.description.server.compose is None else self._compose_servers

    @cached_property
    def _compose_servers(self) -> ComposeServers:
        from kingslayer.clusters.systems.described.compose_servers import ComposeServers

        return ComposeServers(self._compose, self.description)

    def _compose_boot(self) -> ComposeBoot | None:
        """Return the boot steps of the Compose file for the current machines; None without such a file."""
        if self.description.server.compose is None:
            return None
        from kingslayer.clusters.systems.described.compose_boot import ComposeBoot

        return ComposeBoot(self._compose_servers, self._starter, self._machines)

    def _servers_with(self, choices: Mapping[str, str]) -> Servers:
        """Return what launches the servers with another version or other options. The first call fetches the files."""
        chosen = {**self._chosen, **choices}
        key = frozenset(chosen.items())
        if key not in self._servers_by_choices:
            servers_class = ProgramServers if self.description.server.image is None else ImageServers
            self._servers_by_choices[key] = servers_class(self.description, chosen)
        return self._servers_by_choices[key]

    def _choices_of(self, node: Node) -> dict[str, str]:
        """Return the version and the options in which a node differs from the run."""
        own = self._own_choices.get(node.name, {})
        return own | {"version": self.next_version} if node.name in self.upgraded else own

    def _launch(self, node: Node) -> Launch:
        """Return how to start a node's server."""
        choices = self._choices_of(node)
        servers = self._servers_with(choices) if choices else self._servers
        return servers.launch(self.values(node), self._machines)

    def values(self, node: Node) -> Values:
        """Return a node's values for the TOML file's placeholders, such as {ip} and {peers}."""
        chosen = self._chosen | self._choices_of(node)
        values = self.description.values(node, self._nodes, chosen, self._peers_of.get(node.name)) | self._secrets
        ips = {machine.name: machine.ip for machine in self._machines}
        for name in self.description.services:
            service = self._stores.get(name)
            if service and ips.keys() >= {*service.store.machines}:
                values |= service.addresses(ips)
        # Through kingslayer's agent on the node, a command on this host can reach a disk that only the node mounts.
        if agent := getattr(node, "agent", None):
            values[MACHINE_PID] = agent.program.pid
        # A removed node rejoins through its contact, which takes the place of the first node.
        contact = self._contacts.get(node.name)
        return values if contact is None else values | {"first": contact.ip, JOINS: True}

    async def _configure_and_start(self, node: Node) -> None:
        """Write the files of `config` in [server] to an empty node, and start its server."""
        await self._configure(node)
        await self.start(node)

    async def _configure(self, node: Node) -> None:
        if files := self._config_of(node):
            await write_files(node, files)
            self._configured[node.name] = files
            self._configured_ips[node.name] = [other.ip for other in self._nodes]

    async def _configure_for_new_addresses(self, node: Node) -> None:
        """After a move, write the files of `config` that have changed. The server may have rewritten the others."""
        ips = [other.ip for other in self._nodes]
        if node.name not in self._configured or self._configured_ips[node.name] == ips:
            return
        files = self._config_of(node)
        written = self._configured[node.name]
        await write_files(node, {name: text for name, text in files.items() if text != written.get(name)})
        self._configured[node.name] = files
        self._configured_ips[node.name] = ips

    def _config_of(self, node: Node) -> dict[str, str]:
        return {name: templates.fill(text, self.values(node)) for name, text in self.description.server.config.items()}

    async def _retry_step(self, node: Node, step: SendStep, key: str, limit_s: float) -> None:
        """Retry a start-up check or command, such as `ready`, until it succeeds. `limit_s` limits each attempt.

        Raises:
            ClusterError: the server has ended, or the step does not succeed in time.
        """
        description = self.description
        values = self.values(node)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + description.server.timeout_s
        while True:
            try:
                async with asyncio.timeout(limit_s):
                    await step(values)
                return
            except OSError as error:
                why = (
                    f"the `{key}` step did not succeed within {description.server.timeout_s:g} s: "
                    f"{str(error) or 'no answer'}"
                )

            is_past_deadline = loop.time() >= deadline_s
            if await node.state() == "dead":
                # Nodes that share a database may crash when they create its tables concurrently, so they get
                # RESTARTS_MAX more tries. A Compose service may itself expect restarts.
                may_retry = self._services and len(await node.ends()) <= RESTARTS_MAX
                may_restart = may_retry or self._launch(node).restarts
                if is_past_deadline or not may_restart:
                    raise await self._start_failure(node, f"the server process ended{await _exit_code(node)}")
                await self.start(node)
            elif is_past_deadline:
                raise await self._start_failure(node, why)
            await asyncio.sleep(POLL_S)

    async def _start_failure(self, node: Node, why: str) -> ClusterError:
        """Return the error for a server that did not come up, with the likely causes and the end of its log."""
        hint = f"the server must stay in the foreground, and listen on {{ip}}; {await log_tail(node)}"
        if await node.state() != "dead":
            hint = f"if it only starts slowly, raise `timeout_s` in [server]. Also, {hint}"

        server = self.description.server
        if server.compose is not None and not server.services:  # the nodes are a guess
            hint = (
                f"if this service is not a server, list only the servers under `services` in [server]. Otherwise {hint}"
            )
        return ClusterError(f"{self.description.file}: {node.name}: {why}", hint)


async def _exit_code(node: Node) -> str:
    """Return " with exit code N" for a message about a node's last exit; "" if none is recorded."""
    ends = await node.ends()
    return f" with exit code {ends[-1].code}" if ends else ""


async def _require_answer(
    where: str, ask: Callable[[Node], Awaitable[object]], node: Node, hint: str = "correct the request"
) -> None:
    """Retry `ask` until it succeeds. Raise ContractError after PATIENCE_S."""
    why = "no answer"
    try:
        async with asyncio.timeout(PATIENCE_S):
            while True:
                try:
                    await ask(node)
                    return
                except (OSError, OpError) as error:
                    why = str(error)
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        raise ContractError(f"{where} does not work on {node.name}: {why}", hint) from None


async def _concurrently(steps: Iterable[Coroutine[Any, Any, None]]) -> None:
    """Run steps concurrently. The first error cancels the others, and is raised."""
    try:
        async with asyncio.TaskGroup() as group:
            for step in steps:
                group.create_task(step)
    except ExceptionGroup as errors:
        raise first_of_group(errors) from None
