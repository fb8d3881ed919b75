"""One session of pytest with `--cluster`: one system on one set of machines.

Every run starts the system anew on these machines. With pytest-xdist each worker has machines of its own. The
controller runs no tests, but it opens a session, too: it chooses the backend, and installs the system once.

Here "session" always means pytest's. The harness's class `Testbed` is called the testbed.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.bugs.known import shared_with_runs
from kingslayer.harness.cluster.boot_in_child import try_boot
from kingslayer.harness.cluster.configure import configure, left_open
from kingslayer.harness.cluster.driving import takeover
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.cluster.judging.promised import promises_of
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.downloads import Downloads
from kingslayer.harness.plugin.experiments import RunExperiment
from kingslayer.harness.plugin.items import is_shipped
from kingslayer.harness.plugin.last_failed import LastFailed
from kingslayer.harness.plugin.live import LiveProgress
from kingslayer.harness.plugin.log import PytestLog, StartLog
from kingslayer.harness.plugin.own_tests import may_use_cluster
from kingslayer.harness.plugin.runs import RunWorkload
from kingslayer.harness.plugin.shipped import RunShipped, SuiteRuns
from kingslayer.harness.run.commits import commit_of, short
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function, SuiteTest
from kingslayer.harness.session.suite.plan import Draw, SuiteOptions, SuitePlan, plan_suite
from kingslayer.harness.session.suite.planned_run import PlannedRun
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig, pytest_words
from kingslayer.platforms.scratch import scratch_folder
from kingslayer.reports.words import amount
from kingslayer.text.printable import visible
from kingslayer.workloads.scripts.options import SCRIPT_LENGTH

_OPEN_VIEW: Final = "has_open_view"
_OWN_STATE: Final = "has_own_state"


class ClusterSession:
    """The pytest plugin that owns the shared cluster, and the plan of a `--cluster` session.

    Args:
        session: the testbed: the system and the backend.
        config: the configuration from which every run starts.
        store: the folder that keeps the runs.
        values: the options that the user gave, by key. Without "nemesis", the suite uses every possible family
            that the system survives.
        matrix: whether each workload runs under each family alone.
    """

    def __init__(
        self,
        session: Testbed,
        config: RunConfig,
        store: Path,
        values: Mapping[str, Any],
        live: LiveProgress,
        *,
        matrix: bool,
    ) -> None:
        self.live = live
        self.config = session.fill(config)
        self._requested_config = config
        self._given = _replay_options(config, values, matrix=matrix)
        self._interval_s = values.get("interval")
        self._store = store
        self._testbed = session
        self.is_up = False
        self.catalog = Catalog(session, self.config, user_chose_faults="nemesis" in values, matrix=matrix)
        self.last_failed = LastFailed()
        self._selection = ""

    @functools.cached_property
    def plan(self) -> SuitePlan:
        """The plan of the suite. It is made when the suite is collected, because the seed may change until then."""
        has_own_state = not self.catalog.has_scenarios or self.has_own_state
        defaults = RunDefaults(self.config, self._interval_s)
        asked = SuiteOptions(defaults, self._selection, self.last_failed.reruns, has_own_state)
        return plan_suite(self.catalog, asked)

    @functools.cached_property
    def _cluster(self) -> StandingCluster:
        """The shared cluster. It is created at its first use, because `--lf` may still change the seed."""
        return StandingCluster(
            self._testbed, self._requested_config, self._store, PytestLog(self.live.show), self.catalog.parts
        )

    @functools.cached_property
    def has_own_state(self) -> bool:
        """False if the nodes are declared stateless, or if they have no leader and are seen to keep no data."""
        if topology_of(self.system).is_stateless:
            return False
        can_probe_for_data = topology_of(self.system).has_plain_replicas and self.can_run_in_child
        if not can_probe_for_data:
            return True
        return try_boot(self.config, self.config.backend, "looking whether the nodes keep data").may_keep_data

    @property
    def system(self) -> System:
        """The system under test."""
        return self._testbed.system

    def promises(self) -> dict[str, str]:
        """Map each promise of the system to what the user must change to have it tested; "" if no change is needed."""
        return promises_of(self.system, self.config, self.catalog.workloads, self.catalog.impossible)

    @property
    def has_usual_load(self) -> bool:
        """Whether the user has left the faults, the load and the workloads' options to the suite."""
        workload_options = {key for name in self.catalog.workloads for key in workloads.find(name)({}).options}
        is_load_adaptive = {"time_limit", "rate", "concurrency"} <= {*self._requested_config.adapts}
        return (
            self.catalog.has_scenarios
            and is_load_adaptive
            and workload_options.isdisjoint(self._requested_config.options)
        )

    @property
    def name(self) -> str:
        """What a description calls its system; empty if that is only the name of its file."""
        is_named = info_of(self.system).is_described and self.system.name != Path(self.config.system).stem
        return self.system.name if is_named else ""

    @property
    def cuts_network(self) -> bool:
        """Whether starting the cluster moves pytest into a network namespace, without access to the outside network."""
        return self.has_machines and self._testbed.backend.name == "netns"

    @property
    def can_run_side_by_side(self) -> bool:
        """Whether the suite can run several real clusters in parallel, in separate processes."""
        return self._testbed.can_reuse(self.config) and not is_virtual(self.config)

    @property
    def has_machines(self) -> bool:
        """Whether tests share one cluster that pytest can reach. False if each run has its own container or VM."""
        return self._testbed.sandbox is None

    @property
    def is_class(self) -> bool:
        """Whether the system is a Python class of the user's. It may depend on this process, such as on a fixture."""
        return is_users(self.system) and not info_of(self.system).is_described

    @property
    def can_run_in_child(self) -> bool:
        """Whether a child process can do a run on real nodes just as pytest's process would."""
        has_local_nodes = self.has_machines and self._testbed.backend.name in ("netns", "docker")
        return has_local_nodes and not self.is_class

    def chosen_for_workers(self) -> dict[str, Any]:
        """Return the options that the workers of pytest-xdist must not choose again."""
        chosen: dict[str, Any] = {"seed": self.config.seed}
        if self._testbed.why_backend:  # kingslayer made the choice, which may have cost a trial boot
            chosen["backend"] = self.config.backend
        if self.config.has_open_view:
            chosen[_OPEN_VIEW] = True
        if self.catalog.has_scenarios:
            chosen[_OWN_STATE] = self.has_own_state
        return chosen

    def prepare_process(self, config: pytest.Config) -> None:
        """Enter the user namespace that netns needs without root, if tests will reach the nodes from this process."""
        if not self.cuts_network:
            return
        from kingslayer.clusters.backends import namespaces  # Windows cannot import it

        is_root = namespaces.has_loop_devices()
        if is_root or not (self.is_class or may_use_cluster(config)):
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
        if not self.has_machines:
            self._leave_sandbox()
        try:
            if self.cuts_network:
                self._testbed.backend.enter()
            self.is_up = True
            self._cluster.up()
        except HarnessError as error:
            pytest.exit(str(error), returncode=error.exit_code)
        return self._cluster

    def _leave_sandbox(self) -> None:
        """Switch from per-run containers or VMs to a backend whose nodes pytest can reach.

        Skip the test if no such backend works.
        """
        try:
            testbed = Testbed.open(self._requested_config, PytestLog())
        except HarnessError as error:
            pytest.skip(
                "the `cluster` fixture needs direct network access to the nodes (run_workload "
                f"does not): {error.message}"
            )
        self._cluster.close()
        self._testbed = testbed
        self.config = testbed.fill(self._requested_config)
        parts = self.catalog.parts.difference(testbed.backend.lacks)
        self._cluster = StandingCluster(testbed, self._requested_config, self._store, PytestLog(self.live.show), parts)

    def close(self) -> None:
        """Shut down the shared cluster."""
        self._cluster.close()

    def seed_of(self, test: str) -> int:
        """Return a test's base seed: the session's seed, or the one with which the test last failed if it is rerun."""
        return self.last_failed.reruns.get(test, Draw(self.config.seed)).seed

    def tests_of(self, definition: pytest.Item, *, of_scenarios: bool) -> list[SuiteTest]:
        """Return the tests of a function that takes the fixtures `each_…`. It may be a user's."""
        if of_scenarios:
            function = Function.SCENARIO
        elif is_shipped(definition):
            function = Function(definition.name)
        else:
            return self.catalog.mixed(lambda name: self.seed_of(f"{definition.nodeid}[{name}]"))
        return [test for test in self.plan.tests if test.function is function]

    def runner(self, item: pytest.Item) -> RunWorkload:
        """Return the function with which a test runs workloads."""
        config = replace(self.config, seed=self.seed_of(item.nodeid))
        params = item.callspec.params if hasattr(item, "callspec") else {}
        made_from = (params.get("each_workload"), params.get("each_scenario"))
        scenarios = self.tests_of(item, of_scenarios=True) if all(made_from) else []
        planned = next((test for test in scenarios if (test.workload, test.faults) == made_from), None)
        return RunWorkload(config, item, self._store, self._cluster, self._given, self._interval_s, planned)

    def experimenter(self, item: pytest.Item) -> RunExperiment:
        """Return the function with which a test starts experiments."""
        config = replace(self.config, seed=self.seed_of(item.nodeid))
        return RunExperiment(config, item, self._store, self._cluster, self._given)

    def suite_runner(self, item: pytest.Item, run: PlannedRun, suite_runs: SuiteRuns) -> RunShipped:
        """Return the `run_workload` function that reports a planned run under `item`."""
        return RunShipped(self.plan, run, suite_runs, item, self._store, self._cluster, self._given)

    def pytest_report_header(self) -> str:
        """Show the system, the backend and the seed."""
        config = self.config
        backend = self._testbed.describe()
        nodes = amount(config.nodes, "node")
        header = f"cluster: {self.name or config.system} {config.version}, {nodes}, {backend}, seed {config.seed}"
        if commit := commit_of(config):
            header += f", commit {visible(short(commit))}"
        if self._testbed.why_backend:
            header += f"\nbackend: {visible(self._testbed.why_backend)}"
        return header

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Say again why a backend without disk faults or without a sandbox was chosen: `-q` hides the header."""
        if self._testbed.why_backend and ("disk" in self._testbed.backend.lacks or self.config.has_open_view):
            terminalreporter.write_line(f"backend: {visible(self._testbed.why_backend)}", yellow=True)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """With `--lf`, `--ff` or `--stepwise`, give each failed test the seed with which it failed."""
        config = session.config
        self._selection = " ".join([*config.args, config.option.keyword])
        self.last_failed.load(config)
        if self.last_failed.reruns and config.option.lf:  # with --ff, the other tests still get new faults
            *_, latest = self.last_failed.reruns.values()
            self.use_seed(latest.seed)

    def use_seed(self, seed: int) -> None:
        """Replace the session's seed, before any test is collected."""
        self.config = replace(self.config, seed=seed)
        self._requested_config = replace(self._requested_config, seed=seed)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Remember the draw of a failed test."""
        script_length = str(self.config.options.get(SCRIPT_LENGTH, ""))  # the replay of a further run has it
        self.last_failed.note(report, Draw(self.config.seed, int(script_length) if script_length.isdecimal() else 1))

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Store the draws of the failed tests in pytest's cache."""
        self.last_failed.save(session.config)


def _replay_options(config: RunConfig, values: Mapping[str, Any], *, matrix: bool) -> list[str]:
    """Return the options that the command for replaying a test must repeat."""
    # The command has the first three anyway. An option that the run adapts would be fixed if the command named it.
    implied = ("nodes", "backend", "seed", *config.adapts)
    words = [*pytest_words({key: value for key, value in values.items() if key not in implied})]
    if matrix:
        words.append("--cluster-matrix")
    return words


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
        has_own_state = values.pop(_OWN_STATE, None)
        has_open_view = values.pop(_OPEN_VIEW, UNSET)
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

    matrix = options.is_on(pytest_config, "--cluster-matrix")
    live = LiveProgress(pytest_config, testbed.system)
    session = ClusterSession(testbed, config, options.store(pytest_config), values, live, matrix=matrix)
    if has_own_state is not None:  # all workers must collect the same tests
        session.has_own_state = has_own_state
    return session
