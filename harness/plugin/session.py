"""One session of pytest with `--cluster`: one system on one set of machines.

Every run starts the system anew on these machines. With pytest-xdist each worker has machines of its own. The
controller runs no tests, but it opens a session, too: the netns backend moves it into a network namespace, and the
workers start inside.
"""

from __future__ import annotations

import functools
import logging
import os
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer import nemesis
from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.api.parts import UNPRIVILEGED
from kingslayer.api.system_info import info_of
from kingslayer.harness.plugin import cases, options
from kingslayer.harness.plugin.log import Log
from kingslayer.harness.plugin.runs import RunWorkload
from kingslayer.harness.plugin.shipped import RunShipped, is_shipped
from kingslayer.harness.plugin.text import RunProperties, runs_of
from kingslayer.harness.subjects.cluster.configure import configure, left_open, resized
from kingslayer.harness.subjects.cluster.scenario import concerns, is_store, why_unfit, workloads_of
from kingslayer.harness.subjects.cluster.session import Session, workloads_for_bug
from kingslayer.harness.subjects.cluster.standing import StandingCluster
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig, pytest_words
from kingslayer.reports.words import amount
from kingslayer.text.printable import visible
from kingslayer.workloads import suite

_COLOURS: Final = {"valid": "green", "invalid": "red"}


class Downloads(logging.Handler):
    """Prints what is fetched or built, which can take a minute the first time, and a sandbox's capabilities.

    It writes to a copy of stderr, because pytest captures the output of tests and fixtures.
    """

    def __init__(self) -> None:
        super().__init__(logging.INFO)
        self._stderr = os.dup(2)

    @classmethod
    @functools.cache
    def show(cls) -> None:
        """Begin to print, once in a process."""
        logging.getLogger("kingslayer.clusters.packages").setLevel(logging.INFO)
        for name in ("kingslayer.clusters.packages", "kingslayer.harness.places.engine"):
            logging.getLogger(name).addHandler(cls())

    def emit(self, record: logging.LogRecord) -> None:
        """Print a log record."""
        os.write(self._stderr, f"cluster: {visible(record.getMessage())}\n".encode())


