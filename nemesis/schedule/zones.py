"""Decides whether the partitions of nodes without peers also cut the links to their store. Pure functions.

Each kind finds bugs that the other misses. A leader that keeps its store stays the leader, while the others cannot
forward to it. A leader that loses its store is replaced. So a partition that leaves `zones` open is played both ways.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kingslayer.history.timeline import PARTITION
from kingslayer.nemesis.groups import GROUP
from kingslayer.options.config import Schedule, Step

ZONES: Final = "zones"
HOW_TO_CHOOSE: Final = (
    "partitions are played both ways: with all links to the store, and with the store on the best connected side. "
    "To choose one, put `zones = false` or `zones = true` into the partition's `params` in a schedule file"
)


def open_partitions(schedule: Schedule) -> list[Step]:
    """Return the partitions of the nodes that do not say what happens to the links to the store."""
    partitions = (step for step in schedule.steps if step.kind == PARTITION)
    return [step for step in partitions if step.params.keys().isdisjoint((ZONES, GROUP, "beside", "links"))]


def played_twice(schedule: Schedule, length_s: float) -> Schedule:
    """Return a schedule with all links to the store, and after `length_s` the same with lost zones.

    The first pass deposes no leader by a partition, so the second one meets the same roles.
    """
    first = _with_zones(schedule, dict.fromkeys(_numbers(schedule), False))
    second = _with_zones(schedule, dict.fromkeys(_numbers(schedule), True))
    return replace(schedule, steps=(*first, *_after(first, second, length_s)))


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
        again = replace(only, start_s=0.0, stop_s=only.stop_s - only.start_s, params=only.params | {ZONES: False})
        steps += _after(steps, [again], length_s)
    return replace(schedule, steps=tuple(steps))


def _numbers(schedule: Schedule) -> list[int]:
    return [step.fault for step in open_partitions(schedule)]


def _with_zones(schedule: Schedule, zones: dict[int, bool]) -> list[Step]:
    return [
        replace(step, params=step.params | {ZONES: zones[step.fault]}) if step.fault in zones else step
        for step in schedule.steps
    ]


def _after(earlier: Sequence[Step], steps: Sequence[Step], delay_s: float) -> list[Step]:
    """Return delayed steps, whose numbers and episodes follow those of the earlier ones."""
    first_number = max(step.fault for step in earlier) + 1
    last_episode = max(step.episode for step in earlier)
    return [
        replace(
            step,
            fault=number,
            episode=step.episode + last_episode if step.episode else 0,
            start_s=round(step.start_s + delay_s, 3),
            stop_s=round(step.stop_s + delay_s, 3),
        )
        for number, step in enumerate(steps, first_number)
    ]
