"""The links from other nodes: cut by rules of the firewall, which count what they drop."""

from __future__ import annotations

import contextlib

from kingslayer.clusters.agent.firewall import CUT, address
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import AgentRefusal, tool


class Links(Part):
    """See kingslayer.api.parts.Links."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.firewall = machine.firewall

    def do_cut(self, sources: list[str]) -> None:
        self.firewall.set({CUT: [f"-s {source}/32 -j DROP" for source in sorted(set(map(address, sources)))]})

    def do_dropped(self) -> dict[str, int]:
        return self.firewall.dropped(CUT)

    def do_reset_connections(self) -> None:
        """Destroy the sockets to other nodes. If the node lacks the tool for it, TCP reconnects later by itself."""
        if self.machine.peers:
            with contextlib.suppress(AgentRefusal):
                tool(["ss", "-K", "-t", "-H", " or ".join(f"dst {peer}" for peer in self.machine.peers)])

    def heal(self) -> None:
        self.firewall.set({CUT: []})
