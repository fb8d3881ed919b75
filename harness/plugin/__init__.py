"""The pytest plugin: its options, fixtures and hooks.

Every session of pytest loads this module, so it imports only pytest and the declaration of the options. The other
modules of this package are loaded when `--cluster` is given.

- The suite's runs execute in child processes. Only a project's own tests and classes reach the nodes from pytest's
  process; own_tests.py says why that must be prepared in `pytest_configure`.
- Each worker of pytest-xdist reads the command line again. So the controller passes on its seed and its backend.
"""

from __future__ import annotations

import argparse
import functools
import os
from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

from kingslayer.border import ByName
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.anomalies_first import AnomaliesFirst
from kingslayer.harness.plugin.experiment_fixture import ExperimentFixture
from kingslayer.harness.plugin.options import EXPECT_ANOMALY, NEEDED
from kingslayer.harness.plugin.own_faults import faults_supplied

if TYPE_CHECKING:
    from kingslayer.clusters.systems.kubernetes.local import ApiServer
    from kingslayer.harness.cluster.experiment.api import Experiment
    from kingslayer.harness.cluster.standing import StandingCluster
    from kingslayer.harness.plugin.session import ClusterSession
    from kingslayer.harness.plugin.suite_tests import SuiteTests
    from kingslayer.options.config import RunConfig

EACH: Final = ("each_workload", "each_nemesis")
"""A test with both of these arguments runs once for each workload of the system."""
SCENARIO: Final = ("each_workload", "each_scenario")
"""A test with both arguments runs once per scenario (scripted fault schedule) and workload that suits it."""

FIXTURES: Final = ByName[Callable[[pytest.FixtureRequest], object]](
    {
        "containers": "kingslayer.addons.containers.fixture:create",
        "maelstrom": "kingslayer.addons.maelstrom.fixture:create",
    }
)
"""What creates each fixture of an add-on. This module declares them, so that only their tests load the add-on."""

_SESSION: Final[pytest.StashKey[ClusterSession]] = pytest.StashKey()
_SUITE: Final[pytest.StashKey[SuiteTests]] = pytest.StashKey()
_CHOSEN: Final = "kingslayer_chosen"
"""The key under which a worker of pytest-xdist receives the options that its controller has chosen."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the `--cluster` options with pytest."""
    options.declare(parser)


def pytest_addhooks(pluginmanager: pytest.PytestPluginManager) -> None:
    """Stop pytest from rewriting the assertions of all our modules, as it does for each package that has a plugin.

    This is the first hook that a plugin gets.

    pytest would ignore their bytecode, and compile them again in each fresh CI job. It has no public switch for a
    whole package. If it renames this attribute, sessions only get slower.
    """
    marked: set[str] = getattr(pluginmanager.rewrite_hook, "_must_rewrite", set())
    marked -= {name for name in marked if name.partition(".")[0] == "kingslayer"}


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Generator[None]:
    """Explain the error when a conftest defines an option of the same name, or lacks its imports."""
    try:
        return (yield)
    except (ValueError, argparse.ArgumentError) as error:
        if "--cluster" in str(error):
            raise options.taken(error) from error
        raise
    except Exception as error:  # pytest's class for a conftest's failure is private
        cause = error.__cause__
        if isinstance(cause, ImportError) and getattr(early_config.known_args_namespace, "cluster", None):
            cause.add_note("hint: kingslayer's suite needs no conftest.py; add --noconftest to run it without yours")
        raise


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """With `--cluster`, choose the system and the backend. The machines start when the first test needs them."""
    of_session = ExitStack()
    of_session.enter_context(faults_supplied(config))
    config.add_cleanup(of_session.close)
    config.pluginmanager.register(AnomaliesFirst())
    config.addinivalue_line(
        "markers", f"{EXPECT_ANOMALY}(kind, cause=..., reason=...): this anomaly of kingslayer does not fail the test"
    )

    runs_no_tests = config.option.help or config.option.version
    if runs_no_tests or not options.value(config, "--cluster"):
        return
    from kingslayer.harness.plugin.described import has_workers

    if has_workers(config):
        _configure_for_workers(config)
    else:
        _configure_for_cluster(config)


def _configure_for_workers(config: pytest.Config) -> None:
    """Make a description of worker programs the session's test. Such programs need no cluster."""
    from kingslayer.harness.plugin.described import DescribedWorkers

    workers = DescribedWorkers(config)
    config.pluginmanager.register(workers, "kingslayer-workers")
    if not options.names_paths(config):
        config.args[:] = [str(workers.path)]


