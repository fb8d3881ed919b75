"""Turns the outcome of a planned run into that of its test. The known bugs of docs/findings.md are xfailed."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Final, Protocol

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import (
    AnomalyFound,
    ClusterError,
    ContractError,
    HarnessError,
    ImpossibleFault,
    Inconclusive,
    UsageError,
    problem_of,
)
from kingslayer.api.system_info import info_of
from kingslayer.harness.cluster.judging.reached import NOT_REACHED, OUT_OF_REACH
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.log import PytestLog
from kingslayer.harness.plugin.runs import RunWorkload, TimedOut
from kingslayer.harness.plugin.side_by_side import SideBySide
from kingslayer.harness.plugin.suite_journal import SuiteJournal, has_failed_boot
from kingslayer.harness.plugin.text import test_command
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.signals.interrupt import Interrupted, alarms_end
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.suite.entry import UNFIT
from kingslayer.harness.session.suite.plan import SuitePlan, arguments_of
from kingslayer.harness.session.suite.planned_run import PlannedRun
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.config import RunConfig, pytest_words

UNFIT_FAULT: Final = "the fault does not fit"
MISSED: Final = "the scenario could not test for the bug that it targets"
OVER_BUDGET: Final = "not run: the time of --cluster-budget was over"
WRONG_SETUP: Final = "stopping the suite: its other tests would fail in the same way"
STOPPED: Final = "not run: the session was interrupted"


class SuiteRuns(Protocol):
    """Where the tests of the suite get their outcomes.

    Attributes:
        tried: the workloads that earlier tests have run.
    """

    journal: SuiteJournal
    tried: set[str]

    @property
    def is_stopped(self) -> bool:
        """Whether runs have started ahead of their tests, and were stopped."""

    def executing(self, run: PlannedRun, item: pytest.Item) -> AbstractContextManager[SideBySide | None]:
        """Give the batch that executes a run; None if pytest's own process must do that."""


