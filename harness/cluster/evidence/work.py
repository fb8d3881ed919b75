"""Records when each node does the leader's work, by the lines of its log that match `work_lines`."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.checkers.elections.work_log import WorkEvent
from kingslayer.clusters.systems.shared.matching_lines import MatchingLines
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import WORK
from kingslayer.nemesis.schedule.moments import LINE_CHARS_MAX
from kingslayer.text.work_lines import WorkLine, work_line

POLL_S: Final = 0.1


async def follow(cluster: Cluster, name: str, log: str, recorder: Recorder) -> None:
    """Record the new work that each look at a log finds, until this is cancelled."""
    patterns = cluster.info.work_lines
    node = cluster.nodes[name]
    since_ns = recorder.now_ns()
    matches = MatchingLines(node, log, patterns, await node.size(log), cluster.log_ends[name, log])
    while True:
        await asyncio.sleep(POLL_S)
        look_ns = recorder.now_ns()
        try:
            lines = await matches.read()
        except HarnessError:  # the next look gets these lines
            continue

        for event in events_of(lines, patterns, since_ns):
            recorder.record(f"{WORK}:{name}", "ok", WORK, name, None, msgspec.to_builtins(event))
        if matches.is_at_end:
            since_ns = look_ns


def events_of(lines: Iterable[str], patterns: Sequence[str], since_ns: int) -> Iterator[WorkEvent]:
    """Yield one event for each shard's lines that name a job, and one for its other lines."""
    alike: dict[tuple[str, bool], list[WorkLine]] = defaultdict(list)
    for text in lines:
        if line := work_line(text, patterns):
            alike[line.shard, line.job is None].append(line)

    for (shard, _), work in alike.items():
        jobs = tuple(line.job for line in work if line.job is not None)
        yield WorkEvent(since_ns=since_ns, line=work[0].text[:LINE_CHARS_MAX], lines=len(work), shard=shard, jobs=jobs)
