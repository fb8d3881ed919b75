"""The parts of a node that faults act on, such as its clocks. Each is a small protocol.

A family of faults says which parts it uses (`Family.uses`), and a backend creates nodes with these parts. On a real
machine the node's agent does the work. It has one file for each part, in clusters/agent/.

To add a part, write its protocol here, name it in `Parts`, and add the file with its commands to the agent.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Protocol, get_type_hints

import msgspec

# --- links and packets -----------------------------------------------------------------------------------------------


class Links(Protocol):
    """The links from other nodes to this one, which can be cut."""

    async def cut(self, sources: Sequence[str]) -> None:
        """Drop every packet from these addresses, and from no others. An empty list opens all links."""

    async def dropped(self) -> Mapping[str, int]:
        """Return for each address that is cut off how many of its packets were dropped since `cut`."""

    async def reset_connections(self) -> None:
        """Reset the server's TCP connections to other nodes, so that they reconnect at once after a heal."""


class Shaping(msgspec.Struct, frozen=True):
    """The packet faults that are active on a node, with their counters.

    Attributes:
        rules: the number of firewall rules that drop packets or pass them to the agent.
        links: how many packets were seen, held, lost, duplicated, reordered, corrupted and so on, by link.
    """

    rules: int
    links: Mapping[str, Mapping[str, int]]


class Packets(Protocol):
    """Packets that the node loses, delays, duplicates, reorders or corrupts.

    The effects on a link are numbers by name: delay_ms, jitter_ms, rate_kbit, and the probabilities loss, duplicate,
    reorder and corrupt. An effect that is not named is 0. Every call replaces the effects of the call before it.
    """

    async def shape(self, links: Mapping[str, Mapping[str, float]]) -> None:
        """Apply effects to packets from other nodes, by the source's address. An empty mapping ends all effects.

        Raises:
            ClusterError: the node's kernel cannot do it.
        """

    async def shaped(self) -> Shaping:
        """Return what happens to packets from other nodes, by the source's address."""

    async def shape_clients(self, clients: str, links: Mapping[str, Mapping[str, float]]) -> None:
        """Apply effects to packets between this node and the clients. An empty mapping ends all effects.

        Args:
            clients: the clients' address.
            links: the effects by direction, "from-clients" and "to-clients". A loss of 1 cuts the link.

        Raises:
            ClusterError: the node's kernel cannot do it.
        """

    async def shaped_clients(self) -> Shaping:
        """Return what happens to packets by direction; `dropped` counts the packets that a cut has stopped."""


class SeenStatement(msgspec.Struct, frozen=True):
    """A distinct statement that replicas have sent to a database.

    Attributes:
        idle_s: the time since it last came.
        gap_s: the longest time between two of its occurrences.
        actions: those that have hit it in this run.
        title: its name for people, which has the first words of a script.
        can_conflict: whether it has come where PostgreSQL could give a serialization failure or a deadlock.
        idle_s_of: by a replica's address, the time since that replica last sent it.
        spared: how many times in a row it has come right after a hit of another statement, and has passed therefore.
        is_always_under_lock: whether its transaction had locked or changed rows each time that it came.
    """

    idle_s: float
    gap_s: float
    actions: Sequence[str]
    title: str = ""
    can_conflict: bool = False
    idle_s_of: Mapping[str, float] = {}
    spared: int = 0
    is_always_under_lock: bool = False


class StatementHit(msgspec.Struct, frozen=True):
    """One action on one statement.

    Attributes:
        source: the replica's address.
        at_s: when the statement came, by `Queries.now_s`.
        held_s: how long it was delayed.
    """

    source: str
    statement: str
    action: str
    at_s: float
    held_s: float


class MatchedStatement(msgspec.Struct, frozen=True):
    """The requests of one replica and one statement that have contained the word `naming` of `Queries.arm`.

    Attributes:
        source: the replica's address.
        title: the statement's name for people.
        places: the tables or the keys that they have changed, or else read.
        is_spared: whether they pass, because the word names another table or key.
    """

    source: str
    statement: str
    title: str
    places: Sequence[str]
    is_spared: bool = False


