"""Draws the swarm runs of a plan, for nights and hunts alike. Each has random settings, and a random subset of faults.

A night keeps the size of its cluster, and plays the scenario `swarm`. A hunt leaves more open, and also takes turns
with each other scenario, each family of faults, and the recipes of swarm.toml.

It draws the number of nodes and clients, the rate, the timeout, and options for the workload and the server. Faults may
follow one another, overlap, wait until the cluster is stable, or come right after a change of leader. If the system
declares a slow failover, half of the runs for families have faults that outlast one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.capabilities import actions_of
from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import HasStatus, System
from kingslayer.api.system_info import info_of
from kingslayer.harness.bugs.published import why_unpromised
from kingslayer.harness.cluster.configure import EXACT, configure, left_open
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.suite.swarm import Recipe, draw_faults, in_rounds, swarm
from kingslayer.migrations.format_version import stamped
from kingslayer.nemesis import family, scenarios
from kingslayer.nemesis.schedule.plan import STAY_MIN
from kingslayer.nemesis.schedule.run_plan import families_of
from kingslayer.options.config import RunConfig
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import facets_with

NONE: Final = "none"
DRAWS_MAX: Final = 100
NODES_WITH_PEERS: Final = 3
INTERVALS_MIN: Final = 5
"""The minimum number of fault intervals that must fit into a user's time limit."""
NIGHT_RUN_S: Final = 10.0
"""A night's swarm run lasts a multiple of this. A longer one wastes less on its boot, and is harder to shrink."""


class ChosenRun(NamedTuple):
    """A chosen run configuration, with the name of its scenario or main fault family."""

    config: RunConfig
    main: str


class _Turn(NamedTuple):
    """A template for one run: its scenario or main fault family, and the candidate values of its other settings."""

    main: str
    recipe: Recipe


def built_in_options(system: System) -> Mapping[str, Sequence[str]]:
    """Return the options of a built-in system. Nobody knows what those of a user's system do to its promises."""
    return {} if is_users(system) else info_of(system).options


def drawn_values(
    recipe: Recipe, system: System, workload: str, keys: Collection[str], seed: int, random: Random
) -> dict[str, Any]:
    """Return the settings with these keys, and the `options` and `facets` of one swarm run."""
    workload_instance = workloads.find(workload)({})
    if not facets_with(Trait.EXPIRING).isdisjoint(workload_instance.facets):
        recipe = recipe.but(swarm().expiring)
    values = {key: random.choice(getattr(recipe, key)) for key in keys}

    offered = {**workload_instance.options, **built_in_options(system)}
    # The first value, which is the default, is half as likely as each other value.
    options = {name: random.choice((*offered[name], *offered[name][1:])) for name in recipe.varied if name in offered}
    options |= info_of(system).drawn_small(seed) if random.choice(recipe.small) else {}
    options |= {name: value for name, value in recipe.options.items() if name in offered}

    # The varieties are shuffled, and the last one of each facet wins.
    varieties = [name.split("=") for name in system.facets if "=" in name]
    shuffled = random.sample(varieties, len(varieties))
    facets = {name: variety for name, variety in shuffled if name in workload_instance.facets}
    return values | {"options": options, "facets": facets}


def values_in_night(system: System, config: RunConfig, workload: str, length: int) -> dict[str, Any]:
    """Return what a night's swarm run draws, as far as the session's configuration leaves that open."""
    random = Random(f"swarm-{workload}-{config.seed}")  # noqa: S311 - reproducible, not secret
    recipe = swarm().general.but(swarm().night)
    keys = [key for key in ("concurrency",) if key in config.adapts]
    values = drawn_values(recipe, system, workload, keys, config.seed, random)

    values["options"] = {name: value for name, value in values["options"].items() if name not in config.options}
    values["facets"] = {name: value for name, value in values["facets"].items() if name not in config.facets}
    if "time_limit" in config.adapts:
        values["time_limit"] = length * NIGHT_RUN_S
    return {key: value for key, value in values.items() if value}


