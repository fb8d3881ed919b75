"""Runs the tests of the built-in suite. Faults are frequent, and the known bugs of docs/findings.md are xfailed.

A scenario *misses* if its faults do not bring about the situation that it tests, such as a change of leader. That can
be bad luck, so the run gets a second attempt before its test is skipped.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.capabilities import ProbesFacets
from kingslayer.api.errors import (
    ClusterError,
    ContractError,
    HarnessError,
    ImpossibleFault,
    Inconclusive,
    UsageError,
    problem_of,
)
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.harness.batch.least_evidence import FurtherRun
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.log import PytestLog
from kingslayer.harness.plugin.runs import RunWorkload, TimedOut
from kingslayer.harness.plugin.side_by_side import SideBySide
from kingslayer.harness.plugin.suite_journal import SuiteJournal
from kingslayer.harness.plugin.text import test_command
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.signals.interrupt import Interrupted, alarms_end
from kingslayer.harness.subjects.cluster.configure import FAULT_S_MIN, read_options, with_options
from kingslayer.harness.subjects.cluster.driving.scenario import suited
from kingslayer.harness.subjects.cluster.evidence.recovery import is_virtual
from kingslayer.harness.subjects.cluster.registry import find_system
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.conditions import CONDITIONS, OF_SCENARIO
from kingslayer.options.config import RunConfig, pytest_words
from kingslayer.workloads import suite
from kingslayer.workloads.scripts.options import CYCLES, SCRIPT_LENGTH, Mode

LIFE_CYCLES: Final = f"{suite.__name__}::{suite.test_life_cycles.__name__}"
RACING: Final = f"{suite.__name__}::{suite.test_races.__name__}"
SCRIPTED: Final = {LIFE_CYCLES: Mode.ALL.value, RACING: Mode.RACES.value}
"""The tests in which clients play scripts without faults, each with its option `cycles`."""
DENSE: Final = {"hot_keys": "6"}
"""Workload options that concentrate the load on a few keys. They apply to each workload that accepts them."""
RATE: Final = 100.0
"""The suite's default rate, in operations per second. Tripling it finds hardly any more of the planted test bugs."""
MIX_S_MIN: Final = 8.0
"""The minimum length of a run with mixed faults: enough for three faults, with recovery between them."""
STRETCH: Final = 2
LONGER: Final = 3
"""A run is retried with this multiple of its time limit if its faults did not have their intended effect.

On real nodes, the retry also adds STRETCH to `RunConfig.stretch`, the factor on a scenario's times (0 means none).
"""
UNFIT: Final = "the scenario does not fit"
UNFIT_FAULT: Final = "the fault does not fit"
MISSED: Final = "the scenario could not test for the bug that it targets"
OVER_BUDGET: Final = "not run: the time of --cluster-budget was over"
WRONG_SETUP: Final = "stopping the suite: its other tests would fail in the same way"
STOPPED: Final = "not run: the session was interrupted"


def is_shipped(item: pytest.Item | pytest.Collector) -> bool:
    """Return whether a test or collector belongs to the built-in suite."""
    return is_suite(item.path)


def is_suite(path: Path) -> bool:
    """Return whether this path is the test file of the built-in suite."""
    return path.name == "suite.py" and path.resolve() == Path(suite.__file__).resolve()


def facets_to_try(system: System, config: RunConfig, names: Collection[str]) -> tuple[str, ...]:
    """Return the facets of these workloads whose first calls can reveal a wrong description.

    A run tries these facets at its boot, as `kingslayer try` does. A run in virtual time tries none, because its
    replay would then differ.
    """
    if not isinstance(system, ProbesFacets) or is_virtual(config):
        return ()
    return tuple(sorted({facet for name in names for facet in workloads.find(name)({}).facets}))


