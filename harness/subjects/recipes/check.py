"""`Workers.check`: runs the suite's life cycles and races, and then the user's faults.

Each run has a child process. A backend may move its whole process, and only an exit ends a thread that hangs.
"""

from __future__ import annotations

import os
import pickle
import signal
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import cloudpickle
from msgspec.structs import replace

from kingslayer.api.errors import AnomalyFound, ContractError, HarnessError, Inconclusive, UsageError, describe
from kingslayer.harness.signals.interrupt import Interrupted
from kingslayer.harness.subjects.cluster import registry, session
from kingslayer.harness.subjects.cluster.configure import configure, left_open
from kingslayer.harness.subjects.library.run import Workers, name_of
from kingslayer.harness.subjects.recipes.system import system_class
from kingslayer.harness.subjects.shared import checks
from kingslayer.harness.subjects.shared.variation import STORE
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.nemesis.schedule.run_plan import expand
from kingslayer.options.config import CLUSTER, RunConfig
from kingslayer.platforms.needs import require_linux
from kingslayer.primitives.primitive import Primitive
from kingslayer.workloads.scripts.options import CYCLES, Mode

RATE: Final = 100.0
SCRIPTS_S: Final = 8.0
FAULTS_S: Final = 20.0
"""The least lengths of a run without faults, and with them. It goes on until its scripts have been played."""
_CHILD: Final = f"import sys; sys.path[:] = sys.argv[3:]; from {__name__} import serve; serve(*sys.argv[1:3])"


class _Job(NamedTuple):
    workers: Workers
    primitive: Primitive
    module_name: str
    config: RunConfig
    store: str | Path


def check(workers: Workers, primitive: Primitive, variables: Mapping[str, Any]) -> Summary:
    """Do the runs until one is not valid, and return the last summary. `variables` are the caller's globals."""
    __tracebackhide__ = True
    require_linux("Workers.check")
    module_name = variables.get("__name__", "__main__")
    system = _importable_name(workers, primitive, variables) or f"{registry.UNNAMED}{name_of(workers)}"
    registry.OF_WORKERS[system] = system_class(workers, [primitive], module_name)
    try:
        configs = _runs(workers, system, primitive.name)
    finally:
        del registry.OF_WORKERS[system]

    summaries = []
    for config in configs:
        summary, doubts = _in_child(
            _Job(workers, primitive, module_name, config, os.environ.get(STORE) or workers.store)
        )
        summaries.append(summary)
        for doubt in doubts:
            warnings.warn(doubt, stacklevel=3)

    # A single run needs no evidence for a rare promise.
    tested = {done.name for summary in summaries for done in summary.checks if done.counts.get("answers")}
    if untested := [promise.name for promise in primitive.promises if promise.name not in tested]:
        raise Inconclusive(f"no run has evidence for the promise {untested[0]}")
    return summaries[-1]


def _importable_name(workers: Workers, primitive: Primitive, variables: Mapping[str, Any]) -> str | None:
    """Return the module:variable by which commands in the current folder find these workers with their primitive."""
    variable = next((name for name, value in variables.items() if value is workers), None)
    has_primitive = any(value is primitive for value in variables.values())
    if not (variable and has_primitive and "__file__" in variables) or variables["__name__"] == "__main__":
        return None
    parts = Path(os.path.relpath(variables["__file__"])).with_suffix("").parts
    return None if ".." in parts else f"{'.'.join(parts)}:{variable}"


