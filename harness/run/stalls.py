"""Notices when the harness or a node stalled, because its machine slept, was overloaded or was stopped.

Then time limits say nothing about the system under test. See kingslayer/stalls.py.
"""

from __future__ import annotations

import asyncio
from typing import Final

from kingslayer.errors import HarnessError
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.recorder import Recorder
from kingslayer.op import STALL

LOOK_S: Final = 0.1
STALL_NS: Final = 500_000_000
"""If the harness wakes up so much later than it looked last, it has stalled. The nodes' agents have the same limit."""

USUAL_NS: Final = 150_000_000
"""What one look takes beyond this is added to the next. So many short delays in a row are a stall, too: an answer needs
several turns of the event loop, and each of them comes late."""


async def record_own_stalls(recorder: Recorder) -> None:
    """Record every stall of the harness until this is cancelled."""
    begin_ns = last_ns = recorder.now_ns()
    waited_ns = 0
    while True:
        await asyncio.sleep(LOOK_S)
        now_ns = recorder.now_ns()
        waited_ns += now_ns - last_ns
        last_ns = now_ns
        if waited_ns > STALL_NS:
            _record(recorder, None, begin_ns, now_ns)
            waited_ns = 0
        waited_ns = max(0, waited_ns - USUAL_NS)
        if not waited_ns:
            begin_ns = now_ns


async def record_stalls_of_nodes(cluster: Cluster, recorder: Recorder) -> None:
    """Record the stalls of every node that still answers."""
    for node in cluster.nodes.values():
        before_ns = recorder.now_ns()
        try:
            found = await node.stalls()
        except HarnessError:  # record_ends records that the machine is gone
            continue
        after_ns = recorder.now_ns()
        for begin_ago_ns, end_ago_ns in found:
            if (end_ns := after_ns - end_ago_ns) >= 0:  # a node may stall while the cluster boots
                _record(recorder, node.name, max(0, before_ns - begin_ago_ns), end_ns)


def _record(recorder: Recorder, node: str | None, begin_ns: int, end_ns: int) -> None:
    process = STALL if node is None else f"{STALL}:{node}"
    recorder.record(process, "info", STALL, node, None, {"begin_ns": begin_ns, "end_ns": end_ns})
