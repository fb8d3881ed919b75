"""Which tests a session with `--cluster` has, and the rule that one of them must test the cluster."""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path
from typing import Any, Final

import pytest

from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.shipped import is_shipped, is_suite
from kingslayer.harness.plugin.text import runs_of
from kingslayer.text.quoting import command_line
from kingslayer.workloads import suite

_NO_NETWORK: Final = (
    "An earlier test has started the cluster, and the backend netns has moved this process into a network namespace. "
    "If this test needs the network, run it without --cluster, or give --cluster-backend=docker."
)


def _fixtures(item: pytest.Item) -> set[str]:
    return set(getattr(item, "fixturenames", ()))


def reports_results(config: pytest.Config) -> bool:
    """Return whether this process gets the results of tests: it is not a worker of xdist, and does not only list."""
    modes = ("collectonly", "setuponly", "setupplan", "showfixtures", "show_fixtures_per_test", "cacheshow")
    return not (hasattr(config, "workerinput") or any(getattr(config.option, mode, False) for mode in modes))


def needs_cluster(item: pytest.Item) -> bool:
    """Return whether a test has a fixture that uses the cluster."""
    return not _fixtures(item).isdisjoint(("cluster", "run_workload"))


def _suite_module(parent: pytest.Collector, path: Path) -> pytest.Module:
    """Return the suite's collector. Its id is the module's name, wherever kingslayer is installed."""
    return pytest.Module.from_parent(parent, path=path, nodeid=suite.__name__)


class Collection:
    """The plugin that adds the shipped suite, and lets tests without a cluster keep their network."""

    def __init__(self, cluster: ClusterSession) -> None:
        self._cluster = cluster
        self._notice = ""

    @pytest.hookimpl(tryfirst=True)
    def pytest_pycollect_makemodule(self, module_path: Path, parent: pytest.Collector) -> pytest.Module | None:
        """Name the suite."""
        return _suite_module(parent, module_path) if is_suite(module_path) else None

    @pytest.hookimpl(tryfirst=True)
    def pytest_make_collect_report(self, collector: pytest.Collector) -> Any:
        """Always collect the suite. `--lf` would skip its file, because its id is not a path."""
        runner: Any = collector.config.pluginmanager.get_plugin("runner")
        return runner.pytest_make_collect_report(collector) if is_shipped(collector) else None

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, session: pytest.Session, items: list[pytest.Item]) -> Generator[None]:
        """Add the suite before other plugins select tests. If the user chooses the faults, remove the scenarios."""
        if self._lacks_suite(session, items):
            if not any(map(needs_cluster, items)):
                self._notice = f"no tests here use the cluster: running {suite.__name__}"
            items += session.genitems(_suite_module(session, Path(suite.__file__)))
        if not self._cluster.has_scenarios:
            items[:] = [item for item in items if "each_scenario" not in _fixtures(item)]
        return (yield)

    def _lacks_suite(self, session: pytest.Session, items: list[pytest.Item]) -> bool:
        config = session.config
        if config.args_source is pytest.Config.ArgsSource.ARGS or any(map(is_shipped, items)):
            return False
        if ".toml" in options.system(config) and not config.getini("cluster_testpaths"):
            return True
        return not items or (bool(config.option.cluster) and not any(map(needs_cluster, items)))

    def pytest_report_collectionfinish(self) -> str:
        """Say that the suite was added."""
        return self._notice

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Run the other tests first if the cluster takes the network away. Without root, there is no way back."""
        if self._cluster.cuts_network:
            session.items.sort(key=needs_cluster)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Explain the failure of a test that another plugin has moved behind the start of the cluster."""
        report = yield
        if report.failed and self._cluster.cuts_network and self._cluster.is_up and not needs_cluster(item):
            report.sections.append(("kingslayer", _NO_NETWORK))
        return report


class NeverEmpty:
    """The plugin that fails a session which has neither judged a run nor used the cluster."""

    def __init__(self, cluster: ClusterSession) -> None:
        self._cluster = cluster
        self._was_up = self._has_tested = self._has_failed = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        """Note whether the machines run, to see a test that asks for them with `getfixturevalue`."""
        self._was_up = self._cluster.is_up

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Mark the report of a test that has used the cluster. pytest-xdist sends the mark to its controller."""
        report = yield
        has_asked = self._cluster.is_up and not self._was_up and not needs_cluster(item)
        vars(report)["has_used_cluster"] = has_asked or "cluster" in _fixtures(item)
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note a test that has tested something."""
        has_run = report.when == "call" and (not report.skipped or hasattr(report, "wasxfail"))
        verdicts = {run.verdict for run in runs_of(report.user_properties)}
        if verdicts - {"unknown", "error"} or (has_run and (verdicts or getattr(report, "has_used_cluster", False))):
            self._has_tested = True

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Change the exit code."""
        if session.exitstatus == pytest.ExitCode.OK and not self._has_tested and reports_results(session.config):
            session.exitstatus, self._has_failed = pytest.ExitCode.TESTS_FAILED, True

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Say what to type."""
        if self._has_failed:
            config = self._cluster.config
            words = ["--pyargs", suite.__name__, f"--cluster={config.nodes}", f"--cluster-system={config.system}"]
            what = "FAILED: --cluster was given, but no run was judged and no test used the cluster."
            terminalreporter.write_line(what, red=True, bold=True)
            terminalreporter.write_line(f"hint: run the whole suite with: {command_line(['pytest', *words])}")
