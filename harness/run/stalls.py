"""Detects stalls of the harness: periods in which its machine slept, was overloaded or was stopped.

A timeout during a stall says nothing about the system under test. See kingslayer/history/stalls.py.
"""

from __future__ import annotations

import asyncio
from typing import Final

from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import STALL

LOOK_S: Final = 0.1
STALL_NS: Final = 500_000_000
"""A gap of this length between two wake-ups of the harness counts as a stall. Node agents use the same limit."""

USUAL_NS: Final = 150_000_000
"""The longest normal gap between two wake-ups. Any excess accumulates towards STALL_NS.

A series of short delays thus counts as a stall too, because one response needs several turns of the event loop.
"""


async def record_own_stalls(recorder: Recorder) -> None:
    """Record every stall of the harness until this is cancelled."""
    begin_ns = recorder.now_ns()
    last_ns = begin_ns
    lag_ns = 0
    while True:
        await asyncio.sleep(LOOK_S)
        now_ns = recorder.now_ns()
        lag_ns += now_ns - last_ns
        last_ns = now_ns
        if lag_ns > STALL_NS:
            record_stall(recorder, None, begin_ns, now_ns)
            lag_ns = 0

        # Only the excess over a usual gap carries over, so that several short delays in a row add up to a stall.
        lag_ns = max(0, lag_ns - USUAL_NS)
        if not lag_ns:
            begin_ns = now_ns


def record_stall(recorder: Recorder, node: str | None, begin_ns: int, end_ns: int) -> None:
    """Record a period in which a node got no CPU time. If `node` is None, the harness itself stalled."""
    process = STALL if node is None else f"{STALL}:{node}"
    recorder.record(process, "info", STALL, node, None, {"begin_ns": begin_ns, "end_ns": end_ns})
