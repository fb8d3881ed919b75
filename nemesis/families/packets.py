"""Packets: links between nodes delay, lose, duplicate, reorder or corrupt packets, or have little bandwidth.

A node *shapes* a link by applying these effects to the packets that it receives. The parameter `shape` is something
else: it selects the links, as for a partition.

An iptables rule drops packets. For the other effects, each link's packets pass through a kernel queue (NFQUEUE) to the
node's agent. That needs no netem, which many kernels lack. `duplicate` uses NET_RAW.

Up to 40 numbered test packets on every affected link verify the fault, and are repeated until they show the planned
effects. After the heal, all must arrive once, in order and without the delay. On a link that a partition has cut, only
the node's rule can be checked. A delay is measured by the monotonic clocks of sender and receiver, which agree only on
one machine.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Literal

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Cluster
from kingslayer.nemesis.combining import Combining
from kingslayer.nemesis.families.partition import cut_by
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.grudge import Grudge, Shape, check_order, grudge, possible_shapes
from kingslayer.nemesis.link_tests import (
    HINT,
    Burst,
    DirectedLink,
    LinkStatistics,
    evidence,
    objections,
    send_bursts,
    sums,
    wait_healed,
)
from kingslayer.nemesis.measure import every, until
from kingslayer.nemesis.packet_effects import DELAY_MS_MAX, EFFECT_FIELDS, PacketEffects, choose_effects
from kingslayer.nemesis.targets import NO_LEADER


class PacketsParams(PacketEffects, frozen=True, omit_defaults=True, kw_only=True):
    """Packets between nodes are delayed, lost or changed. A value of 0 disables an effect.

    This fault needs the kernel modules xt_statistic, xt_NFQUEUE and nfnetlink_queue, and handles only a few thousand
    packets a second. Delays need all nodes on one machine.
    """

    shape: Shape | Literal["all"]
    """Affects the links that a [partition](#partition) of this shape would cut, or `all` links."""
    order: tuple[str, ...]
    """The nodes in the order in which they take their places in that shape."""

    def __post_init__(self) -> None:
        check_order(self.shape, self.order)
        if not self.effects():
            raise ValueError(f"the fault would have no effect: give at least one of {', '.join(EFFECT_FIELDS)}")
        super().__post_init__()

    def named(self) -> set[str]:
        return set(self.order)


def choose(random: Random, nodes: Sequence[str]) -> PacketsParams:
    """Choose random packet effects, such as delay or loss, and the links between nodes that they affect."""
    values = choose_effects(random)
    shape: Shape | Literal["all"] = random.choice((*possible_shapes(len(nodes)), "all"))
    return PacketsParams(shape=shape, order=tuple(random.sample(list(nodes), len(nodes))), **values)


class PacketFault(Combining):
    """A fault that delays, drops or otherwise degrades packets between nodes. It also works if servers are down."""

    def __init__(self, cluster: Cluster, params: PacketsParams) -> None:
        self._cluster = cluster
        self._nodes = cluster.nodes
        self._params = params
        self._senders: Grudge = {}  # by receiver, the nodes whose packets are affected

    async def inject(self) -> dict[str, Any]:
        """Apply the effects to all links concurrently, and return each node's affected peers."""
        params = self._params
        note = {}
        if params.shape == "all":
            self._senders = {name: frozenset(params.order) - {name} for name in params.order}
        else:
            aims_at_leader = params.shape == "isolate-leader"
            leader = await self._cluster.leader() if aims_at_leader else None
            self._senders = grudge(params.shape, params.order, leader)
            if aims_at_leader:
                note = {"leader": leader} if leader else {"note": f"{NO_LEADER}, hit {params.order[0]}"}

        await every(
            (
                self._nodes[name].packets.shape(
                    {self._nodes[source].ip: params.effects() for source in sorted(senders)}
                )
                for name, senders in self._senders.items()
                if senders
            ),
            "packets",
        )
        return {"links": {name: sorted(senders) for name, senders in sorted(self._senders.items()) if senders}} | note

    async def verify(self) -> dict[str, Any]:
        """Send test packets on every affected link until they show the planned delay, loss or other effect.

        No packet passes a link that a partition has cut. For that link, only check that its rule is installed.
        """
        params = self._params
        burst = Burst.of(self._params)
        tallies = {link: LinkStatistics() for link in self._links()}

        async def find_mismatches() -> list[str]:
            await send_bursts(self._nodes, tallies, burst)
            return objections(tallies, lambda _, tally: tally.shaped(params, burst.spread_ms))

        polls = await until(find_mismatches, "the fault did not take effect on test packets between the nodes", HINT)

        counts = {
            receiver: (await self._nodes[receiver].packets.shaped()).links
            for receiver, senders in self._senders.items()
            if senders
        }
        cut_links = [
            (sender, receiver)
            for receiver, senders in self._senders.items()
            for sender in senders
            if (sender, receiver) not in tallies
        ]
        unshaped = sorted(receiver for sender, receiver in cut_links if self._nodes[sender].ip not in counts[receiver])
        if unshaped:
            raise FaultError(f"{unshaped[0]} has no packet-shaping rule for a link that a partition has cut", HINT)

        measurements = evidence(tallies, polls) | {"counted": sums(counts)}
        if cut_links:
            measurements["cut"] = len(cut_links)
        return measurements

    async def heal(self) -> dict[str, Any]:
        """Remove the traffic shaping from all nodes, and check that test packets arrive as usual."""
        await every(
            (node.packets.shape({}) for node in self._nodes.values()), "could not remove the packet-shaping rules"
        )

        async def leftovers() -> list[str]:
            rules_by_node = {name: (await node.packets.shaped()).rules for name, node in self._nodes.items()}
            return [f"{name} still has packet-shaping rules" for name, rules in rules_by_node.items() if rules]

        return await wait_healed(self._nodes, self._links(), self._params, leftovers)

    def _links(self) -> list[DirectedLink]:
        """Return the affected links that test packets can measure: those that no active partition has cut."""
        cut = cut_by(self.neighbours())
        return [
            (sender, receiver)
            for receiver, senders in self._senders.items()
            for sender in sorted(senders.difference(cut.get(receiver, ())))
        ]


FAMILY = Family(
    name="packets",
    summary="shapes links between nodes: delay, loss, duplicate, reorder, corrupt, rate",
    params=PacketsParams,
    choose=choose,
    build=PacketFault,
    effects=(),
    resources=("packets",),
    spans_ms={"delay_ms": (0, DELAY_MS_MAX)},
    cluster_wide=True,
    nodes_min=2,
    uses=("packets", "probes"),
)
