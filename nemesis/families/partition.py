"""Partition: links between machines are cut, in the shapes of grudge.py. Clients still reach every node.

iptables rules on each node drop the packets. Test packets on every link verify that in both directions: an open link
must deliver them, and on a cut link the rule must count them as dropped.

For a quick heal, the agent sends a SYN to each of its node's sockets that lead to another node. The answer shows the
sequence numbers, and the agent sends a TCP reset to both ends. Without NET_RAW, the heal is natural.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Collection, Iterable, Mapping, Sequence, Set
from random import Random
from typing import Any, Literal, TypeVar, cast

from msgspec import UNSET, UnsetType

from kingslayer.api.nodes import LinkedNode
from kingslayer.api.protocols import Cluster, NodeGroup
from kingslayer.api.stores import stores_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import sentences
from kingslayer.nemesis.combining import Combining, Neighbour
from kingslayer.nemesis.family import Family, Wording
from kingslayer.nemesis.groups import AtStores, StoreGroup, store_named
from kingslayer.nemesis.grudge import Grudge, Shape, best_connected, check_order, grudge, possible_shapes, with_zones
from kingslayer.nemesis.measure import PAUSE_S, POLLS_MAX, every, log_sizes, until
from kingslayer.nemesis.packet_effects import DELAY_MS_MAX
from kingslayer.nemesis.services import revive
from kingslayer.nemesis.targets import NO_LEADER, Params
from kingslayer.text.short_forms import plain

HINT = "the firewall rules do not work as they should: try --backend netns, and report it if it happens again"

SHAPED_POLLS_MAX = POLLS_MAX + int(2 * DELAY_MS_MAX / 1000 / PAUSE_S)
"""Enough polls for the longest delay of packets, with its jitter."""

_NOT_LISTED = ("heal", "unheard", "shares", "zones", "beside", "links")

T = TypeVar("T")


class PartitionParams(Params, frozen=True):
    """Links between nodes are cut. Clients still reach every node: to cut their links, use [access](#access).

    If the nodes have no peers but share [a store](#services), a partition in your own file must say `zones`, and random
    partitions alternate. Without `zones`, the links to the store stay under `--schedule`, and if the description leaves
    out `service-cut`.
    """

    shape: Shape
    """Which links are cut.

    - `halves`: two halves are cut from each other.
    - `one`: one node is cut from all others.
    - `isolate-leader`: the leader is cut from all others.
    - `majority`: a majority stays together, and every other node is alone.
    - `majorities-ring`: each node reaches a majority, but no two nodes reach the same one.
    - `bridge`: two halves are cut from each other, and one more node reaches both.
    - `one-way`: half of the nodes receive nothing from the others, but can still send to them.
    """
    order: tuple[str, ...]
    """The nodes in the order in which they take their places in the shape."""
    heal: Literal["quick", "natural"] = "quick"
    """`quick` resets the connections between nodes, so that they get ECONNRESET and reconnect at once.

    `natural` waits for TCP to recover by itself, which takes some seconds.
    """
    shares: tuple[Literal["links"], ...] | UnsetType = UNSET
    """`["links"]` lets it overlap with other partitions. A link is then cut as long as any of them cuts it."""
    group: str | UnsetType = UNSET
    """The store to whose members the shape is applied, in place of the nodes."""
    members: tuple[str, ...] | UnsetType = UNSET
    """The members of that store that come first in the shape."""
    zones: bool | UnsetType = UNSET
    """Whether the stores stand with the best connected side, as when a zone is lost.

    Otherwise they keep all their links.
    """
    beside: tuple[str, ...] | UnsetType = UNSET
    """Members of stores that stand with the first node, or with the leader that is isolated."""
    links: tuple[tuple[str, str], ...] | UnsetType = UNSET
    """In place of a shape: the links to cut, each from a sender to a receiver, as in `[["n1", "n2"]]`.

    They may end at members of stores.
    """

    def __post_init__(self) -> None:
        if self.links is not UNSET and (not self.links or any(sender == receiver for sender, receiver in self.links)):
            raise ValueError("`links` needs pairs of different machines")
        if not (self.group or self.links):
            check_order(self.shape, self.order)
        if self.members and not self.group:
            raise ValueError("`members` needs the `group` to which they belong")
        if self.beside and (self.group or self.zones is False):
            raise ValueError("`beside` puts members of a store into a node's zone, so it needs `zones` and no `group`")

    def named(self) -> set[str]:
        return set(self.order)


def choose(random: Random, nodes: Sequence[str]) -> PartitionParams:
    """Choose a random partition shape and node order, and whether the heal also resets connections."""
    return PartitionParams(
        shape=random.choice(possible_shapes(len(nodes))),
        order=tuple(random.sample(list(nodes), len(nodes))),
        heal=random.choice(("quick", "natural")),
    )


class Cut(AtStores, Combining):
    """Some links are cut until the heal. It also works if servers are dead or paused."""

    def __init__(self, group: NodeGroup[LinkedNode]) -> None:
        self.cut: Grudge = {}
        self._group = group
        self._cluster = cast("Cluster", group)  # only a cluster has stores
        self._services: Mapping[str, LinkedNode] = getattr(group, "services", {})
        self._machines = {**group.nodes, **self._services}
        self._without_store: list[str] = []
        self._lost_members: dict[StoreGroup, list[str]] = {}
        self._test_drops: int | None = None

    async def make(self, cut: Grudge, lost_members: Collection[str] = ()) -> dict[str, Any]:
        """Cut the links concurrently. If nodes may lose their store, return what checkers need to know about that."""
        self.cut = cut
        details: dict[str, Any] = {}
        for store in stores_of(self._cluster.system).values() if lost_members else ():
            if lost := [member for member in store.members if member in lost_members]:
                group = StoreGroup(self._cluster, store)
                self._lost_members[group] = lost
                self.groups = [*self._lost_members]
                details |= {"services": sorted(lost_members), "store": await group.facts(FAMILY.name, lost)}

        cut_off = [name for name in self._group.nodes if not self._services.keys().isdisjoint(cut.get(name, ()))]
        # Any node may feel the loss of a member.
        self._without_store = [*self._group.nodes] if lost_members else cut_off
        if self._without_store:
            details |= {"without_store": self._without_store, "effects": [Effect.CUTS_LINKS, Effect.LOSES_SERVICE]}
            details |= await log_sizes(self._cluster, self._without_store)

        await self._apply(cut, "partition")
        return details

    async def verify(self) -> dict[str, Any]:
        """Send test packets on every directed link. Open links must deliver them, and cut links must count drops."""
        evidence = await self._measure("the links are not cut as the partition had planned")
        if self._services:  # nodes that meet in a store may never talk to each other
            self._test_drops = await self._drops()
        for group, lost in self._lost_members.items():
            evidence |= await group.fail_over(lost)
        return evidence

    async def heal(self) -> dict[str, Any]:
        """Open the links, verify that with test packets, and start the nodes that have exited without their store."""
        is_unfelt = self._test_drops is not None and await self._drops() == self._test_drops
        self.cut = {}
        await self._apply(self._machines, "heal of the partition")
        await self._reconnect()
        evidence = await self._measure("the partition is not healed")
        if is_unfelt:
            evidence["is_unfelt"] = True

        for group in self._lost_members:
            await group.recover(self.beside())
        # A node that another fault has killed or paused must stay so.
        is_alone = not any("servers" in other.family.resources for other in self.neighbours())
        if self._without_store and is_alone:
            evidence |= await revive(self._cluster, self._without_store)
        elif self._without_store:
            evidence["survivors"] = self._without_store
        return evidence

    async def _drops(self) -> int:
        """Return how many packets the cut has dropped. After its verification, only the servers add to them."""
        counts = await _concurrently(self._machines[name].links.dropped() for name in self.cut)
        return sum(sum(by_sender.values()) for by_sender in counts)

    async def _reconnect(self) -> None:
        """Leave the connections to TCP."""

    async def _apply(self, names: Iterable[str], what: str) -> None:
        """Set the firewall rules of these machines. They replace the old ones, so they include all active cuts."""
        machines = self._machines
        cut = cut_by(self.neighbours(), self.cut)
        unheard_ips = {name: sorted(machines[source].ip for source in cut.get(name, ())) for name in names}
        await every((machines[name].links.cut(ips) for name, ips in unheard_ips.items()), what)

    async def _measure(self, what: str) -> dict[str, Any]:
        """Check that exactly the links of the active partitions are cut. Wait longer if a fault delays packets."""
        others = self.neighbours()
        polls_max = SHAPED_POLLS_MAX if any("packets" in other.family.resources for other in others) else POLLS_MAX
        return await measure_links(self._machines, cut_by(others, self.cut), what, polls_max)


class Partition(Cut):
    """A cut in one of the shapes of grudge.py."""

    def __init__(self, group: NodeGroup[LinkedNode], params: PartitionParams) -> None:
        super().__init__(group)
        self._params = params

    async def inject(self) -> dict[str, Any]:
        """Cut the links, and return for each node the peers whose packets it drops.

        If the fault aims at the leader and none is known, the first of the order takes its place.
        """
        params = self._params
        if params.links:
            return await self._cut_links(params.links)

        divided = self._group
        order = params.order
        if params.group:
            divided = StoreGroup(self._cluster, store_named(self._cluster.system, params.group))
            order = tuple(dict.fromkeys((*(params.members or ()), *divided.nodes)))

        aims_at_leader = params.shape == "isolate-leader"
        leader = await divided.leader() if aims_at_leader else None
        cut = grudge(params.shape, order, leader)
        first = leader if leader in order else order[0]
        main = best_connected(cut, first)
        if params.zones or params.beside:
            beside = params.beside or ()
            others = (name for name in self._machines if name not in divided.nodes)
            cut = with_zones(cut, {name: first if name in beside else main for name in others})

        lost_members = [name for name in self._services if name in cut[main] or main in cut.get(name, ())]
        details = self._unheard(cut) | await self.make(cut, lost_members)
        if aims_at_leader:
            details |= {"leader": leader} if leader else {"note": f"{NO_LEADER}, hit {first}"}
        return details

    async def _cut_links(self, links: Collection[tuple[str, str]]) -> dict[str, Any]:
        """Cut single links. A member of a store is lost if it no longer reaches any node, or any other member."""
        cut = {name: frozenset(sender for sender, receiver in links if receiver == name) for name in self._machines}

        def is_apart(member: str, others: Collection[str]) -> bool:
            return bool(others) and all(other in cut[member] or member in cut[other] for other in others)

        lost_members = [
            member
            for store in stores_of(self._cluster.system).values()
            for member in store.members
            if is_apart(member, self._group.nodes) or is_apart(member, {*store.members} - {member})
        ]
        return {"shape": "links"} | self._unheard(cut) | await self.make(cut, lost_members)

    def _unheard(self, cut: Grudge) -> dict[str, Any]:
        """Return the cut links between nodes, from which checkers find majorities, and apart from them all links."""
        nodes = self._group.nodes
        of_all = {name: sorted(sources) for name, sources in sorted(cut.items()) if sources}
        of_nodes = {name: sorted(cut[name].intersection(nodes)) for name in of_all if name in nodes}
        return {"unheard": of_nodes} if of_nodes == of_all else {"unheard": of_nodes, "all_unheard": of_all}

    async def _reconnect(self) -> None:
        if self._params.heal == "quick":
            resets = (node.links.reset_connections() for node in self._group.nodes.values())
            await every(resets, "could not reset the connections between the servers")


def cut_by(faults: Iterable[Neighbour], own: Grudge | None = None) -> Grudge:
    """Return the links that `own` and the partitions among these faults cut together."""
    grudges = [own or {}, *(other.fault.cut for other in faults if isinstance(other.fault, Cut))]
    combined: Grudge = {}
    for cut in grudges:
        for receiver, senders in cut.items():
            combined[receiver] = combined.get(receiver, frozenset()) | senders
    return combined


async def measure_links(
    nodes: Mapping[str, LinkedNode], cut: Grudge, what: str, polls_max: int = POLLS_MAX
) -> dict[str, Any]:
    """Send test packets until exactly the links in `cut` are blocked. Return the counts of open and blocked links.

    An open link may also delay or lose packets, so one arrival at any time is enough for it.
    """
    name_by_ip = {node.ip: name for name, node in nodes.items()}
    ever_heard: dict[str, set[str]] = {name: set() for name in nodes}
    drops: dict[str, dict[str, int]] = {}

    async def check_receiver(name: str) -> list[str]:
        """Return how the packets that one node has received and dropped contradict `cut`."""
        blocked = cut.get(name, frozenset())
        heard = {name_by_ip[ip] for ip in await nodes[name].probes.received() if ip in name_by_ip}
        ever_heard[name] |= heard - blocked
        # Once every cut link has counted a drop, the firewall's counters need not be read again.
        if name not in drops or {source for source, count in drops[name].items() if count} != blocked:
            drops[name] = {
                name_by_ip[ip]: count for ip, count in (await nodes[name].links.dropped()).items() if ip in name_by_ip
            }
        return _mismatches(name, heard | ever_heard[name], drops[name], blocked, nodes.keys() - {name})

    async def find_mismatches() -> list[str]:
        await _concurrently(node.probes.send([ip for ip in name_by_ip if ip != node.ip]) for node in nodes.values())
        return [objection for objections in await _concurrently(map(check_receiver, nodes)) for objection in objections]

    # Discard the packets from before the change.
    await _concurrently(node.probes.received() for node in nodes.values())
    polls = await until(find_mismatches, what, HINT, polls_max=polls_max)
    cut_link_count = sum(map(len, cut.values()))
    return {"heard": len(nodes) * (len(nodes) - 1) - cut_link_count, "dropped": cut_link_count, "looks": polls}


async def _concurrently(actions: Iterable[Awaitable[T]]) -> list[T]:
    return await asyncio.gather(*actions)


def _mismatches(
    receiver: str, heard: Set[str], dropped: Mapping[str, int], cut: Set[str], others: Set[str]
) -> list[str]:
    """Return a message for each way in which a node's received test packets contradict the planned partition.

    Args:
        heard: the nodes whose test packets arrived.
        dropped: the nodes that the receiver's rules cut off, with the number of packets that these have dropped.
        cut: the nodes that should be cut off.
        others: all nodes but the receiver.
    """
    counted = {name for name, count in dropped.items() if count}
    senders_by_problem = {
        "should hear, but does not hear": others - cut - heard,
        "wrongly drops packets of": (others - cut) & dropped.keys(),
        "still hears": cut & heard,
        "has counted no dropped packets of": cut - heard - counted,
    }
    return [f"{receiver} {verb} {', '.join(sorted(names))}" for verb, names in senders_by_problem.items() if names]


def _describe(fault: FaultWindow) -> str:
    """Describe a partition for reports: `into halves: n1 n3 | n2 n4 n5`, or the blocked links if it has no sides."""
    nodes_by_unheard: dict[frozenset[str], list[str]] = {}
    unheard = fault.links("all_unheard") or fault.links("unheard")
    for node, sources in sorted(unheard.items()):
        nodes_by_unheard.setdefault(sources, []).append(node)
    # The partition has clean sides if each group is cut off from exactly the nodes outside it.
    if all(sources == unheard.keys() - side for sources, side in nodes_by_unheard.items()):
        where = " | ".join(" ".join(side) for side in sorted(nodes_by_unheard.values(), key=len))
    else:
        where = "; ".join(
            f"{' '.join(side)} {'does' if len(side) == 1 else 'do'} not hear {' '.join(sorted(sources))}"
            for sources, side in nodes_by_unheard.items()
        )
    heal = f"{plain(fault.params['heal'])} heal" if fault.params.get("heal") else ""
    return sentences.joined(sentences.listing(fault, but=_NOT_LISTED, where=where or None), heal)


def _measured(evidence: Any) -> str:
    """Format the numbers of cut and open links for reports. Evidence of another shape is shown as it is."""
    if isinstance(evidence, Mapping) and {"heard", "dropped"} <= evidence.keys():
        return f"{plain(evidence['dropped'])} directed links cut, {plain(evidence['heard'])} open"
    return plain(evidence)


FAMILY = Family(
    name="partition",
    summary="cuts links between nodes: halves, one, majority, majorities-ring, bridge, isolate-leader, one-way",
    params=PartitionParams,
    choose=choose,
    build=Partition,
    effects=(Effect.CUTS_LINKS,),
    resources=("links",),
    cluster_wide=True,
    nodes_min=2,
    uses=("links", "probes"),
    wording=Wording(_describe, _measured),
)