class StatementReport(msgspec.Struct, frozen=True):
    """What the relay of a shared service has seen and done.

    Attributes:
        seen: the statements by name.
        hits: the replica's address and the statement of each hit since `release`.
        held: how many sessions wait for the end of `hold_s`.
        has_unparsed: whether the relay could not read a connection, for example because of TLS.
        is_full: whether `seen` has no room for further statements.
        matches: those of all replicas since the action or the word last changed, the earliest first.
    """

    seen: Mapping[str, SeenStatement] = {}
    hits: Sequence[tuple[str, str]] = ()
    held: int = 0
    has_unparsed: bool = False
    is_full: bool = False
    matches: Sequence[MatchedStatement] = ()


class Queries(Protocol):
    """The queries that the server sends to shared services over TCP, and their answers. `services` are addresses."""

    async def reset(
        self,
        services: Sequence[str],
        share: float,
        of_queries: bool = False,
        learn_s: float | None = None,
        hits_max: int | None = None,
        all_after_s: float = 0.0,
    ) -> None:
        """Replace this share of the answers by a reset of their connection.

        Args:
            of_queries: replace queries instead, so that the service never gets them.
            learn_s: replace nothing for this long, and then only the first query of each new size.
            all_after_s: this long after the first reset, replace all. With 0, the share stays.
        """

    async def pause(
        self,
        services: Sequence[str],
        share: float,
        patience_s: float,
        at_once: bool = False,
        quiet_s: float = 0.0,
        position: int = 0,
        gap_s: float = 0.0,
    ) -> None:
        """Hold back a query, and stop the server with SIGSTOP.

        The aim is to stop the server between two queries that it makes for one client's request. So a query that
        directly follows a service's answer is held with the probability `share`. After `patience_s`, any query is held.
        Unless `at_once` is set, the server runs for another moment, in which further requests are caught.

        Args:
            quiet_s: how long the server then still runs while all its queries are held.
            position: hold this query of a round instead, counted from 1. `counts` then has it as `position`.
            gap_s: the time without a query after which a round begins.
        """

    async def times_s(self) -> list[float]:
        """Return when the latest queries since `reset` or `pause` were sent."""

    async def counts(self) -> Mapping[str, int]:
        """Return the `answers` and `hits` since `reset` or `pause`; after `pause` also the hits `within_request`."""

    async def disarm(self) -> int:
        """Release the held queries and stop interfering. Return the number of firewall rules that are left."""

    async def relay(self, sources: Sequence[str]) -> None:
        """On a service's machine, pass new connections from these addresses through a relay, also after a wipe.

        An empty list removes the relay. The following methods act on it.
        """

    async def forget(self) -> None:
        """Forget the statements that were seen so far."""

    async def arm(
        self,
        action: str,
        sources: Sequence[str],
        statements: Sequence[str] | None,
        hold_s: float,
        leaves_open: bool,
        spared: Sequence[str] = (),
        once: bool = False,
        naming: str = "",
    ) -> None:
        """Hit these statements from these addresses; with None, all statements. A further call changes the aim.

        Args:
            action: see `kingslayer docs faults`. "start" hits each address once, until a call without `sources`.
            hold_s: how long a statement is delayed, or a session stays silent.
            leaves_open: whether a silent session that was hit stays open even after `release`.
            spared: the statements that the action "start" does not hit.
            once: hit one statement of each address, and no more.
            naming: hit each request that contains this word, and no other. If the word names a table or a key, the
                requests about other tables or keys pass. Unless `once` is set, a delay lasts until `release`. Without
                an action, the relay only lists these requests.
        """

    async def strikes(self) -> Sequence[StatementHit]:
        """Return the hits of this run."""

    async def now_s(self) -> float:
        """Return the time by the relay's monotonic clock."""

    async def statements(self) -> StatementReport:
        """Return what the relay has seen and done."""

    async def release(self) -> None:
        """Hit no more statements, forward the delayed ones, and close the sessions of vanished replicas."""


