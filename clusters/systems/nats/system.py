"""The system NATS: a JetStream cluster with one bucket, of which every node has a replica."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Final

import msgspec

from kingslayer.api.errors import ClusterError, OpError, UsageError
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.nats.install import OLDEST, PROGRAM, VERSIONS, install
from kingslayer.clusters.systems.nats.members import ACCOUNTS, MemberChanges
from kingslayer.clusters.systems.nats.names import (
    BUCKET,
    CLIENT_PORT,
    HTTP_PORT,
    PEER_PORT,
    REPLICAS_MAX,
    STREAM,
    peer_id,
)
from kingslayer.clusters.systems.shared.http import get
from kingslayer.clusters.systems.shared.server import SETTINGS, write_files
from kingslayer.clusters.systems.shared.upgrades import UpgradeSystem

SMALL: Final = "small"
SHORT_LIVED: Final = {"retention": "workqueue", "ack_wait_ms": 250, "padding_bytes": 64_000}
"""The values of `settings=small`, with which the stream's files are short-lived. A work queue removes a file when all
its messages are acknowledged. Padded values of registers fill a file's 4 MB, and then it is compacted."""

HEALTHY_TIMEOUT_S: Final = 40.0
ASK_TIMEOUT_S: Final = 0.4
BUCKET_TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.05

FORMATIONS_MAX: Final = 3
FORMATION_TIMEOUT_S: Final = 30.0
"""A cluster usually forms in one or two seconds; in four to nine if it loses its first leader."""

_ROLES: Final = {"LEADER": "leader", "FOLLOWER": "follower", "CANDIDATE": "candidate"}


class _Group(msgspec.Struct):
    """A raft group at one moment (only the fields that are used here)."""

    state: str
    leader: str = ""
    term: int = 0
    applied: int = 0


class _Cluster(msgspec.Struct):
    leader: str = ""


class _Stream(msgspec.Struct):
    name: str
    cluster: _Cluster | None = None


class _Account(msgspec.Struct):
    streams: list[_Stream] = msgspec.field(name="stream_detail", default_factory=list)


class _JetStream(msgspec.Struct):
    accounts: list[_Account] = msgspec.field(name="account_details", default_factory=list)


