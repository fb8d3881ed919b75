"""The system Consul: servers that find each other by gossip, and keep their keys by Raft."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Final

import msgspec

from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.consul.install import OLDEST, PROGRAM, VERSIONS, install
from kingslayer.clusters.systems.shared.http import download, get
from kingslayer.clusters.systems.shared.server import SETTINGS
from kingslayer.clusters.systems.shared.upgrades import UpgradeSystem

HTTP_PORT: Final = 8500
RAFT_PORT: Final = 8300

HEALTHY_TIMEOUT_S: Final = 40.0
ASK_TIMEOUT_S: Final = 0.4
STATUS_TRIES_MAX: Final = 3

_CONFIGURATION: Final = {
    "server": True,
    "data_dir": "data",
    "performance": {"raft_multiplier": 1},  # the value that Consul's documentation recommends for production
    "session_ttl_min": "500ms",  # the default refuses a time to live below ten seconds
    "limits": {"http_max_conns_per_client": 0},  # all clients have one address, and by default only 200 get in
    "ports": {"dns": -1, "serf_wan": -1},
    "disable_update_check": True,
    "disable_host_node_id": True,
    "leave_on_terminate": False,
    # A server that is down for a while must stay a member.
    "autopilot": {"cleanup_dead_servers": False},
}
_ROLES: Final = {"Leader": "leader", "Follower": "follower", "Candidate": "candidate"}


class _Raft(msgspec.Struct):
    state: str
    term: str
    applied_index: str
    last_snapshot_index: str = "0"


class _Known(msgspec.Struct):
    leader_addr: str = ""


class _Stats(msgspec.Struct):
    raft: _Raft
    consul: _Known


class _Self(msgspec.Struct):
    stats: _Stats = msgspec.field(name="Stats")


class Consul(UpgradeSystem):
    """Consul in its default configuration, with fsync on. Every node is a server."""

    name = "consul"
    title = "Consul"
    info = SystemInfo(
        summary="Consul: key-value store with sessions, on Raft; three ways to read",
        versions=VERSIONS,
        options={"reads": ("consistent", "default", "stale"), "settings": SETTINGS},
        small={"settings": "random"},
    )
    oldest = OLDEST
    program = PROGRAM
    tunable: ClassVar = {
        "raft_snapshot_threshold": (10, 100, 1000),
        "raft_snapshot_interval": ("200ms", "1s", "5s"),
        "raft_trailing_logs": (50, 1000),
    }
    clients: ClassVar = {
        "register": "ConsulRegister",
        "lock": "ConsulLock",
        "election": "ConsulElection",
        "transactions": "ConsulTransactions",
        "keyspace": "ConsulKeyspace",
    }
    port = HTTP_PORT

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        self._names: dict[str, str] = {}
        self._terms: dict[str, int] = {}
        self.actions = {"snapshot": Consul._snapshot}

    def _install(self) -> Installed:
        return install(self.version)

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System. All servers start at once, because they wait for each other."""
        self.commands = {node.name: self._command(node, nodes) for node in nodes}
        self._names = {f"{node.ip}:{RAFT_PORT}": node.name for node in nodes}
        self._terms = {}
        await asyncio.gather(*(self.start(node) for node in nodes))
        await self.wait(nodes, self.ready, "become healthy", HEALTHY_TIMEOUT_S)

    async def ready(self, node: Node) -> bool:
        """Say whether the node can do a consistent read now."""
        try:
            await get(node.ip, HTTP_PORT, "/v1/session/list?consistent", timeout_s=ASK_TIMEOUT_S)
        except OSError:
            return False
        return True

    async def status(self, node: Node) -> NodeStatus:
        """Ask the node for the role, term, leader and applied index of its raft.

        Consul reads these one after another, the term last, so an election may begin between two of them. But raft
        changes its role and leader before it raises its term. So they belong to this term if the previous answer, of
        this call or an earlier one, had the same term.

        Raises:
            OSError: the node does not answer in time, or its term changed at every try.
        """
        for _ in range(STATUS_TRIES_MAX):
            previous_term = self._terms.get(node.name)  # read it now: a parallel call may store a newer term meanwhile
            reply = await get(node.ip, HTTP_PORT, "/v1/agent/self", timeout_s=ASK_TIMEOUT_S)
            stats = msgspec.json.decode(reply, type=_Self).stats
            term = int(stats.raft.term)
            self._terms[node.name] = term
            if previous_term == term:
                return NodeStatus(
                    role=_ROLES.get(stats.raft.state, "candidate"),
                    term=term,
                    leader=self._names.get(stats.consul.leader_addr),
                    revision=int(stats.raft.applied_index),
                    atomic=True,
                )
        raise OSError(f"{node.name}: its term changed during each of {STATUS_TRIES_MAX} attempts to read it")

    async def running_version(self, node: Node) -> str:
        """See HasUpgrades."""
        reply = await get(node.ip, HTTP_PORT, "/v1/agent/self", timeout_s=ASK_TIMEOUT_S)
        return str(msgspec.json.decode(reply)["Config"]["Version"])

    async def _snapshot(self, node: Node) -> dict[str, Any]:
        """Make the node take a snapshot by downloading a backup. Check that it covers all that the node had applied."""
        applied_index = (await self.status(node)).revision or 0
        data = await download(self.address(node), "GET", "/v1/snapshot?stale")
        reply = await get(node.ip, HTTP_PORT, "/v1/agent/self", timeout_s=ASK_TIMEOUT_S)
        if (index := int(msgspec.json.decode(reply, type=_Self).stats.raft.last_snapshot_index)) < applied_index:
            raise OSError(
                f"the node's latest snapshot ends at index {index}, "
                f"although the node had already applied index {applied_index}"
            )
        return {"bytes": len(data), "index": index}

    def _command(self, node: Node, nodes: Sequence[Node]) -> list[str]:
        configuration = _CONFIGURATION | {
            "node_name": node.name,
            "data_dir": f"{node.folder}/data",
            "bind_addr": node.ip,
            "client_addr": node.ip,
            "bootstrap_expect": len(nodes),
            # An agent that starts in a partition would join itself, stop trying, and never meet the others again.
            "retry_join": [other.ip for other in nodes if other.name != node.name],
            "retry_interval": "500ms",
            **self.drawn,
        }
        # -hcl takes the configuration itself instead of a file; JSON is valid HCL.
        return [*self.installed.command, "agent", "-hcl", msgspec.json.encode(configuration).decode()]
