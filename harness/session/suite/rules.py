"""Says what the attempts at a request mean for its test of the suite. Published bugs are expected failures there."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.system_info import info_of
from kingslayer.checkers.every_run.progress import GaveUp
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.bugs.tickets import store_tickets
from kingslayer.harness.cluster.judging.reached import NOT_REACHED, OUT_OF_REACH
from kingslayer.harness.request import Request
from kingslayer.harness.run.observer import Result
from kingslayer.harness.session.attempts import Attempts
from kingslayer.harness.session.conclusions import STOPPED, Conclusion, Meaning, conclude, sightings_for_test
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import RecordedRun
from kingslayer.harness.session.suite.entry import UNFIT
from kingslayer.harness.session.suite.plan import SuitePlan
from kingslayer.harness.session.views.messages import failure_text, test_command
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.op import FINAL, RUN, WAIT
from kingslayer.history.stalls import stalls
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.config import pytest_words

UNFIT_FAULT: Final = "the fault does not fit"
MISSED: Final = "the scenario could not test for the bug that it targets"
OVER_BUDGET: Final = "not run: the time of --cluster-budget was over"
CRASHED_BOOTS_MAX: Final = 3
"""One crash at a boot may be a rare race. The suite gives up if this many boots have crashed, and none has worked."""
_MISTAKES: Final = (Cause.REFUSED, Cause.CONTRACT_BROKEN)
_WRONG_LEASE: Final = (Cause.WRONG_LEASE_KEY, Cause.NO_TAKEOVER)


class Report(NamedTuple):
    """What a test of the suite reports.

    Attributes:
        result: its last run, if that has a folder.
        is_hopeless: the set-up is wrong, so the other tests would fail in the same way.
    """

    conclusion: Conclusion
    runs: Sequence[RecordedRun] = ()
    result: Result | None = None
    is_hopeless: bool = False


class SuiteRules:
    """The rules for the tests of one session.

    Args:
        given: the options that the command for repeating a test must have.
        is_strict: a test fails, and is not skipped, if its own run has missed its situation.
    """

    def __init__(
        self, plan: SuitePlan, journal: RunJournal, known: Sequence[Known], given: Sequence[str], *, is_strict: bool
    ) -> None:
        self._plan = plan
        self._config = plan.options.defaults.config
        self._journal = journal
        self._known = known
        self._given = given
        self._is_strict = is_strict
        self._tried_workloads: set[str] = set()

    def report(self, attempts: Attempts, *, is_stopped: bool) -> Report:
        """Return the report on a request. `is_stopped` says why an attempt that is still due has not run."""
        request = attempts.request
        why_unrun = STOPPED if is_stopped else OVER_BUDGET
        if not attempts.outcomes:
            return Report(Conclusion(Meaning.SKIPPED, why_unrun))
        last = attempts.outcomes[-1]
        if request.may_miss and last.is_unfit:  # only the running system shows that
            what = UNFIT if scenario_in(request.config.nemesis) else UNFIT_FAULT
            return Report(Conclusion(Meaning.SKIPPED, f"{what}: {last.summary.problems[0].message.splitlines()[0]}"))

        runs = []
        for outcome in attempts.outcomes:
            result = outcome.result()
            sightings = sightings_for_test(result, self._known, with_published=True) if result else []
            store_tickets(sightings)
            as_run = replace(outcome, config=result.record.config) if result else outcome
            runs.append(replace(RecordedRun.of(as_run, sightings, request.test), stands_alone=True))

        conclusion = self._of_last(request, last, result, sightings)
        if conclusion.meaning is Meaning.INCONCLUSIVE:
            note = f" (the second attempt was {why_unrun})" if attempts.due else ""
            conclusion = self._unless_bad_luck(request, conclusion, result, note)
        return Report(conclusion, runs, result, self._is_hopeless(last, conclusion))

    def replay(self, request: Request) -> str:
        """Return the pytest command that repeats a request, with its seed and all that a further run has drawn."""
        drawn = dict(request.drawn)
        seed = self._plan.options.draw_of(request.test, request.seed_offset).seed
        config = replace(self._config, seed=seed, nodes=drawn.pop("nodes", self._config.nodes))
        needs_pyargs = True  # the ids of the suite begin with a module's name
        return test_command(request.test, needs_pyargs, config, [*self._given, *pytest_words(drawn)])

    def _of_last(
        self, request: Request, outcome: Outcome, result: Result | None, sightings: Sequence[BugSighting]
    ) -> Conclusion:
        summary = outcome.summary
        if result:
            conclusion = conclude(result, sightings, self.replay(request))
            is_checked = conclusion.meaning is Meaning.PASSED and self._is_strict_for(request)
            return _strictly(result) if is_checked else conclusion

        if not summary.problems:
            if summary.verdict == "valid" and not summary.store:  # the folder of a further run is deleted
                return Conclusion(Meaning.PASSED)
            gone = f"the run was {summary.verdict}, but its folder {summary.store} is gone"
            return Conclusion(Meaning.INCONCLUSIVE, failure_text(gone, self.replay(request)))
        problem = summary.problems[0]
        if problem.cause in (*_MISTAKES, *_WRONG_LEASE):
            return Conclusion(Meaning.MISTAKE, problem.message, problem.cause)
        return Conclusion(Meaning.INCONCLUSIVE, failure_text(problem.message, self.replay(request)), problem.cause)

    def _is_strict_for(self, request: Request) -> bool:
        """Further runs use up the budget by design, so their last round usually has no time for second attempts."""
        return self._is_strict and not request.seed_offset

    def _unless_bad_luck(self, request: Request, failure: Conclusion, result: Result | None, note: str) -> Conclusion:
        """Return a skip if a run without a verdict says nothing against the system, and otherwise its failure."""
        config = request.config
        if failure.cause is Cause.BOOT_FAILED and config.nodes != self._config.nodes:
            why = f"the scenario needs {config.nodes} nodes, and the system did not start on them"
            return Conclusion(Meaning.SKIPPED, f"{why}: {failure.message.splitlines()[0]}")
        if not has_missed(request, failure.cause, result.history if result else None):
            return failure
        if self._is_strict_for(request):
            return failure._replace(message=f"{failure.message}\n{note}".rstrip())

        scenario = scenario_in(config.nemesis)
        situation = scenario.facts.reaches if scenario else f"the server reaches a moment for {config.nemesis[0]}"
        return Conclusion(Meaning.SKIPPED, f"{MISSED}: the situation that it needs did not occur: {situation}{note}")

    def _is_hopeless(self, outcome: Outcome, conclusion: Conclusion) -> bool:
        is_new_workload = outcome.config.workload not in self._tried_workloads
        self._tried_workloads.add(outcome.config.workload)
        if conclusion.meaning in (Meaning.ANOMALY, Meaning.KNOWN):
            return outcome.has_failed_boot and self._never_boots(outcome)
        if conclusion.cause is Cause.BOOT_FAILED:
            return self._never_boots(outcome)

        # An error that names a fault family concerns only that fault. What has worked before is set up correctly.
        is_mistake = conclusion.cause in _MISTAKES and is_new_workload and not outcome.is_unfit
        return is_mistake or conclusion.cause in _WRONG_LEASE

    def _never_boots(self, failed: Outcome) -> bool:
        """Return whether a failed boot shows that no other test could boot. Drawn settings may be its cause."""
        info = info_of(self._plan.catalog.system)
        added_options = failed.config.options.keys() - self._config.options.keys()
        has_drawn_settings = not added_options.isdisjoint([*info.small, *info.options])
        outcomes = self._journal.outcomes
        if has_drawn_settings or not all(outcome.has_failed_boot for outcome in outcomes):
            return False
        crashed_seeds = {outcome.config.seed for outcome in outcomes if outcome.summary.anomalies}  # one for a cluster
        return not failed.summary.anomalies or len(crashed_seeds) >= CRASHED_BOOTS_MAX


def has_missed(request: Request, cause: Cause | None, history: History | None = None) -> bool:
    """Return whether a run that could not be judged for this cause skips its test, instead of failing it.

    A drawn load under dense faults may leave a correct server no time for one kind of operation. That does not excuse a
    cluster that stays silent when the faults are healed.
    """
    has_hung = history is not None and _has_hung(history)
    is_starved = request.is_swarm and cause is Cause.TOO_FEW_OPERATIONS and not has_hung
    return request.may_miss and (cause is Cause.FAULT_MISSED or is_starved)


def _has_hung(history: History) -> bool:
    """Return whether a run has waited in vain for its healed cluster, without any sign of a busy machine."""
    events = [op for op in history.non_client_events if op.process == RUN]
    waits = [history.value(op, GaveUp) for op in events if op.f == WAIT]
    if stalls(history) or any(wait.machine for wait in waits):
        return False
    last_phases = (op.value for op in events if (op.f, op.type) == (FINAL, "ok"))
    is_cut_off = any(isinstance(value, dict) and value.get("cut_off") for value in last_phases)
    return bool(waits) or is_cut_off


def _strictly(result: Result) -> Conclusion:
    """Return what a valid run means under `--cluster-strict`: it passes only if it has reached a situation."""
    for check in result.summary.checks:
        if check.why.startswith(NOT_REACHED):
            return Conclusion(Meaning.FAILED, check.why)
        if check.why.startswith(OUT_OF_REACH):
            return Conclusion(Meaning.SKIPPED, f"{UNFIT}: {check.why}")
    return Conclusion(Meaning.PASSED)
