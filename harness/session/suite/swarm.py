"""Swarm testing: each run gets a random subset of the fault families, with random weights and settings.

Enabling all features at once stresses none of them. swarm.toml lists the values from which runs are drawn.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from random import Random
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.history.effects import Effect
from kingslayer.nemesis import family
from kingslayer.nemesis.schedule.language import FaultTable, fixed_steps
from kingslayer.nemesis.schedule.moments import BECAME_LEADER, ELECTION, LOST_LEADERSHIP, SETTLED
from kingslayer.nemesis.schedule.plan import Phase, plan
from kingslayer.nemesis.targets import MOMENT
from kingslayer.options.config import RunConfig, Schedule, Step, When
from kingslayer.options.settings_files import read_toml

T = TypeVar("T")

SETTINGS: Final = ("nodes", "concurrency", "rate", "op_timeout", "interval", "time_limit")
"""The options of a run that a hunt chooses at random."""
STRIKES: Final = ("kill", "pause", "power")
"""The fault families that can target the node on which a trigger event, such as an election, occurred."""
MOMENTS: Final = (BECAME_LEADER, BECAME_LEADER, ELECTION, LOST_LEADERSHIP)
DELAYS_MS: Final = (0, 20, 200)


class Recipe(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The candidate values for each setting of a run. Attributes without a description are run options.

    Attributes:
        bugs: the published bugs that it was written for.
        faults, workloads: the allowed families, with their weights, and the allowed workloads. Empty allows all.
        families: the number of fault families in a run.
        overlap: how many faults may be active at once.
        waits: each fault waits for a settled cluster, and is left out if that takes too long.
        strikes: whether extra faults hit a node at the moment when it gains or loses leadership.
        small: whether the system runs with the options in SystemInfo.small.
        during: the server activity during which failpoints trigger.
        varied: the workload and system options that get a random value. The default is half as likely as each other
            value.
        options, params: fixed options of the run, and parameters of its faults.
    """

    bugs: tuple[str, ...] = ()
    faults: dict[str, int] = {}
    workloads: tuple[str, ...] = ()
    nodes: tuple[int, ...]
    concurrency: tuple[int, ...]
    rate: tuple[float, ...]
    op_timeout: tuple[float, ...]
    interval: tuple[float, ...]
    time_limit: tuple[float, ...]
    families: tuple[int, ...]
    overlap: tuple[int, ...]
    waits: tuple[bool, ...]
    strikes: tuple[bool, ...]
    small: tuple[bool, ...]
    during: tuple[str, ...]
    varied: tuple[str, ...]
    options: dict[str, str] = {}
    params: dict[str, Any] = {}

    def but(self, changes: Mapping[str, Any]) -> Recipe:
        """Return a copy of this recipe with some attributes replaced."""
        return msgspec.convert({**msgspec.to_builtins(self), **changes}, Recipe)


class Swarm(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename={"regressions": "regression"}):
    """The content of swarm.toml, whose comments describe it."""

    promising: dict[str, str]
    head_start: int
    turns: dict[str, int]
    general: Recipe
    scenarios: dict[str, Any]
    night: dict[str, Any]
    expiring: dict[str, Any]
    regressions: list[dict[str, Any]]

    def has_recipe_for(self, system: str) -> bool:
        """Return whether a recipe was written for a published bug of this system, such as "NATS 8475"."""
        return any(bug.lower().startswith(f"{system} ") for recipe in self.regressions for bug in recipe["bugs"])


@cache
def swarm() -> Swarm:
    """Return the content of swarm.toml."""
    return read_toml(Path(__file__).with_suffix(".toml"), Swarm)


def in_rounds(items: Sequence[T], seed: str, number: int) -> T:
    """Return element `number` of an infinite sequence that repeats `items`, shuffled anew in each round."""
    round_number, position = divmod(number, len(items))
    return Random(f"{seed}-{round_number}").sample(items, len(items))[position]  # noqa: S311 - reproducible, not secret


def draw_faults(recipe: Recipe, main: str, bag: Sequence[str], config: RunConfig, random: Random) -> Schedule:
    """Draw a random fault schedule for a run.

    Args:
        main: the family that the run must have.
        bag: the other fault families to draw from.

    Raises:
        UsageError: the run is too small or too short for its faults.
    """
    others = random.choices(bag or [main], k=random.choice(recipe.families) - 1)
    weights = {name: random.randint(1, 3) for name in others} | {main: 3}
    overlap = random.choice(recipe.overlap)
    nodes = config.node_names()
    election_faults = _strikes(bag, config, random) if random.choice(recipe.strikes) and config.nodes > 1 else []
    whole_run = Phase(0.0, config.time_limit_s, config.interval_s, weights, overlap)
    planned = plan([whole_run], election_faults, nodes, random)

    params = {"during": random.choice(recipe.during), **recipe.params}
    steps = [_with_params(step, params, nodes) for step in planned.steps]
    only_restarts = all(Effect.RESTARTS in family(name).effects for name in weights)
    if random.choice(recipe.waits) and only_restarts and overlap == 1 and not election_faults:
        steps = _when_settled(steps, config.time_limit_s)
    return Schedule(tuple(steps))


def _strikes(allowed: Collection[str], config: RunConfig, random: Random) -> list[Step]:
    """Return one fault per interval that hits a node just as it starts an election, or gains or loses leadership.

    All have the same randomly chosen family and trigger event.
    """
    if not (families := [name for name in STRIKES if name in allowed]):
        return []
    interval_s = config.interval_s
    delay_ms = random.choice(DELAYS_MS)
    kind = random.choice(families)
    moment = random.choice(MOMENTS)
    table = FaultTable(kind=kind, when=moment, delay_ms=delay_ms, lasts=interval_s / 2, params={"target": MOMENT})
    starts_s = (number * interval_s for number in range(int(config.time_limit_s / interval_s) - 1))
    tables = [replace(table, start=start_s, until=start_s + interval_s) for start_s in starts_s]
    return fixed_steps("a hunt", tables, config.node_names(), config.time_limit_s, random)


def _with_params(step: Step, params: Mapping[str, Any], nodes: Sequence[str]) -> Step:
    """Return a planned fault with those of `params` added that its fault family accepts.

    If the result is invalid, the only change is to set `during` to "work", provided that `params` has `during`.
    """
    fault_family = family(step.kind)
    accepted = {name: value for name, value in params.items() if name in fault_family.params.__struct_fields__}
    with suppress(UsageError):
        fault_family.check(step.params | accepted, nodes)
        return replace(step, params=step.params | accepted)
    return replace(step, params=step.params | {"during": "work"}) if "during" in accepted else step


def _when_settled(steps: Sequence[Step], limit_s: float) -> list[Step]:
    """Make each fault wait until all nodes respond and one leads, so that a slow system can serve between faults."""
    slot_s = limit_s / (len(steps) + 1)
    # Each fault gets an equal slot. It begins a fifth of a slot after the cluster has settled, and lasts half a slot.
    when = When(moment=SETTLED, delay_ms=round(200 * slot_s), lasts_s=round(slot_s / 2, 3))
    return [
        replace(step, start_s=round((slot + 0.5) * slot_s, 3), stop_s=round((slot + 1.5) * slot_s, 3), when=when)
        for slot, step in enumerate(steps)
    ]
