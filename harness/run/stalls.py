"""Notices when the harness stalled, because its machine slept, was overloaded or was stopped.

Then time limits say nothing about the system under test. See kingslayer/history/stalls.py.
"""

from __future__ import annotations

import asyncio
from typing import Final

from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import STALL

LOOK_S: Final = 0.1
STALL_NS: Final = 500_000_000
"""If the harness wakes up this long after its last check, it has stalled. The nodes' agents have the same limit."""

USUAL_NS: Final = 150_000_000
"""Delays beyond this add up from check to check. So a series of short delays is a stall, too: an answer needs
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
            record_stall(recorder, None, begin_ns, now_ns)
            waited_ns = 0
        waited_ns = max(0, waited_ns - USUAL_NS)
        if not waited_ns:
            begin_ns = now_ns


def record_stall(recorder: Recorder, node: str | None, begin_ns: int, end_ns: int) -> None:
    """Record the stall of a node, or of the harness if the node is None."""
    process = STALL if node is None else f"{STALL}:{node}"
    recorder.record(process, "info", STALL, node, None, {"begin_ns": begin_ns, "end_ns": end_ns})
