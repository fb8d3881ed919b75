"""Finds the workloads that fit a system, and checks a run's workload and options against it."""

from __future__ import annotations

from kingslayer import workloads
from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.harness.cluster.clients.adapters import ADAPTERS, facet_factory
from kingslayer.harness.cluster.installation import conforming
from kingslayer.harness.cluster.planning.beside import options_offered
from kingslayer.harness.cluster.registry import (
    find_system,
    find_workload,
    system_of,
)
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.config import RunConfig
from kingslayer.primitives.loading import load_primitives
from kingslayer.primitives.registry import OWN


def make_workload(config: RunConfig, *, has_cas: bool = True) -> workloads.Workload:
    """Create a run's workload, and validate the options of the workload and the system."""
    factory = find_workload(config.system, config.workload)
    workload = factory(config.options if has_cas else {**config.options, "cas": "no"})
    check_options(config, workload)
    return workload


def check_options(config: RunConfig, workload: workloads.Workload | None = None) -> None:
    """Check that the system, or the workload if there is one, knows each option and its value.

    Raises:
        UsageError: an option or a value is unknown.
    """
    choices_by_option = {**info_of(find_system(config.system)).options, **(workload.options if workload else {})}
    choices_by_option = options_offered(config.beside) | choices_by_option
    for name, value in config.options.items():
        if name not in choices_by_option:
            what = f"{config.system} has no option {name!r}"
            if workload is not None:
                what = f"neither {config.system} nor the workload {config.workload} has an option {name!r}"
            raise UsageError(
                what,
                f"choose one of {', '.join(choices_by_option)}"
                if choices_by_option
                else "remove the option: none can be set here",
            )
        if choices_by_option[name] and value not in choices_by_option[name]:
            raise UsageError(f"{name}={value} is not valid", f"choose one of {', '.join(choices_by_option[name])}")


def check_facets(config: RunConfig, workload: workloads.Workload, system: System) -> None:
    """Check that the system offers each facet (group of operations) that the workload or `--facet` asks for.

    Raises:
        UsageError: a facet is missing.
    """
    fitting = ", ".join(fitting_workloads(system)) or "none"
    for name in (*workload.facets, *config.facets):
        if facet_factory(system.facets, config.facet(name)) is None:
            known = ", ".join(system.facets) or "none"
            what = (
                f"{system.name} has no facet (group of operations) {config.facet(name)!r}, which the workload "
                f"{config.workload} needs"
            )
            raise UsageError(what, f"choose another --workload ({fitting}); the facets of {system.name} are {known}")

    # ADAPTERS are the varieties that kingslayer.team builds from a system's registers, such as "lock=team".
    uses_team_library = any(config.facet(name) in ADAPTERS for name in workload.facets)
    needs_cas = uses_team_library or config.workload in workloads.BUILT_ON_CAS
    shortcoming = _cas_shortcoming(system)
    if shortcoming and needs_cas:
        what = f"the workload {config.workload} is built on compare-and-set, and {system.name} {shortcoming}"
        raise UsageError(what, f"choose another --workload ({fitting})")
    asks_for_cas = config.options.get("cas") == "yes" and "cas" in workload.options
    if asks_for_cas and not info_of(system).has_cas:
        raise UsageError(f"cas=yes is not possible: {system.name} {shortcoming}", "leave out the option")


def _cas_shortcoming(system: System) -> str:
    """Return how the system's compare-and-set falls short, as a phrase for an error message; "" if fully supported."""
    info = info_of(system)
    if not info.has_cas:
        return "has no cas operation"
    if not info.cas_creates:
        return "has no cas that creates a key"
    return ""


def fitting_workloads(system: System) -> list[str]:
    """Return a system's default workloads. Those ON_REQUEST, such as `log`, count only if no other fits."""
    unfit = workloads.BUILT_ON_CAS if _cas_shortcoming(system) else ()
    system_primitives = load_primitives(system)
    # The workloads of another system's primitives may need only facets that this system has, too.
    foreign_primitives = OWN.keys() - system_primitives
    names = [name for name in workloads.fitting(system.facets) if name not in (*unfit, *foreign_primitives)]
    return names or [name for name in workloads.ON_REQUEST if name in system.facets]


def workloads_for_bug(system: System, bug: object) -> list[str]:
    """Return the workloads that can detect a bug that is planted with `--option bug=NAME`.

    If the system's `bug_facets` does not say which operations the bug affects, return all its default workloads.
    """
    return [name for name in fitting_workloads(system) if _can_detect(name, system, bug)]


def _can_detect(workload: str, system: System, bug: object) -> bool:
    """Return whether a workload uses a facet that a planted bug may affect."""
    bug_facets = info_of(system).bug_facets
    affected_facets = bug_facets.get(str(bug))
    facets = workloads.find(workload)({}).facets
    # A subclass inherits `bug_facets`, and may build the facets that it adds from any others.
    listed = {facet for facets_of_bug in bug_facets.values() for facet in facets_of_bug}
    uses_added_facet = any(facet in OWN and not OWN[facet].extends and facet not in listed for facet in facets)
    return not affected_facets or uses_added_facet or any(facet in affected_facets for facet in facets)


def check_bug(config: RunConfig, system: System) -> None:
    """Check that the workload exercises the bug that `--option bug=NAME` plants. Otherwise VALID would mislead.

    Raises:
        UsageError: the workload cannot detect the bug.
    """
    bug = config.options.get("bug")
    if bug not in info_of(system).bug_facets or config.facets:  # a variety may be built from other facets
        return
    if not _can_detect(config.workload, system, bug):
        able = workloads_for_bug(system, bug)
        raise UsageError(
            f"the workload {config.workload} cannot detect the bug {bug}", f"use --workload {' or '.join(able)}"
        )


def default_workload(config: RunConfig) -> str:
    """Choose a workload that the system supports, preferring the scenario's workloads or else the default one."""
    system = conforming(system_of(config), config.system)
    fitting = fitting_workloads(system)
    scenario = scenario_in(config.nemesis)
    wanted = scenario.facts.seeing() if scenario else [config.workload]
    possible = {*fitting, *(name for name in workloads.ON_REQUEST if name in system.facets)}
    return next((name for name in (*wanted, *fitting) if name in possible), config.workload)
