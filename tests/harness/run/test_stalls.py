"""Stalls of the harness and of the nodes: when they were, what the verdict says, and that short delays are none."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.stalls import record_own_stalls
from kingslayer.history.history import History
from kingslayer.history.stalls import Stall, stalls
from tests import virtual_time
from tests.harness import memory_runs
from tests.wording import gives

SECOND_NS = 1_000_000_000


class StoppedClock:
    """The running loop's clock, and the seconds for which the machine was stopped."""

    stopped_s = 0.0

    def __call__(self) -> int:
        return virtual_time.now_ns() + round(self.stopped_s * SECOND_NS)


def test_the_harness_notices_that_it_was_stopped(tmp_path: Path) -> None:
    """A stop of 8 s is recorded with its time. One of 0.3 s is none, and neither is an hour of normal running."""

    async def run() -> None:
        clock = StoppedClock()
        recorder = Recorder(tmp_path / "h", clock)
        watch = asyncio.create_task(record_own_stalls(recorder))
        for stopped_s in (0, 0.3, 8):
            await asyncio.sleep(1200)
            clock.stopped_s += stopped_s
        await asyncio.sleep(1)
        watch.cancel()
        recorder.close()

    virtual_time.run(run())
    history = History.load(tmp_path / "h")
    (stall,) = stalls(history)
    assert (stall.node, history.events[0].process) == (None, "stall")
    assert 8 * SECOND_NS <= stall.end_ns - stall.begin_ns <= 8.2 * SECOND_NS
    assert 3600 * SECOND_NS <= stall.begin_ns <= 3600.5 * SECOND_NS


def own_stalls(path: Path, late_s: float) -> list[Stall]:
    """Return the stalls of a harness that wakes up so late again and again, from 10 s to 20 s."""

    async def run() -> None:
        clock = StoppedClock()
        recorder = Recorder(path, clock)
        watch = asyncio.create_task(record_own_stalls(recorder))
        while recorder.now_ns() < 30 * SECOND_NS:
            await asyncio.sleep(0.1)
            if 10 * SECOND_NS < recorder.now_ns() < 20 * SECOND_NS:
                clock.stopped_s += late_s
        watch.cancel()
        recorder.close()

    virtual_time.run(run())
    return stalls(History.load(path)) if path.stat().st_size else []


def test_many_short_delays_are_a_stall(tmp_path: Path) -> None:
    """An overloaded harness misses answers that came in time, although none of its delays is long."""
    found = own_stalls(tmp_path / "overloaded", 0.1)
    assert {round(one.end_ns - two.begin_ns, -8) for one, two in pairwise(found)} == {0}
    assert 9 * SECOND_NS < found[0].begin_ns < 11 * SECOND_NS
    assert 19 * SECOND_NS < found[-1].end_ns < 21 * SECOND_NS
    assert own_stalls(tmp_path / "busy", 0.03) == []


def test_a_run_tells_of_a_node_that_was_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The agent of n2 says how long ago its machine stopped and continued. The verdict has a remark about it."""

    async def stopped(self: MemoryNode) -> Sequence[tuple[int, int]]:
        if self.name == "n1":
            raise ClusterError("n1 is gone", "look for its agent")
        return [(SECOND_NS, SECOND_NS // 4)] if self.name == "n2" else []

    monkeypatch.setattr(MemoryNode, "stalls", stopped)
    result = memory_runs.run_one(memory_runs.config(time_limit_s=1.5), tmp_path)
    (stall,) = stalls(result.history)
    assert stall.node == "n2"
    assert "stall:n2" in {op.process for op in result.history.events}
    assert 0.75 * SECOND_NS <= stall.end_ns - stall.begin_ns < SECOND_NS
    assert result.summary.verdict == "valid"
    (remark,) = result.summary.reasons
    assert gives(remark, "n2", "stalled", "0.75 s")
