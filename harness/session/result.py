"""Aggregates the results of one or more pytest sessions: findings, failures, and gaps in coverage."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, get_args

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.checkers.every_run.statements import AT_LEASE, HIT, HIT_BY, SEEN
from kingslayer.contract.blame import advice
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.session.findings import BatchStatus, FoundBug, counted, results_of
from kingslayer.harness.session.hindrance import hindered
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.record import (
    DESELECTED,
    FURTHER_SEEDS,
    SWARM_RUNS,
    PytestOutcome,
    RecordedRun,
    RecordedTest,
    SessionRecord,
)
from kingslayer.harness.session.views.omissions import Missing, gaps_of, missing_checks
from kingslayer.harness.session.views.promises import standings_of
from kingslayer.history.causes import Cause
from kingslayer.history.effects import OF_LOAD
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import workloads_with
from kingslayer.promises.cluster import AVAILABILITY, FAILOVER
from kingslayer.promises.row import Promise
from kingslayer.promises.standing import PromiseState, Standing
from kingslayer.promises.store_situations import NEW_LEADERS
from kingslayer.reports.words import amount
from kingslayer.workloads import suite
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

_INTERRUPTED: Final = 2
"""pytest's exit code after Ctrl-C."""
_UNFINISHED: Final = (
    "The session still runs, or was killed. `kingslayer report` on its store brings this page up to date."
)
_LABELS: Final = {
    BatchStatus.FAILED: "failed",
    BatchStatus.UNFINISHED: "not finished",
    BatchStatus.UNTESTED: "nothing tested",
    BatchStatus.PASSED: "passed",
}
_NO_RUN: Final = "did not occur in any judged run"


