"""Verifies link faults by sending numbered test packets, and comparing their loss and delay with the plan."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from kingslayer.api.parts import Arrivals, Endpoint
from kingslayer.nemesis.measure import until
from kingslayer.nemesis.packet_effects import PacketEffects

PACKETS: Final = 40
"""The test packets per link and burst. Bursts repeat until a rare effect has shown up."""
FEW_PACKETS: Final = 5
PACKET_BYTES: Final = 200
RATE_PACKET_BYTES: Final = 1000
RATE_TEST_S: Final = 0.1
"""About how long a burst should occupy a link whose bandwidth is limited."""
SIGMAS: Final = 5.0
"""By how many standard deviations a count may miss its mean. It is wide, because a mismatch fails a whole run."""
TOLERANCE_MS: Final = 0.5
"""The allowed error of a measured delay."""
SETTLE_S: Final = 0.03
"""How long to wait for test packets, in addition to their planned delay."""
SPREAD_SHARE_MIN: Final = 0.8
"""A bandwidth limit counts as verified if a burst takes at least this fraction of its computed time."""

HINT = (
    "the nodes' kernel may lack a module that this fault needs (xt_NFQUEUE, xt_statistic): see `kingslayer docs faults`"
)

DirectedLink = tuple[str, str]
"""A directed network link, as (sender, receiver)."""


@dataclass(frozen=True, slots=True)
class Burst:
    """The test packets that one measurement sends on each link.

    Attributes:
        count: the number of packets.
        size: the size of each packet, in bytes.
        spread_ms: how long they take at the link's bandwidth; 0 if that is not limited.
        wait_s: how long to wait until all packets have arrived.
    """

    count: int = PACKETS
    size: int = PACKET_BYTES
    spread_ms: float = 0.0
    wait_s: float = SETTLE_S

    @classmethod
    def of(cls, effects: PacketEffects) -> Burst:
        """Return a burst of test packets that is sized and timed to detect these effects."""
        held_s = (effects.delay_ms + effects.jitter_ms) / 1000 + SETTLE_S
        if not effects.rate_kbit:
            return cls(wait_s=held_s)
        # A bandwidth limit shows in the time between the first and the last arrival, so it needs several packets.
        packets_in_test = int(effects.rate_kbit * 1000 * RATE_TEST_S / 8 / RATE_PACKET_BYTES)
        count = max(4, min(PACKETS, packets_in_test))
        spread_ms = (count - 1) * RATE_PACKET_BYTES * 8 / effects.rate_kbit
        return cls(count, RATE_PACKET_BYTES, spread_ms, held_s + spread_ms / 1000)


@dataclass(slots=True)
class LinkStatistics:
    """The statistics of the test packets on one directed link. Its checks return a list of mismatches."""

    sent: int = 0
    arrived: int = 0
    duplicates: int = 0
    reordered: int = 0
    spread_ms: float = 0.0
    fastest_ms: float = math.inf
    slowest_ms: float = 0.0
    medians_ms: list[float] = field(default_factory=list)

    def add(self, sent: int, arrivals: Arrivals | None) -> None:
        """Add the results of one burst of test packets. `arrivals` is None if no packet arrived."""
        self.sent += sent
        if arrivals is not None:
            self.arrived += arrivals.arrived
            self.duplicates += arrivals.duplicates
            self.reordered += arrivals.reordered
            self.fastest_ms = min(self.fastest_ms, arrivals.delay_ms_min)
            self.slowest_ms = max(self.slowest_ms, arrivals.delay_ms_max)
            self.spread_ms = max(self.spread_ms, arrivals.delay_ms_max - arrivals.delay_ms_min)
            self.medians_ms.append(arrivals.delay_ms_median)

    def shaped(self, effects: PacketEffects, burst_ms: float) -> list[str]:
        """Return a message for each measurement that contradicts the expected packet effects.

        Random effects may differ from their mean by SIGMAS standard deviations.

        Args:
            burst_ms: how long a burst takes at the link's bandwidth.
        """
        mismatches = []
        least_delay_ms = effects.delay_ms - effects.jitter_ms - TOLERANCE_MS
        if not self.arrived:
            mismatches.append("nothing arrives")

        delays_every_packet = least_delay_ms > 0 and not effects.reorder  # a reordered packet skips the delay
        if delays_every_packet and self.fastest_ms < least_delay_ms:
            mismatches.append(f"a packet took {self.fastest_ms:.2f} ms, less than its delay")
        if least_delay_ms > 0 and self.slowest_ms < least_delay_ms:
            mismatches.append(f"no packet was delayed: {self.slowest_ms:.2f} ms")
        if effects.reorder and not self.reordered:
            mismatches.append("no packet has overtaken another")

        if effects.rate_kbit and self.spread_ms < SPREAD_SHARE_MIN * burst_ms:
            mismatches.append(f"a burst took {self.spread_ms:.2f} ms, not {burst_ms:.2f}")
        if not effects.rate_kbit:  # a link that is full drops packets, too
            mismatches += _check_frequency("lost", self.sent - self.arrived, self.sent, effects.lost())
            mismatches += _check_frequency("doubled", self.duplicates, self.arrived, effects.duplicate)
        return mismatches

    def cut(self, dropped: int) -> list[str]:
        """Return error messages unless the link blocked all packets.

        `dropped` is the firewall rule's packet counter.
        """
        mismatches = [f"{self.arrived} of {self.sent} packets arrive"] if self.arrived else []
        if dropped < self.sent:
            mismatches.append(f"the firewall dropped only {dropped} of {self.sent} packets")
        return mismatches

    def healed(self, effects: PacketEffects) -> list[str]:
        """Return error messages if the link still loses, duplicates, reorders or delays packets after the heal."""
        mismatches = []
        if self.arrived != self.sent or self.duplicates or self.reordered:
            what = f"{self.duplicates} twice, {self.reordered} late"
            mismatches.append(f"{self.arrived} of {self.sent} packets arrive, {what}")
        # The fastest packet counts, because a busy machine may delay the others. Up to 1 ms is taken for normal
        # latency.
        if effects.delay_ms and self.fastest_ms > max(1.0, effects.delay_ms - effects.jitter_ms - TOLERANCE_MS):
            mismatches.append(f"the fastest packet still takes {self.fastest_ms:.2f} ms, as if it were delayed")
        return mismatches


def _check_frequency(what: str, count: int, total: int, probability: float) -> list[str]:
    """Report a mismatch if an effect never occurred, or if its count is implausible for its probability."""
    if not probability:
        return []

    expected = total * probability
    standard_deviation = math.sqrt(expected * (1 - probability))  # of the binomial distribution
    # One more packet is allowed, because with few packets the deviation can be less than one.
    if count and abs(count - expected) <= SIGMAS * standard_deviation + 1:
        return []
    return [f"{count} of {total} packets were {what}, not {expected:.0f}"]


async def send_bursts(
    ends: Mapping[str, Endpoint],
    tallies: Mapping[DirectedLink, LinkStatistics],
    burst: Burst,
    few: Collection[DirectedLink] = (),
) -> None:
    """Send test packets on each link, and add the measured losses and delays to that link's statistics.

    Args:
        ends: the ends of the links, by name.
        burst: what to send.
        few: links on which FEW_PACKETS are enough, since they need only be open.
    """
    receivers = {receiver for _, receiver in tallies}
    counts = {link: FEW_PACKETS if link in few else burst.count for link in tallies}
    ips_by_sender_and_count: dict[tuple[str, int], list[str]] = {}
    for (sender, name), count in counts.items():
        ips_by_sender_and_count.setdefault((sender, count), []).append(ends[name].ip)

    await asyncio.gather(
        *(
            ends[name].probes.send(ips, count=count, size=burst.size)
            for (name, count), ips in ips_by_sender_and_count.items()
        )
    )
    await asyncio.sleep(burst.wait_s)
    arrivals = await asyncio.gather(*(ends[name].probes.received() for name in receivers))
    arrivals_by_receiver = dict(zip(receivers, arrivals, strict=True))
    for (sender, name), tally in tallies.items():
        tally.add(counts[sender, name], arrivals_by_receiver[name].get(ends[sender].ip))


def objections(
    tallies: Mapping[DirectedLink, LinkStatistics], judge: Callable[[DirectedLink, LinkStatistics], list[str]]
) -> list[str]:
    """Apply `judge` to each link's test packet statistics, and return its error messages, prefixed with the link."""
    return [
        f"{sender} to {receiver}: {objection}"
        for (sender, receiver), tally in tallies.items()
        for objection in judge((sender, receiver), tally)
    ]


