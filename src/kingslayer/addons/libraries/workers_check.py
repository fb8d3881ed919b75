"""`Workers.check`: runs the suite's tests of one workload, and writes their page of results.

Each run has a child process. A backend may move its whole process, and only an exit ends a thread that hangs.
"""

from __future__ import annotations

import os
import pickle
import signal
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

import cloudpickle
from msgspec.structs import replace

from kingslayer.addons.libraries.library.run import Workers, name_of
from kingslayer.addons.libraries.recipes.system import primitives_in, system_class
from kingslayer.addons.libraries.shared import checks
from kingslayer.addons.libraries.shared.variation import STORE
from kingslayer.api.errors import AnomalyFound, ContractError, HarnessError, Inconclusive, UsageError, describe
from kingslayer.harness.cluster import registry, testbeds
from kingslayer.harness.cluster.configure import configure, with_options
from kingslayer.harness.request import Request
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.inline import InlinePool
from kingslayer.harness.session.record import RecordedRun, RecordedTest, SessionRecord
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.source import Listed
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function
from kingslayer.harness.session.suite.plan import SuiteOptions, arguments_of, plan_suite
from kingslayer.harness.session.suite.under_test import UnderTest
from kingslayer.harness.session.views.files import HTML
from kingslayer.harness.session.views.page import page_of
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.nemesis.schedule.run_plan import expand
from kingslayer.options.config import CLUSTER, RunConfig
from kingslayer.platforms.needs import require_linux
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.primitive import Primitive
from kingslayer.text.printable import visible
from kingslayer.workloads.scripts.options import CYCLES, Mode

FAULTS_S: Final = 20.0
"""The least length of the run with faults. It is the only one, so it is longer than a mix of the suite."""
PREFIX: Final = "check-"
"""Begins the name of the folder with the page."""
_CHILD: Final = f"import sys; sys.path[:] = sys.argv[3:]; from {__name__} import serve; serve(*sys.argv[1:3])"


class _Job(NamedTuple):
    workers: Workers
    primitive: Primitive | str
    module_name: str
    config: RunConfig
    store: Path


class _Ending(NamedTuple):
    """How a run has ended. `outcome` is None if it has no verdict, and `error` if it is valid."""

    outcome: Outcome | None
    error: BaseException | None
    warnings: Sequence[str]


def check(workers: Workers, primitive: Primitive | str, variables: Mapping[str, Any]) -> Summary:
    """Do the runs until one is not valid, and return the last summary. `variables` are the caller's globals."""
    __tracebackhide__ = True
    require_linux("Workers.check")
    module_name = variables.get("__name__", "__main__")
    made = system_class(workers, [primitive], module_name)
    system = _importable_name(workers, primitive, variables) or f"{registry.UNNAMED}{name_of(workers)}"
    registry.OF_WORKERS[system] = made
    try:
        config = _configure(workers, system, _definition_of(primitive).workloads[0])
        store = Path(os.environ.get(STORE) or workers.store)
        return _check(_Job(workers, primitive, module_name, config, store))
    finally:
        del registry.OF_WORKERS[system]


def _definition_of(primitive: Primitive | str) -> Primitive:
    return BUILT_IN[primitive] if isinstance(primitive, str) else primitive


def _check(job: _Job) -> Summary:
    """Do the planned runs, write their page, and raise the first failure with the name of that page."""
    __tracebackhide__ = True
    testbed = testbeds.Testbed.find(job.config)
    record = UnderTest(testbed, job.config, {}, only=[job.config.workload]).empty_record()
    requests = planned_runs(testbed, job.config, job.workers.interval)
    endings: list[_Ending] = []

    def execute(config: RunConfig) -> Outcome:
        ending = _in_child(job._replace(config=config))
        if ending.outcome is None:
            assert ending.error is not None
            raise ending.error
        endings.append(ending)
        return ending.outcome

    session = Session(RunJournal(None, job.config.seed))
    source = Listed(requests, is_late=lambda: any(ending.error for ending in endings))
    tests = {request.test: RecordedTest(request.test, "not run", "an earlier run has failed") for request in requests}
    for attempts in session.run(source, InlinePool(execute)):
        for doubt in endings[-1].warnings:
            warnings.warn(doubt, stacklevel=4)
        test = attempts.request.test
        failure = endings[-1].error
        runs = tuple(RecordedRun.of(outcome, (), test) for outcome in attempts.outcomes)
        tests[test] = RecordedTest(test, "failed" if failure else "passed", str(failure or ""), runs)

    record = replace(record, tests=(*tests.values(),), seconds=session.journal.now_s(), exit_code=int(bool(failure)))
    if not failure and (untested := _untested(record, _definition_of(job.primitive))):
        failure = Inconclusive(f"no run has evidence for the promise {untested[0]}")
        record = replace(record, tests=(*record.tests, RecordedTest("evidence", "failed", str(failure))), exit_code=1)

    results = visible(f"results: {_write_page(job, record)}")
    if failure:
        raise _with_line(failure, results)
    print(results, file=sys.stderr)
    return attempts.outcomes[-1].summary


def _importable_name(workers: Workers, primitive: Primitive | str, variables: Mapping[str, Any]) -> str | None:
    """Return the module:variable by which commands in the current folder find these workers with their primitive."""
    variable = next((name for name, value in variables.items() if value is workers), None)
    has_primitive = primitive in primitives_in(variables, workers)
    if not (variable and has_primitive and "__file__" in variables) or variables["__name__"] == "__main__":
        return None
    parts = Path(os.path.relpath(variables["__file__"])).with_suffix("").parts
    return None if ".." in parts else f"{'.'.join(parts)}:{variable}"