class Overview:
    """The combined results of one or more pytest sessions, such as the shards of a CI job.

    Attributes:
        cases: the tests. A test that one shard left to another appears once.
        runs: each run with its test.
        results: the findings, grouped by cause, as in a campaign's results.
        by_design: a sentence with the `without` that would cover the new bugs of a user's system.
        failures: the failed tests that no finding explains, by cause.
        deselected: the ids of the tests that the user has left out, by system.
        gaps: the tests, faults and checks that were left out.
        standings: how each promise stands, by system.
    """

    def __init__(self, records: Sequence[SessionRecord]) -> None:
        self.records = records
        tests = [((record.system, test.id), test) for record in records for test in record.cases]
        ran = {key for key, test in tests if test.state != "not run"}
        self.cases = [test for key, test in tests if test.state != "not run" or (test.runs and key in ran)]
        # A test that no shard has finished appears once, from the shard in which it had the most runs.
        self.cases += {key: test for key, test in sorted(tests, key=_run_count) if key not in ran}.values()
        self.runs = [(test, run) for test in self.cases for run in test.runs]
        self.outcomes = [run.outcome for _, run in self.runs]
        self.judged = [*filter(is_judged, self.outcomes)]

        known = [*{repr(entry): entry for record in records for entry in record.known}.values()]
        sightings = [sighting for test, run in self.runs for sighting in _sightings(test, run, known)]
        self._marked = {name for entry in known if entry.bug for name in entry.bug.promises}
        # Only a user's system can withdraw promises with `without`.
        declarable = [seen for seen in sightings if not seen.known and seen.summary.withdrawn is not UNSET]
        can_shrink = not all(seen.summary.repeated_by for seen in declarable)
        self.by_design = advice((seen.charge for seen in declarable), can_shrink=can_shrink)

        has_tested = self.judged or any(test.state == "passed" for test in self.cases)
        results = results_of(
            self.outcomes,
            sightings,
            known,
            verdicts=(state_of(test, run) for test, run in self.runs),
            seconds=max(record.seconds for record in records),
            is_finished=not any(record.stopped or record.exit_code in (None, _INTERRUPTED) for record in records),
            untested=() if has_tested else {record.system for record in records},
            replayed=[test.replayed for test in self.cases if test.replayed],
            tried=[tried for record in records for tried in record.tried],
            written=[case for record in records for case in record.written or ()],
        )
        new = sorted(map(self._with_case, results.new), key=lambda finding: -finding.hits)
        # A regression case ends at its own bug by design.
        of_search = [run.outcome for test, run in self.runs if not test.is_regression_case]
        self.results = replace(results, new=new, hindered=hindered(of_search, sightings))

        self.failures: dict[str, list[RecordedTest]] = {}
        for test in self.cases:
            if test.state == "failed" and not _is_explained(test):
                self.failures.setdefault(_cause(test), []).append(test)
        self.gaps = gaps_of((*self._skipped_tests(), *self._missing_parts(), *missing_checks(self.outcomes)))
        self.standings = standings_of(
            [(run.outcome, state_of(test, run) != "invalid") for test, run in self.runs],
            {record.system: record.promises for record in records},
            {name: sentence for record in records for name, sentence in record.own_promises.items()},
        )

        self.deselected: dict[str, list[str]] = {}
        for (system, test_id), test in tests:
            if (system, test_id) not in ran and test.why == DESELECTED:
                self.deselected.setdefault(system, []).append(test_id)
        for system, test_ids in self.deselected.items():
            for standing in self.standings[system]:
                standing.is_deselected = self._is_deselected(standing.promise, system, test_ids)

    def _is_deselected(self, promise: Promise, system: str, test_ids: Sequence[str]) -> bool:
        """Return whether these deselected tests of a system may be why a promise stayed untested."""
        if promise.scenario:
            combinations = (outcome.combination for outcome in self.outcomes)
            was_played = (system, promise.scenario) in {(name, faults) for name, _, faults in combinations}
            return not was_played and any(f"[{promise.scenario}-" in test_id for test_id in test_ids)
        # The id of a suite's test ends with its workload: test_races[lock], or test_scenario[blackout-lock].
        endings = tuple(f"{before}{workload}]" for workload in promise.workloads for before in "[-")
        return not endings or any(test_id.endswith(endings) for test_id in test_ids)

    def _with_case(self, finding: FoundBug) -> FoundBug:
        """Return a new bug with the file of the closed case that has shown it, if there is one."""
        for test, run in self.runs:
            entry = test.replayed.entry if test.replayed and test.replayed.answer == "back" else None
            # Only an open case has a note.
            if entry is None or entry.note or run.outcome.summary.store not in finding.stores:
                continue
            # A case that lists no promises matches any promise.
            if entry.bug and finding.bug and finding.bug.promises[0] in (entry.bug.promises or finding.bug.promises):
                return replace(finding, source=entry.source)
        return finding

    def evaded(self) -> list[Standing]:
        """Return the promises whose situation the server kept from arising, although a whole suite had to test them.

        Promises with a known bug are left out.
        """
        systems = dict.fromkeys(record.system for record in self.records if record.is_whole)
        standings = (standing for system in systems for standing in self.standings[system])
        return [
            standing for standing in standings if _is_evaded(standing) and standing.promise.name not in self._marked
        ]

    @property
    def status(self) -> tuple[str, str]:
        """The overall result as (label, verdict), such as ("failed", "invalid"). The verdict selects the colour."""
        status = self.results.status(
            has_failed_test=any(test.state == "failed" for test in self.cases),
            has_failed_exit=any(record.exit_code for record in self.records),
        )
        return _LABELS[status], self.results.colour(status)

    def headline(self) -> str:
        """Return a line that counts the tests and the runs by outcome."""
        states = Counter(test.state for test in self.cases)
        tests = counted({state: states[state] for state in get_args(PytestOutcome) if states[state]})
        runs = dict(Counter(label_of(*pair) for pair in self.runs).most_common())
        headline = f"Tests: {tests}. Runs in {self.results.minutes:g} min: {counted(runs)}."
        if cut := sum(record.cut for record in self.records):
            headline += f" The budget cut the short suite by {amount(cut, 'test')}."
        return headline

    def evidence(self) -> str:
        """Return a line with the totals of workloads, successful operations, verified faults and scenarios."""
        hosts = [outcome for outcome in self.judged if outcome.summary.is_rider is not True]
        faults = sum(map(verified, hosts), Counter[str]())
        played = _reached_scenarios(run for _, run in self.runs)
        types = f" of {amount(len(faults), 'type')}" if faults else ""
        return (
            f"{amount(len({outcome.config.workload for outcome in self.judged}), 'workload')}, "
            f"{self._operations()}"
            f"{amount(faults.total(), 'verified fault')}{types}, "
            f"{amount(len(played), 'scenario')} played{self._statements()}"
        )

    def _operations(self) -> str:
        """Return a phrase that counts the successful operations; empty if clients have only polled the nodes' roles."""
        counts = [outcome.summary.ops.ok for outcome in self.judged if outcome.config.workload != LEADERSHIP]
        has_only_polls = self.judged and not counts
        return "" if has_only_polls else f"{amount(sum(counts), 'successful operation')}, "

    def _statements(self) -> str:
        """Return a phrase with the database statements that were seen, and hit by each action; empty without any."""
        max_counts = Counter[str]()
        for outcome in self.judged:
            for check in outcome.summary.checks:
                if SEEN in check.counts:
                    max_counts |= Counter(check.counts)
        if not max_counts:
            return ""

        hits = [
            f"{count} by the fault {name.removeprefix(HIT_BY)}"
            for name, count in max_counts.items()
            if name.startswith(HIT_BY)
        ]
        seen = amount(max_counts[SEEN], "distinct database statement")
        return f", {seen} seen (hit: {', '.join(hits) or max_counts[HIT]})"

    def lease_requests(self) -> list[str]:
        """Return the statements that the key of the lease has matched, by the first run whose faults hit any."""
        lists = (check.why for outcome in self.outcomes for check in outcome.summary.checks if check.name == AT_LEASE)
        return [*lists][:1]

    def leaders(self) -> str:
        """Return a phrase that counts by workload the changes of leader in scenarios, such as "lock 12, register 9"."""
        counts = Counter[str]()
        for outcome in self.judged:
            counts[outcome.config.workload] += sum(check.counts.get(NEW_LEADERS, 0) for check in outcome.summary.checks)
        return ", ".join(f"{workload} {count}" for workload, count in counts.most_common() if count)

    def remarks(self) -> list[str]:
        """Return why a session ended early or failed without a failed test."""
        evaded = self.evaded()
        remarks = [
            f'The session fails, because the server avoided every test of "{standing.promise.sentence}".'
            for standing in evaded
        ]
        for record in self.records:
            if record.exit_code is None or record.stopped:
                remarks.append(f"The session ended early: {record.stopped}" if record.stopped else _UNFINISHED)
            elif record.exit_code and not evaded and not any(test.state == "failed" for test in record.cases):
                remarks.append(f"No test failed, but pytest ended with exit code {record.exit_code}. See its output.")
        return [*dict.fromkeys(remarks)]

    def unperformed(self) -> dict[str, str]:
        """Return the user's own faults and actions that the judged runs have not performed, each with a reason."""
        if not self.judged:
            return {}
        faults = [fault for outcome in self.judged for fault in outcome.summary.faults]
        performed = {fault.action or fault.kind for fault in faults if fault.verified or fault.is_done}
        return {name: why for record in self.records for name, why in record.scope.own.items() if name not in performed}

    def errors_without_fault(self) -> list[str]:
        """Return sentences about the errors that clients got before any fault. They break no promise."""
        # The run with the most kinds of errors speaks for its workload.
        by_errors = sorted(self.outcomes, key=lambda outcome: len(outcome.summary.errors_without_fault))
        errors = {outcome.config.workload: outcome.summary.errors_without_fault for outcome in by_errors}
        return [f"In a run of {workload}, {error}" for workload, quoted in errors.items() for error in quoted]

    def _skipped_tests(self) -> Iterator[Missing]:
        return (("test", test.why, short_id(test)) for test in self.cases if test.state in ("skipped", "not run"))

    def _missing_parts(self) -> Iterator[Missing]:
        """Yield the fault families and scenarios that no judged run had, except scenarios listed as skipped tests."""
        scopes = {record.system: record.scope for record in self.records}
        for system, scope in scopes.items():
            runs = [run for _, run in self.runs if is_judged(run.outcome) and run.outcome.combination[0] == system]
            skipped = [name for _, _, name in self._skipped_tests()]
            skipped_scenarios = {
                name for name in scope.scenarios if any(f"scenario[{name}" in test for test in skipped)
            }
            for kind, reasons, covered in (
                ("fault type", scope.families, {family for run in runs for family in verified(run.outcome)}),
                ("scenario", scope.scenarios, _reached_scenarios(runs) | skipped_scenarios),
            ):
                prefix = f"{system}: " if len(scopes) > 1 else ""
                yield from (
                    (kind, prefix + (why or _NO_RUN), name) for name, why in reasons.items() if name not in covered
                )


