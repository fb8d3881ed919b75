"""`result_of`: the one function that makes the result of a session from its outcomes and its marks.

The exit code, the terminal, the page and JUnit only show that result. pytest can also fail for reasons of its own, such
as a failed unit test, so its final exit code is part of the record.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.contract.blame import advice
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.session.findings import Findings, FoundBug, sort_findings, unrefuted, why_unjudged, with_case
from kingslayer.harness.session.hindrance import hindered
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.record import (
    DESELECTED,
    FURTHER_SEEDS,
    SWARM_RUNS,
    RecordedRun,
    RecordedTest,
    SessionRecord,
    Tolerance,
)
from kingslayer.harness.session.views.omissions import Missing, excused, gaps_of, missing_checks
from kingslayer.harness.session.views.promises import standings_of
from kingslayer.harness.session.views.rows import rows
from kingslayer.history.causes import Cause
from kingslayer.history.effects import OF_LOAD
from kingslayer.history.verdict import EXIT_CODES
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import workloads_with
from kingslayer.promises.cluster import AVAILABILITY, FAILOVER
from kingslayer.promises.row import Promise
from kingslayer.promises.standing import PromiseState, Standing
from kingslayer.reports.results import Gap
from kingslayer.reports.words import amount
from kingslayer.workloads import suite

_INTERRUPTED: Final = 2
"""pytest's exit code after Ctrl-C."""
_NO_RUN: Final = "did not occur in any judged run"


class Status(Enum):
    """How a session has ended. The values are the exit codes of `hunt` and `campaign`."""

    FAILED = 1
    UNFINISHED = 130
    UNTESTED = 4
    PASSED = 0


class SessionResult(Findings, frozen=True, kw_only=True):
    """The result of one session, or of several, such as the shards of a CI job.

    Its base class in findings.py has the bugs. Three lists keep a session without any from passing: `untested` has the
    systems or rows with too few judged runs, `hindered` the systems whose known bugs have stopped most faults, and
    `evaded` is described below.

    Attributes:
        tests: a test that one shard left to another appears once.
        runs: each run with its test.
        by_design: a sentence with the `without` that would cover the new bugs of a user's system.
        failures: the failed tests that no bug explains, by cause.
        deselected: the ids of the tests that the user has left out, by system.
        gaps: the tests, faults and checks that were left out.
        standings: how each promise stands, by system.
        evaded: the promises whose situation the server kept from arising, although a whole suite had to test them.
    """

    records: Sequence[SessionRecord]
    tests: list[RecordedTest]
    runs: list[tuple[RecordedTest, RecordedRun]]
    by_design: str
    failures: dict[str, list[RecordedTest]]
    deselected: dict[str, list[str]]
    gaps: list[Gap]
    standings: dict[str, list[Standing]]
    evaded: list[Standing]

    @property
    def status(self) -> Status:
        """How the session has ended."""
        if self.new or (self.has_tests and any(test.state == "failed" for test in self.tests)):
            return Status.FAILED
        if not self.is_finished:
            return Status.UNFINISHED
        if self.untested or self.hindered:
            return Status.UNTESTED
        # This comes last, because each of the reasons above also changes pytest's exit code.
        has_failed = self.evaded or any(record.exit_code for record in self.records)
        return Status.FAILED if has_failed else Status.PASSED

    @property
    def exit_code(self) -> int:
        """The exit code. pytest only asks whether it is 0, and keeps its own codes."""
        record = self.records[0]
        status = self.status
        if status is Status.UNTESTED and not (record.needs_evidence or self.hindered):
            return Status.PASSED.value
        unjudged = [verdict for verdict in ("error", "unknown") if verdict in self.verdicts]
        if unjudged and record.tolerance is Tolerance.NONE and status in (Status.PASSED, Status.UNTESTED):
            return EXIT_CODES[unjudged[0]]
        return status.value

    @property
    def colour(self) -> str:
        """The verdict in whose colour the status is shown. Green needs a valid run."""
        if self.status is Status.PASSED:
            return "valid" if any(outcome.summary.verdict == "valid" for outcome in self.outcomes) else "known"
        return "invalid" if self.status is Status.FAILED else "unknown"

    @property
    def has_tests(self) -> bool:
        """Whether tests have asked for the runs; see SessionRecord."""
        return self.records[0].has_tests

    @property
    def outcomes(self) -> list[Outcome]:
        """The outcomes of all runs."""
        return [run.outcome for _, run in self.runs]

    @property
    def judged(self) -> list[Outcome]:
        """Those with the verdict valid or invalid."""
        return [*filter(is_judged, self.outcomes)]

    @property
    def of_search(self) -> list[Outcome]:
        """Those that no regression case has asked for."""
        return _of_search(self.runs)

    def findings(self) -> Findings:
        """Return the part that results.json has."""
        return Findings(**{name: getattr(self, name) for name in Findings.__struct_fields__})


