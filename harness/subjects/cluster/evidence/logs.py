"""Saves the tail of each node's logs, and scans the whole logs for panics and the like, in bounded memory."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import Node
from kingslayer.checkers.every_run.log_patterns import Searched
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.run import store as files
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.judging.alarms import Alarm, Alarms
from kingslayer.history.dated_log import Arrivals, arrival_ns
from kingslayer.history.op import LOG, SEARCHED

CHUNK_BYTES: Final = 4 << 20
OVERLAP_BYTES: Final = 64 << 10
"""The overlap between chunks, so that no message is cut in two."""
LINES_MAX: Final = 20
"""The maximum number of panics or similar messages recorded per kind and log, between two nemesis operations."""
EXCERPT_BYTES: Final = 16 << 10


async def fetch_logs(
    cluster: Cluster,
    folder: RunFolder,
    recorder: Recorder | None,
    warn: Callable[[str], None],
    sizes: Sequence[tuple[str, int]] = (),
) -> None:
    """Save every node's logs, and record their alarms (panics, failed assertions and the like) in the history.

    Args:
        recorder: None if there is no history.
        warn: is told about a log that cannot be read.
        sizes: ("node/log", size) pairs from each start and end of a fault. Alarms are capped per section between these
            offsets, so that the expected alarms during a fault cannot displace a real one.

    Raises:
        ContractError: a pattern is not a regular expression.
    """
    alarms = Alarms(cluster.system)
    for name, node in cluster.machines.items():
        for log in cluster.system.logs:
            stored = f"{files.NODES}/{name}/{Path(log).name}"
            try:
                size = await node.size(log)
                start = max(0, size - files.LOG_BYTES)
                folder.write(stored, await node.read(log, offset=start))
                arrivals = await _arrivals(node, log, recorder)
                if arrivals:
                    in_stored = [(offset - start, time_ns) for offset, time_ns in arrivals]
                    folder.write(f"{stored}{files.TIMES}", msgspec.json.encode(in_stored))
                if recorder is None or name in cluster.services:  # a service is not under test
                    continue
                borders = [offset for path, offset in sizes if path == f"{name}/{log}"]
                found = await _first_of_each(search(node, log, size, alarms), borders)
                if early := [await node.read(log, offset=a.at, size=EXCERPT_BYTES) for a in found if a.at < start]:
                    folder.write(f"{stored}.alarms", b"\n[...]\n".join(early))
            except HarnessError as error:
                warn(f"cannot fetch {log} of {name}: {error}")
                if recorder is not None and name in cluster.nodes:
                    recorder.record(f"{SEARCHED}:{name}", "info", SEARCHED, name, log, None, error=error.message)
                continue
            for alarm in (alarm._replace(shortage=cluster.outage or alarm.shortage) for alarm in found):
                value = alarm.value(log) | born(cluster.log_ends.get((name, log), {}), alarm.at, recorder)
                if (time_ns := arrival_ns(arrivals, alarm.at)) is not None:
                    value["time_ns"] = time_ns
                recorder.record(f"{LOG}:{name}", "ok", LOG, name, None, value)
            recorder.record(f"{SEARCHED}:{name}", "ok", SEARCHED, name, log, msgspec.to_builtins(Searched(size)))


async def _arrivals(node: Node, log: str, recorder: Recorder | None) -> Arrivals:
    """Return when the lines of a log arrived, in the time of the history."""
    if recorder is None or not isinstance(node, RemoteNode):
        return ()
    found = await node.arrivals(log)
    now_ns = recorder.now_ns()  # after the answer, so that no line seems to precede the fault that caused it
    return [(offset, now_ns - ago_ns) for offset, ago_ns in found]


def born(restarts_s: Mapping[int, float], offset: int, recorder: Recorder) -> dict[str, int]:
    """Return {"born_ns": …} for a line that a restarted server wrote, from the restart times by size of the log."""
    if not (earlier := [at_s for size, at_s in restarts_s.items() if size <= offset]):
        return {}
    return {"born_ns": recorder.now_ns() - int((asyncio.get_running_loop().time() - max(earlier)) * 1e9)}


async def search(node: Node, log: str, size: int, alarms: Alarms) -> AsyncIterator[Alarm]:
    """Scan a log in chunks, and yield each panic or similar message."""
    for begin in range(0, size, CHUNK_BYTES):
        start = max(0, begin - OVERLAP_BYTES)
        if size <= CHUNK_BYTES:
            data = await node.read(log)
        else:
            data = await node.read(log, offset=start, size=begin - start + CHUNK_BYTES + OVERLAP_BYTES)
        is_in_long_line = b"\n" not in data[: begin - start]
        for alarm in alarms.find(data):
            if begin <= start + alarm.at < begin + CHUNK_BYTES or (is_in_long_line and not alarm.at):
                yield alarm._replace(at=start + alarm.at)


async def _first_of_each(alarms: AsyncIterator[Alarm], borders: Sequence[int]) -> list[Alarm]:
    kept: dict[tuple[object, ...], list[Alarm]] = defaultdict(list)
    async for alarm in alarms:
        kind = alarm._replace(line="", at=0, place="", shortage=alarm.shortage.lower())
        same = kept[sum(border <= alarm.at for border in borders), kind]
        same[LINES_MAX - 1 :] = [alarm]  # the first ones, and the last
    return sorted((alarm for same in kept.values() for alarm in same), key=lambda alarm: alarm.at)
