"""Opens the session of `pytest --cluster`, and owns the cluster that the user's own tests share.

With pytest-xdist each worker has machines of its own. The controller runs no tests, but it opens a session, too: it
chooses the backend, installs the system once, and keeps the record.
"""

from __future__ import annotations

import functools
import hashlib
import math
import os
import time
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.harness.bugs.known import shared_with_runs
from kingslayer.harness.cluster.configure import configure, left_open
from kingslayer.harness.cluster.driving import takeover
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.plugin import options, scheduler
from kingslayer.harness.plugin.downloads import Downloads
from kingslayer.harness.plugin.experiments import RunExperiment
from kingslayer.harness.plugin.items import SESSION, is_shipped
from kingslayer.harness.plugin.last_failed import LastFailed
from kingslayer.harness.plugin.log import PytestLog, StartLog
from kingslayer.harness.plugin.own_tests import may_use_cluster
from kingslayer.harness.plugin.runs import RunWorkload
from kingslayer.harness.session.builds.fingerprints import of_kingslayer
from kingslayer.harness.session.builds.identity import fingerprint
from kingslayer.harness.session.journal import RunJournal, key_of, new_folder, open_journal
from kingslayer.harness.session.record import PREFIX
from kingslayer.harness.session.recorder import Recorder
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.suite.entry import Function, SuiteTest
from kingslayer.harness.session.suite.plan import Draw
from kingslayer.harness.session.suite.under_test import OPEN_VIEW, OWN_STATE, UnderTest
from kingslayer.harness.session.views.status import StatusLine
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.option import duration_s
from kingslayer.platforms.scratch import scratch_folder
from kingslayer.text.printable import visible
from kingslayer.workloads.scripts.options import SCRIPT_LENGTH

_OF_THE_PLACE: Final = (f"{scheduler.FLAG}=", "--cluster-jobs=")
"""These options change no run, so a session resumes with other values."""


class _Identity(msgspec.Struct):
    """A hash of all that chooses a session's runs. The command line itself may hold a project's secrets."""

    session: str


