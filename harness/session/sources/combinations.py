"""Makes and checks a run for each combination of system, workload and faults."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.registry import find_system, split_system, system_of, version_for_batch
from kingslayer.harness.session.outcome import combination
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import RunConfig


def combinations(
    systems: Sequence[str],
    chosen: Sequence[str],
    nemeses: Sequence[tuple[str, ...]],
    values: Mapping[str, Any],
) -> list[RunConfig]:
    """Return one run configuration for each combination of system, workload and faults.

    Args:
        systems: as on the command line, such as "etcd:3.5.1".
        chosen: names of workloads. If empty, every workload that the system supports.
        nemeses: the families of faults of each combination.
        values: all other options, by key.

    Raises:
        UsageError: a name is unknown.
    """
    configs = []
    bug = values.get("options", {}).get("bug")
    for text in systems:
        name, version = split_system(text)
        names = chosen or testbeds.workloads_for_bug(find_system(name)(version, {}), bug)
        for workload, nemesis in itertools.product(names, nemeses):
            configs.append(configure(text, {"seed": 0, **values, "workload": workload, "nemesis": nemesis}))
    return configs


def check(config: RunConfig) -> None:
    """Validate one of a campaign's run configurations before any run starts.

    Raises:
        UsageError: this combination of system, workload and faults is not supported.
        ClusterError: no backend works.
    """
    try:
        kind_of(config).check(config)
    except UsageError as error:
        what = f"no run was started, because {' '.join(combination(config))} is not possible: {error.message}"
        raise UsageError(what, error.hint) from error


def with_obtainable_versions(configs: Sequence[RunConfig]) -> list[RunConfig]:
    """Pin a fallback version for each system whose default version cannot be downloaded."""
    fallbacks = {}
    unpinned = {config.system: config for config in configs if not config.version}
    for name, config in unpinned.items():
        with suppress(UsageError):  # the first run reports it, with its command
            if (version := version_for_batch(config)) != getattr(system_of(config), "version", ""):
                fallbacks[name] = version
    return [replace(config, version=config.version or fallbacks.get(config.system, "")) for config in configs]
