"""The pytest plugin: its options, fixtures and hooks.

Every session of pytest loads this module, so it imports only pytest. The other modules of this package are loaded when
`--cluster` is given.

- The netns backend must be entered before the process has a thread or an event loop. So `pytest_configure` opens the
  session before it does anything else.
- Each worker of pytest-xdist reads the command line again. So the controller passes on the seed that it has drawn.
"""

from __future__ import annotations

import argparse
import functools
from collections.abc import Callable, Generator, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from kingslayer.harness.cluster.standing import StandingCluster
    from kingslayer.harness.containers.api import Containers
    from kingslayer.harness.plugin.session import ClusterSession

NEEDED: Final = "needs a cluster: give --cluster=N, such as --cluster=5"
EACH: Final = ("each_workload", "each_nemesis")
"""A test with both of these arguments runs once for each workload of the system."""

_SESSION: Final[pytest.StashKey[ClusterSession]] = pytest.StashKey()
_SEED: Final = "kingslayer_seed"

_OPTIONS: Final[dict[str, tuple[str, str | None, str]]] = {
    "cluster": ("N", None, "start a cluster of N nodes; without this option, tests that need a cluster are skipped"),
    "cluster-system": ("NAME", "etcd", "the system to test: etcd, etcd:3.5.1, or module:Class for your own"),
    "cluster-backend": ("NAME", "", "docker, netns, ssh or memory (default: the first that works)"),
    "cluster-hosts": ("NAMES", "", "your machines, reached over SSH: a,b,c or a file; they become the nodes"),
    "cluster-facet": ("NAMES", None, "which implementation of a facet to test, such as lock=recipe for etcd"),
    "cluster-nemesis": ("NAMES", None, "families of faults to inject, such as partition,kill; none for no faults"),
    "cluster-time-limit": ("S", "10", "seconds for which clients send operations in each run"),
    "cluster-seed": ("N", None, "the seed of all random choices (default: a new one, shown in the header)"),
    "cluster-store": ("DIR", "store", "the folder that keeps the runs"),
}
_MATRIX: Final = "run each workload under each family of faults alone, and without faults"


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare the options. Each has a twin in the ini file."""
    group = parser.getgroup("kingslayer", "consistency tests on a real cluster (kingslayer)")
    try:
        for name, (metavar, default, text) in _OPTIONS.items():
            group.addoption(f"--{name}", metavar=metavar, help=f"{text} (default: {default})" if default else text)
        group.addoption("--cluster-matrix", action="store_true", help=_MATRIX)
    except (ValueError, argparse.ArgumentError) as error:
        raise _taken(error) from error
    for name in _OPTIONS:
        parser.addini(name.replace("-", "_"), f"same as --{name}", default=None)
    parser.addini("cluster_matrix", "same as --cluster-matrix", "bool", default=False)
    parser.addini("cluster_testpaths", "what `pytest --cluster=N` runs when no path is given", "paths", default=[])


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests() -> Generator[None]:
    """Explain the error when a conftest defines an option of the same name."""
    try:
        return (yield)
    except (ValueError, argparse.ArgumentError) as error:
        if "--cluster" in str(error):
            raise _taken(error) from error
        raise


def _taken(error: Exception) -> pytest.UsageError:
    return pytest.UsageError(
        f"a conftest or another plugin defines an option that kingslayer defines, too: {error}\n"
        "  hint: rename that option, or run pytest with -p no:kingslayer"
    )


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """With `--cluster`, choose the system and the backend. The machines start when the first test needs them."""
    if config.option.help or config.option.version or not _value(config, "cluster"):
        return
    from kingslayer.harness.plugin.session import open_session

    values = {name: _value(config, name) for name in _OPTIONS}
    values["cluster-store"] = str(_store(config))
    values["cluster-seed"] = getattr(config, "workerinput", {}).get(_SEED) or values["cluster-seed"]
    session = open_session(values, matrix=config.option.cluster_matrix or config.getini("cluster_matrix"))
    config.stash[_SESSION] = session
    config.add_cleanup(session.close)
    config.pluginmanager.register(session, "kingslayer-session")
    _choose_paths(config)


def _value(config: pytest.Config, name: str) -> str | None:
    """Return an option's value from the command line, else from the ini file, else its default."""
    given: str | None = config.getoption(f"--{name}")
    if given is None:
        given = config.getini(name.replace("-", "_"))
    return _OPTIONS[name][1] if given is None else given