class RunShipped(RunWorkload):
    """The `run_workload` function of the built-in suite. Unlike in users' tests, published bugs are xfailed.

    Args:
        item: the test that reports the run. For a further run, that is not the test of the plan.
    """

    _knows_published = True
    _is_users = False

    def __init__(
        self,
        plan: SuitePlan,
        planned: PlannedRun,
        suite_runs: SuiteRuns,
        item: pytest.Item,
        store: Path,
        cluster: StandingCluster,
        given: Sequence[str],
    ) -> None:
        seed = plan.options.draw_of(*planned.id).seed
        super().__init__(replace(plan.options.defaults.config, seed=seed), item, store, cluster, given)
        self._plan = plan
        self._planned = planned
        self._suite_runs = suite_runs
        self._took_s = 0.0
        self._last_result: Result | None = None

    def _test(self) -> str:
        return self._planned.test.id

    def _configure(self, values: Mapping[str, Any]) -> RunConfig:
        """Return the planned run, unless a project's wrapper of the fixture asks for another."""
        planned = self._planned
        if self._runs or values != arguments_of(planned.test):
            other = self._plan.call_of(planned.test, values, planned.seed_offset, self._runs)
            self._planned = replace(other, config=replace(other.config, trial_facets=planned.config.trial_facets))
        return self._planned.config

    def _replay(self) -> str:
        """Return the pytest command that repeats this run, with its seed and the options of a further run."""
        further = dict(self._planned.drawn)
        if further_options := further.pop("options", {}) | self._planned.further_options:
            further["options"] = further_options
        words = [*self._given, *pytest_words(further)]
        needs_pyargs = True  # the ids of the suite begin with a module's name
        return test_command(self._test(), needs_pyargs, self._config, words)

    def _on_cluster(self, config: RunConfig) -> Result:
        self._last_result = None
        self._last_result = self._result_of_attempt(config)
        return self._last_result

    def _result_of_attempt(self, config: RunConfig) -> Result:
        """Return the result of the present attempt. It is executed only if the journal lacks it."""
        outcome = self._suite_runs.journal.finished(config)
        if outcome is None:
            with self._suite_runs.executing(self._planned, self._item) as batch:
                if batch is None:
                    return self._in_this_process(config)
                outcome = _awaited(batch, self._planned)
        self._took_s = outcome.seconds
        return result_of(outcome)

    def _in_this_process(self, config: RunConfig) -> Result:
        """Execute a run, and record how it ended."""
        journal = self._suite_runs.journal
        start_s = time.monotonic()
        try:
            result = super()._on_cluster(config)
        except Interrupted:
            raise
        except HarnessError as error:
            summary = Summary.of_problem(problem_of(error, with_hint=True), config.seed)
            journal.add(self._planned, Outcome(config, summary))
            raise
        journal.add(self._planned, Outcome(config, result.summary, time.monotonic() - start_s))
        return result

    def _seconds(self, start_s: float) -> float:
        """Return how long the run took. For a background run, that is not how long its test has waited."""
        return self._took_s or super()._seconds(start_s)

    def _stop_session(self, why: str) -> None:
        # If the background runs were stopped, the later tests must first report what their runs found.
        if not self._suite_runs.is_stopped:
            super()._stop_session(why)

    def _run(self, config: RunConfig, execute: Callable[[RunConfig], Result], replay: str) -> Result:
        """Execute a run, and stop the suite if the run's error shows that the set-up is wrong."""
        __tracebackhide__ = True
        is_new_workload = config.workload not in self._suite_runs.tried
        self._suite_runs.tried.add(config.workload)
        try:
            return self._attempt(replace(self._planned, config=config), execute, replay)
        except _NotRun as error:
            pytest.skip(str(error))
        except AnomalyFound:
            has_crashed_at_boot = self._last_result is not None and has_failed_boot(self._last_result.summary)
            if has_crashed_at_boot and self._never_boots(config, is_crash=True):
                self._item.session.shouldfail = WRONG_SETUP
            raise
        except (Inconclusive, ContractError, UsageError) as error:
            # An error that names a fault family concerns only that fault. What has worked before is set up correctly.
            is_about_fault = getattr(error, "family", "")
            is_users_mistake = error.cause in (Cause.CONTRACT_BROKEN, Cause.REFUSED) and not is_about_fault
            never_boots = error.cause is Cause.BOOT_FAILED and self._never_boots(config, is_crash=False)
            has_wrong_lease = error.cause in (Cause.WRONG_LEASE_KEY, Cause.NO_TAKEOVER)
            if (is_new_workload and is_users_mistake) or never_boots or has_wrong_lease:
                self._item.session.shouldfail = WRONG_SETUP
            raise

    def _never_boots(self, config: RunConfig, *, is_crash: bool) -> bool:
        """Return whether a failed boot shows that no other test could boot. Drawn settings may be its cause."""
        info = info_of(self._plan.catalog.system)
        added_options = config.options.keys() - self._config.options.keys()
        has_drawn_settings = not added_options.isdisjoint([*info.small, *info.options])
        return not has_drawn_settings and self._suite_runs.journal.boots.would_all_fail(is_crash=is_crash)

    def _skip_or_failure(self, config: RunConfig, missed: Inconclusive, note: str) -> BaseException:
        """Return the exception for a test whose last attempt has missed: a skip, unless `--cluster-strict` is on."""
        # Further seeds use up the budget by design, so their last round usually has no time for second attempts.
        if options.is_on(self._item.config, "--cluster-strict") and not self._planned.seed_offset:
            return missed

        scenario = scenario_in(config.nemesis)
        situation = scenario.facts.reaches if scenario else f"the server reaches a moment for {config.nemesis[0]}"
        return pytest.skip.Exception(f"{MISSED}: the situation that it needs did not occur: {situation}{note}")

    def _strictly(self, result: Result) -> Result:
        """Return a result. With `--cluster-strict`, a valid run that has reached no situation does not pass."""
        __tracebackhide__ = True
        is_strict = options.is_on(self._item.config, "--cluster-strict") and not self._planned.seed_offset
        if is_strict and result.summary.verdict == "valid":
            for check in result.summary.checks:
                if check.why.startswith(NOT_REACHED):
                    pytest.fail(check.why, pytrace=False)
                if check.why.startswith(OUT_OF_REACH):
                    pytest.skip(f"{UNFIT}: {check.why}")
        return result

    def _attempt(self, run: PlannedRun, execute: Callable[[RunConfig], Result], replay: str) -> Result:
        """Execute a run, and retry it once if its faults did not produce the cluster state that they aim for."""
        __tracebackhide__ = True
        self._planned = run
        config = run.config
        # A valid further run may have lost its files already, so only its outcome can be reported.
        finished = self._suite_runs.journal.finished(config) if run.seed_offset else None
        if finished and finished.summary.verdict == "valid":
            raise AlreadyValid(finished)

        # A run adds its result to the test's properties. That is undone below if it never began, or does not fit.
        earlier_properties = len(self._item.user_properties)
        scenario = scenario_in(config.nemesis)
        try:
            return self._strictly(super()._run(config, execute, replay))
        except _NotRun:
            del self._item.user_properties[earlier_properties:]
            raise
        except (ImpossibleFault, ContractError) as error:  # only the running system shows that a fault does not fit
            if not (error.family and run.may_miss):
                raise
            del self._item.user_properties[earlier_properties:]
            pytest.skip(f"{UNFIT if scenario else UNFIT_FAULT}: {error.message.splitlines()[0]}")
        except Inconclusive as error:
            is_resized = config.nodes != self._config.nodes
            if error.cause is Cause.BOOT_FAILED and is_resized:
                failure = str(error).splitlines()[0]
                pytest.skip(f"the scenario needs {config.nodes} nodes, and the system did not start on them: {failure}")
            if not run.has_missed(error.cause, self._last_result.history if self._last_result else None):
                raise
            missed = error

        note = ""
        if retry := run.second_attempt():
            try:
                return self._attempt(retry, execute, replay)
            except _NotRun as error:
                note = f" (the second attempt was {error})"
                missed.add_note(note)
        raise self._skip_or_failure(config, missed, note)


