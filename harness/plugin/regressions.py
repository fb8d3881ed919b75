"""Runs regression cases as tests: each on a cluster of its own size, side by side.

A bug shows by chance, so a Repetition runs its case several times. A case with a note in `known` expects its bug.
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterator, Sequence
from contextlib import chdir
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.harness.bugs import cases
from kingslayer.harness.bugs.cases import RegressionCase
from kingslayer.harness.bugs.checkout import on_build, project_of
from kingslayer.harness.bugs.known import is_same_system
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.bugs.tickets import store_tickets
from kingslayer.harness.plugin import handed_in, options, scheduler
from kingslayer.harness.plugin.items import SESSION
from kingslayer.harness.plugin.live import LiveProgress
from kingslayer.harness.plugin.raising import raise_unless_passed
from kingslayer.harness.session.budget import Budget
from kingslayer.harness.session.conclusions import Meaning, conclude_case
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.pool.headroom import can_look, cpus
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.session.record import Replayed
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.cases import Cases, runs_of_case
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import CLUSTER, OPTIONS, RunConfig
from kingslayer.text.printable import visible

_PLUGIN: Final = "kingslayer-regressions"


class CaseFile(pytest.File):
    """The file of a regression case."""

    def collect(self) -> Iterator[CaseTest]:
        """Yield the case's one test."""
        if not self.config.pluginmanager.has_plugin(_PLUGIN):
            self.config.pluginmanager.register(Regressions(), _PLUGIN)
        try:
            case = cases.read_case(self.path)
            with chdir(project_of(case.config, self.path.parent)):
                cases.check_script(case)
            yield CaseTest.from_parent(self, name="case", case=case)
        except HarnessError as error:
            raise self.CollectError(visible(str(error))) from None


class CaseTest(pytest.Item):
    """The test of a regression case. It fails if the bug returns, unless the case itself marks the bug as known.

    Attributes:
        project: the folder in which its runs start.
    """

    def __init__(self, *, case: RegressionCase, **arguments: Any) -> None:
        super().__init__(**arguments)
        self.case = case
        self.project = project_of(case.config, case.path.parent)

        if _needs_real_cluster(case.config) and options.SESSION_CONFIG not in self.config.stash:
            self.add_marker(pytest.mark.skip(options.NEEDED))
        if self.config.pluginmanager.has_plugin("timeout"):  # its runs have limits of their own
            self.add_marker(pytest.mark.timeout(0))

    def repetition(self) -> Repetition:
        """Return the plan of the case's runs in this session."""
        is_nightly = options.is_on(self.config, "--cluster-full")
        return Repetition.in_session(self.case, self._on_tested_build(), is_nightly=is_nightly)

    def _on_tested_build(self) -> RunConfig:
        """Return the case's run. If the session tests the same system, the run takes its build and its backend."""
        config = self.case.config
        session_config = self.config.stash.get(options.SESSION_CONFIG, None)
        if session_config is None or not _needs_real_cluster(config):
            return config
        explicit = options.of_runs(self.config, with_defaults=False)
        if not is_same_system(self.case.as_known().system, session_config.system):
            return replace(config, backend=explicit.get("backend", ""))

        # `of_cluster` marks the options that choose the machines or the server's program. The case keeps its own size
        # and its own options, which the bug may need.
        build = {key: value for key, value in explicit.items() if OPTIONS[key].of_cluster and key != "nodes"}
        if "binary" in build:
            # The run starts in the folder of the case's project.
            build["binary"] = os.path.abspath(build["binary"])
        if options.names_version(self.config):
            build["version"] = session_config.version
        config = on_build(config, build | {"backend": session_config.backend})
        config = replace(config, has_open_view=session_config.has_open_view)
        return replace(config, options=session_config.options | config.options)

    def runtest(self) -> None:
        """Wait for the case's runs, and judge them."""
        regressions = self.config.pluginmanager.get_plugin(_PLUGIN)
        assert isinstance(regressions, Regressions)
        repetition = regressions.finished(self)
        store_tickets(repetition.sightings)
        runs = runs_of_case(repetition, self.nodeid)
        # Results group bugs by version. Without one, a bug that another test shows as well would be listed twice.
        runs = [replace(run, outcome=run.outcome.with_tested_version()) for run in runs]
        handed_in.update(self, runs=tuple(runs), replayed=Replayed.of(repetition))

        conclusion = conclude_case(repetition, is_stopped=bool(self.session.shouldstop))
        if conclusion.meaning is Meaning.KNOWN:
            pytest.xfail(conclusion.excuse)
        raise_unless_passed(conclusion, lambda why: None)

    def repr_failure(self, excinfo: pytest.ExceptionInfo[BaseException], style: Any = None) -> Any:
        """Show the message without a traceback, because a case has no code."""
        is_ours = isinstance(excinfo.value, AnomalyFound | Inconclusive | HarnessError)
        return super().repr_failure(excinfo, "value" if is_ours else style)

    def reportinfo(self) -> tuple[Path, int, str]:
        """Return the file, its first line, and the title of a failure."""
        return self.path, 0, visible(str(self.case.bug))


