"""Faults of the links of containers: partition, slow and lossy. Test packets measure each link in both directions."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from itertools import product
from typing import Any, Final

from kingslayer.addons.containers.find import Container, look_at, require_same_start, running
from kingslayer.addons.containers.helpers import enter_all, helper, helper_of
from kingslayer.api.errors import UsageError
from kingslayer.api.parts import Probes
from kingslayer.clusters.agent.probes import PORT
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.clusters.packages import images
from kingslayer.nemesis.link_tests import Burst, DirectedLink, LinkStatistics, evidence, objections, send_bursts
from kingslayer.nemesis.measure import until
from kingslayer.nemesis.packet_effects import PacketEffects

CUT: Final = PacketEffects()
"""Stands for a partition, in place of effects on single packets."""
HINT: Final = f"the containers must let UDP port {PORT} pass, and must not reload their firewall during a fault"


@dataclass(slots=True)
class ContainerEndpoint:
    """Implements kingslayer.api.parts.Endpoint: a container on one of its networks."""

    ip: str
    probes: Probes


@dataclass(frozen=True, slots=True)
class ContainerNetwork:
    """The links that a fault hits on one network, and their ends by name."""

    name: str
    links: Sequence[DirectedLink]
    ends: Mapping[str, ContainerEndpoint]

    async def wait_open(self, ended: PacketEffects, what: str) -> None:
        """Wait until all test packets arrive, without the effects that have ended; else raise FaultError."""

        async def look() -> list[str]:
            tallies = {link: LinkStatistics() for link in self.links}
            await send_bursts(self.ends, tallies, Burst())
            return objections(tallies, lambda _, tally: tally.healed(ended))

        await until(look, f"{what} on the network {self.name}", HINT)

    async def verify(self, effects: PacketEffects, what: str) -> dict[str, Any]:
        """Wait until test packets show the effects, and return the evidence; else raise FaultError."""
        tallies = {link: LinkStatistics() for link in self.links}

        def judge(_: DirectedLink, tally: LinkStatistics) -> list[str]:
            if effects is CUT:
                return ["packets arrive"] if tally.arrived else []
            return tally.shaped(effects, 0.0)

        async def look() -> list[str]:
            await send_bursts(self.ends, tallies, Burst.of(effects))
            return objections(tallies, judge)

        return evidence(tallies, await until(look, f"{what} on the network {self.name}", HINT))


def check_network(container: Container) -> None:
    """Raise UsageError if a fault of this container's links would hit others, or would miss some packets."""
    name = container.name
    mode = container.network_mode
    if mode == "host":
        raise UsageError(f"{name} uses the host's network, so the fault would hit the host", "use a bridge network")
    if mode.startswith("container:"):
        raise UsageError(
            f"{name} uses the network of another container, so it cannot have a network fault of its own",
            f"inject the fault into that container instead: {mode.partition(':')[2]}",
        )
    if container.ipv6:
        raise UsageError(f"{name} has an IPv6 address, and faults act only on IPv4", "use a network without IPv6")
    if not container.addresses:
        raise UsageError(
            f"{name} is on no network, so a network fault cannot affect it",
            "leave this container out, or connect it to a Docker network",
        )


def links_between(these: Sequence[Container], those: Sequence[Container]) -> dict[str, list[DirectedLink]]:
    """Return the links between two groups of containers in both directions, by network.

    Raises:
        UsageError: there are none; or both groups are the same, and one of its containers has none.
    """
    links: dict[str, set[DirectedLink]] = {}
    for container, peer in product(these, those):
        if container.id == peer.id:
            continue
        for network in container.addresses.keys() & peer.addresses.keys():
            links.setdefault(network, set()).update([(container.name, peer.name), (peer.name, container.name)])
    if not links:
        names = ", ".join(dict.fromkeys(container.name for container in (*these, *those)))
        raise UsageError(
            f"there is no network link between {names} for the fault to act on",
            "choose at least two different containers that share a Docker network",
        )

    linked = {name for pairs in links.values() for name, _ in pairs}
    if these == those and (alone := [container.name for container in these if container.name not in linked]):
        raise UsageError(
            f"{alone[0]} shares no network with the other containers", "leave this container out of the fault"
        )
    return {network: sorted(links[network]) for network in sorted(links)}


@asynccontextmanager
async def link_fault(
    these: Sequence[Container], those: Sequence[Container], effects: PacketEffects
) -> AsyncIterator[dict[str, Any]]:
    """Apply effects to the links between two groups; or, if `those` is empty, to all links of one container."""
    targets = running(look_at([*these, *those]))
    for target in targets:
        check_network(target)
    images.ensure()
    async with AsyncExitStack() as stack:
        if those:
            sources, networks = await _between(stack, targets[: len(these)], targets[len(these) :])
        else:
            sources, networks = await _around(stack, *targets)
        await asyncio.gather(*(node.agent.call("foreign_links.prepare") for node in sources))
        for network in networks:
            await network.wait_open(CUT, "test packets are lost even before the fault")

        wanted = {"loss": 1.0} if effects is CUT else effects.effects()
        await asyncio.gather(
            *(node.agent.call("foreign_links.shape", sources=ips, effects=wanted) for node, ips in sources.items())
        )
        yield {network.name: await network.verify(effects, "the fault did not take effect") for network in networks}

        require_same_start(targets, look_at(targets))
        for network in networks:
            await network.verify(effects, "the fault did not last")
        await asyncio.gather(*(node.agent.call("foreign_links.restore") for node in sources))
        for network in networks:
            await network.wait_open(effects, "the fault is not healed")


Sources = dict[RemoteNode, list[str] | None]
"""For the helper of each target, the addresses whose packets it acts on; None for all packets."""


async def _between(
    stack: AsyncExitStack, these: Sequence[Container], those: Sequence[Container]
) -> tuple[Sources, list[ContainerNetwork]]:
    """Start a helper for each container that has a link to the other group."""
    by_name = {container.name: container for container in (*these, *those)}
    links = links_between(these, those)
    source_ips: dict[str, set[str]] = {}
    for source, name in (link for pairs in links.values() for link in pairs):
        source_ips.setdefault(name, set()).update(by_name[source].addresses.values())
    helpers = await enter_all(stack, (helper_of(by_name[name], "links") for name in source_ips))
    nodes = {node.name: node for node in helpers}
    networks = [
        ContainerNetwork(
            network,
            pairs,
            {name: ContainerEndpoint(by_name[name].addresses[network], nodes[name].probes) for name, _ in pairs},
        )
        for network, pairs in links.items()
    ]
    return {nodes[name]: sorted(ips) for name, ips in source_ips.items()}, networks


async def _around(stack: AsyncExitStack, target: Container) -> tuple[Sources, list[ContainerNetwork]]:
    """Start a helper for the container, and one on each of its networks as the other end for test packets."""
    probe_helpers = (helper(f"network {name}", [f"--network={name}"], ["probes"]) for name in target.addresses)
    node, *peers = await enter_all(stack, [helper_of(target, "links"), *probe_helpers])
    networks = []
    for (network, ip), peer in zip(target.addresses.items(), peers, strict=True):
        peer_ip = await peer.agent.call("guest.source", target=ip)
        ends = {node.name: ContainerEndpoint(ip, node.probes), peer.name: ContainerEndpoint(peer_ip, peer.probes)}
        networks.append(ContainerNetwork(network, [(node.name, peer.name), (peer.name, node.name)], ends))
    return {node: None}, networks