class AlreadyValid(Exception):
    """Raised with the outcome of a further run that the journal has as valid. Its files may be deleted already."""


class _NotRun(Exception):
    """Raised if a suite test's run never started. The message is the reason for skipping the test."""


def _awaited(batch: SideBySide, run: PlannedRun) -> Outcome:
    """Wait for a run. pytest-timeout's alarm cancels only this run."""
    outcome = None
    try:
        with alarms_end(lambda: batch.cancel(run)):
            outcome = batch.outcome_of(run)
    except pytest.fail.Exception as timeout:
        partial_result = result_of(outcome) if outcome and outcome.summary.store else None
        raise TimedOut(timeout, partial_result) from None
    if outcome is None:
        raise _NotRun(STOPPED if batch.executor.is_stopped else OVER_BUDGET)
    return outcome


def result_of(outcome: Outcome) -> Result:
    """Return the result of a run that another process did, or raise the error that ended it there."""
    summary = outcome.summary
    if summary.store:
        folder = RunFolder(Path(summary.store))
        if record := folder.record():
            return Result(folder, folder.history(), summary, record)
        if not summary.problems:
            raise ClusterError(f"the run was {summary.verdict}, but its folder {summary.store} is gone")

    # Only a summary crosses the process boundary, so the exception is rebuilt from its problem.
    for warning in outcome.warnings:
        PytestLog().warn(warning)
    problem = summary.problems[0]
    # REFUSED means that the harness rejected the run's configuration. `family` names the fault concerned, if any.
    kinds: dict[Cause, type[HarnessError]] = {
        Cause.REFUSED: ImpossibleFault if problem.family else UsageError,
        Cause.CONTRACT_BROKEN: ContractError,
        Cause.WRONG_LEASE_KEY: ContractError,
        Cause.NO_TAKEOVER: ContractError,
    }
    message, _, hint = problem.message.partition("\n  hint: ")
    error = kinds.get(problem.cause, ClusterError)(message, hint)
    error.cause = problem.cause
    error.family = problem.family
    raise error
