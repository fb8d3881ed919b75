"""Draws the conditions of a run, and spells them out in its options. So the run stores them, and a replay has them."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.history.op import SCRIPT
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER, ScenarioSpec, scenario_in
from kingslayer.nemesis.scenarios.conditions import (
    EPISODES_MAX,
    FAMILY_OF,
    HINT,
    Conditions,
    choices_in,
    draw,
    few_at_a_time,
    pairwise,
)
from kingslayer.options.conditions import CONDITIONS, FEW, SEPARATOR, has_conditions, is_of_series, spelled_episodes
from kingslayer.options.config import RunConfig
from kingslayer.workloads.scripts.options import ACROSS_FAULTS, CYCLES
from kingslayer.workloads.scripts.sides import EXTRA_CLIENTS

PAIRWISE_EPISODES: Final = 3
"""How many episodes of the pairwise series one run takes."""
NUMBER_DIGITS_MAX: Final = 20
NUMBERS_PER_SERIES: Final = 1000
"""This many consecutive numbers share a series of small episodes. That is more than a night has runs of one test."""


def with_drawn_conditions(
    config: RunConfig,
    missing: Collection[str],
    *,
    has_leader: bool,
    is_store: bool = False,
    has_queue: bool = False,
    withdrawn: Collection[str] = (),
) -> RunConfig:
    """Return the configuration with the conditions of each episode, as far as the cluster can have them.

    Args:
        missing: the fault families that the run cannot have.
        has_leader: False for plain replicas. Like a cluster that cannot fail over, they keep a scenario's preset.
        is_store: the system is a general store, which builds all its holds on the same keys and leases.
        has_queue: the system hands out tasks.
        withdrawn: the fault families under which the system withdraws a promise.

    Raises:
        UsageError: the option is wrong, or spells out episodes for faults that have none.
    """
    if _plays_takeovers(config) and not config.schedule:
        config = _with_roamers(config)
    if not has_conditions(config.options) or config.schedule or SCRIPT in config.options:
        return config
    scenario = scenario_in(config.nemesis)
    is_spelled = bool(spelled_episodes(config.options))
    if scenario is None or not scenario.facts.conditions:
        for text in spelled_episodes(config.options):
            choices_in(text)
        if is_spelled and config.nemesis:  # `shrink` keeps the option, and also tries a run without faults
            hint = "give yes or no, or choose a scenario that draws conditions, as in --nemesis leader-under-fire"
            raise UsageError(f"{CONDITIONS}={config.options[CONDITIONS]} does not apply to these faults", hint)
        return config
    can_fail_over = has_leader and config.nodes >= NODES_FOR_FAILOVER
    needs_failover = "files" not in choices_in(scenario.facts.always)
    if scenario.has_preset and needs_failover and not (can_fail_over or is_spelled):
        return config

    facts = scenario.facts
    if is_store and facts.few_conditions:
        facts = replace(facts, conditions=facts.few_conditions)
    elif has_queue:
        facts = replace(facts, conditions=(*facts.conditions, *facts.queue_conditions))
    wanted = _episodes(config, facts, missing)
    fitted = [episode.fitted(config.nodes, missing) for episode in wanted]
    for episode, rest in zip(wanted, fitted, strict=True):
        if is_spelled and episode.families() and not rest.families():
            message = f"the conditions {episode} need the fault {' or '.join(episode.families())}"
            raise UsageError(message, "this run cannot have it; give it to --nemesis to see why")
    if not is_spelled:  # episodes may have lost what told them apart
        # A failed write is all that its episode has. On a single node, only the restart would be left of it.
        fitted = [rest for episode, rest in zip(wanted, fitted, strict=True) if rest.disk or episode.disk != "failed"]
        fitted = [episode for episode in dict.fromkeys(fitted) if episode.families()]
        fitted = _with_excuses_last(fitted, config.nodes, withdrawn)
    if not fitted:
        return config
    return _with_roamers(replace(config, options=config.options | {CONDITIONS: SEPARATOR.join(map(str, fitted))}))


def _with_excuses_last(episodes: Sequence[Conditions], nodes: int, withdrawn: Collection[str]) -> list[Conditions]:
    """Put the episodes last whose faults excuse anomalies. They would also excuse what earlier ones have left stuck.

    A walk has no calm time in which a key could be seen to be stuck, so it does without such conditions.
    """
    kept = [
        episode.fitted(nodes, {*withdrawn} - {FAMILY_OF["walk"]}) if episode.target == "walk" else episode
        for episode in episodes
    ]
    return sorted(kept, key=lambda episode: any(family in withdrawn for family in episode.families()))


def _with_roamers(config: RunConfig) -> RunConfig:
    """Add the clients that ask both sides, unless the user has chosen the number of clients."""
    if asks_both_sides(config) and "concurrency" in config.adapts:
        adapts = tuple(name for name in config.adapts if name != "concurrency")
        config = replace(config, concurrency=config.concurrency + EXTRA_CLIENTS, adapts=adapts)
    return config


def asks_both_sides(config: RunConfig) -> bool:
    """Return whether a run's scripts ask both the old leader and its successor while a fault lasts."""
    hits_leader = any(text.startswith("leader") for text in spelled_episodes(config.options))
    has_two_sides = (hits_leader and config.nodes >= NODES_FOR_FAILOVER) or _plays_takeovers(config)
    return has_two_sides and config.options.get(CYCLES) in ACROSS_FAULTS


def _plays_takeovers(config: RunConfig) -> bool:
    scenario = scenario_in(config.nemesis)
    return bool(scenario and scenario.facts.both_sides)


def _episodes(config: RunConfig, facts: ScenarioSpec, missing: Collection[str]) -> list[Conditions]:
    """Return the episodes that the option asks for."""
    value = str(config.options[CONDITIONS])
    if is_of_series(value):
        number = int(value.removeprefix(FEW)[-NUMBER_DIGITS_MAX:])
        if value.startswith(FEW):
            series = few_at_a_time(facts.always, config.nodes, frozenset(missing), number // NUMBERS_PER_SERIES)
        else:
            series = pairwise(facts.always, config.nodes, frozenset(missing))
        first = number * PAIRWISE_EPISODES
        episodes = [series[(first + offset) % len(series)] for offset in range(PAIRWISE_EPISODES) if series]
        return sorted(episodes, key=lambda episode: not episode.members)  # a join is quicker before the state is large

    texts = spelled_episodes(config.options) or facts.conditions
    if len(texts) > EPISODES_MAX:
        raise UsageError(f"the run has {len(texts):,} episodes with conditions, but the limit is {EPISODES_MAX}", HINT)
    random = Random(f"conditions-{config.seed}")  # noqa: S311 - reproducible, not secret
    return [draw(text, facts.always, random) for text in texts]
