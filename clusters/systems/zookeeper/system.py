"""The system ZooKeeper: how an ensemble starts, and what its servers say of themselves."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Final

from kingslayer.api.protocols import Node, NodeDigest, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.shared.server import BY_NAME, SETTINGS, write_files
from kingslayer.clusters.systems.shared.upgrades import UpgradeSystem
from kingslayer.clusters.systems.zookeeper.install import OLDEST, PROGRAM, VERSIONS, install
from kingslayer.clusters.systems.zookeeper.member_changes import RECONFIGURABLE, Ensemble, MemberChanges, ensemble_in

CLIENT_PORT: Final = 2181
PEER_PORT: Final = 2888
ELECTION_PORT: Final = 3888

TICK_MS: Final = 500
INIT_TICKS: Final = 10
SYNC_TICKS: Final = 4
SESSION_MAX_MS: Final = 3_600_000
"""The longest time to live that a workload can ask for. By default ZooKeeper cuts a session off at 20 ticks."""
ELECTION_CONNECT_MS: Final = 500

EPOCH_FILE: Final = "data/version-2/currentEpoch"

SERVING_TIMEOUT_S: Final = 60.0
ASK_TIMEOUT_S: Final = 0.4
STATUS_TRIES_MAX: Final = 3
REPLY_BYTES_MAX: Final = 1 << 16

_JVM: Final = ("-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData")
_ROLES: Final = {"leader": "leader", "follower": "follower", "standalone": "leader", "observer": "learner"}
_NOT_SERVING: Final = "not currently serving"


class ZooKeeper(MemberChanges, UpgradeSystem):
    """ZooKeeper with short timeouts, and otherwise in its default configuration, with fsync on."""

    name = "zookeeper"
    title = "ZooKeeper"
    info = SystemInfo(
        summary="ZooKeeper: tree of nodes on Zab; linearizable writes, three ways to read",
        versions=VERSIONS,
        sparse_digests=True,
        options={
            "reads": ("quorum", "sync", "plain"),
            "fsync": ("on", "off"),
            "by_name": BY_NAME,
            "settings": SETTINGS,
        },
        small={"settings": "random"},
        not_in_all={"membership": "it needs reconfigEnabled, which is not the default; ask for it by name"},
    )
    oldest = OLDEST
    program = PROGRAM
    tunable: ClassVar = {
        "snapCount": (100, 1000, 10_000),
        "tickTime": (250, TICK_MS),
        "maxBatchSize": (1, 10, 1000),
        "flushDelay": (0, 5),
    }
    clients: ClassVar = {
        "register": "ZooKeeperRegister",
        "lock": "ZooKeeperLock",
        "election": "ZooKeeperElection",
        "leases": "ZooKeeperLeases",
        "watch": "ZooKeeperWatch",
        "transactions": "ZooKeeperTransactions",
        "keyspace": "ZooKeeperKeyspace",
    }
    port = CLIENT_PORT
    extra = "zookeeper"

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        if not self.is_at_least(3, 9):
            # Before 3.9, a watch event has no transaction id, so the event cannot be checked.
            del self.facets["watch"]

    def _install(self) -> Installed:
        return install(self.version)

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System. All servers start at once, because they look for each other until a majority is there."""
        self.nodes = nodes
        self.commands = {node.name: self._command(node) for node in nodes}
        numbers = {self.host(node): number for number, node in enumerate(nodes, 1)}
        await asyncio.gather(*(self.configure(node, numbers) for node in nodes))
        await asyncio.gather(*(self.start(node) for node in nodes))
        await self.wait(nodes, self.ready, "serve", SERVING_TIMEOUT_S)

    async def ready(self, node: Node) -> bool:
        """Say whether the server serves clients, which it does while it leads or follows a leader."""
        try:
            return _mode(await _ask(node.ip, "srvr")) is not None
        except OSError:
            return False

    async def status(self, node: Node) -> NodeStatus:
        """Ask the server for its role and its last transaction, and read its epoch from its disk.

        The id of the last transaction contains an epoch, but that is not the server's own. The last transaction of a
        new follower is of an earlier epoch, and a transaction that never got a majority is taken back.

        The server writes the epoch's file before it leads or follows in that epoch, and the epoch only grows. So if the
        file is the same before and after the answer, the role belongs to that epoch: a server that led in an earlier
        epoch had stopped leading before the file changed.

        Raises:
            OSError: the server does not answer in time, or there was an election at every try.
        """
        epoch = await _epoch(node)
        for _ in range(STATUS_TRIES_MAX):
            reply = await _ask(node.ip, "srvr")
            epoch_after = await _epoch(node)
            if epoch_after == epoch:
                mode = _mode(reply)
                role = "candidate" if mode is None else _ROLES[mode]
                leader = node.name if role == "leader" else None
                return NodeStatus(role, epoch, leader, _last_transaction(reply), atomic=True)
            epoch = epoch_after
        raise OSError(f"{node.name}: its epoch changed during each of {STATUS_TRIES_MAX} attempts to read it")

    async def running_version(self, node: Node) -> str:
        """See HasUpgrades."""
        if (version := _field(await _ask(node.ip, "srvr"), "Zookeeper version")) is None:
            raise OSError(f"{node.name} does not report its version, because it is not serving requests")
        return version.partition("-")[0]

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        """Ask the server for the digest of its tree after one transaction: `at`, or the newest one.

        Every server stores the digest of its tree after each 128th transaction of an epoch. It stores none while it
        replays transactions that its snapshot may contain already. So two digests of the same transaction must be
        equal.

        Raises:
            OSError: the server does not answer, or has no digest of that transaction.
        """
        digest_by_zxid = dict(line.split(": ") for line in (await _ask(node.ip, "hash")).splitlines() if ": " in line)
        zxid = at["zxid"] if at is not None else next(reversed(digest_by_zxid), None)
        if zxid not in digest_by_zxid:
            raise OSError(f"{node.name} has no digest of its data tree for transaction {zxid}")
        return NodeDigest(at={"zxid": zxid}, digest=digest_by_zxid[zxid])

    async def ensemble(self, node: Node) -> Ensemble:
        """See MemberChanges."""
        return ensemble_in(await _ask(node.ip, "conf"))

    async def configure(self, node: Node, numbers: Mapping[str, int]) -> None:
        """See MemberChanges."""
        settings = {"tickTime": TICK_MS, "forceSync": "yes" if self.chosen["fsync"] == "on" else "no", **self.drawn}
        settings |= RECONFIGURABLE if self.replaces_nodes else {}
        lines = [
            *(f"{name}={value}" for name, value in settings.items()),
            f"minSessionTimeout={2 * TICK_MS}",
            f"maxSessionTimeout={SESSION_MAX_MS}",
            f"initLimit={INIT_TICKS}",
            f"syncLimit={SYNC_TICKS}",
            f"dataDir={node.folder}/data",
            f"clientPort={CLIENT_PORT}",
            f"clientPortAddress={self.listen_ip(node)}",
            "maxClientCnxns=0",
            "admin.enableServer=false",
            f"4lw.commands.whitelist=srvr,hash{',conf' if self.replaces_nodes else ''}",
            *(self.member_line(ip, number) for ip, number in numbers.items()),
        ]
        await write_files(node, {"data/myid": str(numbers[self.host(node)]), "zoo.cfg": "\n".join([*lines, ""])})

    def member_line(self, ip: str, number: int) -> str:
        """See MemberChanges. A reconfiguration needs the address for clients, too."""
        line = f"server.{number}={ip}:{PEER_PORT}:{ELECTION_PORT}"
        for_clients = CLIENT_PORT if self.is_by_name else f"{ip}:{CLIENT_PORT}"  # a port alone means all addresses
        return f"{line};{for_clients}" if self.replaces_nodes else line

    def _command(self, node: Node) -> list[str]:
        properties = {
            "zookeeper.cnxTimeout": ELECTION_CONNECT_MS,
            "zookeeper.preAllocSize": 4096,  # in KB; the default of 64 MB takes longer to write than a run lasts
            "org.slf4j.simpleLogger.showDateTime": "true",
            "org.slf4j.simpleLogger.dateTimeFormat": "yyyy-MM-dd HH:mm:ss.SSS",
            "java.io.tmpdir": node.folder,
        }
        if self.is_by_name:  # by default the JVM keeps an address for 30 s, and the lack of one for 10 s
            properties |= {"sun.net.inetaddr.ttl": 1, "sun.net.inetaddr.negative.ttl": 1}
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        flags = (f"-D{name}={value}" for name, value in properties.items())
        return [*self.installed.command, *_JVM, *flags, main, f"{node.folder}/zoo.cfg"]