def _configure(workers: Workers, system: str, workload: str) -> RunConfig:
    """Return the arguments of `Workers` as the options of a session."""
    arguments = checks.read_arguments(workers)
    given = checks.config_of(CLUSTER, system, workload, arguments, FAULTS_S)
    faults = tuple(name.removesuffix("-server") for name in given.nemesis)
    if faults and workers.server is None:
        raise UsageError("the faults of a primitive hit its server", "give `server`, or leave out `faults`")

    # Scripts get at least half of the clients.
    values = {"workload": workload, "seed": given.seed, "concurrency": 2 * workers.count}
    if workers.time_limit:
        values["time_limit"] = given.time_limit_s
    if workers.patience != Workers.patience:
        values["op_timeout"] = given.op_timeout_s
    if workers.processes:
        values["client_processes"] = values["concurrency"]
    is_unnamed = system.startswith(registry.UNNAMED)
    hits_clients = any(FAMILIES[name].needs_client_processes for name in expand(faults) if name in FAMILIES)
    if is_unnamed and (workers.processes or hits_clients):
        raise UsageError("the processes of clients cannot import these Workers", registry.NAMING_HINT)

    config = configure(system, values)
    return replace(config, nemesis=faults, time_limit_s=given.time_limit_s, replay=given.replay if is_unnamed else "")


def planned_runs(testbed: testbeds.Testbed, config: RunConfig, interval_s: float | None) -> list[Request]:
    """Return the suite's life cycles and races, and its test under the faults of `config`, if there are any."""
    filled = testbed.fill(config)

    def runs_of(faults: tuple[str, ...], functions: Sequence[Function], values: Mapping[str, Any]) -> list[Request]:
        asked = replace(filled, nemesis=faults)
        catalog = Catalog(testbed, asked, user_chose_faults=bool(faults))
        plan = plan_suite(catalog, SuiteOptions(RunDefaults(asked, interval_s)))
        tests = [test for test in plan.tests if test.function in functions and test.workload == config.workload]
        requests = [plan.call_of(test, {**arguments_of(test), "seed": config.seed, **values}) for test in tests]
        return [replace(request, may_miss=False, group="") for request in requests]

    runs = runs_of((), (Function.LIFE_CYCLES, Function.RACES), {})
    if scenario_in(config.nemesis):  # it chooses its own length and scripts
        return runs + runs_of(config.nemesis, (Function.WORKLOAD,), {})
    if config.nemesis:
        # The suite plays scripts across faults in its scenarios. Here no scenario runs, so the mix plays them.
        (mix,) = runs_of(config.nemesis, (Function.WORKLOAD,), {"time_limit": config.time_limit_s})
        scripted = with_options(mix.config, {CYCLES: Mode.FAULTS_UNDER_LOAD.value})
        runs.append(replace(mix, config=replace(scripted, adapts=config.adapts)))
    return runs


def _untested(record: SessionRecord, primitive: Primitive) -> list[str]:
    """Return the primitive's promises for which a whole suite would fail, because no run has evidence for them."""
    evaded = {standing.promise.name for standing in result_of(replace(record, is_whole=True)).evaded}
    return [promise.name for promise in primitive.promises if promise.name in evaded]


def _write_page(job: _Job, record: SessionRecord) -> Path:
    folder = job.store / f"{PREFIX}{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"
    page = replace(page_of(folder, result_of(record)), title="Workers.check")
    if page.next_command and job.config.replay:  # no command can import Workers that have no name
        page = replace(page, next_command=job.config.replay)
    return RunFolder(folder).write(HTML, page.html())


def _with_line(failure: BaseException, line: str) -> BaseException:
    """Add a line to the message of a failure. What to type next stays at its end."""
    message, separator, command = str(failure).partition("\nnext: ")
    failure.args = (f"{message}\n{line}{separator}{command}",)
    return failure


def _in_child(job: _Job) -> _Ending:
    """Do a run in a child process."""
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
        ending: _Ending = pickle.load(file)  # noqa: S301 - from our own child
    return ending


def serve(descriptor: str, parent: str) -> None:
    """In the child, do the job on the standard input, and write its outcome to a file descriptor."""
    from kingslayer.clusters.agent.processes import die_with  # only Linux has it

    die_with(int(parent), signal.SIGTERM)
    job: _Job = pickle.load(sys.stdin.buffer)  # noqa: S301 - from our own parent
    doubts: list[warnings.WarningMessage] = []
    outcome = None
    failure: BaseException | None = None
    start_s = time.monotonic()
    try:
        registry.OF_WORKERS[job.config.system] = system_class(job.workers, [job.primitive], job.module_name)
        result = testbeds.run(job.config, job.store)
        outcome = Outcome(job.config, result.summary, time.monotonic() - start_s)
        with warnings.catch_warnings(record=True, action="always", category=UserWarning) as doubts:
            checks.required_valid(result, stacklevel=1)
    except (AnomalyFound, Inconclusive) as error:
        failure = error
    except (Interrupted, KeyboardInterrupt):
        outcome = None
        failure = KeyboardInterrupt()
    except HarnessError as error:
        outcome = None
        failure = error

    with open(int(descriptor), "wb") as file:
        pickle.dump(_Ending(outcome, failure, [str(doubt.message) for doubt in doubts]), file)
    sys.stdout.flush()
    os._exit(0)  # Python would wait for the library's threads
