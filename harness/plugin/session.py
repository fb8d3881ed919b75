"""One session of pytest with `--cluster`: one system on one set of machines.

Every run starts the system anew on these machines. With pytest-xdist each worker has machines of its own. The
controller runs no tests, but it opens a session, too: it chooses the backend, and installs the system once.

Here "session" always means pytest's. The harness's class `Session` is called the testbed.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer import nemesis, workloads
from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.harness.findings.known import shared_with_runs
from kingslayer.harness.plugin import cases, options
from kingslayer.harness.plugin.downloads import Downloads
from kingslayer.harness.plugin.live import LiveProgress
from kingslayer.harness.plugin.log import PytestLog, StartLog
from kingslayer.harness.plugin.one_by_one import RunInChild
from kingslayer.harness.plugin.own_tests import may_use_cluster
from kingslayer.harness.plugin.runs import RunWorkload
from kingslayer.harness.plugin.shipped import SCRIPTED, UNFIT, RunShipped
from kingslayer.harness.plugin.text import runs_of
from kingslayer.harness.run.commits import commit_of, short
from kingslayer.harness.signals.hooks import is_users
from kingslayer.harness.subjects.cluster.boot_in_child import try_boot
from kingslayer.harness.subjects.cluster.configure import configure, left_open, resized
from kingslayer.harness.subjects.cluster.driving.scenario import (
    DISK_FAULTS,
    concerns,
    has_plain_replicas,
    is_stateless,
    is_store,
    unmixed,
    why_unfit,
    workloads_of,
)
from kingslayer.harness.subjects.cluster.evidence.recovery import is_virtual
from kingslayer.harness.subjects.cluster.judging.promised import promises_of
from kingslayer.harness.subjects.cluster.session import Session, workloads_for_bug
from kingslayer.harness.subjects.cluster.standing import StandingCluster
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig, pytest_words
from kingslayer.reports.words import amount
from kingslayer.text.printable import visible
from kingslayer.workloads import suite
from kingslayer.workloads.scripts.options import CYCLES

_SEEDS: Final = "kingslayer/seeds"
"""The key in pytest's cache that has the seed of each failed test."""
_OWN_STATE: Final = "has_own_state"