@dataclass(frozen=True, kw_only=True)
class SwarmRuns:
    """The swarm runs of a plan that leaves its faults open, too.

    Attributes:
        name: the system as on the command line.
        base: a run without faults, with the settings that all runs share.
        given: the user's settings, by key.
        open_settings: the keys of the settings that are drawn.
        workloads, families, scenarios: the candidates.
        named_faults: the user has asked for these, so they come even if the system promises nothing under them.
        refusal: returns why a run is impossible, if it is.
    """

    system: System
    name: str
    base: RunConfig
    given: dict[str, Any]
    open_settings: Sequence[str]
    workloads: Sequence[str]
    families: Sequence[str]
    scenarios: Mapping[str, scenarios.Scenario]
    named_faults: Sequence[str]
    refusal: Callable[[RunConfig], UsageError | None]

    def nth(self, number: int, first_seed: int, seed: int, folder: Path) -> ChosenRun:
        """Draw a possible run. Workloads, scenarios and fault families come in shuffled rounds.

        Raises:
            UsageError: the given options allow hardly any run.
        """
        random = Random(f"hunt-{seed}")  # noqa: S311 - reproducible, not secret
        main, recipe = in_rounds(self._turns(), f"faults-{first_seed}", number)
        workload = in_rounds(_weighted(self.workloads), f"workloads-{first_seed}", number)
        if workload not in recipe.workloads and (best := [name for name in recipe.workloads if name in self.workloads]):
            workload = random.choice([best[0], *best])  # the recipe's first workload is twice as likely

        last_refusal: UsageError | None = None
        for draw in range(DRAWS_MAX):
            try:
                config = self._settings(recipe, main, workload, seed, random)
                if self._is_promised(config, main):
                    config = self._with_faults(config, recipe, main, random, folder)
                    if (refusal := self.refusal(config)) is None:
                        return ChosenRun(config, main)
                    raise refusal
            except UsageError as error:
                last_refusal = error
            if draw >= DRAWS_MAX // 2:  # other settings did not help, so draw the fault and the workload again
                main, recipe = random.choice(self._turns())
                workload = random.choice(self.workloads)
        raise last_refusal or UsageError(f"{self.name} promises nothing under these faults", "name them with --nemesis")

    def _turns(self) -> list[_Turn]:
        """Return the run templates that the runs cycle through, each repeated according to its weight.

        There is one for each scenario, each fault family, and each applicable entry in swarm.toml that targets a known
        bug.
        """
        data = swarm()
        general = self._for_system(swarm().general)
        turns = [
            _Turn(
                name,
                general.but(
                    {**data.scenarios, "workloads": scenario.facts.first_choices(), "small": [scenario.facts.small]}
                ),
            )
            for name, scenario in self.scenarios.items()
            for _ in range(data.turns.get(name, 1))
        ]
        turns += (_Turn(name, general) for name in _weighted(self.families))
        for recipe in (self._for_system(data.general.but(regression)) for regression in data.regressions):
            turns += (_Turn(name, recipe) for name in self.families for _ in range(recipe.faults.get(name, 0)))
        return turns

    def _for_system(self, recipe: Recipe) -> Recipe:
        """Adapt the candidate settings in `recipe` to the system under test.

        Remove the fault triggers that the system does not support. Add longer fault intervals if its failover is slow.
        """
        activities = ("work", "start", *actions_of(self.system))
        recipe = replace(recipe, during=tuple(activity for activity in recipe.during if activity in activities))
        if not isinstance(self.system, HasStatus):
            recipe = replace(recipe, waits=(False,), strikes=(False,))
        # A fault lasts at least STAY_MIN of its interval. Half of the draws get an interval in which that covers a
        # failover. A recipe for a published bug keeps its intervals.
        if not recipe.bugs and (long_interval_s := info_of(self.system).failover_s / STAY_MIN) > max(recipe.interval):
            recipe = replace(recipe, interval=recipe.interval + (long_interval_s,) * len(recipe.interval))
        return recipe

    def _is_promised(self, config: RunConfig, main: str) -> bool:
        """Return whether the system claims to tolerate the scenario or family `main`, or the user asked for it."""
        names = self.scenarios[main].families() if main in self.scenarios else [main]
        asked = (NONE, *self.named_faults)
        return main in asked or all(name in asked or not why_unpromised(config, name) for name in names)

    def _settings(self, recipe: Recipe, main: str, workload: str, seed: int, random: Random) -> RunConfig:
        """Draw the configuration of a run from a recipe, without a fault schedule. The user's values prevail."""
        info = info_of(self.system)
        drawn = drawn_values(recipe, self.system, workload, self.open_settings, seed, random)
        values = drawn | self.given | {key: drawn[key] | self.given.get(key, {}) for key in ("options", "facets")}

        if self.base.exact:
            values |= {key: min(values[key], maximum) for key, maximum in EXACT.items() if key in self.open_settings}
        if "nodes" in self.open_settings:
            values["nodes"] = max(values["nodes"], info.nodes_min, NODES_WITH_PEERS if info.needs_peers else 1)
        if "time_limit" in self.open_settings:
            values["time_limit"] = max(values["time_limit"], 1.25 * values["interval"])
        elif "interval" in self.open_settings:
            values["interval"] = min(values["interval"], round(values["time_limit"] / INTERVALS_MIN, 3))
        if main in self.scenarios:
            set_by_scenario = ["op_timeout"] if self.scenarios[main].facts.op_timeout else []
            values = {key: value for key, value in values.items() if key not in set_by_scenario or key in self.given}
            values["nemesis"] = (main,)

        config = configure(self.name, values | {"workload": workload, "seed": seed})
        return replace(config, version=self.base.version, adapts=left_open([*self.given, "time_limit"]))

    def _with_faults(self, config: RunConfig, recipe: Recipe, main: str, random: Random, folder: Path) -> RunConfig:
        """Add faults to a run. For a fault family, draw a schedule and write it into `folder`."""
        if main == NONE or main in self.scenarios:
            return replace(config, nemesis=() if main == NONE else (main,))
        candidates = [name for name in self.families if name in recipe.faults] or _weighted(self.families)
        candidates = [name for name in candidates if name != NONE and family(name).nodes_min <= config.nodes]
        promised = [name for name in candidates if self._is_promised(config, name)]
        schedule = draw_faults(recipe, main, promised, config, random)
        file = RunFolder(folder).write(f"faults/{config.seed}.json", stamped(schedule))
        return replace(config, nemesis=tuple(families_of(schedule)), schedule=str(file))


def _weighted(names: Sequence[str]) -> list[str]:
    """Repeat each name according to its weight in swarm.toml."""
    return [name for name in names for _ in range(swarm().turns.get(name, 1))]