class Arrivals(msgspec.Struct, frozen=True):
    """The test packets that arrived from one source.

    Attributes:
        arrived: the number of packets, each counted once.
        duplicates: how many came a second time.
        reordered: how often a packet came after a later one.
        delay_ms_min: the delay of the fastest packet.
        delay_ms_median: the median delay.
        delay_ms_max: the delay of the slowest packet.
    """

    arrived: int
    duplicates: int = 0
    reordered: int = 0
    delay_ms_min: float = 0.0
    delay_ms_median: float = 0.0
    delay_ms_max: float = 0.0


class Probes(Protocol):
    """Numbered test packets, by which links are measured."""

    async def send(self, targets: Sequence[str], *, count: int = 1, size: int = 100) -> None:
        """Send `count` test packets of `size` bytes to each address."""

    async def received(self) -> Mapping[str, Arrivals]:
        """Return by source the test packets that arrived since the last call. Silent sources are left out."""


class Endpoint(Protocol):
    """One end of a link that is measured: a node, or the harness, where the clients are."""

    ip: str
    probes: Probes


# --- names and addresses ---------------------------------------------------------------------------------------------


class Resolver(Protocol):
    """What the names of the machines resolve to, on one node or for the clients. A node always knows its own name."""

    async def mislead(self, names: Sequence[str], to: str) -> None:
        """Let these names lead to the node `to`, wherever it moves. With "", they do not resolve."""

    async def restore(self, names: Sequence[str]) -> None:
        """Let these names lead to their own machines again."""

    async def misled(self) -> Mapping[str, str]:
        """Return the `to` of each name that is misled."""

    async def look_up(self, names: Sequence[str]) -> Mapping[str, str]:
        """Resolve names as a program would. One that does not resolve has the address ""."""


class HeldAddress(msgspec.Struct, frozen=True):
    """The address of a node.

    Attributes:
        addresses: the IP addresses that its kernel lists.
        hardware: its Ethernet address.
        history: each IP address that it has had since it was wiped, the present one last.
    """

    addresses: Sequence[str]
    hardware: str
    history: Sequence[str]


class Address(Protocol):
    """The IP address of a node, and what the node knows of the others' addresses."""

    async def renumber(self, addresses: Mapping[str, str]) -> None:
        """Give machines other addresses, by name. The names and the rules of active faults follow them."""

    async def announce(self) -> None:
        """Tell the network by ARP that this node has its address."""

    async def held(self) -> HeldAddress:
        """Return the node's address."""

    async def find(self, ip: str) -> str:
        """Return the Ethernet address to which this node sends the packets for `ip`; "" if it knows none yet."""


# --- the server's clocks, time and memory ----------------------------------------------------------------------------


class Reading(msgspec.Struct, frozen=True):
    """One clock as a thread of the server reads it.

    Attributes:
        offset_ns: how far it is ahead of the node's own clock.
        error_ns: the largest possible error of `offset_ns`, in either direction.
        wanted_ns: the offset that the skew should give at that moment; 0 without a skew.
    """

    offset_ns: int
    error_ns: int
    wanted_ns: int


class ProcessClocks(msgspec.Struct, frozen=True):
    """The clocks of one process of the server.

    Attributes:
        pid: the process on the node.
        intact: whether its clock functions are those of the kernel, byte for byte.
        readings: by clock, realtime and monotonic.
    """

    pid: int
    intact: bool
    readings: Mapping[str, Reading]


class Clock(Protocol):
    """The clocks that the server sees."""

    async def skew(self, steps: Sequence[tuple[float, int, float]], clocks: Sequence[str]) -> None:
        """Skew clocks of the server until `restore`, also after a restart of the server.

        Args:
            steps: each is (seconds, offset in ns, drift in seconds a second). The last step is followed by the first.
            clocks: "realtime", "monotonic" or both.

        Raises:
            ClusterError: the node may not change its server's clocks; see docs/reference/faults.md.
        """

    async def restore(self) -> None:
        """Restore the kernel's clock functions in every process of the server.

        Raises:
            ClusterError: that failed, or the skew had not been in effect all the time.
        """

    async def read(self) -> list[ProcessClocks]:
        """Let a thread of each of the server's processes read its clocks. Empty if the server is dead."""


