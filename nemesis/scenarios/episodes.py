"""Turns a scenario into a schedule: resolves node roles, converts times to seconds, and repeats its faults.

An episode names nodes by rank. The nemesis resolves the ranks at run time, so a replay hits the same roles whichever
node leads.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.topology import Topology
from kingslayer.nemesis.families import family
from kingslayer.nemesis.scenarios import HINT, Scenario, ScenarioFault
from kingslayer.nemesis.scenarios.conditions import draw
from kingslayer.nemesis.scenarios.drawn import DrawnEpisode, Units
from kingslayer.nemesis.scenarios.mix import (
    MixedFault,
    during_activity,
    mixed_steps,
    on_the_only_node,
    opening,
    subset_of,
)
from kingslayer.nemesis.scenarios.over_store import ANY_ORCHESTRATOR, Timings, episodes_of, lacking, steps_of
from kingslayer.nemesis.scenarios.walk import Table, walk_episodes
from kingslayer.nemesis.schedule.language import checked_step, fixed_steps
from kingslayer.nemesis.schedule.overlap import check_count
from kingslayer.nemesis.schedule.plan import plan, repeated
from kingslayer.nemesis.targets import MOMENT
from kingslayer.options.config import Schedule, Step
from kingslayer.options.limits import RUN_S_MAX

LEAD_S: Final = 1.0
"""The fault-free warm-up time before a scenario's faults begin."""
USUAL_HOLD_S: Final = 3.0
"""By how much a long absence outlasts the failover if the workload has no holds."""
_TIMES: Final = ("at", "lasts", "start", "until", "write_after", "write_within")