class Nats(MemberChanges, UpgradeSystem):
    """NATS with JetStream, which flushes its files every two minutes. With `fsync=on` it flushes every write.

    The option `reads` decides whether the bucket allows direct gets. Locks need version 2.11 or later.
    """

    name = "nats"
    title = "NATS"
    info = SystemInfo(
        summary="NATS JetStream: key-value buckets on Raft; reads from the leader or from any replica",
        versions=VERSIONS,
        options={"reads": ("leader", "direct"), "fsync": ("off", "on"), "settings": (*SETTINGS, SMALL)},
        small={"settings": SMALL},
        not_in_all={"membership": "a change takes NATS up to two elections; ask for it by name"},
    )
    oldest = OLDEST
    program = PROGRAM
    tunable: ClassVar = {"ping_interval": ('"1s"', '"10s"', '"2m"'), "write_deadline": ('"1s"', '"10s"')}
    clients: ClassVar = {"register": "NatsRegister", "lock": "NatsLock", "log": "NatsLog", "queue": "NatsQueue"}
    files: ClassVar = {
        "log": ("data/jetstream/$SYS/_js_/S-*/msgs/*.blk",),
        "database": (f"data/jetstream/$G/streams/{STREAM}/msgs/*.blk",),
        "snapshot": ("data/jetstream/$SYS/_js_/_meta_/snapshots/snap.*",),
    }
    port = CLIENT_PORT
    extra = "nats"
    boots_with_client = True

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        if not self.is_at_least(2, 11):
            del self.facets["lock"]
        if self.chosen["fsync"] == "on" and not self.is_at_least(2, 10):
            raise UsageError(
                f"NATS {self.version} cannot flush every write to disk, which the option fsync=on requires",
                "choose version 2.10 or later",
            )
        if self.chosen["settings"] == SMALL:
            self.drawn = dict(SHORT_LIVED)
        self.actions = {"move-leader": Nats._move_leader}

    def _install(self) -> Installed:
        return install(self.version)

    def _facet(self, facet: str, node: Node, options: Mapping[str, Any]) -> Facet:
        client: Any = super()._facet(facet, node, options)
        if facet == "register":
            client.padding_bytes = self.drawn.get("padding_bytes", client.padding_bytes)
        elif facet == "queue":
            client.ack_wait_ms = self.drawn.get("ack_wait_ms", client.ack_wait_ms)
        return client  # type: ignore[no-any-return]

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System. All servers start at once, because they look for each other; then the bucket is made.

        A new cluster may permanently lack one peer, although every server is alive. This was seen with 2.10.27;
        the list of peers is in its raft.go. Each server begins as the only peer in its list. The first leader sends its
        own list, which still has only itself, and then adds the servers that answer. It may lose its leadership before
        it has added all of them; a busy processor or a slow disk for four seconds is enough. Then the next leader

        - is perhaps not in its own list. It never answers itself, so it never adds itself, and has too few peers for
          the bucket ("no suitable peers for placement"). All servers still report that they are healthy.
        - or has two peers in its list and stops there, while the third server remains a candidate with a higher term.

        No client has used such a cluster yet, so it is wiped and formed again. If a server ends, that is an error at
        once. The last try has no timeout of its own, and reports what it waits for.
        """
        self.nodes = nodes
        self.servers = {node.name: [node.name] for node in nodes}
        self.commands = {node.name: self.command(node) for node in nodes}
        for _ in range(FORMATIONS_MAX - 1):
            try:
                async with asyncio.timeout(FORMATION_TIMEOUT_S):
                    await self._form(nodes)
                return
            except TimeoutError:
                await asyncio.gather(*(node.wipe() for node in nodes))
        await self._form(nodes)

    async def _form(self, nodes: Sequence[Node]) -> None:
        """Form a cluster with a bucket on wiped nodes."""
        await asyncio.gather(*(write_files(node, {"nats.conf": self._configuration(node, nodes)}) for node in nodes))
        await asyncio.gather(*(self.start(node) for node in nodes))
        await self.wait(nodes, self.ready, "start", HEALTHY_TIMEOUT_S)
        await self.prepare_for_clients(nodes)
        await self.wait(nodes, self.ready, "become healthy", HEALTHY_TIMEOUT_S)

    async def ready(self, node: Node) -> bool:
        """Say whether the server reports that it is healthy: it has the cluster's state and all of the stream."""
        try:
            await get(node.ip, HTTP_PORT, "/healthz", timeout_s=ASK_TIMEOUT_S)
        except OSError:
            return False
        return True

    async def status(self, node: Node) -> NodeStatus:
        """Ask the stream's raft group for its role, term, leader and applied index.

        The server reads them under one lock, but the status is not marked as atomic. Servers up to 2.10 change their
        term before their role when they step down, and their candidates may return to an older term. We are not certain
        about later versions. Servers before 2.10.20 tell only the leader, and no term. So does a single server,
        which has no raft.

        Raises:
            OSError: the node does not answer in time, or has no replica of the stream yet.
        """
        if len(self.servers) == 1 or not self.is_at_least(2, 10, 20):
            return await self._status_without_term(node)

        # $G is the global account. The name of a stream's raft group begins with "S-".
        reply = await get(node.ip, HTTP_PORT, "/raftz?acc=$G", timeout_s=ASK_TIMEOUT_S)
        accounts = msgspec.json.decode(reply, type=dict[str, dict[str, _Group]])
        stream_groups = [
            group for account in accounts.values() for name, group in account.items() if name.startswith("S-")
        ]
        if len(stream_groups) != 1:
            raise OSError(f"{node.name} reports {len(stream_groups)} JetStream streams, but exactly one was expected")
        group = stream_groups[0]
        role = _ROLES.get(group.state, "candidate")
        return NodeStatus(role, group.term, self.node_of(group.leader), group.applied)

    async def _status_without_term(self, node: Node) -> NodeStatus:
        """Derive a node's role from the stream's leader in /jsz. A server without a cluster counts as the leader."""
        reply = await get(node.ip, HTTP_PORT, "/jsz?streams=true&raft=true", timeout_s=ASK_TIMEOUT_S)
        details = msgspec.json.decode(reply, type=_JetStream)
        streams = [stream for account in details.accounts for stream in account.streams if stream.name == STREAM]
        if not streams:
            raise OSError(f"{node.name} has no replica of the JetStream stream yet")
        cluster = streams[0].cluster if len(self.servers) > 1 else None
        leader = self.node_of(peer_id(cluster.leader)) if cluster else node.name
        return NodeStatus("leader" if leader == node.name else "follower", None, leader)

    async def running_version(self, node: Node) -> str:
        """See HasUpgrades."""
        return str(msgspec.json.decode(await get(node.ip, HTTP_PORT, "/varz", timeout_s=ASK_TIMEOUT_S))["version"])

    async def _move_leader(self, node: Node) -> dict[str, Any]:
        """Let the stream's leader step down, and wait until this node names another one."""
        if (old_leader := (await self.status(node)).leader) is None:
            raise OSError("there is no leader to transfer the leadership from")
        connection = self.load("connection", "Connection")(self.address(node))
        try:
            async with asyncio.timeout(BUCKET_TIMEOUT_S):
                await connection.call(f"$JS.API.STREAM.LEADER.STEPDOWN.{STREAM}", {})
                while (leader := (await self.status(node)).leader) in (None, old_leader):
                    await asyncio.sleep(POLL_S)
        finally:
            await connection.close()
        return {"from": old_leader, "to": leader}

    def _configuration(self, node: Node, nodes: Sequence[Node]) -> str:
        """Return the text of a node's nats.conf."""
        routes = ", ".join(f"nats-route://{peer.ip}:{PEER_PORT}" for peer in nodes)
        sync = "sync_interval: always" if self.chosen["fsync"] == "on" else ""
        lines = [
            f"listen: {node.ip}:{CLIENT_PORT}",
            f"http: {node.ip}:{HTTP_PORT}",
            f"jetstream {{ store_dir: {node.folder}/data, max_mem: 64MB, max_file: 1GB, {sync} }}",
            *(f"{name}: {value}" for name, value in self.drawn.items() if name in self.tunable),
        ]
        if len(nodes) > 1:
            lines.append(f"cluster {{ name: kingslayer, listen: {node.ip}:{PEER_PORT}, routes: [{routes}] }}")
            lines.append(ACCOUNTS)
        return "\n".join([*lines, ""])

    async def prepare_for_clients(self, nodes: Sequence[Node]) -> None:
        """Create the bucket, and wait until its leader stores a message.

        A work queue would keep that message, so with any retention but "limits" the check is a read.
        """
        retention = self.drawn.get("retention", "limits")
        stream: dict[str, Any] = {
            "name": STREAM, "subjects": [f"$KV.{BUCKET}.>"], "max_msgs_per_subject": 1, "discard": "new",
            "storage": "file", "num_replicas": min(len(nodes), REPLICAS_MAX), "retention": retention,
            "allow_direct": self.chosen["reads"] == "direct", "allow_rollup_hdrs": True, "deny_delete": True,
            "max_consumers": -1, "max_msgs": -1, "max_bytes": -1, "max_age": 0, "duplicate_window": 120_000_000_000,
        }  # fmt: skip
        if "lock" in self.facets:
            stream["allow_msg_ttl"] = True

        connection = self.load("connection", "Connection")(self.address(nodes[0]))
        last_error = "the server does not answer"
        try:
            async with asyncio.timeout(HEALTHY_TIMEOUT_S):
                while True:
                    try:
                        async with asyncio.timeout(BUCKET_TIMEOUT_S):
                            await connection.call(f"$JS.API.STREAM.CREATE.{STREAM}", stream)
                            if retention == "limits":
                                await connection.publish(f"$KV.{BUCKET}.boot", b"null")
                            else:
                                await connection.last_message(f"$KV.{BUCKET}.boot")
                        return
                    except (OpError, TimeoutError) as error:
                        last_error = str(error) or last_error
                        await asyncio.sleep(POLL_S)
        except TimeoutError:
            what = (
                f"NATS {self.version}: the key-value bucket was not ready within {HEALTHY_TIMEOUT_S:g} s: {last_error}"
            )
            raise ClusterError(what, "see the servers' logs") from None
        finally:
            await connection.close()