class Cpu(Protocol):
    """The CPU time that the server gets."""

    async def throttle(self, period_s: float, share: float) -> None:
        """Stop the server for a share of each period, also after a restart. A share of 0 ends that.

        Raises:
            ClusterError: the period is too short, or the share too large.
        """

    async def stops(self) -> int:
        """Return how often `throttle` has stopped every thread of the server."""

    async def pending(self, signal: int) -> bool:
        """Return whether a signal is still pending for the server. False if the server is dead."""


class MemoryUse(msgspec.Struct, frozen=True):
    """The memory of one process of the server.

    Attributes:
        used_bytes: its data: heap, anonymous and other private writable memory.
        limit_bytes: the limit of its data; None without a limit.
    """

    used_bytes: int
    limit_bytes: int | None


class Memory(Protocol):
    """The memory that the server may use."""

    async def limit(self) -> None:
        """Limit each of the server's processes to the data memory that it uses now.

        Raises:
            ClusterError: the node's kernel cannot do it.
        """

    async def unlimit(self) -> None:
        """Restore the limits from before `limit`."""

    async def usage(self) -> list[MemoryUse]:
        """Return the memory of each of the server's processes. Empty if the server is dead."""


# --- disks and files -------------------------------------------------------------------------------------------------


class PowerCut(msgspec.Struct, frozen=True):
    """What a power failure did to the agent's own test data, in bytes.

    Attributes:
        flushed: written and flushed before the cut.
        kept: how much of `flushed` was found after it. Less than all means that the disk lost flushed data.
        unflushed: written before the cut and not flushed.
        survived: how much of `unflushed` was found after it. More than 0 means that the power did not fail.
    """

    flushed: int
    kept: int
    unflushed: int
    survived: int


class WriteTest(msgspec.Struct, frozen=True):
    """The result of writing a test file.

    Attributes:
        error: the name of the error, such as ENOSPC; empty if the file was written and flushed.
        fsync_ms: how long the flush took.
    """

    error: str
    fsync_ms: float


class Disk(Protocol):
    """The disk that holds the node's folder: a file system of its own, which can fail."""

    async def cut_power(self) -> PowerCut:
        """Kill every process on the node, and lose all data that was not flushed.

        Raises:
            ClusterError: another fault is active on the disk.
        """

    async def fail(self, how: str) -> None:
        """Make the disk "full" or "read-only" until `mend`.

        Raises:
            ClusterError: another fault is active on the disk.
        """

    async def mend(self) -> None:
        """End every fault of the disk, also a power failure that ended in an error. This may kill the server."""

    async def test_write(self) -> WriteTest:
        """Write, flush and delete a small file. Its flush is delayed like those of the server."""


class FlushDelay(Protocol):
    """Delays the server's calls of fsync and similar system calls."""

    async def set(self, delay_ms: float) -> None:
        """Delay each flush that the server begins from now on. 0 ends that, and releases the flushes that wait."""

    async def count(self) -> int:
        """Return how many flushes have been delayed since the last `set` with a delay."""


class Damaged(msgspec.Struct, frozen=True):
    """A damaged file, read back from the disk.

    Attributes:
        file: its path in the node's folder. If several files were changed, the newest.
        at: the position of the damage, in bytes.
        bytes: its size before and after.
        sha256: the digest of its content before and after.
    """

    file: str
    at: int
    bytes: Sequence[int]
    sha256: Sequence[str]


class Files(Protocol):
    """The server's files, which can be damaged while it is dead."""

    async def copy(self, patterns: Sequence[str]) -> None:
        """Copy the files that these globs match in the node's folder, for `damage` to put back."""

    async def damage(self, how: str, patterns: Sequence[str], share: float) -> Damaged:
        """Damage files, flush them and read them back.

        Args:
            how: "flip" one bit of the newest file, "truncate" it, or put the "old" copies of all files back.
                Or "misplace" a chunk of the newest file, "zero" one, or put a "stale" one back from the copies.
            patterns: the files, as globs in the node's folder.
            share: the position of the damage, as a share of what is written in the file.

        Raises:
            ClusterError: the server runs, there is no such file, or its content did not change.
        """


