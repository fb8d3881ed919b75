"""The system etcd: how its members start, and what they say of themselves."""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import Any, ClassVar, Final, cast

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Node, NodeDigest, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.etcd import gateway
from kingslayer.clusters.systems.etcd.access import ClusterCredentials
from kingslayer.clusters.systems.etcd.admin import ACTIONS
from kingslayer.clusters.systems.etcd.digests import digest_of
from kingslayer.clusters.systems.etcd.install import OLDEST, PROGRAM, VERSIONS, install
from kingslayer.clusters.systems.etcd.member_changes import PEER_PORT, MemberChanges, members_of
from kingslayer.clusters.systems.shared.choices import numbers
from kingslayer.clusters.systems.shared.http import get
from kingslayer.clusters.systems.shared.members import DATA
from kingslayer.clusters.systems.shared.server import BY_NAME, SETTINGS
from kingslayer.clusters.systems.shared.upgrades import UpgradeSystem

CLIENT_PORT: Final = 2379

HEARTBEAT_MS: Final = 100
ELECTION_TIMEOUT_MS: Final = 1000

STARTED_TIMEOUT_S: Final = 10.0
HEALTHY_TIMEOUT_S: Final = 30.0
ASK_TIMEOUT_S: Final = 0.5

SMALL: Final = "small"
"""The value of the option `settings` with which rare work is done often, and in many steps."""

_KEPT: Final = {"snapshot-count": 100_000, "snapshot-catchup-entries": 5000}
"""The settings that decide how long the log is, with their defaults."""

_SURROUNDINGS: Final = (
    "no space left|read-only file system|input/output error|too many open files|cannot allocate memory|"
    "out of memory|newosproc|address already in use|error validating peerURLs"
)
"""Errors that end a server without being its fault. The last one: the members changed while it was starting."""
_LOGGED: Final = "failed to |cannot "
"""How the logger's panics with an error begin. Go repeats them without that error, so only their JSON line counts."""

_AS_ROOT: Final = ("membership", "watch", "progress", "revisions")
"""The facets that change members or compact, which only root may do."""

_ROLES: Final = {
    "StateLeader": "leader",
    "StateFollower": "follower",
    "StateCandidate": "candidate",
    "StatePreCandidate": "candidate",
}


class _RaftStatus(msgspec.Struct):
    """The state of raft at one moment (only the fields that are used here)."""

    id: str
    term: int
    lead: str
    applied: int
    raft_state: str = msgspec.field(name="raftState")


class _Vars(msgspec.Struct):
    raft: _RaftStatus | None = msgspec.field(name="raft.status", default=None)


class _Health(msgspec.Struct):
    health: str = ""


