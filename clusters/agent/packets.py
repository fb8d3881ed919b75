"""Packets that are lost, delayed, duplicated, reordered or corrupted, on links from other nodes and of clients.

Both directions of a client's link are handled on this node, so nothing changes on the clients' machine.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from kingslayer.clusters.agent.firewall import FROM_CLIENTS, SHAPE, TO_CLIENTS, address
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.packet_queues import MARK, PacketQueues, ShapedLink
from kingslayer.clusters.agent.probes import PORT
from kingslayer.clusters.agent.processes import AgentRefusal

FROM = "from-clients"
TO = "to-clients"
CHAINS = {FROM: FROM_CLIENTS, TO: TO_CLIENTS}
# The kernel's numbers of the first queue of each group.
NODE_QUEUES = 4711
CLIENT_QUEUES = 5711


class Packets(Part):
    """See kingslayer.api.parts.Packets."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.firewall = machine.firewall
        self.nodes = PacketQueues(NODE_QUEUES, machine.selector)
        self.clients = PacketQueues(CLIENT_QUEUES, machine.selector)
        self.clients_address = ""
        self.shaped_links: dict[str, dict[str, float]] = {}
        machine.when_moved.append(self._follow)

    def do_shape(self, links: dict[str, dict[str, float]]) -> None:
        links = {address(source): effects for source, effects in links.items()}
        self._apply(self.nodes, links, {source: (SHAPE, coming_from(source)) for source in links})
        self.shaped_links = links

    def do_shaped(self) -> dict[str, Any]:
        return {"rules": len(self.firewall.rules(SHAPE)), "links": self.nodes.report()}

    def do_shape_clients(self, clients: str, links: dict[str, dict[str, float]]) -> None:
        if not set(links) <= {FROM, TO}:
            raise AgentRefusal(f"the direction of a packet fault between clients and a node must be {FROM!r} or {TO!r}")
        self.clients_address = address(clients)
        places = {FROM: (FROM_CLIENTS, coming_from(clients)), TO: (TO_CLIENTS, going_to(clients))}
        self._apply(self.clients, links, places)

    def do_shaped_clients(self) -> dict[str, Any]:
        links = {}
        for direction, counts in self.clients.report().items():
            dropped = self.firewall.dropped(CHAINS[direction]).get(self.clients_address, 0)
            links[direction] = counts | {"dropped": dropped}
        return {"rules": len(self.firewall.rules(FROM_CLIENTS, TO_CLIENTS)), "links": links}

    def tick(self) -> float | None:
        times = [seconds for seconds in (self.nodes.tick(), self.clients.tick()) if seconds is not None]
        return min(times, default=None)

    def heal(self) -> None:
        self.do_shape({})
        self._apply(self.clients, {}, {})

    def _follow(self, moves: Mapping[str, str]) -> None:
        if not self.shaped_links.keys().isdisjoint(moves):
            self.do_shape({moves.get(source, source): effects for source, effects in self.shaped_links.items()})

    def _apply(
        self, queues: PacketQueues, links: Mapping[str, Mapping[str, float]], places: Mapping[str, tuple[str, str]]
    ) -> None:
        """Apply effects to a group of links, in place of any others.

        Args:
            queues: the queues of the group.
            links: the effects by link.
            places: by link, the chain for its rules, and the words by which iptables finds its packets.
        """
        rules: dict[str, list[str]] = {SHAPE: []} if queues is self.nodes else {FROM_CLIENTS: [], TO_CLIENTS: []}
        self.firewall.set(rules)  # first: no packet may enter a queue that is about to close
        queues.shape(links, outgoing=[TO])
        for name, link in queues.links.items():
            chain, where = places[name]
            rules[chain] += shape_rules(where, link)
        self.firewall.set(rules)

        if TO in queues.links and (silent := silent_cut_rules(places[TO][1], queues.links[TO])):
            with contextlib.suppress(AgentRefusal):  # a kernel without NFQUEUE can still cut the link
                self.firewall.set({TO_CLIENTS: [*silent, *rules[TO_CLIENTS]]})


def shape_rules(where: str, link: ShapedLink) -> list[str]:
    """Return the rules that drop packets of a link, or pass them to its queue.

    Args:
        where: the words by which iptables finds the link's packets.
        link: what happens to them. A loss of 1 cuts the link.
    """
    rules = []
    loss = link.effects["loss"]
    if loss >= 1:
        rules.append(f"{where} -j DROP")
    elif loss and not link.loses:
        rules.append(f"{where} -m statistic --mode random --probability {loss:.9f} -j DROP")
    if link.queued():
        rules.append(f"{where} -j NFQUEUE --queue-num {link.queue} --queue-bypass")
    return rules


def silent_cut_rules(where: str, link: ShapedLink) -> list[str]:
    """Return the rules that precede `shape_rules` on an outgoing link, so that a cut gives the sender no error.

    DROP makes `sendto` of UDP fail with EPERM, which no network does. A queue that nobody reads drops in silence.
    Test packets still go to DROP, which counts them.
    """
    if link.effects["loss"] < 1:
        return []
    return [f"{where} -p udp ! --sport {PORT} -j NFQUEUE --queue-num {link.queue}"]


def coming_from(source: str) -> str:
    """Return the iptables match for packets from an address. It excludes duplicates, which arrive on loopback."""
    return f"! -i lo -s {source}/32"


def going_to(target: str) -> str:
    """Return the iptables match for packets to an address. It excludes duplicates, which carry our mark."""
    return f"-d {target}/32 -m mark ! --mark {MARK:#x}"