class ClusterSession:
    """The pytest plugin that owns the shared cluster, and chooses the test cases and seeds of a `--cluster` session.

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
        session: Session,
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
        self._user_chose_faults = "nemesis" in values
        self._matrix = matrix
        self.has_scenarios = not (self._user_chose_faults or matrix)
        self.is_up = False

        self._repeated: set[str] = set()
        self.rerun_seeds: dict[str, int] = {}
        self._failed_seeds: dict[str, int] = {}
        self._last_failed: dict[str, bool] = {}

        possible = session.possible(self.config)
        # Nodes that keep their state in a shared database have nothing to lose on their own disks.
        if is_stateless(session.system) and not self._user_chose_faults:
            possible = [name for name in possible if name not in DISK_FAULTS]
        # A system that lists no families under `survives` claims to survive all.
        survived = [name for name in possible if name in (info_of(session.system).survives or possible)]
        self._families = self.config.nemesis if self._user_chose_faults else survived
        self.impossible = session.impossible(self.config)
        self._workloads = _suite_workloads(session.system, config)

        # The nodes get the instrumentation ("parts") for all faults that may come. A schedule file may hold any.
        names_only_families = self._user_chose_faults and nemesis.FAMILIES.keys() >= set(self._families)
        self.parts = session.usual_parts(self._families if names_only_families else possible)

    @functools.cached_property
    def _cluster(self) -> StandingCluster:
        """The shared cluster. It is created at its first use, because `--lf` may still change the seed."""
        return StandingCluster(
            self._testbed, self._requested_config, self._store, PytestLog(self.live.show), self.parts
        )

    @functools.cached_property
    def has_own_state(self) -> bool:
        """False if the nodes are declared stateless, or if they have no leader and are seen to keep no data."""
        if is_stateless(self.system):
            return False
        can_probe_for_data = has_plain_replicas(self.system) and self.can_run_in_child
        if not can_probe_for_data:
            return True
        return try_boot(self.config, self.config.backend, "looking whether the nodes keep data").may_keep_data

    @property
    def system(self) -> System:
        """The system under test."""
        return self._testbed.system

    def promises(self) -> dict[str, str]:
        """Map each promise of the system to what the user must change to have it tested; "" if no change is needed."""
        return promises_of(self.system, self.config, self._workloads, self.impossible)

    @property
    def has_usual_load(self) -> bool:
        """Whether the user has left the faults, the load and the workloads' options to the suite."""
        workload_options = {key for name in self._workloads for key in workloads.find(name)({}).options}
        is_load_adaptive = {"time_limit", "rate", "concurrency"} <= {*self._requested_config.adapts}
        return self.has_scenarios and is_load_adaptive and workload_options.isdisjoint(self._requested_config.options)

    @property
    def may_race(self) -> bool:
        """Whether the default selection of tests has the races, which send competing requests for one lock or task.

        A general key-value store, such as etcd, puts all requests into one order anyway.
        """
        return not is_store(self.system, self._workloads)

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
        if self.has_scenarios:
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
            testbed = Session.open(self._requested_config, PytestLog())
        except HarnessError as error:
            pytest.skip(
                "the `cluster` fixture needs direct network access to the nodes (run_workload "
                f"does not): {error.message}"
            )
        self._cluster.close()
        self._testbed = testbed
        self.config = testbed.fill(self._requested_config)
        parts = self.parts.difference(testbed.backend.lacks)
        self._cluster = StandingCluster(testbed, self._requested_config, self._store, PytestLog(self.live.show), parts)

    def close(self) -> None:
        """Shut down the shared cluster."""
        self._cluster.close()

    def seed_of(self, test: str) -> int:
        """Return a test's base seed: the session's seed, or the one with which the test last failed if it is rerun."""
        return self.rerun_seeds.get(test, self.config.seed)

    def is_repeated(self, test: str) -> bool:
        """Return whether a test has failed before, and `--lf`, `--ff` or `--stepwise` asks for it."""
        return test in self._repeated

    def cases(self, test: str = "", further: int = 0) -> cases.Cases:
        """Return the parameters of a test that takes `each_nemesis`, as {case id: (workload, fault families)}.

        `test` is the test function's node id. `further` is added to the seed, to draw different fault combinations.
        """
        # These tests play fixed scripts without faults. Only workloads with the option CYCLES have scripts.
        if test in SCRIPTED:
            scripted = [name for name in self._workloads if CYCLES in workloads.find(name)({}).options]
            return {name: (name, "none") for name in scripted if self.has_scenarios}
        if self._matrix and self._user_chose_faults:
            return cases.matrix(self._workloads, self._families or ["none"])
        if self._matrix:
            return cases.matrix(self._workloads, ["none", *self._families])

        # Under `--lf` each case has the seed with which it failed, so each is taken from a draw of its own.
        mixes = {}
        for name in self._workloads:
            seed = self.seed_of(f"{test}[{name}]") + further
            mixes[name] = cases.mixes(self._workloads, self._families, seed)[name]

        covers_all_families = self.has_scenarios and test.startswith(f"{suite.__name__}::")
        if self._workloads and covers_all_families:
            mixes |= cases.on_request(self._workloads[0], self._remaining_families())
        return mixes

    def _remaining_families(self) -> list[str]:
        """Return the applicable fault families that no workload test and no scenario test injects."""
        # `unmixed` has the families that are impossible here, or that the system does not claim to survive.
        excluded = {*self._families, *OF_LOAD, *unmixed(self.system, self.impossible)}
        for case in self.scenario_cases():
            if not case.marks:  # the only mark is `skip`
                _, scenario = case.values
                excluded.update(scenarios.shipped(scenario).families())

        remaining = []
        for name, family in nemesis.FAMILIES.items():
            needs_opt_in = family.needs_next_version or Effect.DAMAGES_DATA in family.effects
            if name in excluded or needs_opt_in:
                continue
            # Stateless nodes get only connection faults. The others are about a node's own state.
            if family.needs_relays or self.has_own_state:
                remaining.append(name)
        return remaining

    def scenario_cases(self, selection: str = "") -> list[Any]:
        """Return a `pytest.param(workload, scenario)` for each scenario test. Those that do not fit are skipped.

        Args:
            selection: the test ids and keywords on the command line. A case that the suite leaves out exists if they
                name it, so the ids of earlier releases keep working.
        """
        if not self.has_scenarios:
            return []

        params = []
        for name in scenarios.FILES:
            scenario = scenarios.shipped(name)
            # A scenario about a shared database does not concern a system without one.
            is_in_suite = scenario.facts.suite and concerns(scenario, self.system)
            if is_in_suite or name in selection:
                params += self._cases_of_scenario(name, scenario, _selected_cases(name, selection))
        return params

    def _cases_of_scenario(self, name: str, scenario: scenarios.Scenario, selected: Mapping[str, str]) -> list[Any]:
        """Return a scenario's default cases, and those that the user has selected. If it does not fit, all skip."""
        nodes = resized(self.config, scenario).nodes
        if why := why_unfit(
            scenario, self.system, nodes, self._workloads, self.impossible, has_own_state=self.has_own_state
        ):
            skip = pytest.mark.skip(f"{UNFIT}: {why}")
            return [pytest.param("", name, id=case, marks=skip) for case in dict.fromkeys((name, *selected))]

        defaults = workloads_of(scenario, self.system, self._workloads)
        workload_by_case = {f"{name}-{workload}": workload for workload in defaults}
        for case, workload in selected.items():
            if not workload:  # the command line names only the scenario
                workload_by_case[case] = defaults[0]
            elif workload in self._workloads:
                workload_by_case[case] = workload
        return [pytest.param(workload, name, id=case) for case, workload in workload_by_case.items()]

    def runner(self, item: pytest.Item) -> RunWorkload:
        """Return the function with which a test runs workloads."""
        config = replace(self.config, seed=self.seed_of(item.nodeid))
        return RunWorkload(config, item, self._store, self._cluster, self._given, self._interval_s)

    def suite_runner(self, item: pytest.Item, test: str, further: int = 0, *, in_child: bool = False) -> RunShipped:
        """Return the `run_workload` function for the suite test with the id `test`.

        Its runs are reported under `item`, and `further` is added to its seed.
        """
        config = replace(self.config, seed=self.seed_of(test) + further)
        kind = RunInChild if in_child else RunShipped
        runner = kind(config, item, self._store, self._cluster, self._given, self._interval_s)
        if isinstance(runner, RunInChild):
            runner.parts = self.parts
            runner.live = self.live
        runner.test = test
        return runner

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
        """Say again why a backend without disk faults was chosen, because `-q` hides the header."""
        if self._testbed.why_backend and "disk" in self._testbed.backend.lacks:
            terminalreporter.write_line(f"backend: {visible(self._testbed.why_backend)}", yellow=True)

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """With `--lf`, `--ff` or `--stepwise`, give each failed test the seed with which it failed."""
        config = session.config
        cache = getattr(config, "cache", None)
        if cache is None:
            return
        self._failed_seeds = cache.get(_SEEDS, {})
        # This is pytest's own dict. A test that is added to it counts as failed in the next `--lf`.
        self._last_failed = getattr(config.pluginmanager.get_plugin("lfplugin"), "lastfailed", {})
        reruns_failures = any(getattr(config.option, name, False) for name in ("lf", "failedfirst", "stepwise"))
        self._repeated = {*self._failed_seeds, *cache.get("cache/lastfailed", {})} if reruns_failures else set()
        if reruns_failures and self._failed_seeds and options.value(config, "--cluster-seed") is None:
            self.rerun_seeds = dict(self._failed_seeds)
            # A test is added at the end when it fails, so this is the seed of the most recent such failure.
            latest_seed = [*self._failed_seeds.values()][-1]
            if config.option.lf:  # with --ff, the other tests still get new faults
                self.use_seed(latest_seed)

    def use_seed(self, seed: int) -> None:
        """Replace the session's seed, before any test is collected."""
        self.config = replace(self.config, seed=seed)
        self._requested_config = replace(self._requested_config, seed=seed)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Remember the seed of a failed test for `--lf`, and forget it once the test passes.

        With `--cluster-budget`, one last test repeats the others with more seeds. Its report has `failed_seeds`: by the
        id of a repeated test, the first of those seeds with which it failed.
        """
        if seeds := getattr(report, "failed_seeds", None):
            # Only one seed is kept per test. If the test has failed by itself, `--lf` must repeat that failure, so its
            # seed wins over that of a repetition.
            self._failed_seeds = seeds | self._failed_seeds
            self._last_failed.update(dict.fromkeys(seeds, True))
        elif report.when == "call" and not report.skipped:
            self._failed_seeds.pop(report.nodeid, None)
            if report.failed and runs_of(report.user_properties):
                self._failed_seeds[report.nodeid] = self.seed_of(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Store the seeds of the failed tests in pytest's cache."""
        cache = getattr(session.config, "cache", None)
        if cache and not options.is_xdist_worker(session.config):
            cache.set(_SEEDS, self._failed_seeds)


