"""Partition: links between nodes are cut, in the shapes of grudge.py. Clients still reach every node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable, Mapping, Sequence, Set
from random import Random
from typing import Any, Literal, TypeVar

from msgspec import UNSET, UnsetType

from kingslayer.api.nodes import LinkedNode
from kingslayer.api.protocols import NodeGroup
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import sentences
from kingslayer.nemesis.combining import Combining, Neighbour
from kingslayer.nemesis.family import Family, Wording
from kingslayer.nemesis.grudge import Grudge, Shape, check_order, grudge, possible_shapes
from kingslayer.nemesis.measure import PAUSE_S, POLLS_MAX, every, until
from kingslayer.nemesis.packet_effects import DELAY_MS_MAX
from kingslayer.nemesis.targets import NO_LEADER, Params
from kingslayer.text.short_forms import plain

HINT = "the firewall rules do not work as they should: try --backend netns, and report it if it happens again"

SHAPED_POLLS_MAX = POLLS_MAX + int(2 * DELAY_MS_MAX / 1000 / PAUSE_S)
"""Enough polls for the longest delay of packets, with its jitter."""

T = TypeVar("T")


class PartitionParams(Params, frozen=True):
    """Parameters of a partition.

    Attributes:
        shape: which links are cut, see grudge.py.
        order: the nodes in random order. The shape is applied to it.
        heal: "quick" also closes the connections between servers, so that they reconnect at once. "natural" leaves the
            connections to TCP, which may take some seconds more to send again.
        shares: ["links"] lets it overlap with other partitions. A link is then cut as long as any of them cuts it.
    """

    shape: Shape
    order: tuple[str, ...]
    heal: Literal["quick", "natural"] = "quick"
    shares: tuple[Literal["links"], ...] | UnsetType = UNSET

    def __post_init__(self) -> None:
        check_order(self.shape, self.order)

    def named(self) -> set[str]:
        return set(self.order)


def choose(random: Random, nodes: Sequence[str]) -> PartitionParams:
    """Choose a random partition shape and node order, and whether the heal also resets connections."""
    return PartitionParams(
        shape=random.choice(possible_shapes(len(nodes))),
        order=tuple(random.sample(list(nodes), len(nodes))),
        heal=random.choice(("quick", "natural")),
    )


class Partition(Combining):
    """A fault that partitions the network between nodes until the heal. It also works if servers are dead or paused."""

    def __init__(self, group: NodeGroup[LinkedNode], params: PartitionParams) -> None:
        self._group = group
        self._params = params
        self.cut: Grudge = {}

    async def inject(self) -> dict[str, Any]:
        """Cut the links concurrently, and return for each node the peers whose packets it drops.

        If the fault aims at the leader and none is known, the first node of `order` takes its place.
        """
        aims_at_leader = self._params.shape == "isolate-leader"
        leader = await self._group.leader() if aims_at_leader else None
        self.cut = grudge(self._params.shape, self._params.order, leader)
        await self._apply(self.cut, "partition")
        unheard = {name: sorted(cut) for name, cut in sorted(self.cut.items()) if cut}
        if not aims_at_leader:
            return {"unheard": unheard}
        note = {"leader": leader} if leader else {"note": f"{NO_LEADER}, hit {self._params.order[0]}"}
        return {"unheard": unheard} | note

    async def verify(self) -> dict[str, Any]:
        """Send test packets on every directed link. Open links must deliver them, and cut links must count drops."""
        return await self._measure("the links are not cut as the partition had planned")

    async def heal(self) -> dict[str, Any]:
        """Remove the partition's firewall rules, and verify with test packets that its links are open again."""
        nodes = self._group.nodes
        self.cut = {}
        await self._apply(nodes, "heal of the partition")
        if self._params.heal == "quick":
            await every(
                (node.links.reset_connections() for node in nodes.values()),
                "could not reset the connections between the servers",
            )
        return await self._measure("the partition is not healed")

    async def _apply(self, names: Iterable[str], what: str) -> None:
        """Set these nodes' firewall rules. New rules replace the old ones, so they include all active partitions."""
        nodes = self._group.nodes
        cut = cut_by(self.neighbours(), self.cut)
        await every(
            (nodes[name].links.cut(sorted(nodes[source].ip for source in cut.get(name, ()))) for name in names), what
        )

    async def _measure(self, what: str) -> dict[str, Any]:
        """Check that exactly the links of the active partitions are cut. Wait longer if a fault delays packets."""
        others = self.neighbours()
        polls_max = SHAPED_POLLS_MAX if any("packets" in other.family.resources for other in others) else POLLS_MAX
        return await measure_links(self._group.nodes, cut_by(others, self.cut), what, polls_max)


def cut_by(faults: Iterable[Neighbour], own: Grudge | None = None) -> Grudge:
    """Return the links that `own` and the partitions among these faults cut together."""
    grudges = [own or {}, *(other.fault.cut for other in faults if isinstance(other.fault, Partition))]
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
    unheard = fault.links("unheard")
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
    return sentences.joined(sentences.listing(fault, but=("heal", "unheard", "shares"), where=where or None), heal)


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