# --- points in the server's work -------------------------------------------------------------------------------------


class Site(msgspec.Struct, frozen=True):
    """How often the server was seen at a site.

    Attributes:
        visits: since the node was wiped.
        recent: since the last `watch`.
        hits: how many of the visits were held.
        actions: the actions for which they were held.
        period_s: how often a running server comes back to it, if it is a rare call; else 0.
        per_period: how many visits it then makes.
        follows: the sites of the crashes after which a starting server came to this site.
    """

    visits: int
    recent: int
    hits: int
    actions: frozenset[str] = frozenset()
    period_s: float = 0.0
    per_period: int = 0
    follows: frozenset[str] = frozenset()


class Hit(msgspec.Struct, frozen=True, omit_defaults=True):
    """A visit to a site that was held.

    Attributes:
        site: where.
        nth: which visit to this site it was, since `arm`.
        action: what was done. It is less than what was armed if the server has ended, or given up its call.
        held_ms: how long the thread was held.
        torn: how many bytes of a torn write were written, and how many it had.
        done: whether the action is complete.
    """

    site: str
    nth: int
    action: str
    held_ms: float = 0.0
    torn: tuple[int, ...] = ()
    done: bool = False


class Points(Protocol):
    """Failpoints: each can hold a thread of the server when it visits a site."""

    async def watch(self, pattern: str) -> None:
        """Forget the last hit. From now on, a site can be hit only if `re.search` finds this pattern in its name."""

    async def sites(self) -> Mapping[str, Site]:
        """Return the sites that the server was seen to visit, by name."""

    async def arm(
        self, action: str, hold_ms: float, nth: int, site: str, but: Sequence[str], after: Sequence[str]
    ) -> None:
        """Hold one visit, and then act. This replaces an earlier `arm`, and does nothing after a hit.

        Args:
            action: "delay" lets the thread go on, "fail" ends its call with EIO, and "tear" writes a part of its data
                and kills the server. Any other action kills the server. If it ends in "-after", a system call and the
                flushes that follow it are carried out, and all later changes to files are held instead.
            hold_ms: the time from the visit to the action.
            nth: with a site, its nth visit is held. Otherwise the first visit to the nth different site.
            site: the only one that is armed; empty for all. With "all", the visits to all sites count together.
            but: sites that are not armed.
            after: the sites that the server usually visits. If it is not empty, counting starts at the first visit to a
                site outside it. The first visit to each such site lets all sites count as different again.
        """

    async def hit(self) -> Hit | None:
        """Return the visit that was held since `watch`."""

    async def disarm(self) -> None:
        """Hold no later visit. An action that has begun is completed; call this again when it is done."""


class FilePoints(Points, Protocol):
    """Failpoints in the system calls that change files in the node's folder. Their visits are always counted."""


class FunctionPoints(Points, Protocol):
    """Failpoints at the entry of a Go server's functions. An empty pattern matches the project's own functions.

    Visits are seen from `watch` to `disarm`: one to each function, and one more whenever it is armed.
    """

    async def count(self, pattern: str) -> int | None:
        """Return how many functions of the server match a pattern; None if it is not a Go program, or dead."""

    async def wake(self) -> None:
        """End a delay before its time, and disarm."""


# --- all parts -------------------------------------------------------------------------------------------------------


class Parts(Protocol):
    """The parts of a node by name. A node that cannot have a part has no such attribute."""

    links: Links
    packets: Packets
    queries: Queries
    probes: Probes
    resolver: Resolver
    address: Address
    clock: Clock
    cpu: Cpu
    memory: Memory
    disk: Disk
    flush_delay: FlushDelay
    files: Files
    file_points: FilePoints
    function_points: FunctionPoints


PARTS: Final[Mapping[str, type]] = get_type_hints(Parts)
"""The protocol of each part, by name."""

UNPRIVILEGED: Final = frozenset({"probes", "cpu", "memory", "files"})
"""The parts that need no privileges on the node."""