def _replay_options(config: RunConfig, values: Mapping[str, Any], *, matrix: bool) -> list[str]:
    """Return the options that the command for replaying a test must repeat."""
    # The command has the first three anyway. An option that the run adapts would be fixed if the command named it.
    implied = ("nodes", "backend", "seed", *config.adapts)
    words = [*pytest_words({key: value for key, value in values.items() if key not in implied})]
    if matrix:
        words.append("--cluster-matrix")
    return words


def _suite_workloads(system: System, config: RunConfig) -> list[str]:
    """Return the system's default workloads, or those that can detect the bug that the option `bug` plants.

    The workload "queue" is added for a server with real queues. A general key-value store keeps a queue in ordinary
    keys, which the other workloads test.
    """
    names = workloads_for_bug(system, config.options.get("bug"))
    if "queue" in system.facets and not is_store(system, names):
        return [*dict.fromkeys((*names, "queue"))]
    return names


def _selected_cases(scenario: str, selection: str) -> dict[str, str]:
    """Return {case id: workload} for the cases of a scenario that the command line names. The bare name has ""."""
    selected = {}
    if f"[{scenario}]" in selection:  # without the brackets, each longer id would match, too
        selected[scenario] = ""
    for workload in workloads.every():
        if f"{scenario}-{workload}" in selection:
            selected[f"{scenario}-{workload}"] = workload
    return selected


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
        config = configure(options.system(pytest_config), values)
        config = replace(config, adapts=left_open(options.of_runs(pytest_config, with_defaults=False)))
        plan_run(config)  # wrong names of faults are reported before anything starts
        known = options.known(pytest_config)  # and so is a malformed known.toml
        testbed = Session.open(config, StartLog(), is_local=False, keeps_network=True)
    except ClusterError as error:
        pytest.exit(str(error), returncode=error.exit_code)
    except HarnessError as error:
        raise pytest.UsageError(str(error)) from None

    sharing = ExitStack()
    sharing.enter_context(shared_with_runs(known))
    pytest_config.add_cleanup(sharing.close)

    matrix = options.is_on(pytest_config, "--cluster-matrix")
    live = LiveProgress(pytest_config, testbed.system)
    session = ClusterSession(testbed, config, options.store(pytest_config), values, live, matrix=matrix)
    if has_own_state is not None:  # all workers must collect the same tests
        session.has_own_state = has_own_state
    return session
