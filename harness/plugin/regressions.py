"""Runs regression cases as tests: each on a cluster of its own size, side by side.

A bug shows by chance, so a Repetition runs its case several times. A case with a note in `known` expects its bug.
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, chdir
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
from msgspec.structs import replace

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.harness.bugs import cases
from kingslayer.harness.bugs.cases import RegressionCase
from kingslayer.harness.bugs.checkout import on_build, project_of
from kingslayer.harness.bugs.known import is_same_system
from kingslayer.harness.bugs.replay.repetition import Repetition, repeat
from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.bugs.tickets import store_tickets
from kingslayer.harness.plugin import options, scheduler
from kingslayer.harness.plugin.live import LiveProgress
from kingslayer.harness.plugin.shipped import STOPPED, result_of
from kingslayer.harness.plugin.side_by_side import JOBS_MAX
from kingslayer.harness.plugin.suite_journal import BATCH
from kingslayer.harness.plugin.text import describe, near, verdict_text
from kingslayer.harness.session.batch import Batch
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.headroom import Headroom, can_look, cpus
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.session.record import Replayed
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import CLUSTER, OPTIONS, RunConfig
from kingslayer.text.printable import visible
from kingslayer.text.quoting import command_line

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
        replayed: its result, for the session's summary.
    """

    def __init__(self, *, case: RegressionCase, **arguments: Any) -> None:
        super().__init__(**arguments)
        self.case = case
        self.project = project_of(case.config, case.path.parent)
        self.replayed: Replayed | None = None

        if _needs_real_cluster(case.config) and options.SESSION_CONFIG not in self.config.stash:
            self.add_marker(pytest.mark.skip(options.NEEDED))
        if self.config.pluginmanager.has_plugin("timeout"):  # its runs have limits of their own
            self.add_marker(pytest.mark.timeout(0))

    def repetition(self) -> Repetition:
        """Return the plan of the case's runs in this session."""
        is_nightly = options.is_on(self.config, "--cluster-full")
        return Repetition.in_batch(self.case, self._on_tested_build(), is_nightly=is_nightly)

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

        unexcused = [sighting for sighting in repetition.sightings if not sighting.known]
        self._report(repetition, unexcused)

        if unexcused:
            raise AnomalyFound(self._failure_message(repetition, unexcused[0]))
        if repetition.hits:
            pytest.xfail(visible(f"known: {self.case.bug}: {self.case.known}"))
        if self.session.shouldstop:
            pytest.skip(STOPPED)
        if repetition.answer == "not judged":
            outcome = repetition.unjudged[0]
            why = f"ERROR: the case cannot be judged: {repetition.why_unjudged(outcome)}"
            raise Inconclusive(visible(why), cause=outcome.summary.cause)

    def _report(self, repetition: Repetition, unexcused: Sequence[BugSighting]) -> None:
        """Attach the runs to the test, for JUnit and the summary. A run with only excused anomalies is "known"."""
        failed_folders = {sighting.summary.store for sighting in unexcused}
        for outcome in repetition.outcomes:
            summary = outcome.summary
            try:
                result = result_of(outcome)
                run = describe(self.nodeid, result.record.config, outcome.seconds, result)
            except HarnessError as error:
                run = describe(self.nodeid, outcome.config, outcome.seconds, None, error)
            if summary.anomalies and summary.store not in failed_folders:
                run = run._replace(verdict="known")
            self.user_properties += run.as_pairs()

        self.replayed = Replayed.of(repetition)

    def _failure_message(self, repetition: Repetition, sighting: BugSighting) -> str:
        """Return the verdict on this one anomaly, and say whether it is the case's bug or another."""
        result = result_of(Outcome(sighting.config, replace(sighting.summary, anomalies=(sighting.anomaly,))))
        what = "This is another bug than that of the case."
        if sighting not in repetition.others:
            what = f"The bug of this case is back: {repetition.counts()}."
        what = sighting.why_unexcused or what
        replay_case = command_line(["kingslayer", "replay", near(self.path)])
        return f"{verdict_text(result, '', next_command=replay_case)}\n{what}"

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
        planned = {test: test.repetition() for test in tests}
        with ExitStack() as stack:
            stack.enter_context(chdir(tests[0].project))
            runnable = self._validate(planned, config)

            stack.enter_context(scheduler.exit_if_lost(scheduler.address_of(config)))
            pool = stack.enter_context(_pool(config, runnable))
            batch = config.stash.get(BATCH, None)
            live = config.pluginmanager.get_plugin("kingslayer-live")
            if batch:
                self._limit(runnable, batch)
            for outcome in repeat(pool, runnable, journal=batch.journal if batch else None):
                if isinstance(live, LiveProgress):
                    undecided = [case for case in runnable if case.running or case.wants_run]
                    live.show_cases(outcome.summary, len(undecided))
            self._is_stopped = pool.is_stopped
        if batch:
            for repetition in runnable:
                batch.notice_case(repetition)

    def _limit(self, repetitions: Sequence[Repetition], batch: Batch) -> None:
        """Give all cases together one share of the budget, or all of it if the session has no suite."""
        if self._spared_s is None:
            self._spared_s = batch.left_s() - batch.cases_s_max if batch.cases_s else 0.0
            batch.cases_s = 0.0
        spared_s = self._spared_s
        for repetition in repetitions:
            repetition.is_late = lambda: batch.left_s() <= spared_s or batch.is_search_over()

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

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Add a case's result to its report, as plain data. pytest-xdist sends it to its controller."""
        report = yield
        if isinstance(item, CaseTest) and item.replayed and report.when == "call":
            vars(report)["replayed"] = msgspec.json.encode(item.replayed).decode()
            vars(report)["kingslayer_advice"] = visible(item.replayed.advice())
        return report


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
    store = options.store(config)
    jobs = options.value(config, "--cluster-jobs") or ""
    headroom = None
    # pytest-xdist is parallel already. `can_look` says whether the machine's load can be measured.
    if options.is_xdist_worker(config) or not can_look():
        count = 1
    elif jobs.isdecimal() and int(jobs):
        count = int(jobs)
    else:
        count = cpus()
        # A simulation keeps one CPU busy. Real clusters mostly wait, so their number follows the load.
        if any(_needs_real_cluster(repetition.config) for repetition in repetitions):
            headroom = Headroom(count)

    slots = (lambda: min(headroom.slots(), JOBS_MAX)) if headroom else None
    return scheduler.executor_of(config, count).pool(store, scheduler.log, slots)
