"""The system Redis: a master, its replicas, and a Sentinel beside each of them.

Redis does not promise linearizability. It replicates asynchronously, so a write that a master acknowledged may be lost
when the master is replaced, and for a while there may be two masters. Checkers must find that: Redis is the control.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, ClassVar, Final

from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.redis.install import OLDEST, PROGRAM, VERSIONS, install
from kingslayer.clusters.systems.shared.server import BY_NAME, SETTINGS, write_files
from kingslayer.clusters.systems.shared.upgrades import UpgradeSystem

PORT: Final = 6379
SENTINEL_PORT: Final = 26379
MASTER: Final = "kingslayer"

DOWN_AFTER_MS: Final = 1000
FAILOVER_TIMEOUT_MS: Final = 3000
FAILOVER_S: Final = 10.0
"""Generous, because the bound for an outage must outlast the 30 s for which a Sentinel does nothing after a pause."""

SERVING_TIMEOUT_S: Final = 30.0
ASK_TIMEOUT_S: Final = 0.4
REPLY_BYTES_MAX: Final = 1 << 16
POLL_S: Final = 0.02

_FLUSHED: Final = {"appendonly": "yes", "appendfsync": "always", "save": '""'}


class Redis(UpgradeSystem):
    """Redis with Sentinel. Kills and pauses hit a node's Redis and Sentinel.

    As shipped, it saves its data once a minute at most. With `fsync=on` it logs and flushes every command.

    Attributes:
        own_settings: further lines of redis.conf, for a single node that is a service.
    """

    name = "redis"
    title = "Redis"
    info = SystemInfo(
        summary="Redis with Sentinel: asynchronous replication, so acknowledged writes may be lost",
        versions=VERSIONS,
        options={"fsync": ("off", "on"), "by_name": BY_NAME, "settings": SETTINGS},
        small={"settings": SETTINGS},
    )
    oldest = OLDEST
    program = PROGRAM
    tunable: ClassVar = {"hz": (10, 100), "repl-backlog-size": ("16kb", "1mb"), "repl-diskless-sync": ("yes", "no")}
    clients: ClassVar = {"register": "RedisRegister", "lock": "RedisLock"}
    port = SENTINEL_PORT
    extra = "redis"

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        if self.is_by_name:  # Sentinel supports host names so that it can fail over among pods
            self._add_facts(available=True, failover_s=FAILOVER_S)
        self._names: dict[str, str] = {}
        self.own_settings: Mapping[str, object] = {}
        self.actions = {
            "compact": partial(
                _in_background, "BGREWRITEAOF", "aof_rewrites", "aof_rewrite_in_progress", "aof_last_bgrewrite_status"
            ),
            "snapshot": partial(
                _in_background, "BGSAVE", "rdb_saves", "rdb_bgsave_in_progress", "rdb_last_bgsave_status"
            ),
        }

    def _install(self) -> Installed:
        return install(self.version)

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System. The first node starts as the master; all start at once."""
        self.commands = {node.name: [*self.installed.command, f"{node.folder}/redis.conf"] for node in nodes}
        self._names = {self.host(node): node.name for node in nodes}
        settings = self.drawn | (_FLUSHED if self.chosen["fsync"] == "on" else {})
        settings |= {name: _in_config(name, value) for name, value in self.own_settings.items()}
        await asyncio.gather(*(self._configure(node, nodes, settings) for node in nodes))
        await asyncio.gather(*(self.start(node) for node in nodes))

        async def is_ready_and_knows_all(node: Node) -> bool:
            return await self.ready(node) and await _knows_all(node, len(nodes) - 1)

        await self.wait(nodes, is_ready_and_knows_all, "discover the other nodes", SERVING_TIMEOUT_S)

    async def _configure(self, node: Node, nodes: Sequence[Node], settings: Mapping[str, object]) -> None:
        """Write the node's two configurations. Both programs rewrite theirs when roles change."""
        master = nodes[0]
        redis = [
            f"bind {self.listen_ip(node)}",
            f"port {PORT}",
            f"dir {node.folder}",
            "protected-mode no",
            *(f"{name} {value}" for name, value in settings.items()),
            "repl-diskless-sync-delay 0",
            "repl-ping-replica-period 1",
        ]
        if node.name != master.name:
            redis.append(f"replicaof {self.host(master)} {PORT}")
        if self.is_by_name:
            redis.append(f"replica-announce-ip {node.name}")
        by_name = ("resolve-hostnames yes", "announce-hostnames yes", f"announce-ip {node.name}")

        quorum = len(nodes) // 2 + 1
        sentinel = [
            f"bind {self.listen_ip(node)}",
            f"port {SENTINEL_PORT}",
            f"dir {node.folder}",
            "protected-mode no",
            *(f"sentinel {setting}" for setting in by_name if self.is_by_name),
            f"sentinel monitor {MASTER} {self.host(master)} {settings.get('port', PORT)} {quorum}",
            f"sentinel down-after-milliseconds {MASTER} {DOWN_AFTER_MS}",
            f"sentinel failover-timeout {MASTER} {FAILOVER_TIMEOUT_MS}",
            # Otherwise a Sentinel asks for replicas at its start, before there are any, and then after ten seconds.
            *(f"sentinel known-replica {MASTER} {self.host(node)} {PORT}" for node in nodes[1:]),
        ]
        texts = {"redis.conf": redis, "sentinel.conf": sentinel}
        await write_files(node, {name: "\n".join([*lines, ""]) for name, lines in texts.items()})

    def beside(self, node: Node) -> Sequence[str]:
        """Return the arguments of the node's Sentinel."""
        return f"{node.folder}/sentinel.conf", "--sentinel"

    async def running_version(self, node: Node) -> str:
        """See HasUpgrades."""
        return await version_of(node)

    async def ready(self, node: Node) -> bool:
        """Say whether the node's Sentinel answers, and its Redis is a master or connected to one.

        By name, a former master is not ready until it has become a replica. A failover before that would lose data.
        """
        try:
            port, password = (str(self.own_settings.get(name, "")) for name in ("port", "requirepass"))
            info = await ask(node.ip, int(port or PORT), "INFO replication", password)
            sentinel = await ask(node.ip, SENTINEL_PORT, "INFO sentinel")
        except OSError:
            return False
        is_replaced = self.is_by_name and f"address={node.name}:" not in sentinel.get("master0", "")
        return (info.get("role") == "master" and not is_replaced) or info.get("master_link_status") == "up"

    async def status(self, node: Node) -> NodeStatus:
        """Ask the node's Redis for its role.

        It has no term. Sentinel has epochs, but the epoch that it tells may belong to another moment than the role.

        Raises:
            OSError: the node does not answer in time.
        """
        info = await ask(node.ip, PORT, "INFO replication")
        if info.get("role") == "master":
            return NodeStatus("leader", None, node.name, int(info["master_repl_offset"]))
        leader = self._names.get(info.get("master_host", ""))
        return NodeStatus("follower", None, leader, int(info["slave_repl_offset"]))


