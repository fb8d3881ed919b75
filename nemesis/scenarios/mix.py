"""The table [mix] of a scenario: many short faults at random, which overlap wherever they can. Pure functions."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from random import Random
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.nemesis.families import FAMILIES
from kingslayer.nemesis.points import During
from kingslayer.nemesis.schedule.overlap import check_count, conflict_of_steps
from kingslayer.nemesis.schedule.plan import INTERVAL_S_MIN
from kingslayer.nemesis.targets import LEADER
from kingslayer.options.config import Step

Time = Annotated[float, msgspec.Meta(ge=0.01, le=1000)]

ABSENCES: Final = ("kill", "partition", "pause")
"""Each swarm has one of these, because nothing else brings about an election."""
USUAL_SHARE: Final = 0.7
RARE_SHARE: Final = 0.4
"""The chance that a swarm has one of ABSENCES, and any other family. With all at once, one loud bug ends each run."""
OPENING_SHARE: Final = 0.7


class MixedFault(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """One kind of fault that a mix may inject."""

    kind: str
    """Its family."""
    weight: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 1
    """How often it is drawn, compared with the others."""
    lasts: tuple[Time, Time] | None = None
    """Its shortest and longest duration, in failovers."""
    lasts_s: tuple[Time, Time] | None = None
    """The same in seconds, in place of `lasts`."""
    params: dict[str, Any] = {}
    """Its fixed parameters. The seed draws the others."""

    def __post_init__(self) -> None:
        if (self.lasts is None) == (self.lasts_s is None):
            raise ValueError("give either `lasts` or `lasts_s`")

    def duration_s(self, failover_s: float, random: Random) -> float:
        """Draw a random duration for this fault, in seconds."""
        if self.lasts_s:
            return random.uniform(*self.lasts_s)
        assert self.lasts is not None
        shortest, longest = self.lasts
        return random.uniform(shortest * failover_s, longest * failover_s)


class Mix(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The table `[mix]` adds a burst of short, random, overlapping faults to each episode, as in `dense`."""

    seconds: Time
    """The length of a burst. It lasts for at least two failovers."""
    interval_s: Annotated[float, msgspec.Meta(ge=INTERVAL_S_MIN, le=1000)]
    """The time from the start of one fault to the next."""
    overlap: Annotated[int, msgspec.Meta(ge=1, le=10)]
    """The most faults that are active at once."""
    faults: Annotated[list[MixedFault], msgspec.Meta(min_length=1)]
    """The faults to draw from.

    A fault is not drawn while it conflicts with an active one. Families that the episode has not had yet come first.
    """
    swarm: bool = False
    """Whether each run draws a random subset of these families and of your own faults, as the scenario `swarm` does.

    With all at once, one loud bug would end each run. A subset always has `kill`, `partition` or `pause`.
    """
    during: tuple[During, ...] = ()
    """Each run draws one of these as [`during`](faults.md#crash-point) of all its faults that allow it."""


def subset_of(mix: Mix, missing: Collection[str], random: Random) -> Mix:
    """Return a swarm's mix with the faults of one run: a random subset of its families and of the user's own.

    A run is planned again after its measurements, without the families that it did not draw. So the draw for one family
    must not depend on which others are missing.
    """
    own = [name for name, fault_family in FAMILIES.unasked().items() if fault_family.is_own]
    candidates = [*mix.faults, *(MixedFault(kind=name, weight=2, lasts=(0.2, 1.2)) for name in own)]
    candidates = [fault for fault in candidates if fault.kind not in missing] or candidates

    salt = random.random()
    ranks = {fault.kind: Random(f"{salt}-{fault.kind}").random() for fault in candidates}  # noqa: S311 - reproducible
    chosen = {kind for kind, rank in ranks.items() if rank < (USUAL_SHARE if kind in ABSENCES else RARE_SHARE)}
    if chosen.isdisjoint(ABSENCES):
        chosen.add(min(ranks, key=lambda kind: (kind not in ABSENCES, ranks[kind])))
    return replace(mix, faults=[fault for fault in candidates if fault.kind in chosen])


def during_activity(step: Step, activity: During, nodes: Sequence[str]) -> Step:
    """Return a fault that comes during an activity if its family allows that, and otherwise during no special one."""
    for during in (activity, "work"):
        params = step.params | {"during": during}
        with suppress(UsageError):
            FAMILIES[step.kind].check(params, nodes)
            return replace(step, params=params)
    return step


def on_the_only_node(step: Step, node: str) -> Step:
    """Return a fault on the leader as one on a single server. Then the plan sees which faults cannot overlap."""
    if step.params.get("target") != LEADER:
        return step
    params = {name: value for name, value in step.params.items() if name != "otherwise"}
    return replace(step, params=params | {"target": "one", "nodes": [node]})


def opening(mix: Mix, step_of: Callable[[MixedFault], Step], failover_s: float, random: Random) -> list[Step]:
    """Return the fault with which a swarm's burst begins, if any: one that would find no room among the others."""
    needing_all = []
    for fault in mix.faults:
        fault_family = FAMILIES[fault.kind]
        if "servers" in fault_family.resources and (fault_family.cluster_wide or fault.params.get("target") == "all"):
            needing_all.append(fault)
    if not needing_all or random.random() >= OPENING_SHARE:
        return []
    (fault,) = random.choices(needing_all, [fault.weight for fault in needing_all])
    return [replace(step_of(fault), start_s=0.0, stop_s=round(fault.duration_s(failover_s, random), 3))]


def mixed_steps(
    mix: Mix, step_of: Callable[[MixedFault], Step], fixed: Sequence[Step], failover_s: float, random: Random
) -> list[Step]:
    """Return a scenario's `fixed` faults, plus a random fault in each interval that has room for one.

    Fault families that have not been used yet are preferred, so that even a short mix tends to have them all.

    Args:
        step_of: chooses the parameters of a fault. The times of its step are replaced.
    """
    steps = [*fixed]
    active = [*fixed]
    used_kinds: set[str] = set()
    # On a slow cluster the mix lasts longer, so that it still spans the replacement of a leader.
    count = math.ceil(max(mix.seconds, 2 * failover_s) / mix.interval_s)
    check_count(count)
    for slot in range(count):
        start_s = round((slot + random.uniform(0, 0.5)) * mix.interval_s, 3)
        active = [step for step in active if step.stop_s + mix.interval_s / 2 > start_s]  # a heal takes time, too
        if sum(step.start_s <= start_s < step.stop_s for step in active) >= mix.overlap:
            continue
        # Sorting by exponential draws is a weighted shuffle: a heavier fault tends to come first.
        for fault in sorted(mix.faults, key=lambda fault: (fault.kind in used_kinds, random.expovariate(fault.weight))):
            stop_s = round(start_s + fault.duration_s(failover_s, random), 3)
            step = replace(step_of(fault), start_s=start_s, stop_s=stop_s)
            # With a start at 0, the step also conflicts with the faults that have just ended and are being healed.
            if not any(conflict_of_steps(replace(step, start_s=0), other) for other in active):
                steps.append(step)
                active.append(step)
                used_kinds.add(fault.kind)
                break
    return steps
