"""The Cluster class: the system under test, running on a set of machines that several runs can share.

The answers of a user's system are validated, and those of a built-in one are not. `call` and `limited` run a method of
the system with a timeout, and `hook` reports its unexpected exception as a ContractError.
"""

from __future__ import annotations

import asyncio
import os
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import NoneType
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from kingslayer.api.capabilities import PreparesReplacement, ProbesFacets, leader_in, services_of
from kingslayer.api.errors import (
    ClusterError,
    ContractError,
    HarnessError,
    NotLeader,
    UsageError,
    booting,
    describe,
    is_programming_error,
    is_unexpected,
)
from kingslayer.api.facets import Facet
from kingslayer.api.member_changes import CanBeOperated
from kingslayer.api.nodes import node_named
from kingslayer.api.parts import Resolver
from kingslayer.api.plain_values import as_type, fits, identifier, word
from kingslayer.api.protocols import (
    Backend,
    ClientProcess,
    Endpoint,
    HasDigest,
    HasFiles,
    HasMembership,
    HasStatus,
    Node,
    NodeDigest,
    NodeStatus,
    System,
    Traffic,
)
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.clusters.agent.address import hardware_address_of
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.clusters.backends.client_names import ClientNames
from kingslayer.clusters.backends.remote_backend import RemoteBackend
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.clusters.backends.subnets import NODES_MAX
from kingslayer.clusters.packages.project import project_of
from kingslayer.clusters.relay.addresses import loopback, ports_of
from kingslayer.clusters.relay.links import RelayLink, Way, linked
from kingslayer.clusters.systems.described.receipts import Receipts
from kingslayer.clusters.systems.shared.server import log_tail
from kingslayer.harness.cluster.clients.adapters import facet_factory
from kingslayer.harness.cluster.clients.checked_facets import checked
from kingslayer.harness.cluster.clients.processes import Hosts
from kingslayer.harness.cluster.clients.processes.child import NodeAddress
from kingslayer.harness.cluster.clients.separate_keys import with_separate_keys
from kingslayer.harness.cluster.reach import unreachable
from kingslayer.harness.run.signals.hooks import LIMITS_S, TookTooLong, call, hook, is_users, limited
from kingslayer.harness.run.signals.interrupt import certainly, unless
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.history.doubts import Doubt
from kingslayer.history.roster import SPARE, NodeState, Roster
from kingslayer.nemesis.addresses import move_back
from kingslayer.options.config import RunConfig
from kingslayer.platforms.signals import SIGKILL

if TYPE_CHECKING:
    from kingslayer.clusters.backends.host_view import HostView

READY_POLL_S: Final = 0.05
FIRST_ANSWER_S: Final = 5.0
"""How long `ready` and `status` may keep raising exceptions just after a boot."""

IP_CHARS: Final = len("127.100.100.100")
"""The length of each relay's loopback address, in characters."""
NOT_READY: Final = "ready() returned False"
ROLES: Final = ("leader", "follower", "candidate", "learner")


