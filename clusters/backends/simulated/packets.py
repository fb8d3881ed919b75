"""Links that delay, lose, double and reorder packets. Connections and test packets use the same links."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import count, pairwise
from random import Random
from statistics import median
from typing import Final

from kingslayer.api.parts import Arrivals, Shaping

CLIENTS: Final = ""
"""The address of the harness."""
AGAIN_S: Final = 0.2
"""TCP sends a lost packet again after this time."""


class PacketLink:
    """One direction between two machines.

    Attributes:
        effects: see kingslayer.api.parts.Packets.
        is_cut: no packet arrives.
        counts: the number of packets since the last change, by what happened to them.
        probes: number and delay in s of the test packets that have arrived.
    """

    def __init__(self, random: Random) -> None:
        self.effects: Mapping[str, float] = {}
        self.is_cut = False
        self.counts = Counter(dropped=0)
        self.probes: list[tuple[int, float]] = []
        self._random = random
        self._free_s = 0.0
        self._latest_s = 0.0

    def shape(self, effects: Mapping[str, float]) -> None:
        """Replace the effects."""
        self.effects = effects
        self.counts = Counter(dropped=0)
        self._free_s = 0.0
        self._latest_s = 0.0

    def arrivals_s(self, now_s: float, size: int) -> list[float]:
        """Return when a packet of `size` bytes arrives: never, once or twice."""
        if self._happens("loss") or self._happens("corrupt"):
            return []
        copies = 1 + self._happens("duplicate")
        if self._happens("reorder"):
            return [now_s] * copies  # without the delay, this packet overtakes the earlier ones
        get = self.effects.get
        transmission_s = size * 8 / 1e3 / get("rate_kbit", float("inf"))
        self._free_s = max(self._free_s, now_s) + transmission_s
        delay_s = (get("delay_ms", 0) + get("jitter_ms", 0) * self._random.uniform(-1, 1)) / 1e3
        self._latest_s = max(self._latest_s, self._free_s + delay_s)  # jitter does not reorder packets
        return [self._latest_s] * copies

    def tcp_arrival_s(self, now_s: float, size: int) -> float:
        """Return when data of a connection arrive. TCP repeats what is lost, and drops what comes twice."""
        retransmit_delay_s = 0.0
        while not (arrivals_s := self.arrivals_s(now_s, size)):
            retransmit_delay_s += AGAIN_S
        return arrivals_s[0] + retransmit_delay_s

    def _happens(self, effect: str) -> bool:
        happens = effect in self.effects and self._random.random() < self.effects[effect]
        self.counts[effect] += happens
        return happens


class Interface:
    """Implements kingslayer.api.parts.Links, Packets and Probes, for a machine or for the harness.

    Args:
        ip: its address.
        links: the links of the whole network, by source and target.
        changed: is called after a link was cut or opened.
    """

    def __init__(self, ip: str, links: defaultdict[tuple[str, str], PacketLink], changed: Callable[[], None]) -> None:
        self.ip = ip
        self._links = links
        self._changed = changed
        self._numbers = count()

    async def cut(self, sources: Sequence[str]) -> None:
        for source, link in self._from_nodes(sources).items():
            link.is_cut = source in sources
            link.counts["dropped"] = 0
        self._changed()

    async def dropped(self) -> Mapping[str, int]:
        return {source: link.counts["dropped"] for source, link in self._from_nodes().items() if link.is_cut}

    async def reset_connections(self) -> None:
        """Do nothing: simulated connections go on soon after a heal."""

    async def shape(self, links: Mapping[str, Mapping[str, float]]) -> None:
        for source, link in self._from_nodes([*links]).items():
            link.shape(links.get(source, {}))

    async def shaped(self) -> Shaping:
        shaped = {source: dict(link.counts) for source, link in self._from_nodes().items() if link.effects}
        return Shaping(len(shaped), shaped)

    async def shape_clients(self, clients: str, links: Mapping[str, Mapping[str, float]]) -> None:
        for direction, link in self._with_clients().items():
            effects = links.get(direction, {})
            link.is_cut = effects.get("loss") == 1
            link.shape({} if link.is_cut else effects)
        self._changed()

    async def shaped_clients(self) -> Shaping:
        shaped = {name: dict(link.counts) for name, link in self._with_clients().items() if link.effects or link.is_cut}
        return Shaping(len(shaped), shaped)

    async def send(self, targets: Sequence[str], *, count: int = 1, size: int = 100) -> None:
        loop = asyncio.get_running_loop()
        for link in [self._links[self.ip, target] for target in targets] * count:
            number = next(self._numbers)
            link.counts["dropped"] += link.is_cut
            for at_s in () if link.is_cut else link.arrivals_s(loop.time(), size):
                loop.call_at(at_s, link.probes.append, (number, at_s - loop.time()))

    async def received(self) -> Mapping[str, Arrivals]:
        by_source = {}
        for (source, target), link in self._links.items():
            if target == self.ip and link.probes:
                delay_ms_by_number = {number: round(delay_s * 1e3, 3) for number, delay_s in link.probes}
                reordered = sum(earlier > later for earlier, later in pairwise(delay_ms_by_number))
                delays_ms = delay_ms_by_number.values()
                duplicates = len(link.probes) - len(delays_ms)
                by_source[source] = Arrivals(
                    len(delays_ms), duplicates, reordered, min(delays_ms), median(delays_ms), max(delays_ms)
                )
                link.probes.clear()
        return by_source

    def _from_nodes(self, also: Sequence[str] = ()) -> dict[str, PacketLink]:
        """Return the links from other nodes to this one, by source. Missing links from `also` are created."""
        known = [source for source, target in self._links if target == self.ip and source != CLIENTS]
        return {source: self._links[source, self.ip] for source in sorted({*known, *also})}

    def _with_clients(self) -> dict[str, PacketLink]:
        return {"from-clients": self._links[CLIENTS, self.ip], "to-clients": self._links[self.ip, CLIENTS]}
