"""The links of somebody else's container, whose network the agent shares.

The container may have a firewall of its own. A packet that returns from a queue skips the rest of its table. So the
rules of faults come last in the table `mangle`, and all of the container's rules still apply. In the table `filter`
the agent only lets its own test packets pass.
"""

from __future__ import annotations

import contextlib

from kingslayer.clusters.agent.firewall import address
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.packet_queues import PacketQueues
from kingslayer.clusters.agent.packets import NODE_QUEUES, shape_rules, silent_cut_rules
from kingslayer.clusters.agent.probes import PORT
from kingslayer.clusters.agent.processes import AgentRefusal, tool

IN = "KINGSLAYER-IN"
OUT = "KINGSLAYER-OUT"
PROBES = "KINGSLAYER-PROBES"
SETUP = {
    "mangle": [f"-N {IN}", f"-N {OUT}", f"-A PREROUTING -j {IN}", f"-A POSTROUTING -j {OUT}"],
    "filter": [
        f"-N {PROBES}",
        f"-A {PROBES} -p udp --sport {PORT} --dport {PORT} -j ACCEPT",
        f"-I INPUT -j {PROBES}",
        f"-I OUTPUT -j {PROBES}",
    ],
}


class ForeignLinks(Part):
    """Drops and delays the container's packets."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.queues = PacketQueues(NODE_QUEUES, machine.selector)

    def do_prepare(self) -> None:
        """Create our chains, in place of those that a killed agent has left."""
        self.heal()
        for table, commands in SETUP.items():
            change(table, commands)

    def do_shape(self, sources: list[str] | None, effects: dict[str, float]) -> None:
        """Apply effects to the packets from these addresses; with None, to all packets that come or go."""
        matches = {IN: "! -i lo", OUT: "! -o lo"} if sources is None else {IN: f"-s {','.join(map(address, sources))}"}
        self.queues.shape(dict.fromkeys(matches, effects), outgoing=[OUT])
        links = self.queues.links
        change(
            "mangle", [f"-A {chain} {rule}" for chain in links for rule in shape_rules(matches[chain], links[chain])]
        )
        if OUT in links:
            with contextlib.suppress(AgentRefusal):  # a kernel without NFQUEUE can still cut the link
                change("mangle", [f"-I {OUT} {rule}" for rule in silent_cut_rules(matches[OUT], links[OUT])])

    def do_restore(self) -> None:
        """End the effects. Test packets still pass the container's firewall."""
        change("mangle", [f"-F {IN}", f"-F {OUT}"])
        self.queues.close()

    def tick(self) -> float | None:
        return self.queues.tick()

    def heal(self) -> None:
        for table in SETUP:
            change(table, removal(tool(["iptables", "-t", table, "-S"])))
        self.queues.close()


def change(table: str, commands: list[str]) -> None:
    """Run commands of iptables on one table: all of them, or none."""
    if commands:
        tool(["iptables-restore", "--noflush"], "\n".join([f"*{table}", *commands, "COMMIT", ""]))


def removal(listing: str) -> list[str]:
    """Return the commands that remove our chains from a table, given the output of `iptables -S`."""
    lines = listing.splitlines()
    chains = [chain for chain in (IN, OUT, PROBES) if f"-N {chain}" in lines]
    # First delete each rule that jumps to our chains (-A becomes -D). Then flush and delete the chains.
    jumps = [f"-D{line[2:]}" for line in lines if line.rpartition(" -j ")[2] in chains]
    return jumps + [f"{command} {chain}" for chain in chains for command in ("-F", "-X")]
