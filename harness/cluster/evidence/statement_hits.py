"""Records each hit of the fault `statement`, with its time by the history's clock."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.api.parts import Queries
from kingslayer.checkers.struck_statements import Struck
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import STRUCK
from kingslayer.units import SECOND_NS

CLOCK_LOOKS: Final = 10


async def record(cluster: Cluster, recorder: Recorder) -> None:
    """Fetch the hits from the relay of each shared service."""
    names = {node.ip: name for name, node in cluster.nodes.items()}
    for service in cluster.services.values():
        with suppress(HarnessError):  # the run notices by itself that a machine is gone
            ahead_ns = await _clock_ahead_ns(service.queries, recorder)
            for hit in await service.queries.strikes():
                node = names[hit.source]
                time_ns = int(hit.at_s * SECOND_NS) - ahead_ns
                struck = Struck(time_ns, hit.action, hit.statement, int(hit.held_s * SECOND_NS))
                recorder.record(f"{STRUCK}:{node}", "info", STRUCK, node, None, msgspec.to_builtins(struck))


async def _clock_ahead_ns(relay: Queries, recorder: Recorder) -> int:
    """Return how far the relay's clock is ahead of the history's, by the sample with the shortest round trip."""
    samples = []
    for _ in range(CLOCK_LOOKS):
        before_ns = recorder.now_ns()
        relay_ns = int(await relay.now_s() * SECOND_NS)
        after_ns = recorder.now_ns()
        round_trip_ns = after_ns - before_ns
        ahead_ns = relay_ns - (before_ns + after_ns) // 2
        samples.append((round_trip_ns, ahead_ns))
    return min(samples)[1]