class ClusterSession:
    """The pytest plugin that has all which the others share.

    Attributes:
        session, recorder: they exist once pytest's session has started.
        can_resume: the session has a budget, and one process knows all its runs.
    """

    session: Session
    recorder: Recorder

    def __init__(self, under_test: UnderTest, config: pytest.Config) -> None:
        self.under_test = under_test
        self.store = options.store(config)
        self.last_failed = LastFailed()
        self.is_up = False
        is_verbose = getattr(config.option, "verbose", 0) > 0
        self.status = StatusLine(under_test.system, is_silent=options.is_xdist_worker(config), is_verbose=is_verbose)
        config.add_cleanup(self.status.close)

        budget = options.value(config, "--cluster-budget")
        try:
            self._budget_s = math.inf if budget is None else duration_s(budget)
        except ValueError as error:
            raise pytest.UsageError(f"--cluster-budget: {error}") from None
        uses_xdist = getattr(config.option, "tx", None)
        self.can_resume = budget is not None and options.reports_results(config) and not uses_xdist

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """Choose the seed, and open the session. With `--lf`, each failed test gets the seed with which it failed."""
        config = session.config
        under_test = self.under_test
        self.last_failed.load(config)
        under_test.reruns = self.last_failed.reruns
        under_test.selection = " ".join([*config.args, config.option.keyword, *self.last_failed.reruns])
        if under_test.reruns and config.option.lf:  # with --ff, the other tests still get new faults
            *_, latest = under_test.reruns.values()
            under_test.use_seed(latest.seed)

        try:
            self.session = Session(self._journal(config), options.known(config), self.status.print_line, self._budget_s)
        except HarnessError as error:
            raise pytest.UsageError(str(error)) from None
        config.stash[SESSION] = self.session
        self.recorder = Recorder(self.session, under_test, needs_evidence=bool(config.option.cluster))

        journal = self.session.journal
        under_test.use_seed(journal.seed)
        if journal.elapsed_s:
            self.status.print_line(journal.greeting())
        if self.session.budget.is_limited:
            self.status.until_s = time.monotonic() + self.session.budget.left_s()

    def _journal(self, config: pytest.Config) -> RunJournal:
        """Return the journal of the same interrupted session, or a new one."""
        run = self.under_test.config
        if not self.can_resume:
            return RunJournal(new_folder(self.store, PREFIX) if options.reports_results(config) else None, run.seed)
        locked = ExitStack()
        config.add_cleanup(locked.close)
        build = f"{fingerprint([run])} {of_kingslayer()}"
        return locked.enter_context(open_journal(self.store, self._identity(config), run.seed, build, PREFIX))

    def _identity(self, config: pytest.Config) -> _Identity:
        """Return a hash of the arguments, settings and conftest files, by which a session finds its journal."""
        words = [word for word in map(str, config.invocation_params.args) if not word.startswith(_OF_THE_PLACE)]
        modules = {str(getattr(plugin, "__file__", "")) for plugin in config.pluginmanager.get_plugins()}
        files = [config.inipath, *(Path(name) for name in sorted(modules) if name.endswith("conftest.py"))]
        settings = (
            words,
            config.args,
            os.environ.get("PYTEST_ADDOPTS"),
            [file.read_bytes() for file in files if file and file.is_file()],
            key_of(replace(self.under_test.config, seed=0)),
            self.last_failed.reruns,
        )
        return _Identity(hashlib.sha256(ascii(settings).encode()).hexdigest())

    @functools.cached_property
    def cluster(self) -> StandingCluster:
        """The shared cluster. It is created at its first use, because `--lf` may still change the seed."""
        return self._standing(self.under_test.catalog.parts)

    def _standing(self, parts: frozenset[str]) -> StandingCluster:
        under_test = self.under_test
        return StandingCluster(under_test.testbed, under_test.asked, self.store, PytestLog(self.status.show), parts)

    def prepare_process(self, config: pytest.Config) -> None:
        """Enter the user namespace that netns needs without root, if tests will reach the nodes from this process."""
        if not self.under_test.cuts_network:
            return
        from kingslayer.clusters.backends import namespaces  # Windows cannot import it

        is_root = namespaces.has_loop_devices()
        if is_root or not (self.under_test.is_class or may_use_cluster(config)):
            return
        with suppress(namespaces.StepFailed):  # `bring_up` reports it, if a test really needs the cluster
            namespaces.gain_capabilities()

        # The workers of pytest-xdist inherit the capabilities from their controller, which runs no tests.
        is_controller = getattr(config.option, "tx", None) and not options.is_xdist_worker(config)
        if not is_controller:
            # Until the cluster starts, other tests must run with the user's ordinary permissions.
            namespaces.suspend_capabilities()

    def bring_up(self) -> StandingCluster:
        """Start the machines. If that fails, no test can run, so the session ends."""
        if not self.under_test.has_machines:
            self._leave_sandbox()
        try:
            if self.under_test.cuts_network:
                self.under_test.testbed.backend.enter()
            self.is_up = True
            self.cluster.up()
        except HarnessError as error:
            pytest.exit(str(error), returncode=error.exit_code)
        return self.cluster

    def _leave_sandbox(self) -> None:
        """Switch from per-run containers or VMs to a backend whose nodes pytest can reach.

        Skip the test if no such backend works.
        """
        try:
            testbed = Testbed.open(self.under_test.asked, PytestLog())
        except HarnessError as error:
            pytest.skip(
                "the `cluster` fixture needs direct network access to the nodes (run_workload "
                f"does not): {error.message}"
            )
        self.cluster.close()
        self.under_test.testbed = testbed
        self.under_test.config = testbed.fill(self.under_test.asked)
        self.cluster = self._standing(self.under_test.catalog.parts.difference(testbed.backend.lacks))

    def close(self) -> None:
        """Shut down the shared cluster."""
        self.cluster.close()

    def tests_of(self, definition: pytest.Item, *, of_scenarios: bool) -> list[SuiteTest]:
        """Return the tests of a function that takes the fixtures `each_…`. It may be a user's."""
        if of_scenarios:
            function = Function.SCENARIO
        elif is_shipped(definition):
            function = Function(definition.name)
        else:
            return self.under_test.catalog.mixed(lambda name: self.under_test.seed_of(f"{definition.nodeid}[{name}]"))
        return [test for test in self.under_test.plan.tests if test.function is function]

    def runner(self, item: pytest.Item) -> RunWorkload:
        """Return the function with which a test runs workloads."""
        config = replace(self.under_test.config, seed=self.under_test.seed_of(item.nodeid))
        params = item.callspec.params if hasattr(item, "callspec") else {}
        made_from = (params.get("each_workload"), params.get("each_scenario"))
        scenarios = self.tests_of(item, of_scenarios=True) if all(made_from) else []
        planned = next((test for test in scenarios if (test.workload, test.faults) == made_from), None)
        return RunWorkload(
            config, item, self.store, self.cluster, self.under_test.given, self.under_test.interval_s, planned
        )

    def experimenter(self, item: pytest.Item) -> RunExperiment:
        """Return the function with which a test starts experiments."""
        config = replace(self.under_test.config, seed=self.under_test.seed_of(item.nodeid))
        return RunExperiment(config, item, self.store, self.cluster, self.under_test.given)

    def pytest_report_header(self) -> str:
        """Show the system, the backend and the seed."""
        return f"cluster: {self.under_test.header()}"

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Say again why a backend without disk faults or without a sandbox was chosen: `-q` hides the header."""
        testbed = self.under_test.testbed
        if testbed.why_backend and ("disk" in testbed.backend.lacks or self.under_test.config.has_open_view):
            terminalreporter.write_line(f"backend: {visible(testbed.why_backend)}", yellow=True)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Remember the draw of a failed test."""
        script_length = str(self.under_test.config.options.get(SCRIPT_LENGTH, ""))  # the replay of a further run has it
        self.last_failed.note(
            report, Draw(self.under_test.config.seed, int(script_length) if script_length.isdecimal() else 1)
        )

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Store the draws of the failed tests in pytest's cache."""
        self.last_failed.save(session.config)


