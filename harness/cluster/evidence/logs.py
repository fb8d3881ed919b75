"""Saves the tail of each node's logs, and scans the whole logs for panics and the like, in bounded memory.

The `at` of an alarm is its offset in the log.

To tell whether a line was logged during a fault, the size of the log is noted at each injection, heal and restart.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import Node
from kingslayer.checkers.every_run.crashes import cause_in
from kingslayer.checkers.every_run.log_patterns import KERNEL, Searched
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.child_crashes import ChildCrashes
from kingslayer.harness.cluster.judging.alarm import Alarm
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.cluster.judging.notes import LogNotes
from kingslayer.harness.run import store as files
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.dated_log import Arrivals, arrival_ns
from kingslayer.history.op import LOG, SEARCHED

CHUNK_BYTES: Final = 4 << 20
"""How much of a log is searched at a time. Larger chunks need more memory, and smaller ones more requests."""
OVERLAP_BYTES: Final = 64 << 10
"""The overlap between chunks, so that no message is cut in two."""
LINES_MAX: Final = 20
"""How often the same panic or similar message is recorded per log, between two nemesis operations."""
CAUSES_MAX: Final = 500
"""Beyond this many different messages from one place, the others are recorded as one alarm that no mark can know."""
EXCERPT_BYTES: Final = 16 << 10
"""How much is saved from an alarm that precedes the saved tail, to keep its stack trace."""


class _Tail(NamedTuple):
    """The saved end of a log: its path in the run's folder, its offsets in the whole log, and when lines arrived."""

    path: str
    start: int
    end: int
    arrivals: Arrivals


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
    alarm_finder = Alarms(cluster.system)
    for name, node in cluster.machines.items():
        is_judged = recorder is not None and name in cluster.nodes  # a service is not under test
        children = await _crashed_children(node, alarm_finder, recorder if is_judged else None)
        for log in cluster.system.logs:
            try:
                tail = await _save_tail(node, log, folder, recorder)
                if recorder is None or not is_judged:
                    continue
                borders = [offset for path, offset in sizes if path == f"{name}/{log}"]
                notes = LogNotes(alarm_finder, last_start=max(cluster.log_ends.get((name, log), ()), default=0))
                found = search(node, log, tail.end, alarm_finder, notes)
                kept_alarms = await capped(children.matched(found, log, tail.arrivals, tail.end), borders)
                await _save_excerpts(node, log, kept_alarms, tail, folder)
            except HarnessError as error:
                warn(f"cannot fetch {log} of {name}: {error}")
                if recorder is not None and is_judged:
                    recorder.record(f"{SEARCHED}:{name}", "info", SEARCHED, name, log, None, error=error.message)
            else:
                _record_alarms(cluster, name, log, kept_alarms, tail, recorder)
                searched = msgspec.to_builtins(Searched(tail.end, notes=notes.found()))
                recorder.record(f"{SEARCHED}:{name}", "ok", SEARCHED, name, log, searched)
        if recorder is not None:
            await _record_children(cluster, node, children, recorder)


async def _crashed_children(node: Node, alarms: Alarms, recorder: Recorder | None) -> ChildCrashes:
    """Ask a node's kernel for the crashes of the server's children. If it cannot be asked, record that."""
    # Only the servers on real nodes have children.
    if recorder is None or not isinstance(node, RemoteNode):
        return ChildCrashes((), 0, alarms)
    try:
        crashes, why_unwatched = await node.child_crashes()
    except HarnessError as error:
        crashes, why_unwatched = (), error.message
    if why_unwatched:
        recorder.record(f"{SEARCHED}:{node.name}", "info", SEARCHED, node.name, KERNEL, None, error=why_unwatched)
    return ChildCrashes(crashes, recorder.now_ns(), alarms)


async def _record_children(cluster: Cluster, node: Node, children: ChildCrashes, recorder: Recorder) -> None:
    """Record the crashes of children that no log reports."""
    for (time_ns, crash), alarm in await children.unlogged(node):
        # A crash during the boot counts, too.
        value = alarm.value(KERNEL) | {"time_ns": max(0, time_ns), "born_ns": max(0, time_ns - crash.lived_ns)}
        if cluster.outage:
            value["shortage"] = cluster.outage
        recorder.record(f"{LOG}:{node.name}", "ok", LOG, node.name, None, value)


async def _save_tail(node: Node, log: str, folder: RunFolder, recorder: Recorder | None) -> _Tail:
    """Save the end of a log, and the times of its lines, with which the report places them among the operations."""
    path = f"{files.NODES}/{node.name}/{Path(log).name}"
    size = await node.size(log)
    start = max(0, size - files.LOG_BYTES)
    folder.write(path, await node.read(log, offset=start))

    arrivals = await _arrivals(node, log, recorder)
    if arrivals:
        relative_to_tail = [(offset - start, time_ns) for offset, time_ns in arrivals]
        folder.write(f"{path}{files.TIMES}", msgspec.json.encode(relative_to_tail))
    return _Tail(path, start, size, arrivals)