def _configure_for_cluster(config: pytest.Config) -> None:
    """Register the plugins that collect, schedule and report the tests of a cluster."""
    from kingslayer.harness.plugin.booted_by_hand import BootedByHand
    from kingslayer.harness.plugin.collection import Collection
    from kingslayer.harness.plugin.further_seeds import FurtherSeeds
    from kingslayer.harness.plugin.live import LiveProgress
    from kingslayer.harness.plugin.nightly import Nightly
    from kingslayer.harness.plugin.scheduler import require_scheduler
    from kingslayer.harness.plugin.session import open_session
    from kingslayer.harness.plugin.suite_tests import SuiteTests
    from kingslayer.harness.plugin.summary import SessionSummary
    from kingslayer.harness.plugin.tally import Tally

    chosen_by_xdist_controller = getattr(config, "workerinput", {}).get(_CHOSEN, {})
    session = open_session(config, chosen_by_xdist_controller)
    config.stash[_SESSION] = session
    config.stash[options.SESSION_CONFIG] = session.under_test.config
    config.add_cleanup(session.close)

    config.pluginmanager.register(session, "kingslayer-session")
    suite = config.stash[_SUITE] = SuiteTests(session, config)
    if session.can_resume:
        config.pluginmanager.register(Nightly(session, config))
    tally = Tally(session, config)
    for plugin in (tally, Collection(session), suite, FurtherSeeds(suite), SessionSummary(session, tally, config)):
        config.pluginmanager.register(plugin)
    config.pluginmanager.register(BootedByHand(options.store(config)))
    config.pluginmanager.register(LiveProgress(session.status, session.under_test), "kingslayer-live")

    if not options.names_paths(config) and config.getini("cluster_testpaths"):
        config.args[:] = map(str, config.getini("cluster_testpaths"))
    session.prepare_process(config)  # it looks into the files in `config.args`
    require_scheduler(config)  # dask starts threads, after which the process could enter no user namespace


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Pass the seed and the backend on to a worker of pytest-xdist."""
    if session := node.config.stash.get(_SESSION, None):
        node.workerinput[_CHOSEN] = session.under_test.chosen_for_workers()


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> pytest.Collector | None:
    """Collect the files of regression cases."""
    if not file_path.name.endswith(".case.toml") or file_path.name.startswith("."):
        return None
    from kingslayer.harness.plugin.regressions import CaseFile
    from kingslayer.harness.run.store import RUNS

    # A case that a session has left in the store is no test of the project, unless the command names it.
    is_named = parent.session.isinitpath(file_path) or parent.session.isinitpath(file_path.parent)
    is_in_session_folder = (file_path.parent.parent / RUNS).exists()
    if is_in_session_folder and not is_named:
        return None
    return CaseFile.from_parent(parent, path=file_path)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Say which regression cases seem fixed. With `--cluster`, the session's own summary does that."""
    if _SESSION not in config.stash:
        for report in terminalreporter.stats.get("passed", ()):
            if advice := getattr(report, "kingslayer_advice", ""):
                terminalreporter.write_line(advice, yellow=True)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize tests that take `each_workload` together with `each_nemesis` or `each_scenario`."""
    names = next((names for names in (EACH, SCENARIO) if set(names) <= set(metafunc.fixturenames)), None)
    if names is None:
        return
    session = metafunc.config.stash.get(_SESSION, None)
    if session is None:
        skipped = pytest.param("", "", marks=pytest.mark.skip(reason=NEEDED), id="needs-cluster")
        metafunc.parametrize(names, [skipped])
        return
    from kingslayer.harness.plugin.items import as_parameters

    tests = session.tests_of(metafunc.definition, of_scenarios=names is SCENARIO)
    metafunc.parametrize(names, [*map(as_parameters, tests)])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Set KINGSLAYER_TEST to the test's id, relative to the working directory, for the commands that replay it.

    Its runs may name the faults in its file.
    """
    path = os.path.relpath(item.path, item.config.invocation_params.dir)
    _, separator, name = item.nodeid.partition("::")
    name = name.replace("\0", "")  # a parameter's id may contain NUL, but an environment variable cannot
    with pytest.MonkeyPatch.context() as patch, faults_supplied(item.config, item):
        patch.setenv("KINGSLAYER_TEST", path + separator + name)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Let a report carry its test's runs, and pytest's short summary begin with the kind of an anomaly."""
    report = yield
    if call.excinfo and options.REPEATED_BY in item.stash:
        from kingslayer.harness.plugin.late_failures import add_to_runs

        add_to_runs(item, call.excinfo.value, item.stash[options.REPEATED_BY])
    if options.HANDED_IN in item.stash:
        from kingslayer.harness.plugin import handed_in

        handed_in.attach(item, report)
    if crash := getattr(report.longrepr, "reprcrash", None):
        crash.message = crash.message.removeprefix("kingslayer.api.errors.AnomalyFound: ")
    return report


@pytest.fixture(scope="session")
def cluster(_kingslayer_cluster: StandingCluster) -> StandingCluster:
    """The cluster of `--cluster=N`. Its machines start at the first use and serve all tests of the session."""
    return _kingslayer_cluster


@pytest.fixture(scope="session")
def _kingslayer_cluster(pytestconfig: pytest.Config) -> Iterator[StandingCluster]:
    """The shared cluster under a private name, which still works if a project has its own `cluster` fixture."""
    session = pytestconfig.stash.get(_SESSION, None)
    if session is None:
        pytest.skip(NEEDED)
    yield session.bring_up()
    session.close()


@pytest.fixture
def containers(request: pytest.FixtureRequest) -> object:
    """Injects faults into running containers: `with containers("db", "api").partition(): ...`."""
    __tracebackhide__ = True
    return FIXTURES["containers"](request)


@pytest.fixture(scope="session")
def kube_apiserver(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """A real API server of Kubernetes on this host, for all tests of the session. It has no kubelet."""
    from kingslayer.harness.plugin.kubernetes import serve

    __tracebackhide__ = True
    yield from serve(pytestconfig, tmp_path_factory.mktemp("kube-apiserver"))


@pytest.fixture
def maelstrom(request: pytest.FixtureRequest) -> object:
    """A function that tests a program that speaks Maelstrom's protocol, and raises unless the run is valid."""
    return FIXTURES["maelstrom"](request)