class Etcd(MemberChanges, UpgradeSystem):
    """etcd with explicit timeouts, and otherwise in its default configuration. Every node is a member.

    The option `fsync=off` starts the members with --unsafe-no-fsync: they flush nothing, and lose acknowledged writes
    when their power is cut. With `auth=on`, clients log in with passwords.
    """

    name = "etcd"
    title = "etcd"
    info = SystemInfo(
        summary="etcd: key-value store on Raft, with transactions, leases, locks and elections",
        versions=VERSIONS,
        options={
            "reads": ("linearizable", "serializable"),
            "fsync": ("on", "off"),
            "auth": ("off", "on"),
            "by_name": BY_NAME,
            "settings": (*SETTINGS, SMALL),
        },
        small={"settings": SMALL},
        available=True,
        leader_lines=(r" became leader\sat term (?P<term>\d+)",),
        log_excuses=(
            f"^panic: ({_LOGGED})",
            "error validating peerURLs",
            '"msg":"listener failed","error":"server is stopping"',  # a member that was removed may end so
        ),
    )
    accepts_bytes = 200_000
    """It stores values of this size, and more of them than any run writes. So no run has to find that out."""
    oldest = OLDEST
    program = PROGRAM
    tunable: ClassVar = {
        "snapshot-count": (10, 100, 1000),
        "heartbeat-interval": (20, 50, 100),
        "election-timeout": (700, 1000),
        "backend-batch-limit": (1, 100, 10_000),
        "backend-batch-interval": ("1ms", "100ms", "1s"),
    }
    node_flags = (*tunable, "force-new-cluster", "unsafe-no-fsync")
    actions = ACTIONS
    clients: ClassVar = {
        "register": "EtcdRegister",
        "lock": "EtcdLockService",
        "lock=native": "EtcdLockService",
        "lock=recipe": "EtcdLockRecipe",
        "election": "EtcdElectionService",
        "election=native": "EtcdElectionService",
        "election=recipe": "EtcdElectionRecipe",
        "tasks": "EtcdTasks",
        "watch": "EtcdWatch",
        "leases": "EtcdLeases",
        "membership": "EtcdMembership",
        "transactions": "EtcdTransactions",
        "keyspace": "EtcdKeyspace",
        "revisions": "EtcdRevisions",
        "progress": "EtcdProgress",
    }
    port = CLIENT_PORT
    extra = "etcd"
    log_patterns: ClassVar = {
        # The rare words come first: to search each line for the surroundings took a tenth of a run's CPU time.
        "panic": rf'^(?=panic: (?!{_LOGGED})|fatal error: |.*"level":"d?panic")(?!.*({_SURROUNDINGS}))',
        "fatal error": rf'^(?=.*"level":"fatal")(?!.*({_SURROUNDINGS}))',
        "corruption": r'"alarm":"CORRUPT"|"msg":"found (data inconsistency with peers|hash mismatch)',
    }
    files: ClassVar = {
        "log": (f"{DATA}/member/wal/*.wal",),
        "database": (f"{DATA}/member/snap/db",),
    }

    def __init__(self, version: str = "", options: Mapping[str, Any] = {}) -> None:
        super().__init__(version, options)
        if self.chosen["fsync"] == "off" and not self.is_at_least(3, 5):
            raise UsageError(
                f"etcd {self.version} does not support the option fsync=off", "choose version 3.5 or later"
            )
        self._has_users = self.chosen["auth"] == "on"
        # By node and user, because a token is lost when its node restarts.
        self._access: dict[tuple[str, str], ClusterCredentials] = {}
        if self.chosen["settings"] == SMALL:
            random = Random(f"settings {options.get('seed')}")  # noqa: S311 (to replay, not to hide)
            self.drawn = {name: random.choice(values) for name, values in self._small().items()}

    def _small(self) -> dict[str, Sequence[object]]:
        """Return the values from which `settings=small` draws, as far as this version has the flags."""
        prefix = "" if self.is_at_least(3, 6) else "experimental-"
        small: dict[str, Sequence[object]] = {"heartbeat-interval": (50,), "election-timeout": (300,)}
        # A value that is listed twice is drawn twice as often.
        small["snapshot-count"] = (10, 100, 100)
        small[f"{prefix}compaction-batch-limit"] = (1, 1, 10)
        if self.is_at_least(3, 5, 14):
            small[f"{prefix}snapshot-catchup-entries"] = (10, 100)
        return {**self.tunable, **small}

    def entries_kept(self) -> int:
        """Return how many new entries it takes until a member's log has certainly dropped the current ones."""
        chosen = {name.removeprefix("experimental-"): value for name, value in self.drawn.items()}
        return sum(int(str(chosen.get(name, default))) for name, default in _KEPT.items())

    def _install(self) -> Installed:
        return install(self.version)

    def can_upgrade_to(self, version: str) -> bool:
        """Say whether the step is at most one minor version, as etcd requires."""
        major, minor = numbers(self.version)[:2]
        return numbers(version)[:2] in ((major, minor), (major, minor + 1))

    async def boot(self, nodes: Sequence[Node]) -> None:
        """See System."""
        self.nodes = nodes
        # The token keeps members of an earlier run, which may still send to these addresses, out of this cluster.
        token = secrets.token_hex(8)
        members = {node.name: self.host(node) for node in nodes}
        self.commands = {node.name: self.command(node, members, token) for node in nodes}
        for node in nodes:
            if isinstance(node, RemoteNode):
                await node.wake_lazily()
            await self.start(node)
            # One after the other: a member asks the others for their version, and blocks for four seconds if one
            # is just starting.
            await self.wait([node], _answers_peers, "start", STARTED_TIMEOUT_S)
        await self.wait(nodes, self.ready, "become healthy", HEALTHY_TIMEOUT_S)
        self.node_names = self.names_of(await members_of(nodes[0]))
        if self._has_users:
            self._access.clear()
            await gateway.enable_authentication(self.address(nodes[0]))

    async def ready(self, node: Node) -> bool:
        """Say whether the node can do a linearizable read now, which is what etcd's /health tries."""
        try:
            reply = await get(node.ip, CLIENT_PORT, "/health", timeout_s=ASK_TIMEOUT_S)
            return msgspec.json.decode(reply, type=_Health).health == "true"
        except (OSError, msgspec.DecodeError):
            return False

    async def status(self, node: Node) -> NodeStatus:
        """Ask the node's raft for its role, term, leader and applied index, all of one moment.

        The Status call of the gRPC API would not do. It returns the present leader with the term of the last *applied*
        entry, so for some milliseconds after an election it shows a second leader in the old term.

        Raises:
            OSError: the node does not answer in time, or its raft has not started.
        """
        reply = await get(node.ip, CLIENT_PORT, "/debug/vars", timeout_s=ASK_TIMEOUT_S)
        raft = msgspec.json.decode(reply, type=_Vars).raft
        if raft is None:
            raise OSError(f"{node.name}: raft has not started yet")
        leader = self.node_names.get(raft.lead)
        return NodeStatus(_ROLES[raft.raft_state], raft.term, leader, raft.applied, atomic=True)

    async def running_version(self, node: Node) -> str:
        """See HasUpgrades."""
        reply = await get(node.ip, CLIENT_PORT, "/version", timeout_s=ASK_TIMEOUT_S)
        return str(msgspec.json.decode(reply)["etcdserver"])

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        """See HasDigest."""
        return await digest_of(partial(self.post, node), at)

    async def post(self, node: Node, path: str, fields: Mapping[str, Any]) -> bytes:
        """Send a request to a node's JSON gateway, as root if there are users, and return the reply.

        Raises:
            OSError, OpError: it is refused, or not answered.
        """
        return await gateway.post(self.address(node), path, fields, gateway.ROOT if self._has_users else "")

    def _facet(self, facet: str, node: Node, options: Mapping[str, Any]) -> Facet:
        """Return a facet's client. With `auth=on`, clients with the same node and user share one login token."""
        client: Any = super()._facet(facet, node, options)
        if not self._has_users:
            return cast("Facet", client)
        user = gateway.ROOT if facet in _AS_ROOT else gateway.USER
        access = self._access.setdefault((node.name, user), ClusterCredentials(user=user, password=user))
        return cast("Facet", client.secured(access))

    def command(self, node: Node, members: Mapping[str, str], token: str = "") -> list[str]:
        """Return a member's command line. A `token` founds a new cluster, and "" joins a running one.

        etcd ignores the initial-* flags once the member has data.
        """
        host = self.host(node)
        listen_ip = self.listen_ip(node)
        flags = {
            "name": node.name,
            "data-dir": f"{node.folder}/{DATA}",
            "listen-peer-urls": f"http://{listen_ip}:{PEER_PORT}",
            "initial-advertise-peer-urls": f"http://{host}:{PEER_PORT}",
            "listen-client-urls": f"http://{listen_ip}:{CLIENT_PORT}",
            "advertise-client-urls": f"http://{host}:{CLIENT_PORT}",
            "initial-cluster": ",".join(f"{name}=http://{ip}:{PEER_PORT}" for name, ip in members.items()),
            "initial-cluster-state": "new" if token else "existing",
            "initial-cluster-token": token or "joins",
            "heartbeat-interval": HEARTBEAT_MS,
            "election-timeout": ELECTION_TIMEOUT_MS,
            "logger": "zap",
            "log-outputs": "stderr",
            **self.drawn,
        }
        extra_flags = ["--unsafe-no-fsync"] if self.chosen["fsync"] == "off" else []
        extra_flags += ["--bcrypt-cost=4"] if self._has_users else []  # the cheapest, since clients log in often
        return [*self.installed.command, *(f"--{name}={value}" for name, value in flags.items()), *extra_flags]


async def _answers_peers(node: Node) -> bool:
    try:
        await get(node.ip, PEER_PORT, "/version", timeout_s=ASK_TIMEOUT_S)
    except OSError:
        return False
    return True
