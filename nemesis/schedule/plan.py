"""Plans the faults of a run from its seed. Pure functions.

A phase begins with a quiet time, so that the clients get going: a third of an interval, at most LEAD_S_MAX. The rest is
divided into slots of equal length, as many as whole intervals fit into it, but at least one. Each slot has one fault.
The fault begins in the first EARLY_MAX of the slot and lasts for STAY_MIN to STAY_MAX of it. The rest of the slot, at
least 1 - EARLY_MAX - STAY_MAX of it, is quiet, so that the cluster can recover.

Families are drawn from a bag that holds each as often as its weight says. An empty bag is filled again. So every family
comes if there are enough slots, unless an explicitly scheduled fault is in its way.

If faults may overlap, each lasts into a random number of later slots. It ends earlier if more faults than allowed would
be active, or if a fault in such a slot needs the same exclusive resource.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.nemesis.families import family
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.schedule.overlap import check_count, family_of, share_a_resource
from kingslayer.options.config import Schedule, Step

LEAD_S_MAX: Final = 3.0
EARLY_MAX: Final = 0.1
STAY_MIN: Final = 0.4
STAY_MAX: Final = 0.7
INTERVAL_S_MIN: Final = 0.1


@dataclass(frozen=True, slots=True)
class Phase:
    """A part of a run with one mix of faults.

    Attributes:
        start_s: the start of the phase, relative to the start of the clients.
        stop_s: its end. Every fault is healed by then.
        interval_s: the mean time from one fault to the next.
        weights: the relative frequency of each fault family. If it is empty, the phase has no faults.
        overlap: how many faults may be active at once.
    """

    start_s: float
    stop_s: float
    interval_s: float
    weights: Mapping[str, int]
    overlap: int = 1


def plan(phases: Sequence[Phase], fixed: Sequence[Step], nodes: Sequence[str], random: Random) -> Schedule:
    """Plan a run's faults. The same arguments and the same state of `random` give the same plan.

    Args:
        phases: in the order of time.
        fixed: the explicitly scheduled faults. The random faults avoid those that have fixed times.
        nodes: the names of the cluster's nodes.

    Returns:
        All steps, numbered in the order of time.

    Raises:
        UsageError: a family is unknown or needs more nodes, a time is too short, or there are too many faults.
    """
    steps = [*fixed]
    check_count(len(fixed) + sum(_slots(phase) for phase in phases))
    reserved = _Reservations(fixed)
    for phase in phases:
        steps += _Planner(phase, reserved, nodes, random).steps()
    steps.sort(key=lambda step: step.start_s)
    return Schedule(tuple(msgspec.structs.replace(step, fault=number) for number, step in enumerate(steps)))


def repeated(
    episode: Callable[[], Sequence[Step]], start_s: float, rest_s: float, end_s: float, least: int = 1
) -> list[Step]:
    """Repeat a fault sequence (an episode) as often as fits before `end_s`. Return all faults.

    Args:
        episode: returns the faults of the next episode, with times from its start.
        start_s: the start time of the first episode.
        rest_s: the time from the last heal of an episode to the start of the next one.
        end_s: the latest end of an episode.
        least: the minimum number of episodes, even if they do not fit.

    Raises:
        UsageError: there are too many faults.
    """
    steps: list[Step] = []
    number = 1
    while True:
        faults = episode()
        length_s = max(step.stop_s for step in faults)
        if number > least and round(start_s + length_s - end_s, 6) > 0:  # an exact fit must survive rounding errors
            return steps
        for fault in faults:
            times = {"start_s": round(start_s + fault.start_s, 3), "stop_s": round(start_s + fault.stop_s, 3)}
            steps.append(msgspec.structs.replace(fault, episode=number, **times))
        check_count(len(steps))
        number += 1
        start_s = start_s + length_s + rest_s


def _slots(phase: Phase) -> float:
    """Estimate the number of faults in one phase of a schedule.

    This only serves to refuse a huge plan early. An interval that is too short gets its own error later.
    """
    return (phase.stop_s - phase.start_s) / max(phase.interval_s, INTERVAL_S_MIN) if phase.weights else 0.0


class _Reservations:
    """Records when the explicit faults with fixed times use each exclusive resource, so that random faults avoid them.

    A fault that waits for an event (`step.when`) reserves nothing. Its time is unknown, and its window may span the
    whole run. If it meets a conflicting fault at run time, the nemesis skips the later of the two.
    """

    def __init__(self, fixed: Sequence[Step]) -> None:
        # By resource: the faults' start times in order, and for each the latest end of any fault up to that one.
        self._starts: dict[str, list[float]] = defaultdict(list)
        self._latest_stops: dict[str, list[float]] = defaultdict(list)
        for step in sorted((step for step in fixed if not step.when), key=lambda step: step.start_s):
            for resource in family_of(step).resources:
                self._starts[resource].append(step.start_s)
                self._latest_stops[resource].append(max([step.stop_s, *self._latest_stops[resource][-1:]]))

    def conflicts(self, fault_family: Family, start_s: float, stop_s: float) -> bool:
        """Return whether a resource that this family needs is reserved in this period, on whichever node."""
        for resource in fault_family.resources:
            # Of the faults that begin before the period ends, one overlaps it if the latest end is after its start.
            begun = bisect_left(self._starts[resource], stop_s)
            if begun and self._latest_stops[resource][begun - 1] > start_s:
                return True
        return False


@dataclass(frozen=True, slots=True)
class _SlottedFault:
    """A planned fault that begins in time slot `slot`, and ends at the fraction `end` of time slot `last`."""

    slot: int
    last: int
    start_s: float
    end: float
    family: Family


@dataclass(frozen=True, slots=True)
class _Planner:
    """Generates the random faults of one phase of a schedule."""

    phase: Phase
    reserved: _Reservations
    nodes: Sequence[str]
    random: Random

    def steps(self) -> list[Step]:
        """Divide the phase into slots, and return a fault with random parameters for each slot that can have one."""
        phase = self.phase
        bag = [family(name) for name, weight in phase.weights.items() for _ in range(weight)]
        length_s = phase.stop_s - phase.start_s
        if not bag:
            return []

        for fault_family in bag:
            fault_family.check_count(len(self.nodes))
        if phase.interval_s < INTERVAL_S_MIN or length_s < INTERVAL_S_MIN:
            shorter = min(phase.interval_s, length_s)
            message = (
                f"a fault interval or phase of {shorter:g} s is too short for a fault; "
                f"the minimum is {INTERVAL_S_MIN:g} s"
            )
            raise UsageError(message, "give a longer interval or time limit")

        lead_s = min(phase.interval_s / 3, LEAD_S_MAX, length_s / 3)
        count = max(1, int((length_s - lead_s) / phase.interval_s))
        slot_s = (length_s - lead_s) / count
        first_s = phase.start_s + lead_s
        faults = self._prolonged(self._fill_slots(bag, count, first_s, slot_s), first_s, slot_s)
        return [
            Step(
                fault=0,  # `plan` numbers the steps once all are sorted
                kind=fault.family.name,
                start_s=round(fault.start_s, 3),
                stop_s=round(first_s + slot_s * (fault.last + fault.end), 3),
                params=fault.family.plan(self.random, self.nodes),
            )
            for fault in faults
        ]

    def _fill_slots(self, bag: Sequence[Family], count: int, first_s: float, slot_s: float) -> list[_SlottedFault]:
        """Assign a fault family from `bag` to each time slot, in shuffled rounds.

        A family whose resources are reserved stays in the round for a later slot. If that is true of all that remain,
        the slot stays empty.
        """
        random = self.random
        faults = []
        remaining: list[Family] = []
        for slot in range(count):
            start_fraction = random.uniform(0, EARLY_MAX)
            end_fraction = start_fraction + random.uniform(STAY_MIN, STAY_MAX)
            if not remaining:
                remaining = random.sample(bag, len(bag))
            start_s = first_s + slot_s * (slot + start_fraction)
            stop_s = first_s + slot_s * (slot + end_fraction)
            fitting = next(
                (
                    fault_family
                    for fault_family in remaining
                    if not self.reserved.conflicts(fault_family, start_s, stop_s)
                ),
                None,
            )
            if fitting is not None:
                remaining.remove(fitting)
                faults.append(_SlottedFault(slot, slot, start_s, end_fraction, fitting))
        return faults

    def _prolonged(self, faults: list[_SlottedFault], first_s: float, slot_s: float) -> list[_SlottedFault]:
        """Randomly prolong faults into later time slots, as far as the overlap limit and resource conflicts allow."""
        still_active: list[_SlottedFault] = []  # the earlier faults that last beyond the present one's slot
        by_slot = {fault.slot: fault for fault in faults}
        for index, fault in enumerate(faults):
            if index > 0:
                still_active.append(faults[index - 1])
            still_active = [other for other in still_active if other.last > fault.slot]

            extra_slots = self.random.randint(0, self.phase.overlap - 1) if self.phase.overlap > 1 else 0
            for slot in range(fault.slot + 1, fault.slot + 1 + extra_slots):
                active = [other for other in still_active if other.last >= slot]
                starting = [by_slot[slot]] if slot in by_slot else []
                has_room = slot <= faults[-1].slot and len(active) + len(starting) < self.phase.overlap
                if not has_room or any(share_a_resource(fault.family, other.family) for other in starting):
                    break
                stop_s = first_s + slot_s * (slot + fault.end)
                if self.reserved.conflicts(fault.family, fault.start_s, stop_s):
                    break
                faults[index] = replace(faults[index], last=slot)
        return faults
