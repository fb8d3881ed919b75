"""The plugin for the tests of the gate: none may download anything, and none may pass over a crashed checker."""

from __future__ import annotations

import socket
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from hypothesis.internal.conjecture import providers

from kingslayer.harness.run.checking import CRASH_LOG

LOCAL = "localhost,127.0.0.1,127.0.0.0/8"
LOG = pytest.StashKey[Path]()
HINT = "A test of the gate may not download. Run `python -m tests.fetch` first."


@pytest.fixture(scope="session", autouse=True)
def no_downloads() -> Iterator[None]:
    """Give apt, pip, conda and urllib a proxy that refuses every connection, in all processes that tests start."""
    with socket.socket() as closed, pytest.MonkeyPatch.context() as patch:
        closed.bind(("127.0.0.1", 0))  # it holds the port, and never listens
        proxy = f"http://127.0.0.1:{closed.getsockname()[1]}"
        for name, value in {"http_proxy": proxy, "https_proxy": proxy, "no_proxy": LOCAL}.items():
            patch.setenv(name, value)
            patch.setenv(name.upper(), value)
        yield


def pytest_configure(config: pytest.Config) -> None:
    """Keep Hypothesis from parsing all imported modules for constants: examples would depend on the other tests.

    It first does so while pytest collects, so a fixture would come too late.
    """
    patch = pytest.MonkeyPatch()
    patch.setattr(providers, "_get_local_constants", lambda: providers._local_constants)
    config.add_cleanup(patch.undo)


@pytest.fixture(scope="session", autouse=True)
def crash_log(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Have all processes that tests start note the crashes of checkers in one file."""
    pytestconfig.stash[LOG] = log = tmp_path_factory.mktemp("crashes") / "log"
    log.touch()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(CRASH_LOG, str(log))
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Fail a test if one of our checkers crashed in it or in its fixtures, whatever the test itself asserts."""
    log = item.config.stash[LOG]
    try:
        yield
    finally:
        crashes = [line for line in log.read_text().splitlines() if line.startswith("kingslayer.")]
        log.write_text("")
    if crashes and not item.get_closest_marker("crashes_a_checker"):
        pytest.fail(crashes[0], pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Explain why a source did not answer."""
    report = yield
    if report.failed and any(words in report.longreprtext for words in ("SourceError", "no source has")):
        report.sections.append(("downloads", HINT))
    return report
