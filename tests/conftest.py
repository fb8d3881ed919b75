"""Shared by all tests: Hypothesis profiles, a check of the compiled kernels, and a check of the host.

Plain `pytest` runs the gate, and `pytest --soak` the rest. `--hypothesis-profile=fuzz` searches for hours.
"""

from __future__ import annotations

import gc
import os
import signal
import threading
from collections.abc import Generator, Iterator

import pytest
from hypothesis import HealthCheck, settings

from kingslayer.nemesis import FAMILIES
from kingslayer.platforms.signals import STOPPING
from kingslayer.primitives.registry import LOADED, OWN
from tests import failed_runs
from tests.same_host import SESSION, SameHost
from tests.versions import KEPT

SLOW = [HealthCheck.too_slow]  # drawing examples may be slow on a busy machine
settings.register_profile("gate", max_examples=25, deadline=None, derandomize=True, suppress_health_check=SLOW)
settings.register_profile("mutants", max_examples=100, deadline=None, derandomize=True, suppress_health_check=SLOW)
settings.register_profile("soak", max_examples=1000, deadline=None, derandomize=False, suppress_health_check=SLOW)
settings.register_profile("fuzz", max_examples=100_000, deadline=None, suppress_health_check=SLOW)
settings.load_profile("gate")
os.environ.setdefault("KINGSLAYER_MIRROR", "none")  # servers come through package managers: tests ask no maker's site
os.environ.pop("GITHUB_ACTIONS", None)  # inner sessions fail on purpose, and must not report to a real job
os.environ.pop("GITHUB_STEP_SUMMARY", None)
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # its idle threads spin in every process that imports numpy

# `&` in a script and nohup ignore these signals. The commands that tests end with them would inherit that.
for number in STOPPING:
    if signal.getsignal(number) == signal.SIG_IGN and threading.current_thread() is threading.main_thread():
        signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    """Add the options that the Makefile uses."""
    pluginmanager.import_plugin("tests.tiers")
    parser.addoption("--record-costs", action="store_true", help="write the times of these tests to tests/costs.json")
    parser.addoption("--costs", type=int, default=0, metavar="N", help="print the N files that took most CPU time")
    parser.addoption("--rounds", type=int, default=1, help="with --soak: how often each test runs")


def pytest_configure(config: pytest.Config) -> None:
    """Add the fixture `wording`, keep the runs of failed tests, and check that the session leaves the host clean."""
    config.pluginmanager.import_plugin("tests.wording")
    if hasattr(os, "fork"):  # on Windows, only the tests that need no nodes can run
        for name in ("inner", "measuring", "time_limits", "support.real.backends"):
            config.pluginmanager.import_plugin(f"tests.{name}")
    config.pluginmanager.register(failed_runs)
    config.pluginmanager.import_plugin("tests.chance")
    config.pluginmanager.import_plugin("tests.rates" if config.getoption("soak") else "tests.gate")
    if config.getoption("soak"):
        settings.load_profile("soak")
    else:
        os.environ.setdefault("KINGSLAYER_DEFAULT_VERSIONS", KEPT)
    if SESSION not in os.environ:  # otherwise this is a worker of xdist, or a part of `make test`
        config.pluginmanager.register(SameHost(), "same host")


@pytest.fixture(scope="session", autouse=True)
def inner_sessions_apart(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Give the sessions of pytest that tests start a temporary root of their own.

    A session ends by removing the older folders in its root. In the common root that can take minutes.
    """
    root = tmp_path_factory.getbasetemp() / "in"
    root.mkdir(exist_ok=True)  # the soak sets this fixture up again if it repeats the last test
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_DEBUG_TEMPROOT", str(root))
        patch.setenv("PYTEST_ADDOPTS", "-p no:hypothesispytest -p no:anyio")  # they take a second to load
        yield


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Spare the garbage collector the modules and the tests: they live as long as the process."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)
        gc.enable()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say if the kernels were tested only as plain Python."""
    from kingslayer.checkers import COMPILED

    if not COMPILED:
        terminalreporter.line("left out: the compiled kernels, which need a C compiler; their source ran as Python")


def pytest_sessionstart(session: pytest.Session) -> None:
    """Refuse compiled kernels whose source has changed: they would be tested in its place.

    KINGSLAYER_REQUIRE_NATIVE=1 refuses kernels that are not compiled, too.
    """
    if hasattr(session.config, "workerinput"):
        return
    from setup import compiled_from, kernels

    accepted = (True,) if os.environ.get("KINGSLAYER_REQUIRE_NATIVE") == "1" else (True, None)
    stale = [str(source) for source in kernels() if compiled_from(source) not in accepted]
    if stale:
        raise pytest.UsageError(f"not compiled from the present source: {', '.join(stale)}. Run `make setup`")


@pytest.fixture(autouse=True)
def _no_own_primitives():
    """Keep the primitives and faults that a test has loaded out of the lists that others compare."""
    yield
    OWN.clear()
    LOADED.clear()
    FAMILIES.use({})