def _runs(workers: Workers, system: str, workload: str) -> list[RunConfig]:
    arguments = checks.read_arguments(workers)
    given = checks.config_of(CLUSTER, system, workload, arguments, FAULTS_S)
    faults = tuple(name.removesuffix("-server") for name in given.nemesis)
    if faults and workers.server is None:
        raise UsageError("the faults of a primitive hit its server", "give `server`, or leave out `faults`")

    # Scripts get at least half of the clients.
    values = {"workload": workload, "seed": given.seed, "concurrency": 2 * workers.count}
    if workers.patience != Workers.patience:
        values["op_timeout"] = given.op_timeout_s
    if workers.processes:
        values["client_processes"] = values["concurrency"]
    if workers.interval:
        values["interval"] = given.interval_s
    is_unnamed = system.startswith(registry.UNNAMED)
    hits_clients = any(FAMILIES[name].needs_client_processes for name in expand(faults) if name in FAMILIES)
    if is_unnamed and (workers.processes or hits_clients):
        raise UsageError("the processes of clients cannot import these Workers", registry.NAMING_HINT)

    adapts = left_open({*values, *(["time_limit"] if workers.time_limit else [])})

    def planned(mode: Mode | None, usual_s: float, nemesis: tuple[str, ...] = ()) -> RunConfig:
        load = {
            "rate": RATE,
            "time_limit": workers.time_limit or usual_s,
            "options": {CYCLES: mode.value} if mode else {},
        }
        config = configure(system, {**values, **load, "nemesis": nemesis})
        return replace(config, adapts=adapts, replay=given.replay if is_unnamed else "")

    runs = [planned(Mode.ALL, SCRIPTS_S), planned(Mode.RACES, SCRIPTS_S)]
    if scenario := scenario_in(faults):  # it chooses its own scripts
        runs.append(planned(None, scenario.facts.suite_s or FAULTS_S, faults))
    elif faults:
        runs.append(planned(Mode.FAULTS_UNDER_LOAD, FAULTS_S, faults))
    return runs


def _in_child(job: _Job) -> tuple[Summary, list[str]]:
    """Return the summary and the warnings of a valid run, or raise what the child has raised."""
    __tracebackhide__ = True
    try:
        pickled = cloudpickle.dumps(job)
    except (TypeError, pickle.PicklingError) as error:
        what = f"{name_of(job.workers)} cannot be sent to another process: {describe(error)}"
        raise UsageError(what, "define the class and its shared objects in a module that can be imported") from None

    with tempfile.TemporaryFile() as file:
        argv = [sys.executable, "-c", _CHILD, str(file.fileno()), str(os.getpid()), *sys.path]
        # In its own session, the child gets one signal for a Ctrl-C. A second one would cut its clean-up short.
        child = subprocess.Popen(argv, stdin=subprocess.PIPE, pass_fds=[file.fileno()], start_new_session=True)  # noqa: S603
        try:
            child.communicate(pickled)
        finally:
            child.terminate()
            child.wait()
        if child.returncode:
            raise ContractError(f"the process of the run ended with code {child.returncode}", "see its output")
        file.seek(0)
        outcome, doubts = pickle.load(file)  # noqa: S301 - from our own child
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome, doubts


def serve(descriptor: str, parent: str) -> None:
    """In the child, do the job on the standard input, and write its outcome to a file descriptor."""
    from kingslayer.clusters.agent.processes import die_with  # only Linux has it

    die_with(int(parent), signal.SIGTERM)
    job: _Job = pickle.load(sys.stdin.buffer)  # noqa: S301 - from our own parent
    doubts: list[warnings.WarningMessage] = []
    outcome: Summary | BaseException
    try:
        registry.OF_WORKERS[job.config.system] = system_class(job.workers, [job.primitive], job.module_name)
        result = session.run(job.config, job.store, has_report=False)
        with warnings.catch_warnings(record=True, action="always", category=UserWarning) as doubts:
            outcome = checks.required_valid(result, stacklevel=1)
    except (Interrupted, KeyboardInterrupt):
        outcome = KeyboardInterrupt()
    except (HarnessError, AnomalyFound, Inconclusive) as error:
        outcome = error

    with open(int(descriptor), "wb") as file:
        pickle.dump((outcome, [str(doubt.message) for doubt in doubts]), file)
    sys.stdout.flush()
    os._exit(0)  # Python would wait for the library's threads