class Cluster:
    """The nodes of a cluster and the system on them: starts servers, creates clients, and queries node status.

    Args:
        backend: provides the machines. Its `enter` must have been called.
        system: the system under test. Its `install` must have been called.

    Attributes:
        info: what the system states about itself.
        names, nodes: all machines for nodes, also the spares and those that are down on purpose.
        on_roster: gets each new roster.
        services: the machines of the services that the nodes share, by name. They are not among `nodes`.
        outage: a message that names a shared service that has crashed since the boot; "" if none has.
        only_leader_is_ready: whether the system's `ready` is true on one node at a time.
        guessed_leader: the presumed leader, if nodes report no status; see leader_guess.py.
        watches_lease: whether the relays list the requests since the boot that contain the key of the lease.
        log_ends: by (node, log), the size of the log at each restart, with the event loop's time of that restart.
        mistakes: the `why_silent` messages that were caused by a bug in the user's `ready` method.
        separates_keys: whether several workloads use the cluster at once.
    """

    def __init__(self, backend: Backend, system: System, names: list[str]) -> None:
        self.backend = backend
        self.system = system
        self.info = info_of(system)
        self.topology = topology_of(system)
        self.names = names
        self.nodes: Mapping[str, Node] = {}
        self.services: Mapping[str, Node] = {}
        self.outage = ""
        self.clients: Mapping[str, ClientProcess] = {}
        self.relays: Mapping[str, RelayLink] = {}
        self.parts: Collection[str] = ()
        self.only_leader_is_ready = False
        self.guessed_leader: str | None = None
        self.traffic = Traffic()
        self.separates_keys = False
        self.watches_lease = False
        self.mistakes: set[str] = set()
        self.log_ends: dict[tuple[str, str], dict[int, float]] = {}
        self.roster = Roster(dict.fromkeys(names, NodeState()))
        self.on_roster: Callable[[Roster], object] = lambda roster: None
        self.spares: Sequence[str] = ()
        self.unused_spares: set[str] = set()
        self._ran_on: set[str] = set()
        self._hosts = Hosts()
        self._starting: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._receipts: dict[str, Receipts] = {}
        self._first_digests: dict[str, NodeDigest] = {}

    @property
    def machines(self) -> Mapping[str, Node]:
        """All machines by name: first the cluster's nodes, then those of shared services such as a database."""
        return {**self.nodes, **self.services}

    @property
    def serving(self) -> list[str]:
        """The members that should run."""
        return self.roster.serving

    @property
    def must_stay_out(self) -> list[str]:
        """The removed nodes that no member may list again. One whose server has run since may rightly have joined."""
        exempt = {*self.roster.members, *self.unused_spares, *self._ran_on}
        return [name for name in self.names if name not in exempt] if self.info.keeps_removals else []

    def set_roster(self, roster: Roster) -> None:
        """Say what the cluster should be from now on. This neither starts nor stops a server."""
        if roster == self.roster:
            return
        self.roster = roster
        self.unused_spares = {name for name in self.unused_spares if not roster.nodes[name].is_up}
        outsiders = {name: state for name, state in roster.nodes.items() if state.is_member is False}
        self._ran_on = {name for name, state in outsiders.items() if state.is_up or name in self._ran_on}
        self._tell_system_of_roster()
        self.on_roster(roster)

    def _tell_system_of_roster(self) -> None:
        if isinstance(self.system, CanBeOperated):
            self.system.follow([*self.nodes.values()], self.roster.members)

    async def up(self, paths: Sequence[Path], parts: Collection[str] = ()) -> None:
        """Start the machines.

        Args:
            paths: files that every node must be able to read, as System.install returned them.
            parts: the node instrumentation that the faults need; see parts.Parts.

        Raises:
            ClusterError: a machine does not start; all are removed again.
        """
        service_names = services_of(self.system)
        if isinstance(self.backend, RemoteBackend):
            project = project_of(self.system)
            # The backend gets the user's project only if that has programs for the nodes.
            self.backend.project = project if project and project.programs else None

        try:
            with booting():
                nodes = await self.backend.up([*self.names, *service_names], paths, parts)
                self.services = {node.name: node for node in nodes if node.name in service_names}
                for node in nodes:
                    # A fault that resets the connections between nodes must spare those to a shared service.
                    if service_names and isinstance(node, RemoteNode):
                        await node.forget_peers([service.ip for service in self.services.values()])
        except BaseException:
            await self.backend.down()
            raise
        self.nodes = {node.name: node for node in nodes if node.name not in service_names}
        self.parts = parts

    async def up_unless(self, stop: Stop, paths: Sequence[Path], parts: Collection[str]) -> None:
        """Start the machines like `up`. If `stop` is set first, remove them and raise Interrupted."""
        starting = asyncio.create_task(self.up(paths, parts))
        try:
            await unless(stop, asyncio.wait_for(starting, timeout=None))
        except BaseException:
            await certainly(self._undo_start(starting))
            raise

    async def _undo_start(self, starting: asyncio.Task[None]) -> None:
        """Wait for an abandoned start to end, and remove the machines if it has succeeded after all."""
        # A cancelled start removes its machines itself. Docker needs longer for that than `unless` waits.
        await asyncio.wait([starting])
        has_started = not starting.cancelled() and starting.exception() is None
        if has_started:
            await self.down()

    async def boot(
        self,
        *,
        replaces_nodes: bool = False,
        facets: Collection[str] = (),
        relays_statements: bool = False,
        delays_flushes: bool = True,
        spares: int = 0,
    ) -> None:
        """Erase the nodes, start the system on them, and wait until it serves.

        Before runs with power failures, everything is flushed to the disks. Otherwise a failure could destroy the
        cluster's initial membership data. Such a cluster does not start again, and cannot show which writes it loses.

        Args:
            replaces_nodes: whether the run's faults will replace nodes, for which some systems boot differently.
            facets: the groups of operations that the run uses. Some systems try them out during the boot.
            relays_statements: whether the nodes reach their services through the relay of the fault `statement`.
            delays_flushes: whether a fault may delay the servers' flushes. Each of them then goes through an agent.
            spares: how many of the last nodes are not started.

        Raises:
            ClusterError: the system does not serve in time.
            ContractError: the system's own code fails, or its nodes answer with values of a wrong type.
        """
        self._forget_last_boot()
        founders = self.names[: len(self.names) - spares]
        states = {name: NodeState() if name in founders else SPARE for name in self.names}
        self.spares = self.names[len(founders) :]
        self.unused_spares = {*self.spares}
        self._ran_on = set()
        self.roster = Roster(states, fails_over=self.info.available or bool(self.info.failover_s))
        if isinstance(self.system, PreparesReplacement):
            self.system.replaces_nodes = replaces_nodes
        if isinstance(self.system, ProbesFacets):
            self.system.probed_facets = facets
        await move_back(self)
        await asyncio.gather(*(node.wipe() for node in self.machines.values()))
        if not delays_flushes:
            remote = [node for node in self.machines.values() if isinstance(node, RemoteNode)]
            await asyncio.gather(*(node.forgo_flush_delays() for node in remote))
        if self._client_names:
            self._client_names.begin()

        relays = [service.queries for service in self.services.values() if "queries" in self.parts]
        for relay in relays:
            # An empty list removes the relay that an earlier run has left.
            await relay.relay([node.ip for node in self.nodes.values() if relays_statements])

        # A node may name its lease only once, at its start, as when it waits for an advisory lock.
        self.watches_lease = bool(relays) and relays_statements and self.topology.can_aim_at_lease
        if self.watches_lease and self.info.lease:
            for relay in relays:
                await relay.arm("", (), None, hold_s=0.0, leaves_open=False, naming=self.info.lease.key)

        await self._boot_system()
        if spares:
            self._tell_system_of_roster()
        if is_users(self.system):
            await asyncio.gather(*(self._check_hooks(name) for name in founders))
        for relay in relays:
            await relay.forget()  # the statements of migrations never come again
        if "disk" in self.parts:
            await asyncio.gather(*(node.run(["sync", "-f", node.folder]) for node in self.nodes.values()))

    def _forget_last_boot(self) -> None:
        """Reset what an earlier run on these machines has learned about the servers."""
        self._first_digests = {}
        self.only_leader_is_ready = False
        self.guessed_leader = None
        self.traffic = Traffic()
        self.outage = ""
        self.on_roster = lambda roster: None
        self.log_ends = {(name, log): {} for name in self.names for log in self.system.logs}

    async def _boot_system(self) -> None:
        """Call the system's `boot`. If it fails while servers listen on ports that we cannot reach, say so."""
        founders = [self.nodes[name] for name in self.serving]
        try:
            await call(self.system, "boot", [*founders, *self.services.values()])
        except ClusterError as error:
            if blocked := await unreachable(self.nodes.values()):
                message = f"{error.message}. This machine cannot connect to {', '.join(blocked)}"
                hint = "open these ports in any firewall between this machine and the nodes"
                raise ClusterError(message, hint) from error
            await self._explain_view(error)
            raise
        except ContractError as error:
            await self._explain_view(error)
            raise

    async def _explain_view(self, error: ClusterError | ContractError) -> None:
        """Add to the error of a boot in Docker how the server gets more files of this machine."""
        view: HostView | None = getattr(self.backend, "view", None)
        if view is None:
            return

        output = await output_of_boot(error, self.machines.values())
        if missed := view.missed_in(output):
            error.message += f". {missed}"
        elif isinstance(error, ClusterError) and not view.is_open:
            error.hint += (
                "\nDocker nodes see only the system, your repository and its toolchain. "
                f"If the server needs more, {view.advice_for(output)}"
            )

    async def check_programs(self) -> None:
        """Check that no simulated server has made a call that the simulator forbids.

        Raises:
            ContractError: a server made such a call.
        """
        for node in self.nodes.values():
            with suppress(TimeoutError, ClusterError):
                # `lost` raises a node's failure at once if there is one, and would otherwise wait for it.
                async with asyncio.timeout(0):
                    await node.lost()

    async def down(self) -> None:
        """Stop the system and remove the machines."""
        self.nodes = {}
        self.services = {}
        await self.backend.down()

    @asynccontextmanager
    async def relayed(self) -> AsyncIterator[None]:
        """Route the clients that are created inside the block through fault-injecting TCP proxies, one per node.

        Raises:
            ClusterError: a relay cannot listen.
        """
        # Relays listen on the servers' own ports, so each needs an address. The PID keeps parallel runs apart.
        first_address_number = NODES_MAX * os.getpid()
        ways = {
            node.name: Way([(node.ip, port) for port in await ports_of(node)], loopback(IP_CHARS, number))
            for number, node in enumerate(self.nodes.values(), first_address_number)
        }
        try:
            async with linked(ways) as self.relays:
                yield
        finally:
            self.relays = {}

    def _as_clients_see(self, name: str) -> Node:
        """Return a node as its clients get it: with the address of its relay, if the run has relays."""
        node = self.nodes[name]
        return cast(Node, NodeAddress(name, self.relays[name].ip, node.folder)) if self.relays else node

    def client_address(self, name: str) -> str:
        """Return the address to which the new clients of a node connect."""
        return self.relays[name].ip if self.relays else self.nodes[name].ip

    def note_addresses(self, addresses: Mapping[str, str]) -> None:
        """Record the new addresses of nodes that have moved. Their clients and relays follow."""
        for name, ip in addresses.items():
            self.nodes[name].ip = ip
            if name in self.relays:
                self.relays[name].follow(ip)
        if self._client_names:
            self._client_names.renumber(addresses)

    def find_from_clients(self, ip: str) -> str:
        """Return the Ethernet address to which the clients send the packets for `ip`; "" if none is known yet."""
        return hardware_address_of(ip)

    @property
    def client_resolver(self) -> Resolver | None:
        """What the names of the machines resolve to for the clients; None if they have no such names."""
        resolver: Resolver | None = self._client_names or getattr(self.harness, "resolver", None)
        return resolver

    @property
    def _client_names(self) -> ClientNames | None:
        return self.backend.client_names if isinstance(self.backend, RemoteBackend) else None

    async def start_clients(self, count: int, config: RunConfig) -> None:
        """Start `count` processes to host all clients created from now on. With 0, clients run in this process.

        Raises:
            ClusterError: a process does not start.
        """
        await self._hosts.start(count, config, [*map(self._as_clients_see, self.nodes), *self.services.values()])
        self.clients = self._hosts.hosts

    async def end_clients(self) -> None:
        """End the client processes. This process no longer resolves the names of the machines."""
        if self._client_names:
            self._client_names.end()
        self.clients = {}
        await self._hosts.end()

    def facet(self, name: str, node: str, options: Mapping[str, Any]) -> Facet:
        """Create an unopened client for one group of operations (a facet) on a node.

        Args:
            name: such as "lock" or "lock=recipe".

        Raises:
            UsageError: the system has no such facet.
        """
        client = self._checked_facet(name, node, options)
        return with_separate_keys(name, client) if self.separates_keys else client

    def _checked_facet(self, name: str, node: str, options: Mapping[str, Any]) -> Facet:
        make = facet_factory(self.system.facets, name)
        if make is None:
            known = ", ".join(self.system.facets) or "none"
            raise UsageError(
                f"{self.system.name} has no facet (group of operations) named {name!r}", f"choose one of {known}"
            )
        if self.clients:  # the run has client processes
            client: Facet = self._hosts.facet(name, node, {other: self.client_address(other) for other in self.nodes})
        else:
            with hook(self.system, f"facets[{name!r}]"):
                client = make(self._as_clients_see(node), options)
        if not is_users(self.system):
            return client

        features = self.info.features_of(name)
        needs_receipts = features.new_receipts and not self.info.is_described  # described clients keep their own
        receipts = self._receipts.setdefault(name, Receipts()) if needs_receipts else None
        return checked(
            name, client, self.nodes.values(), has_cas=self.info.has_cas, features=features, receipts=receipts
        )

    async def restart(self, name: str) -> None:
        """Start the server of a node again, on its present data, unless the node is down on purpose.

        If the process starts, but the System's `start` then reports that it is not ready, that error is ignored.

        Other faults may still keep it from serving. The run checks its recovery after the last heal.

        Raises:
            HarnessError: no server process was started, or the System's own code fails.
        """
        # A server may end at any time, so a heal and the supervisor may both find it dead.
        async with self._starting[name]:
            should_run = name in self.services or self.roster.nodes[name].is_up
            if should_run and await self.machines[name].state() == "dead":
                await self._start(name)

    async def stop(self, name: str) -> None:
        """Kill a node's server, after any start that is under way."""
        async with self._starting[name]:
            await self.nodes[name].signal(SIGKILL)

    async def _start(self, name: str) -> None:
        node = self.machines[name]
        starts_before = node.starts
        for log in self.system.logs:
            if (name, log) in self.log_ends:
                # Note the log's size at this restart. It later shows which server process wrote a line.
                self.log_ends[name, log][await node.size(log)] = asyncio.get_running_loop().time()
        try:
            await call(self.system, "start", node)
        except HarnessError as error:
            cause = error.__cause__ if isinstance(error.__cause__, Exception) else error
            has_not_started = node.starts == starts_before
            if has_not_started or is_unexpected(cause):
                raise

    @property
    def is_simulated(self) -> bool:
        """Whether the nodes are objects in this process, in virtual time."""
        return self.backend.name == SIMULATED

    @property
    def membership(self) -> HasMembership | None:
        """The interface for adding and removing members; None if the system has no membership changes."""
        return _Membership(self.system) if isinstance(self.system, HasMembership) else None

    @property
    def harness(self) -> Endpoint | None:
        """The clients' end of the network links to the nodes; None if there are no links."""
        return self.backend.harness

    @property
    def files(self) -> Mapping[str, Sequence[str]]:
        """Patterns of the system's files in the folder of a node, by kind of file."""
        return self.system.files if isinstance(self.system, HasFiles) else {}

    @property
    def doubts(self) -> Sequence[Doubt]:
        """How the tested cluster may differ from what its TOML file means, such as a service that was not started."""
        return getattr(self.system, "doubts", ()) if self.info.is_described else ()

    @property
    def has_status(self) -> bool:
        """Whether nodes report their role, term and leader."""
        return isinstance(self.system, HasStatus)

    async def status(self, name: str) -> NodeStatus:
        """Return a node's role, term and leader.

        Raises:
            ContractError: the answer is not a NodeStatus, or names a role or a node that does not exist.
            Exception: the node does not answer in time.
        """
        system = cast(HasStatus, self.system)  # isinstance is slow for a protocol
        status = await limited(LIMITS_S["status"], system.status, self.nodes[name])
        if isinstance(status, NodeStatus) and is_users(system):
            status = self._normalized(status)
        if mistake := self._status_mistake(status):
            raise ContractError(f"{type(self.system).__name__}.status returned {status!r}", mistake)
        return status

    def _normalized(self, status: NodeStatus) -> NodeStatus:
        """Return a user's status with built-in types, and with a node's name where it has the leader's address."""
        status = as_type(msgspec.structs.replace(status, role=word(status.role, ROLES)), NodeStatus)
        if not fits(status, NodeStatus):
            return status  # `_status_mistake` explains what is wrong
        leader = node_named(status.leader, self.nodes.values())
        return msgspec.structs.replace(status, leader=leader) if leader else status

    def _status_mistake(self, status: object) -> str:
        """Return a hint that says what is wrong with a status, or "" if it is valid."""
        if not isinstance(status, NodeStatus):
            return "return a kingslayer.NodeStatus"
        if status.role not in ROLES:
            return f"the role must be one of {', '.join(ROLES)}"
        if status.leader is not None and status.leader not in self.names:
            return f"the leader must be the name of a node ({', '.join(self.names)}), or None"
        if not all(type(number) in (int, NoneType) for number in (status.term, status.revision)):
            return "the term and the revision must be integers, or None"
        return "" if type(status.atomic) is bool else "atomic must be True or False"

    @property
    def has_digest(self) -> bool:
        """Whether nodes can report a checksum of their data."""
        return isinstance(self.system, HasDigest)

    async def digest(self, name: str, at: object = None) -> NodeDigest:
        """Return a checksum of a node's data.

        Args:
            at: the revision to checksum; None for the latest.

        Raises:
            ContractError: the answer is not a NodeDigest, or its `at` does not tell two states apart.
            Exception: the node does not answer in time.
        """
        assert isinstance(self.system, HasDigest)
        digest = await limited(LIMITS_S["digest"], self.system.digest, self.nodes[name], at)
        what = f"{type(self.system).__name__}.digest returned {digest!r}"
        if not isinstance(digest, NodeDigest):
            raise ContractError(what, "return a kingslayer.NodeDigest")
        digest = NodeDigest(at=identifier(digest.at), digest=str(identifier(digest.digest)))
        at_boot = self._first_digests.get(name)
        if at_boot is not None and digest.at == at_boot.at and digest.digest != at_boot.digest:
            hint = "`at` must change with the data, as a revision does, or else correct replicas would seem to differ"
            raise ContractError(
                f"{what}, but earlier it returned {at_boot!r}: two different digests for the same `at`", hint
            )
        return digest

    async def _check_hooks(self, name: str) -> None:
        """Call `ready`, `status` and `digest` on a new node, so that bugs in them end the run early.

        Once faults begin, an exception from these methods may only mean that the node is down.
        """
        await self._first_answer("ready", lambda: limited(LIMITS_S["ready"], self.system.ready, self.nodes[name]))
        if self.has_status:
            await self._first_answer("status", lambda: self.status(name))
        if self.has_digest:
            try:
                self._first_digests[name] = await self.digest(name)
            except ContractError:
                raise
            except Exception:  # an empty node need not have a digest yet
                return

    async def _first_answer(self, method: str, ask: Callable[[], Awaitable[object]]) -> None:
        """Call a method of the system until it answers. After FIRST_ANSWER_S, its exception counts as its bug."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + FIRST_ANSWER_S
        with hook(self.system, method):
            while True:
                try:
                    if await ask() is None:
                        raise ContractError(
                            f"{type(self.system).__name__}.{method} returned None",
                            "make the method return the node's answer, or raise an exception if "
                            "the node does not answer",
                        )
                    return
                except Exception as error:
                    # From `ready`, NotLeader is a follower's proper answer.
                    if isinstance(error, NotLeader) and method == "ready":
                        return
                    if isinstance(error, ContractError) or loop.time() >= end_s:
                        raise
                await asyncio.sleep(READY_POLL_S)

    async def leader(self) -> str | None:
        """Return the leader that most nodes name in the newest term; None if no node names one."""
        if not self.has_status:
            return self.guessed_leader
        return leader_in(await asyncio.gather(*map(self._naming_itself, self.serving), return_exceptions=True))

    async def _naming_itself(self, name: str) -> NodeStatus:
        """Return a node's status. If a leader's status names no leader, fill in the node's own name."""
        status = await self.status(name)
        return msgspec.structs.replace(status, leader=name) if status.role == "leader" and not status.leader else status

    async def why_silent(self, name: str) -> str:
        """Check a node's readiness once. Return the reason for a failure, or "" if it serves.

        Where only the leader is ready, a follower serves if its server runs and there is one leader.
        """
        why = await self._why_not_ready(name)
        may_be_follower = why == NOT_READY and self.only_leader_is_ready and name in self.nodes
        if may_be_follower:
            reasons_of_others = await asyncio.gather(
                *(self._why_not_ready(other) for other in self.serving if other != name)
            )
            has_one_leader = reasons_of_others.count("") == 1
            with suppress(HarnessError):  # its machine may be gone
                if has_one_leader and await self.nodes[name].state() == "running":
                    return ""
        return why

    async def _why_not_ready(self, name: str) -> str:
        """Call the system's `ready` once. Return "" if it is true, and otherwise what happened."""
        try:
            ready = await limited(LIMITS_S["ready"], self.system.ready, self.machines[name])
            return "" if ready else NOT_READY
        except NotLeader:
            return NOT_READY
        except TookTooLong as late:
            return f"ready() {late}"
        except Exception as error:  # any error means that the node does not serve
            why = f"ready() raised {describe(error)}"
            if is_programming_error(error):
                self.mistakes.add(why)
            return why


class _Membership:
    """Wraps a system's membership operations with timeouts."""

    def __init__(self, system: HasMembership) -> None:
        self._system = system

    async def remove(self, node: Node) -> None:
        await call(self._system, "remove", node)

    async def add(self, node: Node) -> None:
        await call(self._system, "add", node)

    async def members(self, node: Node) -> frozenset[str]:
        return await limited(LIMITS_S["members"], self._system.members, node)


async def output_of_boot(error: HarnessError, nodes: Iterable[Node]) -> str:
    """Return the text of a boot's error, and the end of each server's log."""
    outputs = [error.message, error.hint]
    for node in nodes:
        with suppress(ClusterError):
            outputs.append(await log_tail(node))
    return "\n".join(outputs)
