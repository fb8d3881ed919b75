"""Faults take turns with what measures them."""

import asyncio

import pytest

from kingslayer.nemesis import family
from kingslayer.nemesis.combining import Instruments


@pytest.mark.parametrize(
    ("other", "waits"), [("packets", True), ("partition", True), ("access", True), ("pause", False)]
)
def test_no_fault_reads_the_test_packets_of_a_fault_on_the_clients_links(other, waits):
    """The packets that another fault has read would count as lost, and a lossy link would never be verified."""
    steps = []

    async def measure(instruments, kind, node):
        async with instruments.of(family(kind), [node]):
            steps.append("sends")
            await asyncio.sleep(0)
            steps.append("reads")

    async def both():
        instruments = Instruments()
        await asyncio.gather(measure(instruments, "access", "n1"), measure(instruments, other, "n2"))

    asyncio.run(both())
    assert (steps == ["sends", "reads", "sends", "reads"]) == waits