class RunShipped(RunWorkload):
    """The `run_workload` function of the built-in suite. Unlike in users' tests, published bugs are xfailed.

    Attributes:
        test: the id of the case. It differs from the id of the running test when that test tries further seeds.
        seed_offset: the increase of the seed, for a further run.
        script_length: the factor on the length of drawn scripts.
        ahead: executes the runs in the background; None if this process executes them.
        tried: the workloads that earlier tests of the suite have run. All tests share this set.
        trial_facets: the facets whose set-up this test checks for the whole suite; see RunConfig.
    """

    test = ""
    seed_offset = 0
    script_length = 1
    journal: SuiteJournal
    ahead: SideBySide | None = None
    tried: set[str]
    trial_facets: tuple[str, ...] = ()
    _took_s = 0.0
    _further_options: tuple[str, ...] = ()
    _knows_published = True

    def planned(self, workload: str, nemesis: str) -> RunConfig:
        """Return the run configuration for a workload and its faults, without starting the run."""
        config = suited(self._configure(read_options({"workload": workload, "nemesis": nemesis})))
        self.journal.expect(config, FurtherRun(self.test, self.seed_offset))
        return config

    def second_attempt(self, config: RunConfig) -> RunConfig | None:
        """Return a longer configuration for retrying a run whose faults did not have their intended effect.

        Return None if the run is itself a retry, or if its faults are expected to work every time; see `_may_miss`.
        """
        is_retry = config.stretch != self._config.stretch
        if is_retry or not self._may_miss(config):
            return None
        return replace(
            config,
            seed=config.seed + 1,
            time_limit_s=LONGER * config.time_limit_s,
            # Virtual time needs no slowdown. There, the step from 0 to 1 changes no time, and only marks the retry.
            stretch=config.stretch + (1 if is_virtual(config) else STRETCH),
            adapts=tuple(key for key in config.adapts if key != "time_limit"),
        )

    def _may_miss(self, config: RunConfig) -> bool:
        """Return whether to skip the test, not fail it, if its faults are unsupported or lack their intended effect.

        This holds for scenarios, and for fault families that `--nemesis all` omits, unless the user chose the faults.
        """
        if scenario_in(config.nemesis):
            return True
        has_opt_in_family = any(name in FAMILIES and FAMILIES[name].why_not_in_all for name in config.nemesis)
        user_chosen_faults = self._config.nemesis
        return has_opt_in_family and not user_chosen_faults

    def _test(self) -> str:
        """Return the id of the case, from which its seed and its replay command follow."""
        return self.test or self._item.nodeid

    @property
    def _pyargs(self) -> bool:
        """Always true, because the ids of the suite begin with a module's name."""
        return True

    def _configure(self, values: Mapping[str, Any]) -> RunConfig:
        """Add the suite's defaults to a run. `config.adapts` names the options that the user has left open."""
        config = super()._configure(values)
        scenario = scenario_in(config.nemesis)
        if "time_limit" in config.adapts:
            needed_s = scenario.facts.suite_s if scenario else max(MIX_S_MIN, len(config.nemesis) * FAULT_S_MIN)
            # Configure again, because the interval between faults follows from the time limit.
            timed = super()._configure({**values, "time_limit": needed_s or config.time_limit_s})
            config = replace(timed, adapts=config.adapts)
        if "rate" in config.adapts:
            scenario_rate = scenario.facts.suite_rate if scenario else 0
            config = replace(config, rate=min(config.rate, scenario_rate or RATE))
        if self._may_miss(config) and not scenario:  # failpoints and lags need frequent snapshots
            # `small` has the system's settings that make such rare work frequent. The user's own settings win.
            config = replace(config, options={**info_of(find_system(config.system)).small, **config.options})
        config = replace(config, trial_facets=self.trial_facets)

        is_further_run = self.script_length > 1
        if is_further_run:
            config = self._as_further_run(config, draws_conditions=bool(scenario and scenario.facts.conditions))

        test_function = self._test().partition("[")[0]
        cycles = SCRIPTED.get(test_function)
        if scenario or cycles:
            config = with_options(config, {CONDITIONS: OF_SCENARIO})
        return with_options(config, DENSE | ({CYCLES: cycles} if cycles else {}))

    def _as_further_run(self, config: RunConfig, *, draws_conditions: bool) -> RunConfig:
        """Give a run longer scripts, and the next pairs of conditions: further runs have consecutive base seeds."""
        wanted = {SCRIPT_LENGTH: str(self.script_length)}
        if draws_conditions:
            wanted[CONDITIONS] = str(self._config.seed)
        further = with_options(config, wanted)
        added = {name: value for name, value in further.options.items() if name not in config.options}
        self._further_options = tuple(pytest_words({"options": added})) if added else ()
        return further

    def _replay(self) -> str:
        """Return the pytest command that repeats this run, with its seed and the options of a further run."""
        return test_command(self._test(), self._pyargs, self._config, [*self._given, *self._further_options])

    def _on_cluster(self, config: RunConfig) -> Result:
        """Return the result of a run. It is executed only if the journal lacks it."""
        if outcome := self.journal.finished(config):
            self._took_s = outcome.seconds
            return result_of(outcome)
        self.journal.expect(config, FurtherRun(self.test, self.seed_offset))
        return self._execute(config)

    def _in_this_process(self, config: RunConfig) -> Result:
        """Execute a run, and record how it ended."""
        start_s = time.monotonic()
        try:
            result = super()._on_cluster(config)
        except Interrupted:
            raise
        except HarnessError as error:
            self.journal.add(Outcome(config, Summary.of_problem(problem_of(error, with_hint=True), config.seed)))
            raise
        self.journal.add(Outcome(config, result.summary, time.monotonic() - start_s))
        return result

    def _execute(self, config: RunConfig) -> Result:
        """Wait for a run that started ahead, or else execute it here. pytest-timeout's alarm cancels only this run."""
        ahead = self.ahead
        if ahead is None:
            return self._in_this_process(config)
        outcome = None
        try:
            with alarms_end(lambda: ahead.cancel(config)):
                outcome = ahead.outcome(config)
        except pytest.fail.Exception as timeout:
            partial_result = result_of(outcome) if outcome and outcome.summary.store else None
            raise TimedOut(timeout, partial_result) from None
        if outcome is None:
            raise _NotRun(STOPPED if ahead.executor.is_stopped else OVER_BUDGET)
        self._took_s = outcome.seconds
        return result_of(outcome)

    def _seconds(self, start_s: float) -> float:
        """Return how long the run took. For a background run, that is not how long its test has waited."""
        return self._took_s or super()._seconds(start_s)

    def _stop_session(self, why: str) -> None:
        # If the background runs were stopped, the later tests must first report what their runs found.
        is_background_stopped = self.ahead and self.ahead.executor.is_stopped
        if not is_background_stopped:
            super()._stop_session(why)

    def _run(self, config: RunConfig, execute: Callable[[RunConfig], Result], replay: str) -> Result:
        """Execute a run, and stop the suite if the run's error shows that the set-up is wrong."""
        __tracebackhide__ = True
        is_first_run = not self.tried
        is_new_workload = config.workload not in self.tried
        self.tried.add(config.workload)
        try:
            return self._attempt(config, execute, replay)
        except _NotRun as error:
            pytest.skip(str(error))
        except (Inconclusive, ContractError, UsageError) as error:
            # An error that names a fault family concerns only that fault. What has worked before is set up correctly.
            is_about_fault = getattr(error, "family", "")
            is_users_mistake = error.cause in (Cause.CONTRACT_BROKEN, Cause.REFUSED) and not is_about_fault
            has_never_booted = is_first_run and error.cause is Cause.BOOT_FAILED
            if (is_new_workload and is_users_mistake) or has_never_booted:
                self._item.session.shouldfail = WRONG_SETUP
            raise

    def _skip_or_failure(self, config: RunConfig, missed: Inconclusive, note: str) -> BaseException:
        """Return the exception for a test whose last attempt has missed: a skip, unless `--cluster-strict` is on."""
        # Further seeds use up the budget by design, so their last round usually has no time for second attempts.
        is_further_seed = self._test() != self._item.nodeid
        if options.is_on(self._item.config, "--cluster-strict") and not is_further_seed:
            return missed

        scenario = scenario_in(config.nemesis)
        situation = scenario.facts.reaches if scenario else f"the server reaches a moment for {config.nemesis[0]}"
        return pytest.skip.Exception(f"{MISSED}: the situation that it needs did not occur: {situation}{note}")

    def _attempt(self, config: RunConfig, execute: Callable[[RunConfig], Result], replay: str) -> Result:
        """Execute a run, and retry it once if its faults did not produce the cluster state that they aim for."""
        __tracebackhide__ = True
        # A valid further run may have lost its files already, so only its outcome can be reported.
        finished = self.journal.finished(config) if self.seed_offset else None
        if finished and finished.summary.verdict == "valid":
            raise AlreadyValid(finished)

        # A run adds its result to the test's properties. That is undone below if it never began, or does not fit.
        earlier_properties = len(self._item.user_properties)
        scenario = scenario_in(config.nemesis)
        try:
            return super()._run(config, execute, replay)
        except _NotRun:
            del self._item.user_properties[earlier_properties:]
            raise
        except (ImpossibleFault, ContractError) as error:  # only the running system shows that a fault does not fit
            if not (error.family and self._may_miss(config)):
                raise
            del self._item.user_properties[earlier_properties:]
            pytest.skip(f"{UNFIT if scenario else UNFIT_FAULT}: {error.message.splitlines()[0]}")
        except Inconclusive as error:
            is_resized = config.nodes != self._config.nodes
            if error.cause is Cause.BOOT_FAILED and is_resized:
                failure = str(error).splitlines()[0]
                pytest.skip(f"the scenario needs {config.nodes} nodes, and the system did not start on them: {failure}")
            if error.cause is not Cause.FAULT_MISSED or not self._may_miss(config):
                raise
            missed = error

        note = ""
        if retry := self.second_attempt(config):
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
    }
    message, _, hint = problem.message.partition("\n  hint: ")
    error = kinds.get(problem.cause, ClusterError)(message, hint)
    error.cause = problem.cause
    error.family = problem.family
    raise error