def _store(config: pytest.Config) -> Path:
    """Return the store's path. In an ini file it is relative to pytest's root folder."""
    given = config.getoption("--cluster-store")
    base = config.rootpath if given is None else config.invocation_params.dir
    return base / str(_value(config, "cluster-store"))


def _choose_paths(config: pytest.Config) -> None:
    """Select the tests of `cluster_testpaths` where the command line names no path."""
    paths: Sequence[Path] = config.getini("cluster_testpaths")
    if paths and config.args_source is not pytest.Config.ArgsSource.ARGS:
        config.args[:] = map(str, paths)


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Pass the seed on to a worker of pytest-xdist."""
    if session := node.config.stash.get(_SESSION, None):
        node.workerinput[_SEED] = str(session.config.seed)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test that takes `each_workload` and `each_nemesis` once for each case."""
    if not set(EACH) <= set(metafunc.fixturenames):
        return
    session = metafunc.config.stash.get(_SESSION, None)
    if session is None:
        skipped = pytest.param("", "", marks=pytest.mark.skip(reason=NEEDED), id="needs-cluster")
        metafunc.parametrize(EACH, [skipped])
    else:
        cases = session.cases()
        metafunc.parametrize(EACH, list(cases.values()), ids=list(cases))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Let the summary line of an anomaly begin with its kind. The name of the exception would fill the line."""
    report = yield
    if crash := getattr(report.longrepr, "reprcrash", None):
        crash.message = crash.message.removeprefix("kingslayer.errors.AnomalyFound: ")
    return report


@pytest.fixture(scope="session")
def cluster(pytestconfig: pytest.Config) -> Iterator[StandingCluster]:
    """The cluster of `--cluster=N`. Its machines start at the first use and serve all tests of the session."""
    session = pytestconfig.stash.get(_SESSION, None)
    if session is None:
        pytest.skip(NEEDED)
    yield session.bring_up()
    session.close()


@pytest.fixture
def containers() -> Iterator[Containers]:
    """Faults for containers that run already: `with containers("db", "api").partition(): ...`."""
    from kingslayer.harness.containers.api import Containers

    __tracebackhide__ = True
    yield (fixture := Containers())
    fixture.close()


@pytest.fixture
def maelstrom(pytestconfig: pytest.Config) -> Callable[..., Any]:
    """A function that tests a program that speaks Maelstrom's protocol, and raises unless the run is valid."""
    from kingslayer.harness.plugin.programs import Maelstrom

    time_limit, seed = (_value(pytestconfig, name) for name in ("cluster-time-limit", "cluster-seed"))
    return Maelstrom(_store(pytestconfig), time_limit=time_limit, seed=seed)


@pytest.fixture
def run_workload(request: pytest.FixtureRequest) -> Callable[..., Any]:
    """A function that runs a workload under faults, and raises AnomalyFound or Inconclusive unless it is valid."""
    config: pytest.Config = request.config
    if (session := config.stash.get(_SESSION, None)) is None:
        return functools.partial(_without_cluster, request)
    request.getfixturevalue("cluster")
    return session.runner(request.node)


def _without_cluster(request: pytest.FixtureRequest, *args: Any, backend: str = "", **given: Any) -> Any:
    """Simulate a cluster, or skip the test: it needs a real one."""
    __tracebackhide__ = True
    if backend != "memory":
        pytest.skip(NEEDED)
    from kingslayer.harness.plugin.options import run_config
    from kingslayer.harness.plugin.runs import RunWorkload

    config = run_config({name: _value(request.config, name) for name in _OPTIONS} | {"cluster": "5"})
    return RunWorkload(config, request.node, _store(request.config))(*args, backend=backend, **given)