def result_of(*records: SessionRecord) -> SessionResult:
    """Return the result of some sessions. Each anomaly of each run is a new bug, unless a mark or its test names it."""
    first = records[0]
    tests = _tests_of(records)
    runs = [(test, run) for test in tests for run in test.runs]
    outcomes = [run.outcome for _, run in runs]
    of_search = _of_search(runs)
    is_finished = not any(record.stopped or record.exit_code in (None, _INTERRUPTED) for record in records)

    known = [*{repr(entry): entry for record in records for entry in record.known}.values()]
    sightings = [sighting for test, run in runs for sighting in _sightings(test, run, known, first)]
    new, appeared, absent = sort_findings(outcomes, sightings, known)
    tried = [tried for record in records for tried in record.tried]
    written = [case for record in records for case in record.written or ()]
    new = [_with_closed_case(with_case(finding, tried, written), runs) for finding in new]

    deselected = _deselected(records)
    standings = _standings(records, runs, deselected)
    return SessionResult(
        records=records,
        tests=tests,
        runs=runs,
        is_finished=is_finished,
        minutes=round(max(record.seconds for record in records) / 60, 1),
        verdicts=dict(Counter(outcome.summary.verdict for outcome in of_search).most_common()),
        rows=rows(sorted(of_search, key=lambda outcome: outcome.combination)),
        known_file=first.known_file,
        new=sorted(new, key=lambda finding: -finding.hits),
        known=appeared,
        absent=absent,
        by_design=_by_design(sightings),
        failures=_failures(tests) if first.has_tests else {},
        untested=sorted(_untested(records, tests, is_finished=is_finished)),
        hindered=hindered(of_search, sightings),  # a regression case ends at its own bug by design
        evaded=_evaded(records, standings, known),
        unjudged=why_unjudged(outcomes if first.has_tests else of_search),
        excused=excused(outcomes),
        replayed=unrefuted([test.replayed for test in tests if test.replayed], appeared),
        tried=tried,
        deselected=deselected,
        gaps=gaps_of((*_missing(records, tests), *missing_checks(outcomes))),
        standings=standings,
    )


def _sightings(
    test: RecordedTest, run: RecordedRun, known: Sequence[Known], record: SessionRecord
) -> list[BugSighting]:
    """Return the anomalies of a run, each with what excused it in its test."""
    config = run.outcome.config
    with_published = record.knows_published or test.is_regression_case
    sightings = run.outcome.sightings([*test.marks, *known], with_published=with_published)
    if test.replayed and (bug := test.replayed.entry.bug):
        open_case = test.replayed.entry if test.replayed.known_line else None
        return [sighting.as_bug_of(open_case) if sighting.shows(bug) else sighting for sighting in sightings]

    state = state_of(test, run)
    if state != "invalid":
        note = f"expected by {test.id}" if state == "expected" else test.why
        test_excuse = Known(config.system, config.version, note=note)
        return [sighting._replace(known=sighting.known or test_excuse) for sighting in sightings]
    # Marks match all its anomalies, and yet it has failed its test: it was cut short, or a user's test has found a
    # published bug. So they count as new.
    if all(sighting.known for sighting in sightings):
        return [sighting._replace(known=None) for sighting in sightings]
    return sightings


def _tests_of(records: Sequence[SessionRecord]) -> list[RecordedTest]:
    """Return the tests of all shards. One that no shard has finished comes from that in which it had the most runs."""
    keyed = [((record.system, test.id), test) for record in records for test in record.tests]
    ran = {key for key, test in keyed if test.state != "not run"}
    finished = [test for key, test in keyed if test.state != "not run" or (test.runs and key in ran)]
    unfinished = {key: test for key, test in sorted(keyed, key=lambda pair: len(pair[1].runs)) if key not in ran}
    return [*finished, *unfinished.values()]


def _of_search(runs: Sequence[tuple[RecordedTest, RecordedRun]]) -> list[Outcome]:
    return [run.outcome for test, run in runs if not test.is_regression_case]