class Regressions:
    """The pytest plugin that executes the runs of neighbouring cases together, when the first of their tests begins."""

    def __init__(self) -> None:
        self._results: dict[CaseTest, Repetition | HarnessError] = {}
        self._is_stopped = False
        self._spared_s: float | None = None

    def finished(self, test: CaseTest) -> Repetition:
        """Return the runs of a case.

        Raises:
            HarnessError: its run is not possible.
        """
        if test not in self._results:
            self._run(_neighbours(test))
        result = self._results.pop(test)
        if self._is_stopped:
            test.session.shouldstop = "stopped by a signal"
        if isinstance(result, HarnessError):
            raise result
        return result

    def _run(self, tests: Sequence[CaseTest]) -> None:
        """Execute the runs of these cases, which belong to one project, and keep each result for its test."""
        config = tests[0].config
        session = config.stash.get(SESSION, None) or Session(RunJournal(None, seed=0))
        live = config.pluginmanager.get_plugin("kingslayer-live")
        planned = {test: test.repetition() for test in tests}
        with chdir(tests[0].project), scheduler.exit_if_lost(scheduler.address_of(config)):
            runnable = self._validate(planned, config)
            if session.journal.can_resume:
                self._limit(runnable, session.budget)
            with _pool(config, runnable) as pool:
                for attempts in session.run(Cases(runnable, session.journal), pool):
                    if isinstance(live, LiveProgress) and attempts.outcomes:
                        undecided = [case for case in runnable if case.running or case.wants_run]
                        live.status.show_cases(attempts.outcomes[-1].summary, len(undecided))
                self._is_stopped = pool.is_stopped
        if session.bugs:
            for repetition in runnable:
                session.bugs.notice_case(repetition)

    def _limit(self, repetitions: Sequence[Repetition], budget: Budget) -> None:
        """Give all cases together one share of the budget, or all of it if the session has no suite."""
        if self._spared_s is None:
            self._spared_s = budget.left_s() - budget.cases_s_max if budget.cases_s else 0.0
            budget.cases_s = 0.0
        spared_s = self._spared_s
        for repetition in repetitions:
            repetition.is_late = lambda: budget.left_s() <= spared_s or budget.is_search_over()

    def _validate(self, planned: dict[CaseTest, Repetition], config: pytest.Config) -> list[Repetition]:
        """Return the cases that can run here. Each other case gets its error as its result, and fails alone."""
        known = options.known(config)
        possible = []
        for test, repetition in planned.items():
            repetition.known = known
            try:
                with scheduler.executor_of(config, 1).checking():
                    kind_of(repetition.config).check(repetition.config)
            except HarnessError as error:
                self._results[test] = error
            else:
                self._results[test] = repetition  # its runs fill it in
                possible.append(repetition)
        return possible


def _needs_real_cluster(config: RunConfig) -> bool:
    """Return whether a run needs machines, unlike a simulation or the test of a library or a Maelstrom program."""
    return config.subject == CLUSTER and config.backend != SIMULATED


def _neighbours(test: CaseTest) -> list[CaseTest]:
    """Return a test, and the cases of its project that directly follow it.

    A worker of pytest-xdist may not get the following tests, so there the test is returned alone.
    """
    if options.is_xdist_worker(test.config):
        return [test]
    items = test.session.items[test.session.items.index(test) :]
    following = itertools.takewhile(lambda item: isinstance(item, CaseTest) and item.project == test.project, items)
    return [item for item in following if isinstance(item, CaseTest) and not item.get_closest_marker("skip")]


def _pool(config: pytest.Config, repetitions: Sequence[Repetition]) -> RunPool:
    """Return a pool with as many parallel runs as the user asks for, or else as the machine sustains."""
    # pytest-xdist is parallel already. `can_look` says whether the machine's load can be measured.
    jobs = 1 if options.is_xdist_worker(config) or not can_look() else scheduler.jobs_of(config)
    # A simulation keeps one CPU busy. Real clusters mostly wait, so their number follows the load.
    adapts = not jobs and any(_needs_real_cluster(repetition.config) for repetition in repetitions)
    headroom = scheduler.headroom() if adapts else None
    return scheduler.executor_of(config, jobs or cpus()).pool(options.store(config), scheduler.log, headroom)
