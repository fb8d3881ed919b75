"""Decides whether the partitions of nodes without peers also cut the links to their store. Pure functions.

Each kind finds bugs that the other misses. A leader that keeps its store stays the leader, while the others cannot
forward to it. A leader that loses its store is replaced. So drawn partitions alternate, and a user's must choose.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.history.timeline import PARTITION
from kingslayer.nemesis.groups import GROUP
from kingslayer.options.config import Schedule, Step

ZONES: Final = "zones"
HOW_TO_CHOOSE: Final = (
    "partitions alternate: with all links to the store, and with the store on the best connected side. "
    "To choose one, put `zones = false` or `zones = true` into the partition's `params` in a schedule file"
)


def open_partitions(schedule: Schedule) -> list[Step]:
    """Return the partitions of the nodes that do not say what happens to the links to the store."""
    return [step for step in schedule.steps if _is_open(step.kind, step.params)]


def _is_open(kind: str, params: Mapping[str, Any]) -> bool:
    return kind == PARTITION and params.keys().isdisjoint((ZONES, GROUP, "beside", "links"))


def require_chosen(file: str, tables: Sequence[Mapping[str, Any]]) -> None:
    """Raise UsageError if one of a file's [[fault]] tables is a partition that leaves the links to the store open."""
    for number, table in enumerate(tables, 1):
        if not _is_open(table.get("kind", ""), table.get("params", {})):
            continue
        raise UsageError(
            f"{file}: [[fault]] number {number} is a partition, and does not say whether it also cuts off the store",
            "write it twice to test both: with `zones = false` in its `params`, all nodes keep their links to the "
            "store. With `zones = true`, the smaller side loses them, which leads to a takeover",
        )


def played_in_turn(schedule: Schedule, length_s: float) -> Schedule:
    """Return a drawn schedule whose partitions alternate. If there is only one, it comes again after `length_s`."""
    partitions = open_partitions(schedule)
    earlier_in_episode = Counter[int]()
    zones = {}
    for step in partitions:
        # The same partition of the next episode gets the other kind.
        turn = max(step.episode - 1, 0) + earlier_in_episode[step.episode]
        zones[step.fault] = turn % 2 == 0
        earlier_in_episode[step.episode] += 1

    steps = _with_zones(schedule, zones)
    if len(partitions) == 1 and not partitions[0].episode:
        (only,) = partitions
        again = replace(
            only,
            fault=max(step.fault for step in steps) + 1,
            start_s=round(length_s, 3),
            stop_s=round(length_s + only.stop_s - only.start_s, 3),
            params=only.params | {ZONES: False},
        )
        steps.append(again)
    return replace(schedule, steps=tuple(steps))


def _with_zones(schedule: Schedule, zones: dict[int, bool]) -> list[Step]:
    return [
        replace(step, params=step.params | {ZONES: zones[step.fault]}) if step.fault in zones else step
        for step in schedule.steps
    ]