async def wait_healed(
    ends: Mapping[str, Endpoint],
    links: Collection[DirectedLink],
    effects: PacketEffects,
    leftovers: Callable[[], Awaitable[list[str]]],
) -> dict[str, Any]:
    """Wait until test packets pass normally on these links again, and return their statistics.

    Args:
        ends: the ends of the links, by name.
        effects: the packet effects that were removed; all zero if the links were cut instead.
        leftovers: returns an error message for each node that still has firewall rules.

    Raises:
        FaultError: a link does not work.
    """
    tallies: dict[DirectedLink, LinkStatistics] = {}

    async def find_mismatches() -> list[str]:
        # Packets that were on their way at the heal may still arrive, so each poll begins new tallies. A link that has
        # passed is not tried again: on a busy machine, all of them are seldom fast at the same moment.
        # `healed` returns a link's mismatches, so it is true for a link that has not passed.
        doubtful = {link: LinkStatistics() for link in links if link not in tallies or tallies[link].healed(effects)}
        tallies.update(doubtful)
        # After a cut, a few packets show that a link is open. A leftover random effect shows only in a full burst.
        await send_bursts(ends, doubtful, Burst(), () if effects.effects() else doubtful)
        return await leftovers() + objections(tallies, lambda _, tally: tally.healed(effects))

    return evidence(tallies, await until(find_mismatches, "the links are not healed", HINT))


def evidence(tallies: Mapping[DirectedLink, LinkStatistics], polls: int) -> dict[str, Any]:
    """Return the packet counts and the median delay over all links, as evidence for the history."""
    every_link = tallies.values()
    medians = sorted(median for tally in every_link for median in tally.medians_ms)
    return {
        "links": len(tallies),
        "sent": sum(tally.sent for tally in every_link),
        "arrived": sum(tally.arrived for tally in every_link),
        "duplicates": sum(tally.duplicates for tally in every_link),
        "reordered": sum(tally.reordered for tally in every_link),
        "delay_ms": round(medians[len(medians) // 2], 3) if medians else None,
        "looks": polls,
    }


def sums(counts: Mapping[str, Mapping[str, Mapping[str, int]]]) -> dict[str, int]:
    """Sum the nodes' per-link packet counters into one total for each effect."""
    totals: dict[str, int] = {}
    for links in counts.values():
        for effects in links.values():
            for name, count in effects.items():
                totals[name] = totals.get(name, 0) + count
    return totals
