"""Reads the store's own record around the release of a paused leader's queries; see `record` in [lease]."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from typing import Any, Final, cast

from kingslayer.api.leader_lease import HasRecord
from kingslayer.api.protocols import Cluster
from kingslayer.history.store_record import LATE_WRITES, NO_RECORD
from kingslayer.nemesis.schedule.moments import LINE_CHARS_MAX
from kingslayer.text.secrets import masked

POLL_S: Final = 0.3
PROGRESS_S_MAX: Final = 8.0
"""How long to wait for a successor's next write. A leader must work at least every five seconds."""
LINES_MAX: Final = 5


async def released_with_record(
    cluster: Cluster, paused: Collection[str], release: Callable[[], Awaitable[None]]
) -> dict[str, Any]:
    """Release the held queries of nodes that stay paused, and return what these have added to the store's record."""
    read_record = cast("HasRecord", cluster.system).read_record
    try:
        try:
            before = Counter(await read_record())
        finally:
            await release()

        if _writers(cluster, before).isdisjoint(paused):
            return {NO_RECORD: f"no line of `record` names {' or '.join(paused)} alone, by its name or its address"}

        # Only a later write shows that the store, and its record, have got as far as the released queries.
        # The first look may show a write from before the release, so that one does not count.
        clock = asyncio.get_running_loop().time
        end_s = clock() + PROGRESS_S_MAX
        first_look = None
        while clock() < end_s:
            await asyncio.sleep(POLL_S)
            record = Counter(await read_record())
            if late := _lines_of(cluster, paused, record - before):
                return _evidence_of(late, vanished=_lines_of(cluster, paused, before - record))
            if first_look is None:
                first_look = record
            elif _writers(cluster, record - first_look):
                return {LATE_WRITES: []}
    except OSError as error:
        return {NO_RECORD: f"`record` failed: {str(error) or 'no answer'}"}
    return {NO_RECORD: f"`record` showed no new write of a successor within {PROGRESS_S_MAX:g} s"}


def _evidence_of(late: Sequence[str], vanished: Sequence[str]) -> dict[str, Any]:
    """Return what the new lines of the paused nodes prove, given those of their lines that are gone."""
    shown = [masked(line)[:LINE_CHARS_MAX] for line in late[:LINES_MAX]]
    if len(late) > len(vanished):
        return {LATE_WRITES: shown}
    # A successor may rightly update a row of the old leader, such as the state of its job.
    return {NO_RECORD: f"a line of `record` has changed to {shown[0]!r}; print all writes, and only what never changes"}


def _lines_of(cluster: Cluster, nodes: Collection[str], lines: Counter[str]) -> list[str]:
    return [line for line in lines.elements() if _writers(cluster, [line]).intersection(nodes)]


def _writers(cluster: Cluster, lines: Iterable[str]) -> set[str]:
    """Return the nodes that have written these lines. A line that names several nodes does not tell."""
    patterns = {
        name: re.compile(rf"(?<![A-Za-z0-9])({re.escape(name)}|{re.escape(node.ip)})(?![A-Za-z0-9])")
        for name, node in cluster.nodes.items()
    }
    writers = set()
    for line in lines:
        named = [name for name, pattern in patterns.items() if pattern.search(line)]
        if len(named) == 1:
            writers.add(named[0])
    return writers