def state_of(case: RecordedTest, run: RecordedRun) -> str:
    """Return a run's verdict, or a milder label if the run is invalid but does not fail its test.

    The label is "known" for a documented bug, and "expected" if the test has caught the anomaly, or if pytest's xfail
    covers what the test itself has found.
    """
    if run.is_known:
        return "known"
    verdict = run.outcome.summary.verdict
    # A test of many runs catches no anomaly. It passes despite one only if a signal has ended it before its report.
    is_cut_short = case.id in (FURTHER_SEEDS, SWARM_RUNS) and case.state == "passed"
    # A skipped test of the suite may have a run that it never looked at. A user's test has seen each of its runs.
    has_skipped_itself = case.state == "skipped" and short_id(case) == case.id
    has_caught = case.state in ("passed", "xfailed") or has_skipped_itself
    return "expected" if verdict == "invalid" and has_caught and not (run.is_unreported or is_cut_short) else verdict


def label_of(case: RecordedTest, run: RecordedRun) -> str:
    """Return a run's label for reports: "missed" if its faults lacked their intended effect, or else `state_of`."""
    return "missed" if run.outcome.summary.cause is Cause.FAULT_MISSED else state_of(case, run)


def verified(outcome: Outcome) -> Counter[str]:
    """Count a run's faults that were confirmed to have taken effect, by fault family."""
    return Counter(fault.kind for fault in outcome.summary.faults if fault.verified and fault.kind not in OF_LOAD)


