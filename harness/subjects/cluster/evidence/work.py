"""Records when each node does the leader's work, by the lines of its log that match `work_lines`."""

from __future__ import annotations

import asyncio
import re
from typing import Final

from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.history.op import WORK
from kingslayer.nemesis.schedule.log_tail import LogTail
from kingslayer.nemesis.schedule.moments import LINE_CHARS_MAX

POLL_S: Final = 0.1


async def follow(cluster: Cluster, name: str, log: str, recorder: Recorder) -> None:
    """Record one event for each look at a log that finds new work, until this is cancelled."""
    patterns = [*map(re.compile, cluster.info.work_lines)]
    node = cluster.nodes[name]
    since_ns = recorder.now_ns()
    tail = LogTail(node, log, await node.size(log), cluster.log_ends[name, log])
    while True:
        await asyncio.sleep(POLL_S)
        look_ns = recorder.now_ns()
        lines = (await tail.read()).splitlines()
        if work := [line for line in lines if any(pattern.search(line) for pattern in patterns)]:
            value = {"since_ns": since_ns, "line": work[0][:LINE_CHARS_MAX]}
            recorder.record(f"{WORK}:{name}", "ok", WORK, name, None, value)
        since_ns = look_ns