@pytest.fixture
def run_workload(request: pytest.FixtureRequest) -> Callable[..., Any]:
    """A function that runs a workload under faults, and raises AnomalyFound or Inconclusive unless it is valid."""
    config: pytest.Config = request.config
    session = config.stash.get(_SESSION, None)
    if session is None:
        return functools.partial(_without_cluster, request)
    from kingslayer.harness.plugin.collection import start_cluster, uses_fixture
    from kingslayer.harness.plugin.items import is_shipped

    # The built-in suite starts its runs ahead, on clusters of their own. A user's test gets the shared cluster.
    if is_shipped(request.node):
        return config.stash[_SUITE].runner(request)
    # Without `has_machines`, each run has its own container or VM, and needs no shared cluster.
    if session.under_test.has_machines or uses_fixture(request.node, "cluster"):
        start_cluster(request)
    return session.runner(request.node)


@pytest.fixture
def experiment(request: pytest.FixtureRequest) -> ExperimentFixture:
    """A function whose `with` block is a run: in it, the test injects faults and sends requests under a light load."""
    session = request.config.stash.get(_SESSION, None)
    if session is None:
        return ExperimentFixture(functools.partial(_experiment_without_cluster, request))
    from kingslayer.harness.plugin.collection import start_cluster

    start_cluster(request)
    return ExperimentFixture(session.experimenter(request.node).experiment)


def _without_cluster(request: pytest.FixtureRequest, *args: Any, backend: str = "", **run_options: Any) -> Any:
    """Implement `run_workload` without `--cluster`."""
    __tracebackhide__ = True
    config = _simulated_config(request, backend)
    from kingslayer.harness.plugin.runs import RunWorkload

    interval_s = options.of_runs(request.config).get("interval")
    run = RunWorkload(config, request.node, options.store(request.config), interval_s=interval_s)
    return run(*args, backend=backend, **run_options)


def _experiment_without_cluster(
    request: pytest.FixtureRequest, *args: Any, backend: str = "", **run_options: Any
) -> AbstractContextManager[Experiment]:
    """Implement `experiment` without `--cluster`."""
    __tracebackhide__ = True
    config = _simulated_config(request, backend)
    from kingslayer.harness.plugin.experiments import RunExperiment

    run = RunExperiment(config, request.node, options.store(request.config))
    return run.experiment(*args, backend=backend, **run_options)


def _simulated_config(request: pytest.FixtureRequest, backend: str) -> RunConfig:
    """Return the defaults of a test's runs in a session without a cluster. Skip the test unless it simulates."""
    __tracebackhide__ = True
    from kingslayer.clusters.backends.choice import SIMULATED, find_backend
    from kingslayer.harness.plugin.items import backend_asked_by

    if backend_asked_by(request.node, backend) != SIMULATED:
        if backend:
            find_backend(backend)  # a misspelt name must not skip the test
        pytest.skip(NEEDED)
    from kingslayer.harness.cluster.configure import configure

    return configure(options.system(request.config), options.of_runs(request.config))
