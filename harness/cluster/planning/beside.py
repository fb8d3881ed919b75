"""The settings of the workloads that run beside a run's own, on its cluster. rider.py executes them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import UsageError
from kingslayer.harness.cluster.configure import with_options
from kingslayer.history.op import SCRIPT
from kingslayer.nemesis.scenarios import FILES, shipped
from kingslayer.options.config import RunConfig

WORKLOADS: Final = ("register", "lock", "election", "lease", "task-claim")
"""The workloads that can share a cluster. They touch only keys of their own, which separate_keys.py keeps apart."""


def check_beside(config: RunConfig) -> None:
    """Check that a run's workload can share its cluster with those of `beside`.

    Raises:
        UsageError: it cannot.
    """
    if not config.beside:
        return
    group = (config.workload, *config.beside)
    what = f"--beside {','.join(config.beside)}"
    for name in group:
        if name not in WORKLOADS:
            raise UsageError(
                f"{what}: the workload {name} cannot share a cluster", f"choose from {', '.join(WORKLOADS)}"
            )
        if group.count(name) > 1:
            raise UsageError(f"{what}: the run has the workload {name} twice", "name each workload once")
    if config.client_processes or SCRIPT in config.options:
        raise UsageError(f"{what}: a run with a script or with client processes runs alone", "leave out --beside")


def options_offered(names: Sequence[str]) -> dict[str, Sequence[str]]:
    """Return the options of some workloads, each with its choices."""
    offers = (workloads.make(name, {}).options for name in names if name in WORKLOADS)
    return {option: choices for offer in offers for option, choices in offer.items()}


def with_scenario_options(config: RunConfig) -> RunConfig:
    """Add the options that a run's built-in scenario sets for the workloads beside it, such as their scripts."""
    options = config.options
    for facts in (shipped(name).facts for name in config.nemesis if name in FILES):
        for name in config.beside:
            options = with_options(replace(config, workload=name, options=options), facts.options).options
    return replace(config, options=options)


def with_workloads(config: RunConfig, workload: str, beside: Sequence[str] = ()) -> RunConfig:
    """Return a run with only some of its workloads, and without the options that only the others have."""
    dropped = options_offered((config.workload, *config.beside)).keys() - options_offered((workload, *beside)).keys()
    options = {name: value for name, value in config.options.items() if name not in dropped}
    return replace(config, workload=workload, beside=tuple(beside), options=options)


def configs_beside(config: RunConfig) -> list[RunConfig]:
    """Return the settings of each workload beside a run's own."""
    return [with_workloads(with_scenario_options(config), name) for name in config.beside]
