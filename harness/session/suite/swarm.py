"""Swarm testing: each run gets a drawn size, load and settings. Its scenario draws a subset of the faults.

Enabling all features at once stresses none of them. Each tuple here is a bag: a value that stands twice comes twice as
often.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.harness.cluster.configure import EXACT
from kingslayer.harness.cluster.driving.scenario import unmixed
from kingslayer.harness.cluster.registry import node_count, system_of
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.session.suite.catalog import scenario_named
from kingslayer.harness.session.suite.entry import SWARM, SuiteTest
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER
from kingslayer.options.config import RunConfig
from kingslayer.options.varied import VARIED
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import facets_with

SCENARIOS: Final = {
    SWARM: 6,
    "crash-loop": 12,
    "crashes-in-functions": 2,
    "crash-in-catch-up": 2,
    "long-absence": 1,
    "restarts-in-turn": 1,
}
"""The scenarios of swarm runs, each with its weight. All but the first were written for published bugs.

The weights count runs. One of `swarm` is much longer than one of `crash-loop`, and mostly has more nodes.
"""
WITHOUT_SCENARIO: Final = 4
"""The weight of all tests without a scenario together. Only a hunt has them."""
WORKLOADS: Final = {"watch": 8, "queue": 4, "lock": 3, "register": 3, "keyspace": 2}
"""The weights of workloads, if not 1. The first ones learn each revision, so they notice any write that is lost."""

NONE: Final = "none"
SIZES: Final = (1, 3, 3, 4, 5)
CLIENTS: Final = (6, 6, 9, 20, 20, 60)
RATES: Final = (100.0, 100.0, 100.0, 300.0, 300.0, 1000.0)
TIMEOUTS_S: Final = (0.3, 1.0, 1.0, 3.0, 8.0)
QUEUEING_CLIENTS: Final = (6, 20, 20, 60)
QUEUEING_TIMEOUTS_S: Final = (1.0, 8.0, 8.0, 8.0)
"""For workloads in which something expires, so that clients wait for longer than their own leases live."""
RATE_PER_CLIENT: Final = 15.0
"""The operations per second for one client, if a scenario sets its rate. It is low because faults block clients."""
RUN_S: Final = 10.0
"""A run of `swarm` lasts a multiple of this. A longer one wastes less on its boot, and is harder to shrink."""
PROMISING: Final = {"fsync": "on"}
"""Without these options, a built-in system that offers them would promise less."""


def drawn_values(system: System, config: RunConfig, test: SuiteTest, length: int, draws_size: bool) -> dict[str, Any]:
    """Return the options of a swarm run by their keys, as far as the session's configuration leaves them open."""
    random = Random(f"swarm-{test.name}-{config.seed}")  # noqa: S311 - reproducible, not secret
    facts = scenario_named(test.scenario).facts if test.scenario else None
    workload = workloads.find(test.workload)({})
    expires = not facets_with(Trait.EXPIRING).isdisjoint(workload.facets)

    load: dict[str, Any] = {
        "concurrency": random.choice(QUEUEING_CLIENTS if expires else CLIENTS),
        "rate": random.choice(RATES),
        "op_timeout": random.choice(QUEUEING_TIMEOUTS_S if expires else TIMEOUTS_S),
        "time_limit": _time_limit_s(test, length),
    }
    if facts:  # a scenario knows best which load reaches its situation
        of_scenario = {"op_timeout": facts.op_timeout, "time_limit": facts.suite_s}
        load = {key: value for key, value in load.items() if not of_scenario.get(key)}
        if facts.suite_rate:
            load["rate"] = facts.suite_rate
        if facts.suite_rate and not expires:
            load["concurrency"] = max(min(CLIENTS), round(facts.suite_rate / RATE_PER_CLIENT))
    if config.exact:
        load["rate"] = min(load["rate"], EXACT["rate"])

    values = {key: value for key, value in load.items() if key in config.adapts}
    if draws_size and not (config.hosts or node_count(config.system)):
        values["nodes"] = random.choice(_sizes(system, config.nodes, test))

    offered = {**workload.options, **_built_in_options(system)}
    # The first value, which is the default, is half as likely as each other value.
    options = {name: random.choice((*offered[name], *offered[name][1:])) for name in VARIED if name in offered}
    options |= info_of(system).drawn_small(config.seed) | promising_options(system, config)
    fixed = (facts.options if facts else {}) | config.options
    values["options"] = _compatible(system, test.workload, options, fixed)

    # The varieties are shuffled, and the last one of each facet wins.
    varieties = [name.split("=") for name in system.facets if "=" in name]
    facets = {name: variety for name, variety in random.sample(varieties, len(varieties)) if name in workload.facets}
    values["facets"] = {name: variety for name, variety in facets.items() if name not in config.facets}
    return {key: value for key, value in values.items() if value}


def _time_limit_s(test: SuiteTest, length: int) -> float:
    if test.scenario == SWARM:
        return length * RUN_S
    return RUN_S if test.faults == NONE else 2 * RUN_S


def _compatible(system: System, workload: str, drawn: Mapping[str, str], fixed: Mapping[str, str]) -> dict[str, str]:
    """Return the drawn options that go with the fixed ones, and that need no facet which the system lacks."""
    make_workload = workloads.find(workload)
    usable = {*make_workload({}).facets, *(facet.partition("=")[0] for facet in system.facets)}
    kept: dict[str, str] = {}
    for name in (name for name in drawn if name not in fixed):
        with suppress(UsageError):
            if usable.issuperset(make_workload({**fixed, **kept, name: drawn[name]}).facets):
                kept[name] = drawn[name]
    return kept


def _sizes(system: System, most: int, test: SuiteTest) -> list[int]:
    """Return the sizes of a cluster that suit a system and a test, up to the size of the session."""
    info = info_of(system)
    facts = scenario_named(test.scenario).facts if test.scenario else None
    least = max(info.nodes_min, NODES_FOR_FAILOVER if info.needs_peers else 1, _nodes_for_faults(system, test))
    if facts and facts.swarm_nodes:
        return [size for size in facts.swarm_nodes if least <= size <= most] or [most]

    sizes = [*(size for size in SIZES if least <= size < most), most]
    return [facts.nodes_near(size) if facts else size for size in sizes]


def _nodes_for_faults(system: System, test: SuiteTest) -> int:
    """Return the smallest cluster that can have the faults of a test."""
    if not test.scenario:
        return max((FAMILIES[name].nodes_min for name in test.faults.split(",") if name in FAMILIES), default=1)

    scenario = scenario_named(test.scenario).without(unmixed(system, {}))
    # A mix leaves out the faults that need more nodes, but one must remain.
    of_mix = min(FAMILIES[fault.kind].nodes_min for fault in scenario.mix.faults) if scenario.mix else 1
    return max(scenario.facts.nodes_min, of_mix)


def promising_options(system: System, config: RunConfig) -> dict[str, str]:
    """Return those of PROMISING that this version of a built-in system has, and that are not its defaults."""
    offered = _built_in_options(system)
    options = {}
    for name, value in PROMISING.items():
        if name in offered and offered[name][0] != value:
            with suppress(UsageError):
                system_of(replace(config, options=config.options | {name: value}))
                options[name] = value
    return options


def _built_in_options(system: System) -> Mapping[str, Sequence[str]]:
    """Return the options of a built-in system. Nobody knows what those of a user's system do to its promises."""
    return {} if is_users(system) else info_of(system).options