async def _ask(ip: str, word: str) -> str:
    """Return a server's answer to a four-letter word.

    An answer to "srvr" ends with the server's mode. Other answers end when the server closes the connection.

    Raises:
        OSError: no complete answer in time.
    """
    reply = ""
    async with asyncio.timeout(ASK_TIMEOUT_S):
        reader, writer = await asyncio.open_connection(ip, CLIENT_PORT)
        try:
            writer.write(word.encode())
            while data := await reader.read(REPLY_BYTES_MAX):
                reply += data.decode(errors="replace")
                if word == "srvr" and reply.endswith("\n") and (_NOT_SERVING in reply or "Mode:" in reply):
                    return reply
        finally:
            writer.close()
    if word == "srvr":
        raise OSError(f"{ip}: the answer to the command `{word}` is cut off: {reply[:100]!r}")
    return reply


def _field(reply: str, name: str) -> str | None:
    """Return the value in the line "NAME: value" of a reply, or None."""
    return next((line.partition(": ")[2].strip() for line in reply.splitlines() if line.startswith(f"{name}: ")), None)


def _mode(reply: str) -> str | None:
    """Return the mode of a server, such as "leader"; None if it does not serve clients."""
    return None if _NOT_SERVING in reply else _field(reply, "Mode")


def _last_transaction(reply: str) -> int | None:
    zxid = _field(reply, "Zxid")
    return None if zxid is None else int(zxid, 16)


async def _epoch(node: Node) -> int | None:
    """Return the epoch in a server's file; None if it has no file, because it is alone or has not joined any yet."""
    text = (await node.read(EPOCH_FILE)).strip()
    return int(text) if text else None
