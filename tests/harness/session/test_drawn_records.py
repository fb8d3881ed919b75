"""The first law on plain data: each anomaly of each run fails its session, unless a mark or its test names it.

Hypothesis draws what has happened in a session: tests, runs, marks, and where each run was written down. From that
come a record and a journal, and the bugs that the result must show. test_nothing_is_lost.py has whole sessions.
"""

from enum import Enum
from functools import cache
from itertools import count
from typing import NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.session.journal import JournalLine
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import (
    FURTHER_SEEDS,
    RecordedRun,
    RecordedTest,
    SessionRecord,
    Tolerance,
    with_journal,
)
from kingslayer.harness.session.result import Status, result_of
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.options.config import RunConfig
from kingslayer.workloads import suite

MANY = settings(max_examples=max(1000, 10 * settings().max_examples))

SYSTEM = "memory"
VERSION = "1"
CRASHES = ("panic: cannot defrag", "panic: cannot compact")
ANOMALIES = {
    **{line: Anomaly(checker="log patterns", kind="panic", summary=line, logged=line) for line in CRASHES},
    "stale read": Anomaly(checker="linearizable", kind="stale read", summary="stale read"),
}
"""An anomaly of each bug. Its summary is the bug's name."""
MARKS = {
    **{line: Known(SYSTEM, VERSION, bug=Bug(promises=("cluster.no_crash",), cause=line)) for line in CRASHES},
    "stale read": Known(SYSTEM, VERSION, bug=Bug(promises=("register.linearizable",))),
}
IDLE_MARKS = (
    Known(SYSTEM, VERSION, kind="stale read"),
    Known(SYSTEM, VERSION, bug=Bug(promises=("cluster.no_crash",))),
    replace(MARKS["stale read"], version="2"),
    replace(MARKS["stale read"], system="other"),
)
"""Each session also has these marks. They are too wide or about other software, so they must excuse nothing."""

NONE = frozenset()
BUG_SETS = [NONE, *(frozenset([name]) for name in ANOMALIES), *(frozenset(ANOMALIES) - {name} for name in ANOMALIES)]
bug_sets = st.sampled_from(BUG_SETS)


class Run(NamedTuple):
    """A finished run.

    Attributes:
        bugs_of_others: those of the earlier runs of the same test, which come with this run's outcome.
        has_folder: whether its folder is still there when the result is made.
        without_bugs: its verdict if it has no bug.
    """

    bugs: frozenset
    bugs_of_others: frozenset
    has_folder: bool
    without_bugs: str

    @property
    def all_bugs(self):
        return self.bugs | self.bugs_of_others


runs = st.sampled_from(
    [
        Run(bugs, others, has_folder, without_bugs)
        for bugs in BUG_SETS
        for others in (BUG_SETS[:3] if bugs else [NONE])
        for has_folder in (True, False)
        for without_bugs in (["valid"] if bugs else ["valid", "valid", "valid", "unknown", "error", "crashed"] * 2)
    ]
)


class Written(Enum):
    """Where a run is written down. pytest may be killed before a test reports its run."""

    IN_BOTH = "in the record and in the journal"
    IN_RECORD = "only in the record"
    IN_JOURNAL = "only in the journal"


class Ending(Enum):
    """How a test has ended, if its marks leave an anomaly open."""

    FAILS = "failed"
    CATCHES = "passed"
    IS_SKIPPED = "skipped"
    IS_KILLED = "not run"


class PytestTest(NamedTuple):
    """A test with its runs. Only a user's own test has marks, or can catch an anomaly."""

    is_own: bool
    ending: Ending
    marks: frozenset
    runs: list[tuple[Run, Written]]


def runs_written(*places):
    return st.lists(st.tuples(runs, st.sampled_from(places)), min_size=1, max_size=2)


OWN = st.just(True)
OF_SUITE = st.just(False)
UNFINISHED = st.sampled_from([Ending.FAILS, Ending.IS_KILLED])
pytest_tests = st.one_of(
    st.builds(PytestTest, OWN, UNFINISHED, bug_sets, runs_written(*Written)),
    st.builds(PytestTest, OWN, st.just(Ending.CATCHES), bug_sets, runs_written(Written.IN_BOTH, Written.IN_RECORD)),
    st.builds(PytestTest, OF_SUITE, UNFINISHED | st.just(Ending.IS_SKIPPED), st.just(NONE), runs_written(*Written)),
)


class Shard(NamedTuple):
    """One pytest session. Its exit code is None after a kill, and a plugin may set it to 0 whatever has happened."""

    tests: list[PytestTest]
    exit_code: int | None


shards = st.builds(Shard, st.lists(pytest_tests, min_size=1, max_size=3), st.sampled_from([0, 1, 2, None]))


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    return tmp_path_factory.mktemp("store")


@cache
def folder_of(store, seed, *, is_there):
    folder = store / ("kept" if is_there else "gone") / str(seed)
    if is_there:
        folder.mkdir(parents=True)
    return str(folder)


def summary_of(bugs):
    return Summary(verdict="invalid", anomalies=tuple(ANOMALIES[name] for name in sorted(bugs)))


def outcome_of(run, seed, store):
    if run.bugs:
        summary = summary_of(run.bugs)
    elif run.without_bugs == "crashed":
        summary = Summary(verdict="unknown", cause=Cause.CHECKER_CRASHED)
    else:
        summary = Summary(verdict=run.without_bugs)

    summary = replace(summary, store=folder_of(store, seed, is_there=run.has_folder))
    others = (summary_of(run.bugs_of_others),) if run.bugs_of_others else ()
    return Outcome(RunConfig(system=SYSTEM, version=VERSION, workload="register", seed=seed), summary, others=others)