async def _save_excerpts(node: Node, log: str, alarms: Sequence[Alarm], tail: _Tail, folder: RunFolder) -> None:
    """Save the text of the alarms that precede the tail, which the user could otherwise not read."""
    excerpts = [await node.read(log, offset=alarm.at, size=EXCERPT_BYTES) for alarm in alarms if alarm.at < tail.start]
    if excerpts:
        folder.write(f"{tail.path}.alarms", b"\n[...]\n".join(excerpts))


def _record_alarms(
    cluster: Cluster, name: str, log: str, alarms: Sequence[Alarm], tail: _Tail, recorder: Recorder
) -> None:
    """Record a log's alarms, with the times by which a checker relates them to faults."""
    for alarm in alarms:
        value = alarm.value(log) | born(cluster.log_ends.get((name, log), {}), alarm.at, recorder)
        if cluster.outage:  # a crashed shared service is a failure of the environment, like a full disk
            value["shortage"] = cluster.outage
        time_ns = arrival_ns(tail.arrivals, alarm.at)
        if time_ns is not None:
            value["time_ns"] = time_ns
        recorder.record(f"{LOG}:{name}", "ok", LOG, name, None, value)


async def _arrivals(node: Node, log: str, recorder: Recorder | None) -> Arrivals:
    """Return when the lines of a log arrived, in the time of the history."""
    # Only the agent on a real node notes these times.
    if recorder is None or not isinstance(node, RemoteNode):
        return ()
    ages = await node.arrivals(log)
    now_ns = recorder.now_ns()  # after the answer, so that no line seems to precede the fault that caused it
    return [(offset, now_ns - ago_ns) for offset, ago_ns in ages]


def born(restarts_s: Mapping[int, float], offset: int, recorder: Recorder) -> dict[str, int]:
    """Return {"born_ns": …}, the start of the process that wrote the log line at `offset`; {} for the first process.

    From this time, a checker tells which faults can have affected the process. `restarts_s` maps the log's size at each
    restart to the time of that restart.
    """
    earlier = [restart_s for size, restart_s in restarts_s.items() if size <= offset]
    if not earlier:
        return {}
    # The last of those restarts began the process that wrote the line. Convert its time to that of the history.
    return {"born_ns": recorder.now_ns() - int((asyncio.get_running_loop().time() - max(earlier)) * 1e9)}


async def search(node: Node, log: str, size: int, alarms: Alarms, notes: LogNotes) -> AsyncIterator[Alarm]:
    """Scan a log in chunks, and yield each panic or similar message. `notes` reads each chunk, too."""
    for chunk_start in range(0, size, CHUNK_BYTES):
        read_start = max(0, chunk_start - OVERLAP_BYTES)
        if size <= CHUNK_BYTES:
            data = await node.read(log)
        else:
            data = await node.read(log, offset=read_start, size=chunk_start - read_start + CHUNK_BYTES + OVERLAP_BYTES)

        notes.read(data, read_start, range(chunk_start, chunk_start + CHUNK_BYTES))

        # An alarm belongs to the chunk in which its line begins. But if a line is longer than the overlap, that chunk
        # may not have seen the match, so this one reports it.
        is_in_long_line = b"\n" not in data[: chunk_start - read_start]
        for alarm in alarms.find(data):
            begins_in_chunk = chunk_start <= read_start + alarm.at < chunk_start + CHUNK_BYTES
            is_first_line = not alarm.at
            if begins_in_chunk or (is_in_long_line and is_first_line):
                yield alarm._replace(at=read_start + alarm.at)


async def capped(alarms: AsyncIterator[Alarm], borders: Sequence[int]) -> list[Alarm]:
    """Return at most LINES_MAX alarms of each crash from each section between the offsets in `borders`."""
    groups: dict[tuple[int, Alarm], dict[str, list[Alarm]]] = defaultdict(dict)
    async for alarm in alarms:
        section = sum(border <= alarm.at for border in borders)
        # The kind includes all that may excuse an alarm, so that excused ones cannot displace another.
        kind = alarm._replace(line="", at=0, shortage=alarm.shortage.lower())
        by_cause = groups[section, kind]

        cause = cause_in(alarm.line)
        if cause not in by_cause and len(by_cause) >= CAUSES_MAX:
            # It keeps its line, so that it keeps its excuses. A mark for any of the other messages does not match it.
            by_cause.setdefault("", [alarm._replace(line=f"{alarm.line} (and further different messages)")])
            continue
        same = by_cause.setdefault(cause, [])
        same[LINES_MAX - 1 :] = [alarm]  # appends, or replaces the last alarm of a full group

    kept = (alarm for by_cause in groups.values() for same in by_cause.values() for alarm in same)
    return sorted(kept, key=lambda alarm: alarm.at)
