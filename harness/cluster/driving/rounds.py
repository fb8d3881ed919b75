"""Measures the rounds in which a leader without clients sends its queries, so that each one can be held back."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.nemesis.scenarios.over_store import Round
from kingslayer.nemesis.services import addresses, disarm

PERIODS: Final = 4.5
"""For how many periods of work the queries are watched. The first and the last round may be cut off."""


async def measure(cluster: Cluster, leader: str, work_period_s: float) -> Round | None:
    """Watch the leader's queries for a while. Return None if they form no rounds."""
    queries = cluster.nodes[leader].queries
    try:
        await queries.reset(addresses(cluster), share=0.0)
        await asyncio.sleep(PERIODS * work_period_s)
        times_s = await queries.times_s()
    finally:
        await disarm(cluster, [leader])
    return round_in(times_s, work_period_s)


def round_in(times_s: Sequence[float], work_period_s: float) -> Round | None:
    """Return the round of queries that were sent at these times. The longer pauses separate the rounds."""
    pauses_s = [later - earlier for earlier, later in pairwise(times_s)]
    gap_s = max(pauses_s, default=0.0) / 2
    starts = [index for index, pause_s in enumerate(pauses_s) if pause_s >= gap_s]
    lengths = sorted(later - earlier for earlier, later in pairwise(starts))
    if len(lengths) < 2:
        return None
    # The longest one may be two rounds of different threads that have met by chance, and may not come again.
    return Round(queries=lengths[-2], gap_s=round(gap_s, 3), period_s=round(work_period_s, 2))
