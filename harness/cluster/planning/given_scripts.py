"""Configures and checks a run that plays given scripts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import UsageError
from kingslayer.api.features import Features
from kingslayer.api.optional_parts import parts_of
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.history.op import SCRIPT
from kingslayer.history.scripts import Lines, ScriptMistake, as_option, faults_in, given_in
from kingslayer.nemesis.schedule.script_faults import plan_script
from kingslayer.options.config import RunConfig
from kingslayer.primitives.registry import OWN
from kingslayer.workloads.scripts.given import check_operation, given_script
from kingslayer.workloads.scripts.script import script
from kingslayer.workloads.scripts.source import ScriptSource

LOAD_S: Final = 2.0
"""How long the usual load goes on after the last fault, so that the checks of every run have their evidence."""


def playing(config: RunConfig, scripts: Sequence[Lines]) -> RunConfig:
    """Return a run that plays these scripts with their faults, and ends soon after them.

    Raises:
        ScriptMistake: a fault is wrong.
    """
    # All scripts of a run have the same faults.
    schedule = plan_script(scripts[0], config.node_names(), Random(config.seed))  # noqa: S311 - not secret
    time_limit_s = round(max((step.stop_s for step in schedule.steps), default=0.0) + LOAD_S, 3)
    options = config.options | as_option(scripts)
    return replace(config, options=options, nemesis=(), schedule="", time_limit_s=time_limit_s)


def with_own_faults(config: RunConfig) -> RunConfig:
    """For a run with the option `script`, replace the default faults and the default time limit by the script's.

    Raises:
        UsageError: the run also names other faults.
    """
    if config.nemesis not in ((), ("common",)):
        raise UsageError("a script names its own faults", "remove `nemesis`, and add a step such as `kill leader`")
    if "time_limit" in config.adapts and not config.schedule:
        return playing(config, given_in(config.options))
    return replace(config, nemesis=())


def workload_of(lines: Lines, own: Sequence[str] = ()) -> str:
    """Return the workload that has the operations of a script. `own` are the primitives of its system.

    Raises:
        ScriptMistake: a line is malformed, or no workload has all the operations.
    """
    parsed = script(*lines)
    used = {request.f for request in parsed.requests}
    operations: dict[str, list[str]] = {}
    # The first workload wins a tie. A user's primitive comes first, because a semaphore has `acquire` as a lock does.
    # An extension comes after what it extends.
    standalone = [name for name in own if not OWN[name].extends]
    built_in = [name for name in workloads.every() if name not in OWN]
    for name in dict.fromkeys((*standalone, *built_in, *own)):
        workload = workloads.make(name, {})
        if SCRIPT in workload.options:
            all_parts = Features(has=tuple(parts_of(workload.facets[0])))
            operations[name] = [*source_of(name, as_option([lines]), all_parts).operations]

    best_workload = max(operations, key=lambda name: len(used.intersection(operations[name])))
    allowed = operations[best_workload]
    if used.isdisjoint(allowed):
        # No workload stands out, so the error below may suggest the operations of all workloads.
        allowed = [f for names in operations.values() for f in names]
    for step in parsed.steps:
        try:
            for request in step.requests:
                check_operation(request.f, allowed)
        except UsageError as error:
            raise ScriptMistake.at(lines, step.line, error) from None
    return best_workload


def source_of(workload: str, options: Mapping[str, Any], features: Features | None) -> ScriptSource:
    """Return the source of a run's scripts.

    Raises:
        UsageError: the run cannot play scripts.
    """
    source = getattr(workloads.make(workload, options, features), "scripts", None)
    if not isinstance(source, ScriptSource):
        hint = "a script needs a lock, an election, a lease or a task, and more than one key"
        raise UsageError(f"this run of the workload {workload} cannot play scripts", hint)
    return source


def check_scripts(config: RunConfig, system: System) -> None:
    """Check that a system can play the scripts that a run is given, if any.

    Raises:
        UsageError: the system cannot play them. A ScriptMistake names the step.
    """
    scripts = given_in(config.options)
    if not scripts:
        return
    if len({faults_in(lines) for lines in scripts}) > 1:
        raise UsageError("the scripts of one run share their faults", "give each script the same faults")
    facet = config.facet(workloads.make(config.workload, {}).facets[0])
    source = source_of(config.workload, config.options, info_of(system).features_of(facet))
    for lines in scripts:
        given_script(lines, source)