def open_session(pytest_config: pytest.Config, chosen: Mapping[str, Any]) -> ClusterSession:
    """Choose the system and the backend. The machines start later.

    Args:
        chosen: the options that the controller of pytest-xdist has chosen; empty outside of its workers.

    Raises:
        pytest.UsageError: a value is wrong.
        pytest.exit.Exception: no backend works here, or the system cannot be installed.
    """
    Downloads.show()
    try:
        values = options.of_runs(pytest_config) | dict(chosen)
        has_own_state = values.pop(OWN_STATE, None)
        has_open_view = values.pop(OPEN_VIEW, UNSET)
        config = replace(configure(options.system(pytest_config), values), has_open_view=has_open_view)
        config = replace(config, adapts=left_open(options.of_runs(pytest_config, with_defaults=False)))
        plan_run(config)  # wrong names of faults are reported before anything starts
        known = options.known(pytest_config)  # and so is a malformed known.toml
        testbed = Testbed.open(config, StartLog(), is_local=False, keeps_network=True)
    except ClusterError as error:
        pytest.exit(str(error), returncode=error.exit_code)
    except HarnessError as error:
        raise pytest.UsageError(str(error)) from None

    sharing = ExitStack()
    sharing.enter_context(shared_with_runs(known))
    pytest_config.add_cleanup(sharing.close)
    if testbed.topology.is_orchestrator:
        sharing.enter_context(takeover.shared_in(Path(sharing.enter_context(scratch_folder()).path)))

    under_test = UnderTest(testbed, config, values, matrix=options.is_on(pytest_config, "--cluster-matrix"))
    if has_own_state is not None:  # all workers must collect the same tests
        under_test.has_own_state = has_own_state
    return ClusterSession(under_test, pytest_config)