class ClusterSession:
    """The plugin's state, and its hooks that need a cluster.

    Args:
        session: the system and the backend.
        config: the configuration from which every run starts.
        store: the folder that keeps the runs.
        values: of the options that were given, by key. Without "nemesis", the suite uses every possible family
            that the system survives.
        matrix: whether each workload runs under each family alone.
    """

    def __init__(
        self, session: Session, config: RunConfig, store: Path, values: Mapping[str, Any], *, matrix: bool
    ) -> None:
        self.config = session.fill(config)
        repeated = {key: value for key, value in values.items() if key not in ("nodes", "backend", "seed")}
        self._given = [*pytest_words(repeated), *(["--cluster-matrix"] if matrix else [])]
        self._interval_s = values.get("interval")
        self._store = store
        self._session = session
        self._chosen = "nemesis" in values
        self._matrix = matrix
        self._shipped = False
        missing = session.left_out(self.config)
        possible = [name for name in nemesis.FAMILIES if name not in missing]
        survived = [name for name in possible if name in (info_of(session.system).survives or possible)]
        self._families = self.config.nemesis if self._chosen else survived
        self._impossible = session.impossible(self.config)
        self._workloads = workloads_for_bug(session.system, config.options.get("bug"))
        if "queue" in session.system.facets and not is_store(session.system, self._workloads):
            self._workloads = [*dict.fromkeys((*self._workloads, "queue"))]
        named = self._chosen and nemesis.FAMILIES.keys() >= set(self._families)  # a schedule file may hold any
        parts = nemesis.parts_for(self._families if named else possible, session.backend.lacks)
        parts |= UNPRIVILEGED - session.backend.lacks.keys()  # tests may use them without any fault
        self._cluster = StandingCluster(session, config, store, Log(), parts)
        self._asked, self._parts = config, parts

    @property
    def has_machines(self) -> bool:
        """Whether its runs share machines that tests can reach. In a sandbox, each run has its own."""
        return self._session.sandbox is None

    def bring_up(self) -> StandingCluster:
        """Start the machines. If that fails, no test can run, so the session ends."""
        if not self.has_machines:
            self._leave_sandbox()
        try:
            self._cluster.up()
        except HarnessError as error:
            pytest.exit(str(error), returncode=error.exit_code)
        return self._cluster

    def _leave_sandbox(self) -> None:
        """Change to a backend whose nodes this process reaches, for all further tests. Without one, skip the test."""
        try:
            session = Session.open(self._asked, Log())
        except HarnessError as error:
            pytest.skip(
                "the `cluster` fixture needs direct network access to the nodes (run_workload "
                f"does not): {error.message}"
            )
        self._cluster.close()
        self._session, self.config = session, session.fill(self._asked)
        parts = self._parts.difference(session.backend.lacks)
        self._cluster = StandingCluster(session, self._asked, self._store, Log(), parts)

    def close(self) -> None:
        """Remove the machines."""
        self._cluster.close()

    def cases(self) -> cases.Cases:
        """Return the cases of a test that runs for each workload of the system."""
        names = self._workloads
        if not self._matrix:
            return cases.mixes(names, self._families, self.config.seed)
        return cases.matrix(names, (self._families or ["none"]) if self._chosen else ["none", *self._families])

    def scenario_cases(self) -> list[Any]:
        """Return the cases of a test that runs for each scenario. One that does not fit is skipped, with the reason."""
        system, fitting, found = self._session.system, self._workloads, []
        for name in () if self._chosen or self._matrix else scenarios.FILES:
            scenario = scenarios.shipped(name)
            if not (scenario.facts.suite and concerns(scenario, system)):
                continue
            if why := why_unfit(scenario, system, resized(self.config, scenario).nodes, fitting, self._impossible):
                found.append(
                    pytest.param("", name, id=name, marks=pytest.mark.skip(f"the scenario does not fit: {why}"))
                )
            else:
                found += [
                    pytest.param(each, name, id=f"{name}-{each}") for each in workloads_of(scenario, system, fitting)
                ]
        return found

    def runner(self, item: pytest.Item) -> RunWorkload:
        """Return the function with which a test runs workloads."""
        kind = RunShipped if is_shipped(item) else RunWorkload
        return kind(self.config, item, self._store, self._cluster, self._given, self._interval_s)

    def pytest_report_header(self) -> str:
        """Show the system, the backend and the seed."""
        config, backend = self.config, self._session.describe()
        nodes = amount(config.nodes, "node")
        return f"cluster: {config.system} {config.version}, {nodes}, {backend}, seed {config.seed}"

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(
        self, session: pytest.Session, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        """Run the shipped suite if the command line names no path and the folder has no tests.

        Where the command line chooses the faults, no scenario is played beside them.
        """
        if not (items or session.testsfailed or config.args_source is pytest.Config.ArgsSource.ARGS):
            self._shipped = config.option.pyargs = True  # ids begin with the module's name then
            items += session.genitems(pytest.Module.from_parent(session, path=Path(suite.__file__)))
        if self._chosen or self._matrix:
            items[:] = [item for item in items if "each_scenario" not in getattr(item, "fixturenames", ())]

    def pytest_report_collectionfinish(self) -> str:
        """Say so."""
        return f"no tests in this folder: running {suite.__name__}" if self._shipped else ""

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Show one line for each run, and one for each reason for which scenarios were skipped."""
        runs, unplayed = list(_runs(terminalreporter)), _unplayed(terminalreporter)
        if not runs and any(report.when == "collect" for report in terminalreporter.stats.get("error", ())):
            hint = f"to run only kingslayer's suite, without the tests of this folder, add --pyargs {suite.__name__}"
            terminalreporter.write_line(f"hint: {hint}", yellow=True)
        if not (runs or unplayed):
            return
        terminalreporter.section("consistency")
        for run in runs:
            terminalreporter.write_line(run.line(), **{_COLOURS.get(run.verdict, "yellow"): True})
        for doubt, count in Counter(run.doubt for run in runs if run.doubt).items():
            terminalreporter.write_line(visible(f"NOTE     in {amount(count, 'run')}, {doubt}"), yellow=True)
        for why, names in unplayed.items():
            terminalreporter.write_line(visible(f"SKIPPED  {', '.join(names)}: {why}"), yellow=True)


def _unplayed(reporter: pytest.TerminalReporter) -> dict[str, list[str]]:
    """Return the scenarios that the suite has skipped, by reason."""
    found: dict[str, list[str]] = {}
    for report in reporter.stats.get("skipped", ()):
        case = report.nodeid.partition(f"::{suite.test_scenario.__name__}[")[2].partition("]")[0]
        if case and isinstance(report.longrepr, tuple):
            found.setdefault(report.longrepr[2].removeprefix("Skipped: "), []).append(case)
    return found


def _runs(reporter: pytest.TerminalReporter) -> Iterator[RunProperties]:
    """Yield each run of the session once. A test has up to three reports, and later ones repeat the runs."""
    latest: dict[str, Sequence[tuple[str, object]]] = {}
    for reports in reporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                known = latest.get(report.nodeid, ())
                latest[report.nodeid] = max(known, report.user_properties, key=len)
    for properties in latest.values():
        yield from runs_of(properties)


def open_session(pytest_config: pytest.Config, seed: int | None) -> ClusterSession:
    """Choose the system and the backend, and prepare this process. The machines start later.

    Args:
        pytest_config: has the options.
        seed: that the controller of pytest-xdist has drawn; None outside of its workers.

    Raises:
        pytest.UsageError: a value is wrong.
        pytest.exit.Exception: no backend works here, or the system cannot be installed.
    """
    Downloads.show()
    try:
        values = options.of_runs(pytest_config) | ({} if seed is None else {"seed": seed})
        config = configure(options.system(pytest_config), values)
        config = replace(config, adapts=left_open(options.of_runs(pytest_config, with_defaults=False)))
        plan_run(config)  # wrong names of faults are reported before anything starts
        session = Session.open(config, Log(), is_local=False)
    except ClusterError as error:
        pytest.exit(str(error), returncode=error.exit_code)
    except HarnessError as error:
        raise pytest.UsageError(str(error)) from None
    matrix = pytest_config.option.cluster_matrix or pytest_config.getini("cluster_matrix")
    return ClusterSession(session, config, options.store(pytest_config), values, matrix=matrix)