def _untested(records: Sequence[SessionRecord], tests: Sequence[RecordedTest], *, is_finished: bool) -> set[str]:
    """Return the systems, rows or cases that have too few judged runs for the session to pass."""
    outcomes = [run.outcome for test in tests for run in test.runs]
    if records[0].has_tests:
        has_tested = any(map(is_judged, outcomes)) or any(map(_has_used_cluster, tests))
        return set() if has_tested else {record.system for record in records}

    crashed = (run for run in outcomes if any(summary.has_crashed for summary in (run.summary, *run.others)))
    untested = {" ".join(outcome.combination) for outcome in crashed}
    untested |= {test.id for test in tests if test.replayed and test.state == "failed"}

    runs_by_row = {test.id: [run.outcome for run in test.runs] for test in tests if not test.is_regression_case}
    if records[0].tolerance is Tolerance.HALF_OF_ALL:
        of_search = [outcome for runs in runs_by_row.values() for outcome in runs]
        counts = f"{sum(map(is_judged, of_search))} of {amount(len(of_search), 'run')}"
        system = of_search[0].combination[0] if of_search else "the hunt"
        runs_by_row = {f"{system} ({counts})": of_search}
    for row, runs in runs_by_row.items():
        if 2 * sum(map(is_judged, runs)) < len(runs) or (is_finished and not runs):
            untested.add(row)
    return untested


def _has_used_cluster(test: RecordedTest) -> bool:
    """Return whether a test counts although none of its runs was judged. An xfail may cover any error of a run."""
    return (test.state == "passed" and bool(test.runs)) or (test.state in ("passed", "xfailed") and not test.is_idle)


def _by_design(sightings: Sequence[BugSighting]) -> str:
    # Only a user's system can withdraw promises with `without`.
    declarable = [seen for seen in sightings if not seen.known and seen.summary.withdrawn is not UNSET]
    can_shrink = not all(seen.summary.repeated_by for seen in declarable)
    return advice((seen.charge for seen in declarable), can_shrink=can_shrink)


def _failures(tests: Sequence[RecordedTest]) -> dict[str, list[RecordedTest]]:
    failures: dict[str, list[RecordedTest]] = {}
    for test in tests:
        if test.state == "failed" and not _is_explained(test):
            failures.setdefault(_cause(test), []).append(test)
    return failures


def _deselected(records: Sequence[SessionRecord]) -> dict[str, list[str]]:
    ran = {(record.system, test.id) for record in records for test in record.tests if test.state != "not run"}
    deselected: dict[str, list[str]] = {}
    for record in records:
        for test in record.tests:
            if test.why == DESELECTED and (record.system, test.id) not in ran:
                deselected.setdefault(record.system, []).append(test.id)
    return deselected


def _standings(
    records: Sequence[SessionRecord],
    runs: Sequence[tuple[RecordedTest, RecordedRun]],
    deselected: Mapping[str, Sequence[str]],
) -> dict[str, list[Standing]]:
    by_system = standings_of(
        [(run.outcome, state_of(test, run) != "invalid") for test, run in runs],
        {record.system: record.promises for record in records if record.system},
        {name: sentence for record in records for name, sentence in record.own_promises.items()},
    )
    for system, test_ids in deselected.items():
        played = {run.outcome.combination[2] for _, run in runs if run.outcome.combination[0] == system}
        for standing in by_system[system]:
            standing.is_deselected = _is_deselected(standing.promise, played, test_ids)
    return {system: [*standings] for system, standings in by_system.items()}


def _is_deselected(promise: Promise, played: Collection[str], test_ids: Sequence[str]) -> bool:
    """Return whether these deselected tests of a system may be why a promise stayed untested."""
    if promise.scenario:
        return promise.scenario not in played and any(f"[{promise.scenario}-" in test_id for test_id in test_ids)
    # The id of a suite's test ends with its workload: test_races[lock], or test_scenario[blackout-lock].
    endings = tuple(f"{before}{workload}]" for workload in promise.workloads for before in "[-")
    return not endings or any(test_id.endswith(endings) for test_id in test_ids)


def _with_closed_case(finding: FoundBug, runs: Sequence[tuple[RecordedTest, RecordedRun]]) -> FoundBug:
    """Return a new bug with the file of the closed case that has shown it, if there is one."""
    sources = {}
    for test, run in runs:
        entry = test.replayed.entry if test.replayed and test.replayed.answer == "back" else None
        # Only an open case has a note.
        if entry is None or entry.note or run.outcome.summary.store not in finding.stores:
            continue
        # A case that lists no promises matches any promise.
        if entry.bug and finding.bug and finding.bug.promises[0] in (entry.bug.promises or finding.bug.promises):
            sources[run.outcome.summary.store] = entry.source
    if not sources:
        return finding
    return replace(finding, source=next(iter(sources.values())), is_back=sources.keys() >= {*finding.stores})


