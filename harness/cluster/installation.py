"""Checks what a system declares, and installs its files on this host."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.api.protocols import HasUpgrades, System
from kingslayer.api.system_info import info_of, misspellings, require_facts_in_info
from kingslayer.harness.annotators.withdrawals import check_entries
from kingslayer.harness.run.observer import Observer
from kingslayer.harness.run.signals.hooks import LIMITS_S, call, is_users
from kingslayer.harness.run.signals.interrupt import run as run_loop
from kingslayer.harness.run.signals.interrupt import stopped_by_signals, unless
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.options.config import RunConfig
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.primitives.loading import load_primitives
from kingslayer.primitives.registry import OWN, promise_table

SYSTEM_MEMBERS: Final = ("name", "version", "backends", "facets", "logs", "install", "boot", "start", "ready")


def conforming(system: Any, name: str) -> System:
    """Return `system` after checking that it has all required attributes and methods, so no run fails halfway."""
    missing = sorted(member for member in SYSTEM_MEMBERS if not hasattr(system, member))
    if missing:
        message = f"the system {name} lacks these required attributes or methods: {', '.join(missing)}"
        raise ContractError(message, "add them to its class; kingslayer.api.protocols.System describes each")
    checked: System = system
    return checked


def check_info(config: RunConfig, system: System) -> None:
    """Check the system's declarations: its minimum size, its primitives' facets, `without`, and names of faults."""
    info = info_of(system)
    if config.nodes < info.nodes_min:
        what = f"{system.name} needs at least {info.nodes_min} nodes, but the run has {config.nodes}"
        raise UsageError(what, f"ask for {info.nodes_min} nodes or more")

    for name in load_primitives(system):
        primitive = OWN[name]
        if isinstance(primitive, ClassPrimitive):
            if missing := [facet for facet in primitive.facets if facet not in system.facets]:
                what = f"{config.system} lacks the facet {missing[0]!r}, which its workload {name} needs"
                raise UsageError(what, "add that facet, or correct `facets` of the workload")
        elif name not in system.facets:
            hint = "add it to `facets`; the client of an extension also has the methods of what it extends"
            raise UsageError(f"{config.system} has the primitive {name!r}, but no facet of that name", hint)

    check_entries(info.withdrawn(), [row.name for row in promise_table()], config.system)
    if not info.is_described:
        return

    unknown = [name for name in (*info.survives, *info.not_in_all) if name not in FAMILIES]
    if unknown:
        raise UsageError(
            f"{config.system}: {unknown[0]!r} is not a known kind of fault", f"choose from {', '.join(FAMILIES)}"
        )


def check_settings(system: System, observer: Observer) -> None:
    """Refuse the settings of a user's class that would be ignored, and warn about attributes that look like some."""
    info = info_of(system)
    if info.is_described:  # it warns of its own keys
        return
    require_facts_in_info(system)

    facets = {*system.facets, *(name.partition("=")[0] for name in system.facets)}
    for name in sorted(info.features.keys() - facets):
        observer.warn(f"{type(system).__name__}: features[{name!r}] is ignored, because `facets` has no such entry")
    for name, meant in misspellings(system).items():
        what = f"{type(system).__name__}.{name} is ignored"
        observer.warn(f"{what}; if you mean {meant}, write `info = SystemInfo({meant}=…)` in the class")


def install_versions(system: System, config: RunConfig) -> Sequence[Path]:
    """Install the system, and its next version if a fault upgrades it. Return the files that the nodes need."""
    paths = run_loop(_install(system))
    if paths is None:
        message = f"{type(system).__name__}.install returned None"
        raise ContractError(message, "return the paths of the files that the nodes need, or [] if there are none")
    if isinstance(system, HasUpgrades) and system.next_version and _needs_next_version(config):
        return [*paths, *run_loop(system.install_next())]
    return paths


def _needs_next_version(config: RunConfig) -> bool:
    """Return whether a fault needs a second version. Only the plan shows the faults of a file or a group."""
    names = (*config.nemesis, *families_of(plan_run(config)))
    return any(FAMILIES[name].needs_next_version for name in names if name in FAMILIES)


async def _install(system: System) -> Sequence[Path]:
    """Call the system's `install`. A signal interrupts it even if the user's code blocks the event loop."""
    if not is_users(system):
        return await system.install()  # Ctrl-C interrupts it
    stop = Stop()
    with stopped_by_signals(stop, lambda text: None, LIMITS_S["install"]):
        return await unless(stop, call(system, "install"))
