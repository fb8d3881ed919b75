"""Builds a RunConfig from command-line flags, a campaign's TOML file or pytest options."""

from __future__ import annotations

import math
import secrets
from collections.abc import Container, Mapping
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.system_info import info_of
from kingslayer.clusters.backends.choice import backend_on
from kingslayer.harness.cluster.registry import (
    find_faults,
    find_system,
    find_workload,
    node_count,
    nodes_min,
    split_system,
)
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import FILES, Scenario, scenario_in, shipped
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.nemesis.schedule.run_plan import expand
from kingslayer.options.config import ADAPTABLE, OPTIONS, RunConfig
from kingslayer.options.option import read_values
from kingslayer.workloads.scripts.options import CYCLES, Mode

FAULTS_MIN: Final = 2
"""The default interval leaves room for at least this many faults, even in a short run."""
FAULT_S_MIN: Final = 2.5
"""The shortest default interval between faults. Shorter faults hardly disturb a cluster."""
EXACT: Final = {"nodes": 3, "rate": 100.0}
"""The default options of an `--exact` run. They are small, because nodes and clients share one emulated CPU."""


read_options: Final = partial(read_values, OPTIONS)
"""Parses and validates the options of a cluster run; see option.read_values."""


def configure(system: str, values: Mapping[str, Any]) -> RunConfig:
    """Return the configuration of a run, with the defaults that depend on other options.

    Args:
        system: as users type it, such as "etcd:3.5.1".
        values: the run's options by key, as `read_options` returns them.

    Raises:
        UsageError: there is no such workload, or the hosts are wrong.
    """
    name, version = split_system(system)
    config = RunConfig(system=name, version=version, **{OPTIONS[key].field: value for key, value in values.items()})
    config = replace(config, adapts=left_open(values))
    find_workload(name, config.workload)
    find_faults(name)
    if config.exact:
        config = replace(config, **{key: value for key, value in EXACT.items() if key not in values})
    if "seed" not in values:
        config = replace(config, seed=secrets.randbelow(10**6))
    if "nodes" not in values:
        config = replace(config, nodes=_default_nodes(config))

    scenario = scenario_in(config.nemesis)
    if scenario:
        # Add the system options that the scenario needs, such as frequent snapshots. Its first workload is its best.
        config = suited(config)
        if "nodes" not in values:
            config = resized(config, scenario)
        if "workload" not in values:
            config = replace(config, workload=scenario.facts.first_choices()[0])

    has_fixed_faults = config.schedule or scenario or any(name.endswith(SUFFIX) for name in config.nemesis)
    # `--upgrade-to` implies the fault `upgrade`, unless a file or a scenario dictates the faults.
    if config.upgrade_to and not has_fixed_faults:
        config = replace(config, nemesis=tuple(dict.fromkeys((*config.nemesis, "upgrade"))))
    if "interval" not in values:
        families_take_turns = (
            config.nemesis and not has_fixed_faults and config.time_limit_s >= FAULTS_MIN * FAULT_S_MIN
        )
        interval_s = in_turn_s(config) if families_take_turns else workloads.interval_s(config.workload)
        config = replace(config, interval_s=interval_s)
    return config


def _default_nodes(config: RunConfig) -> int:
    """Return the size of a cluster if the user names none. A compose file or a list of hosts dictates it."""
    if count := node_count(config.system):
        return count
    if config.hosts:
        return backend_on(config.hosts).host_count()
    return max(config.nodes, nodes_min(config.system))


def with_options(config: RunConfig, wanted: Mapping[str, str]) -> RunConfig:
    """Add those of the `wanted` options that the run's workload offers. The user's own values win."""
    offered = find_workload(config.system, config.workload)({}).options
    return replace(config, options={name: wanted[name] for name in wanted if name in offered} | config.options)


def as_stored(config: RunConfig) -> RunConfig:
    """Turn off the scripts and other options that a scenario has gained since a run of it was stored.

    A stored run that had them names them in its options, and keeps them. Any other run found its bug without them,
    perhaps by a kept hold, or by overwriting a key.
    """
    earlier: dict[str, str] = {}
    for facts in (shipped(name).facts for name in config.nemesis if name in FILES):
        earlier |= facts.earlier_options
        if facts.options.get(CYCLES) == Mode.FAULTS_UNDER_LOAD:
            earlier[CYCLES] = Mode.NO.value
    return with_options(config, earlier) if earlier and config.workload in workloads.WORKLOADS else config


def resized(config: RunConfig, scenario: Scenario) -> RunConfig:
    """Return the configuration with the node count that a scenario needs, if the cluster can be resized."""
    count = scenario.facts.nodes_near(config.nodes)
    if count == config.nodes:
        return config

    has_fixed_size = config.hosts or node_count(config.system)
    if has_fixed_size or count < nodes_min(config.system):
        return config
    return replace(config, nodes=count)


def left_open(given: Container[str]) -> tuple[str, ...]:
    """Return the load options that the user did not set, which the run may therefore adapt."""
    return tuple(key for key in ADAPTABLE if key not in given)


def in_turn_s(config: RunConfig) -> float:
    """Return the default fault interval, shortened if needed so that every fault family gets a turn."""
    faults_that_fit = int(config.time_limit_s / FAULT_S_MIN)
    faults = max(FAULTS_MIN, min(len(expand(config.nemesis)), faults_that_fit))
    # N faults divide the run into N + 1 intervals. `expand` has replaced groups such as "all" by their families.
    evenly_spaced_s = round(config.time_limit_s / (faults + 1), 3)

    # A family may prefer a short interval. The run uses the longest interval that its families prefer.
    preferred_s = [FAMILIES[name].interval_s if name in FAMILIES else math.inf for name in config.nemesis]
    return min(workloads.interval_s(config.workload), max(preferred_s, default=math.inf), evenly_spaced_s)


def suited(config: RunConfig) -> RunConfig:
    """Add the system's `small` options, such as a low snapshot threshold, and the spares that a scenario needs.

    Options that the user has set take precedence. A stored schedule comes with the options that its bug needs.
    """
    scenario = scenario_in(config.nemesis)
    if scenario is None or config.schedule:
        return config
    config = replace(config, spare=max(config.spare, scenario.facts.spare))
    return with_small(config) if scenario.facts.small else config


def with_small(config: RunConfig) -> RunConfig:
    """Add a value for each of the system's `small` options that the run lacks, drawn from its seed."""
    return replace(config, options=info_of(find_system(config.system)).drawn_small(config.seed) | config.options)