def _evaded(
    records: Sequence[SessionRecord], standings: Mapping[str, Sequence[Standing]], known: Sequence[Known]
) -> list[Standing]:
    """Return the promises that whole suites have left untested, except those with a known bug."""
    marked = {name for entry in known if entry.bug for name in entry.bug.promises}
    systems = dict.fromkeys(record.system for record in records if record.is_whole)
    of_whole = (standing for system in systems for standing in standings[system])
    return [standing for standing in of_whole if _is_evaded(standing) and standing.promise.name not in marked]


def _missing(records: Sequence[SessionRecord], tests: Sequence[RecordedTest]) -> Iterator[Missing]:
    """Yield the skipped tests, and the fault families and other scenarios that no judged run had."""
    if not records[0].has_tests:
        return
    skipped = [test for test in tests if test.state in ("skipped", "not run")]
    yield from (("test", test.why, short_id(test)) for test in skipped)

    scopes = {record.system: record.scope for record in records}
    judged = [run for test in tests for run in test.runs if is_judged(run.outcome)]
    for system, scope in scopes.items():
        runs = [run for run in judged if run.outcome.combination[0] == system]
        skipped_scenarios = {name for name in scope.scenarios for test in skipped if f"scenario[{name}" in test.id}
        prefix = f"{system}: " if len(scopes) > 1 else ""
        for kind, reasons, covered in (
            ("fault type", scope.families, {family for run in runs for family in verified(run.outcome)}),
            ("scenario", scope.scenarios, reached_scenarios(runs) | skipped_scenarios),
        ):
            yield from ((kind, prefix + (why or _NO_RUN), name) for name, why in reasons.items() if name not in covered)


def state_of(test: RecordedTest, run: RecordedRun) -> str:
    """Return a run's verdict, or a milder label if the run is invalid but does not fail its test.

    The label is "known" for a documented bug, and "expected" if the test has caught the anomaly, or if pytest's xfail
    covers what the test itself has found.
    """
    if run.is_known:
        return "known"
    verdict = run.outcome.summary.verdict
    # A test of many runs catches no anomaly. It passes despite one only if a signal has ended it before its report.
    is_cut_short = test.id in (FURTHER_SEEDS, SWARM_RUNS) and test.state == "passed"
    # A skipped test of the suite may have a run that it never looked at. A user's test has seen each of its runs.
    has_skipped_itself = test.state == "skipped" and short_id(test) == test.id
    has_caught = test.state in ("passed", "xfailed") or has_skipped_itself
    return "expected" if verdict == "invalid" and has_caught and not (run.stands_alone or is_cut_short) else verdict


def label_of(test: RecordedTest, run: RecordedRun) -> str:
    """Return a run's label for reports: "missed" if its faults lacked their intended effect, or else `state_of`."""
    return "missed" if run.outcome.summary.cause is Cause.FAULT_MISSED else state_of(test, run)


def verified(outcome: Outcome) -> Counter[str]:
    """Count a run's faults that were confirmed to have taken effect, by fault family."""
    return Counter(fault.kind for fault in outcome.summary.faults if fault.verified and fault.kind not in OF_LOAD)


def short_id(test: RecordedTest) -> str:
    """Return a test's id, without the module if the test is one of the suite."""
    return test.id.removeprefix(f"{suite.__name__}::")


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


def reached_scenarios(runs: Iterable[RecordedRun]) -> set[str]:
    """Return the names of the scenarios that produced their intended cluster state in at least one judged run."""
    judged = (run.outcome for run in runs if run.is_scenario and is_judged(run.outcome))
    return {
        outcome.combination[2]  # the label of the faults, which is the scenario's name
        for outcome in judged
        if not any(check.cause is Cause.FAULT_MISSED for check in outcome.summary.checks)
    }


def _is_explained(test: RecordedTest) -> bool:
    """Return whether the first line of a test's failure names an anomaly of its runs.

    Runs that have only known bugs do not count.
    """
    anomalies = (anomaly for run in test.runs if not run.is_known for anomaly in run.outcome.summary.anomalies)
    return any(anomaly.kind in test.why.partition("\n")[0] for anomaly in anomalies)


def _cause(test: RecordedTest) -> str:
    cause = test.runs[-1].outcome.summary.cause if test.runs else None
    return f"no verdict: {cause}" if cause else test.why.partition("\n")[0]
