"""The keys of a description's top level and of its main tables. Other tables are declared where they are read.

The docstring of a table or a key is its text in docs/reference/description.md and in the JSON Schema for editors. After
a change, run `python -m benchmarks.manual.reference`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, Final, Literal

import msgspec

from kingslayer.api.system_info import FAILOVER_MAX_S
from kingslayer.clusters.systems.described.requests import HttpDefaults
from kingslayer.clusters.systems.described.tables import NAME, VERSION, Step, shape

BOOT_S_MAX: Final = 600
LEASE_S_MAX: Final = 600

Words = str | list[str]
"""A command line, either as one string or as a list of arguments."""


class ServerTable(msgspec.Struct, kw_only=True):
    """How the server of each node starts. It runs in the foreground, without privileges, in `{folder}`.

    Each node has its own host name, `{name}`, and its own /etc/machine-id. Both survive restarts, and all nodes and
    services resolve each other's names. On netns, a node has no /etc/machine-id if your machine has none. On ssh, the
    machines keep their own names.
    """

    start: Words | None = None
    """The command that starts the server, also after a kill.

    Files that it names by a fixed relative path, such as `./conf`, are readable on every node. A program of a Python
    virtual environment can import its packages and the modules beside the description.
    """
    first: Words | None = None
    """A different command for n1. The nodes then start one by one."""
    join: Words | None = None
    """A different command for a node that [joins again](#members) with an empty disk.

    `{first}` is then the address of another member.
    """
    image: str | None = None
    """A Docker image to run in.

    `start` replaces the image's command, or only its arguments if `start` begins with a flag.
    """
    compose: str | Annotated[list[str], msgspec.Meta(min_length=1)] | None = None
    """A [compose file](#images-and-compose-files), or a list of files to merge.

    `"compose.yaml"` includes compose.override.yaml, and `["compose.yaml"]` does not.
    """
    unprivileged: bool = False
    """Whether images start [without their own users](#images-and-compose-files) at the first try."""
    services: list[str] = []
    """The compose services that are the nodes.

    By default, those whose `replicas` or `scale` is above 1, or else all, except one-shot services and those with a
    table of their own.
    """
    ignore: list[str] = []
    """The compose services that must not run."""
    env: dict[str, str | int] = {}
    """The server's environment variables. `HOSTNAME` is the node's host name, unless you set it."""
    files: list[str] = []
    """More paths that nodes must be able to read, and in an exact run also client programs.

    List your binary here to run it in place instead of from a copy.
    """
    local_files: list[str] = []
    """Globs for the files that [stay on your machine](#which-files-the-server-gets)."""
    config: dict[str, str] = {}
    """Files to write into `{folder}`, each with its content."""
    peer: str = "{ip}"
    """The template for one node in `{peers}` and `{others}`."""
    separator: str = ","
    """The text between two nodes in `{peers}` and `{others}`."""
    setup: Step = None
    """A [step](#steps) for n1 that forms the cluster, repeated until it succeeds.

    With `first`, it runs before the other nodes start, or after them if it uses `{peers}` or `{others}`. If the boot
    fails, kingslayer tries the other order.
    """
    ready: Step = None
    """A [step](#steps) that must succeed on every node. It is required, unless the servers only elect a leader."""
    raw_sockets: bool = False
    """Whether the server gets the capability `NET_RAW`, which VRRP needs.

    Images then start unprivileged. A server that forges packets could get past a partition.
    """
    timeout_s: Annotated[float, msgspec.Meta(gt=0, le=BOOT_S_MAX)] = 30.0
    """The time limit for `ready` and `setup`, up to 600."""
    log_patterns: dict[Annotated[str, msgspec.Meta(min_length=1)], str] = {}
    """More [log lines that are anomalies](workloads.md#a-servers-own-alarms), each with a name and a regular
    expression: `{ corruption = "checksum mismatch" }`. They are tolerated only after a failed system call or damaged
    files.
    """
    log_excuses: list[str] = []
    """Regular expressions for harmless lines that look like a panic or a failed assertion.

    An exit or abort is also tolerated if such a line is among the server's last five.
    """
    leader_lines: list[str] = []
    """Regular expressions for the line that a new leader logs.

    Without `[status]`, they [aim faults at the leader](scenarios.md#how-the-leader-is-found). With a group `term`,
    kingslayer also checks that each term has one leader.
    """
    follower_lines: list[str] = []
    """Regular expressions for the line that a node logs, without delay, when it stops leading.

    Only without `[client]` and `[status]`. Without them, a run can miss a leader that stepped down and was never
    replaced.
    """
    work_lines: list[str] = []
    """Regular expressions for the log line of work that only the leader may do, at least every 5 s.

    Without `[status]` and `follower_lines`, a node leads for as long as it works. The groups `job` and `shard` say
    [what a line is about](../guides/orchestrator.md).
    """
    batch: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] | None = None
    """How many jobs a node has claimed, and not finished, at most. An old leader may still start these."""
    retries: bool | None = None
    """Whether a successor takes over the jobs of that batch, so that both nodes may start them."""
    buffered: bool | None = None
    """Whether a fault may hold back the lines of work that is already done, as when a blocked thread forwards them."""
    shared_jobs: bool = False
    """Says that all nodes log the same name for one job. Without `[lease]`, it also says that none of them leads."""
    stops_by_design: bool | list[Annotated[int, msgspec.Meta(ge=0, le=255)]] = False
    """`true` if the server may exit or abort when it notices trouble, or a list of its exit codes for that.

    A start script reports SIGILL, SIGBUS, SIGFPE and SIGSEGV as 132, 135, 136 and 139, which only a list excuses.
    """
    children_may_crash: list[str] = []
    """The names of the server's [child processes that may crash](workloads.md#a-servers-own-alarms), such as a job
    that it runs, or a probe of the CPU.

    A name is what `ps -e` shows, and `*` stands for any text.
    """


class ServiceTable(msgspec.Struct, kw_only=True):
    """A database or another server that the nodes share. `{NAME}` is its address.

    Services start in the order of the file, and with `--hosts` each of their machines takes one host. A node may exit
    or panic when it loses its service, and a leader also when it loses its lease: kingslayer starts it again. If a
    service ends by itself, the run is an error.
    """

    system: str | None = None
    """`postgres`, `redis`, `etcd`, `zookeeper`, `consul` or `nats`, on its usual port.

    `postgres` is the one on your machine. The others are downloaded, and may have a version: `etcd:3.5.16`.
    """
    nodes: Annotated[int, msgspec.Meta(ge=1, le=9)] = 1
    """The number of its servers. More than one make [a store that fails over](#a-store-that-fails-over)."""
    options: dict[str, str | bool | int | float] = {}
    """The options of that system, as for `--option`.

    For `postgres` and `redis`, also any settings of the server: `{ port = 5433, fsync = false }`.
    """
    image: str | None = None
    """A Docker image to run in, as in `[server]`."""
    init: Words | None = None
    """A command that runs once on the service's machine, before `start`."""
    start: Words | None = None
    """The command that starts the service, as in `[server]`."""
    env: dict[str, str | int] = {}
    """The service's environment variables."""
    files: list[str] = []
    """More paths that the service must be able to read."""
    config: dict[str, str] = {}
    """Files to write into its `{folder}`, each with its content."""
    ready: Step = None
    """A [step](#steps) that succeeds when the service takes queries.

    It is required with `start` or `image`. Prefer a real check to a port: PostgreSQL opens its port before it takes
    queries.
    """
    migrate: Step = None
    """A step that runs once, after `ready` and before the nodes start."""
    survives: list[Literal["kill"]] | None = None
    """`["kill"]` if the service keeps all committed data when it is killed.

    `postgres` has this by default, and so do clusters of `etcd`, `zookeeper`, `consul` and `nats`. With it, `redis` and
    `nats` flush every write.
    """
    timeout_s: Annotated[float, msgspec.Meta(gt=0, le=BOOT_S_MAX)] = 60.0
    """The time limit for each of `init`, `ready` and `migrate`, up to 600."""

    @property
    def is_of_compose(self) -> bool:
        """Whether the compose file, rather than this table, defines how the service starts."""
        return self.system is None and self.start is None and self.image is None

    def members(self, name: str) -> tuple[str, ...]:
        """Return the machines of its servers: db1, db2 and so on, or only db."""
        return (name,) if self.nodes == 1 else tuple(f"{name}{number + 1}" for number in range(self.nodes))

    @property
    def has_several_addresses(self) -> bool:
        """Whether the nodes talk to each member. PostgreSQL's members are behind one address."""
        return self.nodes > 1 and self.system != "postgres"

    def placeholders(self, name: str) -> list[str]:
        """Return the names of the placeholders for its addresses. Only a built-in system has a known port."""
        endpoints = [f"{name}.endpoints"] if self.system else []
        members = self.members(name) if self.has_several_addresses else ()
        return [name, *endpoints, *members]


class ClientTable(HttpDefaults, kw_only=True):
    """How operations get to a server: by HTTP requests, by a program of yours, or by a built-in client.

    A table such as `[client.lock]` has an HTTP request for each [method of that facet](client-programs.md#methods), and
    may say [which optional parts the service has](features.md). The facet `watch` and TLS need a program.
    """

    speaks: str | None = None
    """The built-in system whose client to use, such as `etcd`. Add `port` if your server listens on another port."""
    program: Words | None = None
    """The command of [a client in any language](client-programs.md), such as `"./client {ip}"`."""
    facets: Sequence[str] = ()
    """The facets that the program has; by default `register`. With `speaks`, those that your server supports."""
    cas: bool = True
    """`false` if the registers have no compare-and-set."""
    reuse: bool = False
    """Whether a program's process is kept for the next client of its node, and for the next run on the same nodes.

    That saves the start of a JVM or a large SDK. Each `open` must then reset the program. A process is never kept if
    holds may end with their connection.
    """
    env: dict[str, str | int] = msgspec.field(default_factory=dict)
    """The program's environment variables."""


class LeaseTable(msgspec.Struct, kw_only=True):
    """The lease in a store by which [an orchestrator](../guides/orchestrator.md) elects its leader.

    Without this table, kingslayer takes nodes for an orchestrator if they show a leader, and either are `stateless` or
    have no peers.
    """

    key: Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
    """A word that each request about the lease contains: its key, a part of that key, or its table."""
    ttl_s: Annotated[float, msgspec.Meta(gt=0, le=LEASE_S_MAX)]
    """How long the lease lasts.

    The suite measures one takeover, and waits three leases and 10 s for it. It tries again once the cluster has
    settled, and stops if none comes. `failover_s` replaces that measurement.
    """
    job_s: Annotated[float, msgspec.Meta(gt=0, le=FAILOVER_MAX_S)] | None = None
    """How long a job takes at most. It tells whether a successor may retry a job from before the last round."""
    record: Step = None
    """A [step](#steps) that prints one line for each accepted write of the leader's work, with the node's name or
    address. `fencing` is tested only with it, and only on nodes without clients.
    """


class FilesTable(msgspec.Struct, kw_only=True):
    """With this table and `[members]`, [`--nemesis damage`](faults.md#damage) damages the files of a dead server.

    The globs are relative to `{folder}`. Give both keys, even if they name the same file.
    """

    log: list[str] = []
    """Globs for the server's write-ahead log, such as `["wal/*.log"]`."""
    database: list[str] = []
    """Globs for its database or snapshots."""


class DescriptionFile(msgspec.Struct, kw_only=True):
    """How kingslayer starts your server and talks to it. Only `[server]` and `[client]` are required."""

    name: Annotated[str, msgspec.Meta(pattern=NAME)] | None = None
    """The name of the system. By default, the file's name without `.toml`, or the folder's name for kingslayer.toml."""
    version: Annotated[str, msgspec.Meta(pattern=VERSION)] = "dev"
    """The value of `{version}`. `kingslayer run kingslayer.toml:2.0` overrides it."""
    extends: str | list[str] | None = None
    """A Python file with [your own operations and promises](../guides/extend.md), a workload as `module:Class`, or a
    list of them.
    """
    options: dict[str, str | int | list[str | int]] = {}
    """Your own placeholders, with their default values.

    With `bug = "none"` here, `--option bug=x` sets `{bug}`. A list gives the allowed values, the default first. An
    option that nothing uses gets a warning.
    """
    secrets: dict[str, str] = {}
    """Placeholders whose values [come from the environment](#secrets), each with the name of its variable."""
    nodes_min: Annotated[int, msgspec.Meta(ge=1, le=9)] | None = None
    """The smallest cluster. A run with fewer nodes is refused."""
    survives: list[str] = []
    """The [faults](faults.md) under which the server keeps its promises, such as `["kill", "partition"]`.

    The suite and hunts choose no others, unless you name them. For your own operations, `kill` also allows the scenario
    `lost-answers`.
    """
    without: list[str] = []
    """[Withdrawn promises](promises.md#withdraw-a-promise), such as `["lock.tokens under power"]`."""
    detects_damage: bool = False
    """Promises that a server notices damage to its [log](#files), and then neither serves nor votes.

    The suite then runs the scenario `damaged-log`, which needs `[files]` and `[members]`.
    """
    outlives_full_disk: bool = False
    """Promises that a server neither exits nor panics because of a [full disk](faults.md#disk)."""
    no_errors: bool = False
    """Promises that no request gets an error before the first fault.

    Timeouts and the responses under `fail` do not count.
    """
    fencing: bool = False
    """Promises that the store refuses [the late work](../guides/orchestrator.md) of an old leader.

    It needs `work_lines`.
    """
    available: bool = False
    """Promises that a healthy, connected majority serves, during faults and after them.

    An [outage](checks.md#the-service-serves) that only the server can have caused is then an anomaly instead of a note.
    """
    addresses_change: bool = False
    """Whether nodes may [return under other addresses](../guides/addresses.md)."""
    stateless: bool = False
    """Whether the nodes keep all their state in a [shared service](#services).

    The suite then leaves out power failures, disk faults and the scenarios about consensus.
    """
    not_in_all: dict[str, str] = {}
    """The faults that `--nemesis all` and the suite leave out, each with the reason:
    `{ power = "it does not call fsync" }`.
    """
    small: dict[str, str | int | float | Annotated[list[str | int | float], msgspec.Meta(min_length=1)]] = {}
    """Values for `[options]` that make rare code paths run often, such as `{ snapshot_every = 20 }`.

    Most scenarios apply them. From a list, such as `[5, 20, 100]`, each cluster draws one value by its seed.
    """
    failover_s: Annotated[float, msgspec.Meta(ge=0, le=FAILOVER_MAX_S)] = 0.0
    """The longest time that the cluster needs to replace an unresponsive leader.

    The suite fails if no node takes over.
    """
    exclusive_s: Annotated[float, msgspec.Meta(ge=0.5, le=FAILOVER_MAX_S)] | None = None
    """Promises that no two nodes report that they lead for longer than this at once.

    It needs `[status]` or `follower_lines`. Set it only if a leader that is cut off must step down: a plain Raft leader
    keeps its role until it hears of a newer term.
    """
    open_session_s: Annotated[float, msgspec.Meta(ge=0, le=60)] | None = None
    """Promises that the database session of a [vanished replica](faults.md#statement) blocks others for at most this
    long.
    """
    silent_session_s: Annotated[float, msgspec.Meta(ge=0, le=60)] | None = None
    """Promises that a replica gives up on a [silent connection](faults.md#statement) to its database within this time.
    """
    services: dict[str, Annotated[Any, shape("service")]] = {}
    """[Databases and other services](#services) that the nodes share."""
    server: Annotated[Any, shape("server")]
    """[How the server of each node starts](#server)."""
    lease: Annotated[Any, shape("lease")] = None
    """[The lease by which the nodes elect their leader](#lease)."""
    client: Annotated[Any, shape("client")] = None
    """[How operations get to a server](#client)."""
    status: Annotated[Any, shape("status")] = None
    """[How to ask a node for its role](#status)."""
    members: Annotated[Any, shape("members")] = None
    """[How members leave and join](#members)."""
    digest: Annotated[Any, shape("digest")] = None
    """[How to get a checksum of a node's data](#digest)."""
    actions: Annotated[dict[str, Any], shape("actions")] = {}
    """[Administrative operations](#actions)."""
    faults: dict[str, Annotated[Any, shape("fault")]] = {}
    """[Faults of your own](#faults)."""
    upgrade: Annotated[Any, shape("upgrade")] = None
    """[Rolling upgrades](#upgrade)."""
    files: Annotated[dict[Literal["log", "database"], list[str]], shape("files")] = {}
    """[The files that the fault `damage` may change](#files)."""