def roles(nodes: Sequence[str]) -> dict[str, Sequence[str]]:
    """Map each role name that scenarios use, such as "old-leader", to its nodes. `nodes[0]` is the leader.

    "old-side" and "new-side" are minorities, each of which forms a majority with "pivot". A scenario written for three
    nodes therefore also works on five. In smaller clusters, one node has several roles.
    """
    minority_size = max(1, (len(nodes) - 1) // 2)
    return {
        "old-leader": nodes[:1],
        "old-side": nodes[:minority_size],
        "pivot": nodes[minority_size:-minority_size] or nodes[-1:],
        "middle": nodes[minority_size : minority_size + 1] or nodes[-1:],
        "new-side": nodes[-minority_size:],
        "follower": nodes[-1:],
    }


def plan_scenario(
    scenario: Scenario,
    name: str,
    nodes: Sequence[str],
    time_limit_s: float,
    failover_s: float,
    random: Random,
    *,
    hold_s: float = USUAL_HOLD_S,
    missing: Collection[str] = (),
    options: Mapping[str, Any] = {},
    topology: Topology = ANY_ORCHESTRATOR,
    timings: Timings = Timings(),  # noqa: B008 - immutable
) -> Schedule:
    """Return a schedule that repeats the scenario as often as fits into the time limit, but at least once.

    Args:
        hold_s: see Units.
        missing: the fault families that drawn conditions must do without.
        options: those of the run, which may ask for conditions.

    Raises:
        UsageError: there are too few nodes, or a fault is wrong. The message begins with `name`.
    """
    scenario = scenario.under(options)
    nodes_min = scenario.facts.nodes_min
    if len(nodes) < nodes_min:
        raise UsageError(f"the scenario {name} needs at least {nodes_min} nodes", "use more nodes")

    if scenario.facts.plays:
        episodes = episodes_of(scenario.facts.plays, topology, nodes, timings)
        possible = [episode for episode in episodes if not lacking(episode, missing)]
        return plan((), steps_of(name, possible, nodes, LEAD_S, random), nodes, random)

    # A scenario that gives its times in seconds is not scaled.
    failover_s = 1.0 if scenario.facts.in_seconds else failover_s
    mix = scenario.mix
    if mix and mix.swarm:
        mix = subset_of(mix, missing, random)
    activity = random.choice(mix.during) if mix and mix.during else None
    sweeps = [_swept(table, random) for table in scenario.faults]
    walk = walk_episodes(scenario.walk, nodes, random) if scenario.walk else None

    # A walk goes on without conditions when it has had them all.
    texts = iter(scenario.facts.conditions) if walk else itertools.cycle(scenario.facts.conditions)

    def drawn(text: str, walked: Sequence[Table]) -> list[Table]:
        """Return the faults of an episode with conditions."""
        conditions = draw(text, scenario.facts.always, random).fitted(len(nodes), missing)
        if (conditions.target == "walk") != bool(walked):
            raise UsageError(f"{name}: the target `{conditions.target}` does not fit this scenario", HINT)
        if not conditions.families():
            raise UsageError(f"{name}: the conditions {text!r} leave no fault that is possible here", HINT)
        # Other scenarios ask only in varied episodes, so that `conditions=N` keeps its operations.
        asks = "large" in scenario.facts.always.split("+") or bool(conditions.scale)
        return DrawnEpisode(conditions, nodes, Units(failover_s, hold_s), missing, random, asks=asks).tables(walked)

    def resolved(table: ScenarioFault, where: str) -> ScenarioFault:
        """Convert a fault's times and roles. An error names the scenario and the table."""
        try:
            return _in_seconds(table, nodes, failover_s)
        except UsageError as error:
            raise UsageError(f"{name}: {where}: {error.message}", error.hint) from None

    def step_of(fault: MixedFault) -> Step:
        """Choose the parameters of a fault of the mix. Its times are placeholders, which the mix replaces."""
        table = resolved(ScenarioFault(kind=fault.kind, at=0, lasts=1, params=fault.params), "[mix]")
        step = checked_step(f"{name}: [mix]", table, nodes, RUN_S_MAX, random)
        if activity:
            step = during_activity(step, activity, nodes)
        return on_the_only_node(step, nodes[0]) if mix and mix.swarm and len(nodes) == 1 else step

    def episode() -> list[Step]:
        """Draw the faults of the next episode, with times from its start."""
        tables = [resolved(next(sweep), f"[[fault]] {number}") for number, sweep in enumerate(sweeps, 1)]
        generated = next(walk) if walk else []
        if (text := next(texts, None)) is not None:
            generated = drawn(text, generated)
        tables += [resolved(ScenarioFault(**fields), "[walk]" if walk else "conditions") for fields in generated]
        steps = fixed_steps(name, tables, nodes, RUN_S_MAX, random)
        if mix and mix.swarm:
            steps += opening(mix, step_of, failover_s, random)
        return mixed_steps(mix, step_of, steps, failover_s, random) if mix else steps

    # There are no phases of random faults, so `plan` only sorts and numbers the steps.
    least = max(1, len(scenario.facts.conditions))
    return plan((), repeated(episode, LEAD_S, scenario.facts.rest * failover_s, time_limit_s, least), nodes, random)


def _swept(table: ScenarioFault, random: Random) -> Iterator[ScenarioFault]:
    """Yield variants of a fault forever, cycling through all combinations of the parameter values in its `sweep`.

    The order is random, so that short runs with different seeds try different values.
    """
    check_count(math.prod(map(len, table.sweep.values())))
    combinations = list(itertools.product(*table.sweep.values()))
    random.shuffle(combinations)
    for values in itertools.cycle(combinations):
        yield replace(table, params=table.params | dict(zip(table.sweep, values, strict=True)))


def _in_seconds(table: ScenarioFault, nodes: Sequence[str], failover_s: float) -> ScenarioFault:
    """Convert a scenario's fault to one of a plain schedule: failovers become seconds, and roles become nodes."""

    def seconds(failovers: float | None) -> Any:
        return None if failovers is None else round(failovers * failover_s, 3)

    # Without `until`, the wait would last to the end of the run, and the episode could not be repeated.
    if table.when and table.until is None:
        raise UsageError(
            "in a scenario, a fault with `when` also needs `until`, the time at which it stops waiting for the event",
            HINT,
        )
    params = _resolved_params(table, nodes, failover_s)
    times = {name: seconds(getattr(table, name)) for name in _TIMES}
    return replace(table, **times, delay_ms=table.delay_ms + 1000 * seconds(table.delay), params=params)


def _resolved_params(table: ScenarioFault, nodes: Sequence[str], failover_s: float) -> dict[str, Any]:
    """Return a fault's parameters as its family takes them. For example, `hold` in failovers becomes `hold_ms`."""
    fault_family = family(table.kind)
    params: dict[str, Any] = {}
    for key, value in table.params.items():
        if f"{key}_ms" in fault_family.params.__struct_fields__ and isinstance(value, int | float):
            # A very quick or slow cluster must not scale the duration out of the range that the family accepts.
            least, most = fault_family.spans_ms.get(f"{key}_ms", (-math.inf, math.inf))
            params[f"{key}_ms"] = min(max(least, round(value * failover_s * 1000)), most)
        elif key in ("nodes", "order") and isinstance(value, list):
            names = _nodes_of_roles(value, nodes)
            if key == "order":  # a partition needs all nodes
                names += [node for node in nodes if node not in names]
            params[key] = names
        else:
            params[key] = value

    # Families require a `target`. With explicit nodes it is only a label for reports.
    if "nodes" in params and "target" in fault_family.params.__struct_fields__:
        params.setdefault("target", "one" if len(params["nodes"]) == 1 else "minority")
    return params


def _nodes_of_roles(words: Sequence[object], nodes: Sequence[str]) -> list[str]:
    """Expand a list of roles and node names to distinct node names. Raise UsageError for any other word."""
    nodes_by_role = roles(nodes)
    names: list[str] = []
    for word in map(str, words):
        names += nodes_by_role.get(word, [word])
    if unknown := [name for name in names if name not in (*nodes, MOMENT)]:
        raise UsageError(f"unknown node role {unknown[0]!r}", f"choose from {', '.join(nodes_by_role)}")
    return list(dict.fromkeys(names))