def short_id(case: RecordedTest) -> str:
    """Return a test's id, without the module if the test is one of the suite."""
    return case.id.removeprefix(f"{suite.__name__}::")


def _is_evaded(standing: Standing) -> bool:
    """Return whether a promise stayed untested, although nothing hindered the test and each suite must test it."""
    if standing.state is not PromiseState.NOT_TESTED or standing.obstacle:
        return False
    if not standing.tried or standing.is_hidden:
        return False
    # The short suite runs other workloads, and other faults, only if the seed chooses them.
    promise = standing.promise
    if promise.is_own:
        return True
    return promise in (FAILOVER, AVAILABILITY) or any(name in workloads_with(Trait.CORE) for name in promise.workloads)


def _run_count(pair: tuple[object, RecordedTest]) -> int:
    return len(pair[1].runs)


def _reached_scenarios(runs: Iterable[RecordedRun]) -> set[str]:
    """Return the names of the scenarios that produced their intended cluster state in at least one judged run."""
    judged = (run.outcome for run in runs if run.is_scenario and is_judged(run.outcome))
    return {
        outcome.combination[2]  # the label of the faults, which is the scenario's name
        for outcome in judged
        if not any(check.cause is Cause.FAULT_MISSED for check in outcome.summary.checks)
    }


def _sightings(test: RecordedTest, run: RecordedRun, known: Sequence[Known]) -> list[BugSighting]:
    """Return the anomalies of a run, each with what excused it in its test."""
    config = run.outcome.config
    sightings = run.outcome.sightings([*test.marks, *known], with_published=True)
    if test.replayed and (bug := test.replayed.entry.bug):
        open_case = test.replayed.entry if test.replayed.known_line else None
        return [sighting.as_bug_of(open_case) if sighting.shows(bug) else sighting for sighting in sightings]

    state = state_of(test, run)
    if state != "invalid":
        note = f"expected by {test.id}" if state == "expected" else test.why
        test_excuse = Known(config.system, config.version, note=note)
        return [sighting._replace(known=sighting.known or test_excuse) for sighting in sightings]
    if all(sighting.known for sighting in sightings):  # the run counts as invalid, so its test excuses none
        return [sighting._replace(known=None) for sighting in sightings]
    return sightings


def _is_explained(test: RecordedTest) -> bool:
    """Return whether the first line of a test's failure names an anomaly of its runs.

    Runs that have only known bugs do not count.
    """
    anomalies = (anomaly for run in test.runs if not run.is_known for anomaly in run.outcome.summary.anomalies)
    return any(anomaly.kind in test.why.partition("\n")[0] for anomaly in anomalies)


def _cause(test: RecordedTest) -> str:
    cause = test.runs[-1].outcome.summary.cause if test.runs else None
    return f"no verdict: {cause}" if cause else test.why.partition("\n")[0]
