"""The links from other nodes: cut by rules of the firewall, which count what they drop."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from kingslayer.clusters.agent.firewall import CUT, address
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.tcp import reset_connections


class Links(Part):
    """See kingslayer.api.parts.Links."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.firewall = machine.firewall
        self.unheard: set[str] = set()
        machine.when_moved.append(self._follow)

    def do_cut(self, sources: list[str]) -> None:
        self.firewall.set({CUT: [f"-s {source}/32 -j DROP" for source in sorted(set(map(address, sources)))]})
        self.unheard = set(sources)

    def do_dropped(self) -> dict[str, int]:
        return self.firewall.dropped(CUT)

    def do_reset_connections(self) -> None:
        """Reset the connections to other nodes, except on links that another partition still cuts."""
        with contextlib.suppress(OSError):  # without raw sockets, TCP recovers later by itself
            reset_connections(set(self.machine.peers) - self.unheard)

    def heal(self) -> None:
        self.do_cut([])

    def _follow(self, moves: Mapping[str, str]) -> None:
        if not self.unheard.isdisjoint(moves):
            self.do_cut([moves.get(source, source) for source in self.unheard])
