"""Access: links between clients and some nodes are cut or shaped, in one direction or both.

To shape a link is to degrade its packets, as in packets.py. The test packets of link_tests.py verify the fault.

They travel between the harness and the node, in both directions. The fault also affects client processes, and the
harness's own status requests. On a cut link, outgoing UDP goes to a queue that nobody reads, because a rule that drops
it would give the server EPERM.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Literal, get_args

from kingslayer.api.errors import FaultError
from kingslayer.api.parts import Endpoint
from kingslayer.api.protocols import Cluster
from kingslayer.nemesis.family import Family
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
from kingslayer.nemesis.targets import LEADER, Target, check_target, pick

CLIENTS = "clients"
FROM = "from-clients"
TO = "to-clients"
Direction = Literal["both", "from-clients", "to-clients"]
"""The direction of the affected packets. With "to-clients", servers execute requests, but their replies are lost."""

NO_EFFECTS = PacketEffects()


class AccessParams(PacketEffects, frozen=True, omit_defaults=True, kw_only=True):
    """The links between the clients and some nodes are cut, or their packets are delayed or lost.

    The nodes still reach each other. UDP port 47113 must be free on kingslayer's own address. Runs over SSH share that
    address, so they take another port if that one is in use.
    """

    target: Target
    nodes: tuple[str, ...]
    otherwise: str = ""
    direction: Direction = "both"
    """With `from-clients`, requests are affected. With `to-clients`, answers are, after the operation happened."""
    cut: bool = False
    """Whether no packet gets through. Otherwise the effects of [packets](#packets) apply."""

    def __post_init__(self) -> None:
        check_target(self.target, self.nodes, self.otherwise)
        if self.cut == bool(self.effects()):
            raise ValueError(
                f"either set `cut` to true or give at least one of {', '.join(EFFECT_FIELDS)}, but not both"
            )
        super().__post_init__()

    def named(self) -> set[str]:
        """Return the node names to validate. LEADER is a placeholder, and "" means that there is no fallback node."""
        return {*self.nodes, self.otherwise} - {LEADER, ""}

    def links(self) -> dict[str, dict[str, float]]:
        """Return the packet loss, delay and other effects for each direction. A cut link is a loss of 100 %."""
        directions = (FROM, TO) if self.direction == "both" else (self.direction,)
        return {direction: {"loss": 1.0} if self.cut else self.effects() for direction in directions}


def choose(random: Random, nodes: Sequence[str]) -> AccessParams:
    """Choose random target nodes, a direction, and whether client traffic is blocked or only degraded."""
    target, chosen, otherwise = pick(random, nodes)
    direction: Direction = random.choice(get_args(Direction))
    cut = random.random() < 0.5
    values = {} if cut else choose_effects(random)
    return AccessParams(target=target, nodes=chosen, otherwise=otherwise, direction=direction, cut=cut, **values)


class AccessFault:
    """A fault that cuts or degrades the network between clients and nodes. Test packets verify it."""

    def __init__(self, cluster: Cluster, params: AccessParams) -> None:
        self._cluster = cluster
        self._nodes = cluster.nodes
        self._params = params
        self._targets = params.nodes

    async def inject(self) -> dict[str, Any]:
        """Cut or degrade the network between the clients and all target nodes at once.

        Raises:
            FaultError: a node refuses, or clients have no links to nodes here.
        """
        clients_ip = self._harness().ip
        links = self._params.links()
        await every((self._nodes[name].packets.shape_clients(clients_ip, links) for name in self._targets), "access")
        return {"nodes": list(self._targets)}

    async def verify(self) -> dict[str, Any]:
        """Send test packets in both directions until they show the planned loss or delay on the affected links.

        On a link that is cut no packet may arrive, and the firewall must have counted all of them. The other direction
        must work as usual. Links of other nodes are not measured, since another fault may have hit them.
        """
        params = self._params
        ends = self._endpoints()
        burst = Burst() if params.cut else Burst.of(params)
        tallies = {link: LinkStatistics() for link in self._links()}

        async def find_mismatches() -> list[str]:
            open_links = {link: LinkStatistics() for link in tallies if not self._is_affected(link)}
            # An unaffected link starts from zero in each poll, and must deliver all packets of that poll.
            tallies.update(open_links)
            await send_bursts(ends, tallies, burst, open_links)
            dropped = await self._dropped()

            def judge(link: DirectedLink, tally: LinkStatistics) -> list[str]:
                if not self._is_affected(link):
                    return tally.healed(NO_EFFECTS)
                return tally.cut(dropped[link]) if params.cut else tally.shaped(params, burst.spread_ms)

            return objections(tallies, judge)

        polls = await until(
            find_mismatches, "the fault did not take effect on test packets between the clients and the nodes", HINT
        )
        counts = {name: (await self._nodes[name].packets.shaped_clients()).links for name in self._targets}
        affected = {link: tally for link, tally in tallies.items() if self._is_affected(link)}
        return evidence(affected, polls) | {"counted": sums(counts), "open": len(tallies) - len(affected)}

    async def heal(self) -> dict[str, Any]:
        """Restore the network between clients and the target nodes, and check that all test packets arrive again."""
        clients_ip = self._harness().ip
        nodes = self._nodes
        await every(
            (nodes[name].packets.shape_clients(clients_ip, {}) for name in self._targets),
            "could not restore the network between the clients and the nodes",
        )

        async def leftovers() -> list[str]:
            return [
                f"{name} still has packet-shaping rules"
                for name in self._targets
                if (await nodes[name].packets.shaped_clients()).rules
            ]

        return await wait_healed(self._endpoints(), self._links(), self._params, leftovers)

    async def _dropped(self) -> Mapping[DirectedLink, int]:
        """Return how many packets the fault's firewall rules have dropped, by (sender, receiver)."""
        dropped: dict[DirectedLink, int] = {}
        for name in self._targets:
            for direction, counts in (await self._nodes[name].packets.shaped_clients()).links.items():
                dropped[(CLIENTS, name) if direction == FROM else (name, CLIENTS)] = counts["dropped"]
        return dropped

    def _is_affected(self, link: DirectedLink) -> bool:
        """Return whether the fault acts on this direction of a link."""
        sender, _ = link
        direction = FROM if sender == CLIENTS else TO
        return direction in self._params.links()

    def _links(self) -> list[DirectedLink]:
        """Return both directions of each link. Clients send first, since a firewall may let only replies in."""
        return [(CLIENTS, name) for name in self._targets] + [(name, CLIENTS) for name in self._targets]

    def _endpoints(self) -> dict[str, Endpoint]:
        """Return everything that can send and receive test packets, by the name that it has in a DirectedLink."""
        return {CLIENTS: self._harness(), **self._nodes}

    def _harness(self) -> Endpoint:
        """Return the machine on which the clients run. Raise FaultError if the backend has no network to it."""
        harness = self._cluster.harness
        if harness is None:
            raise FaultError(
                "this backend cannot inject faults into the network between the clients and the nodes",
                "use --backend docker or netns",
            )
        return harness


FAMILY = Family(
    name="access",
    summary="cuts the links between clients and nodes, or delays and drops their packets",
    params=AccessParams,
    choose=choose,
    build=AccessFault,
    effects=(),
    resources=("access",),
    spans_ms={"delay_ms": (0, DELAY_MS_MAX)},
    uses=("packets", "probes"),
)