def without_folder(outcome):
    return replace(outcome, summary=replace(outcome.summary, store=None))


def marks_of(names):
    return tuple(MARKS[name] for name in sorted(names))


def record_of(shard, known, seeds, store):
    """Return the record of a pytest session, merged with its journal."""
    tests = []
    lines = []
    for test in shard.tests:
        number = next(seeds)
        test_id = f"test_own.py::test_{number}" if test.is_own else f"{suite.__name__}::test_workload[{number}]"
        reported = []
        for run, written in test.runs:
            outcome = outcome_of(run, next(seeds), store)
            if written is not Written.IN_JOURNAL:
                is_known = bool(run.bugs) and run.all_bugs <= known | test.marks
                as_reported = outcome if run.has_folder or test.is_own else without_folder(outcome)
                reported.append(RecordedRun(as_reported, is_known=is_known, stands_alone=not test.is_own))
            if written is not Written.IN_RECORD:
                lines += lines_of(test, test_id, outcome)
        tests.append(RecordedTest(test_id, test.ending.value, runs=tuple(reported), marks=marks_of(test.marks)))

    marks = (*IDLE_MARKS, *marks_of(known))
    record = SessionRecord(
        system=f"{SYSTEM}:{VERSION}", header="", exit_code=shard.exit_code, tests=tuple(tests), known=marks
    )
    return with_journal(record, lines)


def lines_of(test, test_id, outcome):
    """Return what the journal has about a run. A second line takes back an anomaly that the test has caught."""
    if not test.is_own:
        return [JournalLine(1.0, outcome, label=f"0 {test_id}")]
    line = JournalLine(1.0, outcome, own_test=test_id)
    return [line, replace(line, is_caught=True)] if test.ending is Ending.CATCHES else [line]


def check_bugs(result, new_by_run, excused_count):
    """Each bug without an excuse is new, with all its runs. Each other anomaly is counted among the known ones."""
    hits = {name: sum(name in new for new in new_by_run) for name in ANOMALIES}
    expected = [(name, times) for name, times in sorted(hits.items()) if times]
    assert sorted((name_of(finding), finding.hits) for finding in result.new) == expected
    assert sum(finding.excused for finding in result.known) == excused_count
    if expected:
        assert (result.status, result.exit_code, result.colour) == (Status.FAILED, 1, "invalid")


def name_of(finding):
    (name,) = (name for name in ANOMALIES if name in finding.example)
    return name


def anomalies_among(run, names):
    return len(run.bugs & names) + len(run.bugs_of_others & names)


@MANY
@given(st.lists(shards, min_size=1, max_size=2), bug_sets)
def test_pytest_has_a_new_bug_exactly_for_each_anomaly_that_nothing_covers(store, drawn, known):
    seeds = count()
    result = result_of(*(record_of(shard, known, seeds, store) for shard in drawn))

    new_by_run = []
    excused_count = 0
    for test in (test for shard in drawn for test in shard.tests):
        covered = {*ANOMALIES} if test.ending is Ending.CATCHES else known | test.marks
        for run, _ in test.runs:
            new_by_run.append(run.all_bugs - covered)
            excused_count += anomalies_among(run, covered)
    check_bugs(result, new_by_run, excused_count)


@MANY
@given(
    st.lists(st.tuples(runs, st.sampled_from(["", "", "a case"])), min_size=1, max_size=5),
    bug_sets,
    st.sampled_from([Tolerance.HALF_OF_ROW, Tolerance.HALF_OF_ALL, Tolerance.NONE]),
    st.booleans(),
)
def test_a_batch_has_a_new_bug_exactly_for_each_anomaly_without_a_mark(store, drawn, known, tolerance, is_finished):
    """A night, a hunt and a campaign have only a journal. The case of a finished batch reports its own runs."""
    drawn = [(run, "" if is_finished else case) for run, case in drawn]
    lines = [JournalLine(1.0, outcome_of(run, seed, store), case) for seed, (run, case) in enumerate(drawn)]
    marks = (*IDLE_MARKS, *marks_of(known))
    record = SessionRecord(system="", header="", exit_code=0 if is_finished else None, known=marks, tolerance=tolerance)
    result = result_of(with_journal(record, lines))

    done = [run for run, _ in drawn]
    new_by_run = [run.all_bugs - known for run in done]
    check_bugs(result, new_by_run, sum(anomalies_among(run, known) for run in done))
    assert len(result.runs) == len(done)

    lacks_verdict = [run.without_bugs for run in done if run.without_bugs != "valid"]
    if "crashed" in lacks_verdict or not is_finished:
        assert result.exit_code != 0
    elif not lacks_verdict and not any(new_by_run):
        assert result.exit_code == 0


@given(st.lists(runs, min_size=1, max_size=3), bug_sets)
def test_a_test_of_many_seeds_catches_nothing_although_a_signal_has_let_it_pass(store, drawn, known):
    outcomes = [outcome_of(run, seed, store) for seed, run in enumerate(drawn)]
    lines = [JournalLine(1.0, outcome, label=f"1 {suite.__name__}::test_workload[register]") for outcome in outcomes]
    test = RecordedTest(FURTHER_SEEDS, "passed")
    record = SessionRecord(system=f"{SYSTEM}:{VERSION}", header="", exit_code=0, tests=(test,), known=marks_of(known))

    result = result_of(with_journal(record, lines))
    check_bugs(result, [run.all_bugs - known for run in drawn], sum(anomalies_among(run, known) for run in drawn))