async def ask(ip: str, port: int, words: str, password: str = "") -> dict[str, str]:
    """Send one command to a Redis or a Sentinel, on a connection of its own, without redis-py.

    Returns:
        the lines of the answer, which have the form `name:value`, as those of INFO.

    Raises:
        OSError: no such answer in time.
    """
    async with asyncio.timeout(ASK_TIMEOUT_S):
        reader, writer = await asyncio.open_connection(ip, port)
        try:
            if password:
                writer.write(f"AUTH {_quoted(password)}\r\n".encode())
                await reader.readuntil(b"\r\n")
            writer.write(f"{words}\r\n".encode())
            head = await reader.readuntil(b"\r\n")
            if head.startswith(b"+"):  # a simple status, such as +OK
                return {}
            # A bulk string begins with "$" and its size.
            if not head.startswith(b"$") or not 0 <= (size := int(head[1:])) <= REPLY_BYTES_MAX:
                raise OSError(f"{ip}:{port}: {head.decode(errors='replace').strip()}")
            text = (await reader.readexactly(size)).decode(errors="replace")
        except (EOFError, ValueError, asyncio.LimitOverrunError) as error:
            raise OSError(f"{ip}:{port}: the answer is cut off or malformed: {error}") from error
        finally:
            writer.close()
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


async def version_of(node: Node) -> str:
    """Ask a node's server for its version. Valkey's `redis_version` is only the compatible version of Redis."""
    info = await ask(node.ip, PORT, "INFO server")
    return info.get("valkey_version") or info["redis_version"]


async def _in_background(
    command: str, count_field: str, busy_field: str, status_field: str, _: Redis, node: Node
) -> dict[str, Any]:
    """Start a background job such as BGSAVE, and poll its fields in INFO until it has succeeded."""
    before = await ask(node.ip, PORT, "INFO persistence")
    is_counted = count_field in before  # since Redis 7.0
    await ask(node.ip, PORT, command)
    while True:
        await asyncio.sleep(POLL_S)
        info = await ask(node.ip, PORT, "INFO persistence")
        # Redis starts a job before it answers, except that it schedules a rewrite while another job runs.
        has_begun = info[count_field] != before[count_field] if is_counted else info["aof_rewrite_scheduled"] == "0"
        if has_begun and info[busy_field] == "0":
            break
    if info[status_field] != "ok":
        raise OSError(f"{command} failed: {status_field} is {info[status_field]}")
    return {count_field: int(info[count_field])} if is_counted else {status_field: "ok"}


async def _knows_all(node: Node, others: int) -> bool:
    """Say whether a node's Sentinel has found every replica and every other Sentinel."""
    try:
        info = await ask(node.ip, SENTINEL_PORT, "INFO sentinel")
    except OSError:
        return False
    return f"slaves={others},sentinels={others + 1}" in info.get("master0", "")


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def _in_config(name: str, value: object) -> str:
    """Return a value as redis.conf has it. A string may be several words, as in `save 900 1`."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    return _quoted(str(value)) if value == "" or name == "requirepass" else str(value)
