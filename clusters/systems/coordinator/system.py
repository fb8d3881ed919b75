"""The system `coordinator`: kingslayer's own replicated service. Its nodes need nothing but Python."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from random import getrandbits
from typing import Any, ClassVar, Final

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Node, NodeDigest, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.coordinator.connection import AUTHORIZATION, SECRET
from kingslayer.clusters.systems.coordinator.install import install
from kingslayer.clusters.systems.coordinator.membership import PEER_PORT
from kingslayer.clusters.systems.shared.builds import ServerProgram
from kingslayer.clusters.systems.shared.http import get
from kingslayer.clusters.systems.shared.members import DATA, MemberSystem
from kingslayer.coordinator.bugs import BUGS

CLIENT_PORT: Final = 7400

HEALTHY_TIMEOUT_S: Final = 30.0
ASK_TIMEOUT_S: Final = 0.5
JOIN_TRIES: Final = 5

_NO_MEMORY: Final = "MemoryError|can't start new thread|Cannot allocate memory|failed to map segment"
"""How Python says that it got no memory. The fault `process` causes that on purpose, and a node may end then."""

_ROLES: Final = {
    "leader": "leader",
    "follower": "follower",
    "learner": "learner",
    "candidate": "candidate",
    "pre-candidate": "candidate",
}


class _Status(msgspec.Struct):
    role: str
    term: int
    applied: int
    leader_address: str | None = None


class _Digest(msgspec.Struct):
    index: int
    digest: str


class Coordinator(MemberSystem):
    """The coordinator; every node is a member. The option `bug` switches on a deliberate mistake."""

    name = "coordinator"
    title = "coordinator"
    info = SystemInfo(
        summary="coordinator: kingslayer's own key-value store on Raft, with leases, locks and tasks, in plain Python",
        versions=("1",),
        options={"bug": ("none", *BUGS), "entries": ("20000", "200", "20", "10")},
        small={"entries": ("20", "20", "10")},
        detects_damage=True,
        available=True,
        leader_lines=(r"leader in term (?P<term>\d+), leader: ",),
        bugs={name: bug.summary for name, bug in BUGS.items()},
        bug_facets={
            "watch-from-here": ("watch", "election"),
            "order-by-hash": ("tasks",),
            **dict.fromkeys(("grant-to-the-dead", "tokens-by-leader"), ("lock", "election")),
            **dict.fromkeys(
                ("snapshot-without-leases", "lease-by-wall-clock", "leases-end-on-waking", "new-leader-new-time"),
                ("leases", "lock", "election", "tasks", "keyspace"),
            ),
        },
    )
    program = ServerProgram(("coordinator",), ("--version",), "coordinator ", r"\d+")
    environment: ClassVar = {"KINGSLAYER_SECRET": SECRET}
    clients: ClassVar = {
        "register": "CoordinatorRegister",
        "watch": "CoordinatorWatch",
        "leases": "CoordinatorLeases",
        "lock": "CoordinatorLock",
        "election": "CoordinatorElection",
        "tasks": "CoordinatorTasks",
        "membership": "CoordinatorMembership",
        "transactions": "CoordinatorTransactions",
        "keyspace": "CoordinatorKeyspace",
    }
    node_flags = ("bug", "entries")
    port = CLIENT_PORT
    backends = ("docker", "netns", "simulated")
    log_patterns: ClassVar = {
        "unexpected error": f" unexpected error: (?!.*({_NO_MEMORY}))",
        "corruption": " damaged data: ",
        "divergence": " wrong state: ",
    }
    files: ClassVar = {"log": (f"{DATA}/log",), "database": (f"{DATA}/log",)}  # one file has both

    def _install(self) -> Installed:
        return install()

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System. The name of the cluster keeps nodes of an earlier run out."""
        self.nodes = nodes
        self._cluster = f"{getrandbits(64):016x}"  # a simulation seeds this generator, so its logs repeat
        members = ",".join(f"{node.ip}:{PEER_PORT}" for node in nodes)
        self.commands = {
            node.name: self._command(node, node=number, members=members) for number, node in enumerate(nodes, 1)
        }
        await asyncio.gather(*(self.start(node) for node in nodes))
        await self.wait(nodes, self.ready, "become healthy", HEALTHY_TIMEOUT_S)

    async def ready(self, node: Node) -> bool:
        """Say whether the node can do a linearizable read now."""
        try:
            await get(node.ip, CLIENT_PORT, "/revision", timeout_s=ASK_TIMEOUT_S, headers=AUTHORIZATION)
        except OSError:
            return False
        return True

    async def status(self, node: Node) -> NodeStatus:
        """Ask the node for its role, term and leader, all of one moment.

        Raises:
            OSError: it does not answer in time.
        """
        reply = await get(node.ip, CLIENT_PORT, "/status", timeout_s=ASK_TIMEOUT_S, headers=AUTHORIZATION)
        status = msgspec.json.decode(reply, type=_Status)
        leader = None if status.leader_address is None else self._names().get(status.leader_address.rpartition(":")[0])
        return NodeStatus(_ROLES[status.role], status.term, leader, status.applied, atomic=True)

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        """Ask for the digest of the state after one entry of the log: `at`, or the newest one.

        Raises:
            OSError: the node does not answer, or has no digest of that entry.
        """
        query = "" if at is None else f"?index={at['index']}"
        reply = await get(node.ip, CLIENT_PORT, f"/digest{query}", timeout_s=ASK_TIMEOUT_S, headers=AUTHORIZATION)
        answer = msgspec.json.decode(reply, type=_Digest)
        return NodeDigest(at={"index": answer.index}, digest=answer.digest)

    async def add(self, node: Node) -> None:
        """See HasMembership. The node adds itself, like a node that an operator starts by hand."""
        for tries_left in reversed(range(JOIN_TRIES)):
            if await node.state() != "running" or not await self.is_member(node):
                await self.remove(node)  # an earlier try may have added it
                # Successive tries join through different nodes. A dead one may have been removed, too.
                living = [other for other in self.others(node) if await other.state() != "dead"]
                contacts = living or self.others(node)
                contact = contacts[tries_left % len(contacts)]
                self.commands[node.name] = self._command(
                    node, join=f"{contact.ip}:{CLIENT_PORT}", address=f"{node.ip}:{PEER_PORT}"
                )
                await self.start(node)
            try:
                await self.wait([node], self._votes, "join the cluster", HEALTHY_TIMEOUT_S)
                return
            except ClusterError:
                # Try again only if the server has exited.
                if not tries_left or await node.state() != "dead":
                    raise

    async def members(self, node: Node) -> frozenset[str]:
        """Ask a node for the members in its own state.

        Raises:
            OSError: it does not answer.
        """
        reply = await get(node.ip, CLIENT_PORT, "/health", timeout_s=ASK_TIMEOUT_S, headers=AUTHORIZATION)
        addresses = {member["address"].rpartition(":")[0] for member in msgspec.json.decode(reply)["members"]}
        return frozenset(name for ip, name in self._names().items() if ip in addresses)

    async def _votes(self, node: Node) -> bool:
        """Return whether a node is ready, and is no longer a learner."""
        return await self.ready(node) and (await self.status(node)).role != "learner"

    def _names(self) -> dict[str, str]:
        """Return the name of each node, by its IP address."""
        return {node.ip: node.name for node in self.nodes}

    def _facet(self, facet: str, node: Node, options: Mapping[str, Any]) -> Facet:
        if facet == "membership":
            client: Facet = self.load(facet, self.clients[facet])(self.address(node), names=self._names())
            return client
        return super()._facet(facet, node, options)

    def _command(self, node: Node, /, **flags: Any) -> list[str]:
        """Return the command line of a node, with these flags and those that all nodes have."""
        flags |= {
            "client-port": CLIENT_PORT,
            "data": f"{node.folder}/{DATA}",
            "cluster": self._cluster,
            "entries": self.chosen["entries"],
        }
        if self.chosen["bug"] != "none":
            flags["bug"] = self.chosen["bug"]
        return [*self.installed.command, *(f"--{name}={value}" for name, value in flags.items())]
