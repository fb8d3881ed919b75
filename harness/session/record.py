"""The record of a session: its tests or rows, with their runs, and its marks. pytest stores it as session.json."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.harness.bugs.cases import known_line
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.replay.repetition import CaseResult, Repetition
from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.run import stored_paths
from kingslayer.harness.run.store import RUNS, RunFolder
from kingslayer.harness.session.journal import JournalLine, in_store, lines_in
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.unshrunk import CASES, Tried
from kingslayer.harness.session.written_cases import WrittenCase, written_in
from kingslayer.migrations.format_version import decoded
from kingslayer.nemesis import scenarios
from kingslayer.primitives.built_in import Addition
from kingslayer.text.quoting import command_line
from kingslayer.workloads import suite

RECORD: Final = "session.json"
PREFIX: Final = "session-"
LATEST: Final = "latest-session"
FURTHER_SEEDS: Final = f"{suite.__name__}::test_further_seeds"
SWARM_RUNS: Final = f"{suite.__name__}::test_swarm_runs"
_UNREPORTED_CASES: Final = "regression cases"
DESELECTED: Final = "deselected, or left to another shard"
UNREACHED: Final = "the session ended before the test was done"

PytestOutcome = Literal["failed", "passed", "xfailed", "skipped", "not run"]


class Tolerance(Enum):
    """How many runs of a session may stay without a verdict."""

    BY_TEST = "by test"
    """Each test has decided that for its runs."""
    HALF_OF_ROW = "half of each row"
    """As in a night."""
    HALF_OF_ALL = "half of all"
    """As in a hunt."""
    NONE = "none"
    """As in a campaign from flags."""


class RecordedRun(msgspec.Struct, frozen=True):
    """One run of a test or a row.

    Attributes:
        test: the id of the test that repeats it, as pytest accepts that id.
        is_known: all its anomalies are documented bugs.
        stands_alone: its test cannot have caught its anomalies, because only the journal has it, or because it is a
            run of the suite.
    """

    outcome: Outcome
    is_scenario: bool = False
    is_known: bool = False
    stands_alone: bool = msgspec.field(default=False, name="is_unreported")
    test: str = ""

    @classmethod
    def of(cls, outcome: Outcome, sightings: Sequence[BugSighting], test: str = "") -> RecordedRun:
        """Return a run whose anomalies have been compared with the marks."""
        is_scenario = False
        with suppress(UsageError):  # a scenario's file may be wrong or gone, which must not break the page
            is_scenario = scenarios.scenario_in(outcome.config.nemesis) is not None
        is_known = bool(sightings) and all(sighting.known for sighting in sightings)
        return cls(outcome, is_scenario, is_known, test=test)

    @property
    def verdict(self) -> str:
        """Its verdict, or "known" if it is invalid only for known bugs."""
        return "known" if self.is_known else self.outcome.summary.verdict


class Replayed(msgspec.Struct, frozen=True):
    """The result of a regression case.

    Attributes:
        entry: its bug, its file and its ticket.
        counts: a phrase such as "0 of 19 episodes; before, 8 of 32".
        known_line: the number of the line that marks the bug as known; 0 if there is none.
    """

    entry: Known
    answer: CaseResult
    counts: str
    known_line: int = 0

    @classmethod
    def of(cls, repetition: Repetition) -> Replayed:
        """Return the result of a case's runs."""
        case = repetition.case
        return cls(case.as_known(), repetition.answer, repetition.counts(), known_line(case.path) if case.known else 0)

    @property
    def seems_fixed(self) -> bool:
        """Whether the case is open, and has stayed clean for enough tries."""
        return self.answer == "gone" and self.known_line > 0

    def advice(self) -> str:
        """Return what to do about a case that seems fixed, or that may have passed by luck; otherwise ""."""
        what = f"{self.entry.bug} ({self.counts})"
        if self.seems_fixed:
            return f"seems fixed: {what}. Remove line {self.known_line} (`known = …`) of {self.entry.source}"
        if self.answer == "undecided":
            command = command_line(["kingslayer", "replay", self.entry.source])
            return f"did not appear, perhaps by luck: {what}. To try longer: {command}"
        return ""


class RecordedTest(msgspec.Struct, frozen=True):
    """A test that uses the cluster, any test that failed, or a row of a night.

    Attributes:
        why: the message of its failure or skip.
        marks: its own, besides the project's: the anomalies that it names with `expect_anomaly`.
        is_idle: it has neither started the cluster nor asked for the fixture `cluster`.
    """

    id: str
    state: PytestOutcome
    why: str = ""
    runs: tuple[RecordedRun, ...] = ()
    replayed: Replayed | None = None
    marks: tuple[Known, ...] = ()
    is_idle: bool = False

    @property
    def expects_anomaly(self) -> bool:
        """Whether it has caught one. Then it would also have caught that of an attempt which was interrupted."""
        return self.state in ("passed", "xfailed") and any(run.verdict == "invalid" for run in self.runs)

    @property
    def is_regression_case(self) -> bool:
        """Whether its runs are those of regression cases."""
        return self.replayed is not None or self.id == _UNREPORTED_CASES


class Scope(msgspec.Struct, frozen=True):
    """The suite's workloads, fault families and scenarios, each mapped to why it cannot run, or to "" if it can.

    `untested` has what a description keeps the suite from testing, each with the change that would let it.
    `own` has the user's own faults and actions, each with what to say if no run performs it.
    """

    workloads: dict[str, str] = {}
    families: dict[str, str] = {}
    scenarios: dict[str, str] = {}
    additions: tuple[Addition, ...] = ()
    untested: dict[str, str] = {}
    own: dict[str, str] = {}


class SessionRecord(msgspec.Struct, frozen=True, kw_only=True):
    """All that the result of a session depends on.

    Attributes:
        system: the system's name and version, such as "etcd:3.5.1"; empty for a night, which may have many.
        header: the system, the nodes, the backend and the seed, in one line.
        exit_code: pytest's exit code; None while pytest runs, or if it was killed.
        stopped: why the session ended early.
        promises: what the system promises, each with the change without which it cannot be tested here, if any.
        own_promises: the sentence of each of those that a user has added.
        is_whole: the short suite or more ran to its end, with its usual load.
        tests: session.json calls them `cases`.
        known: the project's marks: the open cases, and the entries of known.toml.
        tried: the results of shrinking the new bugs.
        cut: for how many tests of the short suite the budget left no time.
        knows_published: whether the bugs in docs/findings.md count as known.
        needs_evidence: whether the session fails if it has tested nothing.
        known_file: where the marks of a night are, relative to its folder.
        written: the cases in the session's folder. They are not stored here: `read_record` looks for them.
    """

    system: str
    header: str
    scope: Scope = Scope()
    seconds: float = 0.0
    exit_code: int | None = None
    stopped: str = ""
    tests: tuple[RecordedTest, ...] = msgspec.field(default=(), name="cases")
    promises: dict[str, str] = {}
    own_promises: dict[str, str] = {}
    is_whole: bool = False
    known: tuple[Known, ...] = ()
    tried: tuple[Tried, ...] = ()
    cut: int = 0
    tolerance: Tolerance = Tolerance.BY_TEST
    knows_published: bool = True
    needs_evidence: bool = True
    known_file: str = ""
    written: tuple[WrittenCase, ...] | msgspec.UnsetType = msgspec.UNSET

    @property
    def has_tests(self) -> bool:
        """Whether tests have asked for its runs. A night or a hunt has rows instead, which only group them."""
        return self.tolerance is Tolerance.BY_TEST


def sessions_in(path: Path) -> list[Path]:
    """Return the folders of the sessions in a store, the oldest first; or `path`, if it is a session's folder."""
    records = [*path.glob(RECORD)] or sorted(path.glob(f"{PREFIX}*/{RECORD}"))
    return [file.parent.resolve() for file in records]


def newest_session(path: Path, warn: Callable[[str], None]) -> Path:
    """Return the newest session folder in the store at `path`, or `path` itself if it is a session folder.

    Raises:
        UsageError: the path contains no session.
    """
    if not (sessions := sessions_in(path)):
        raise UsageError(f"{path} has no results of a pytest session", "give the store of each shard")
    if len(sessions) > 1:
        warn(f"{path} has {len(sessions)} sessions, and only the newest is used; for all, give {path / PREFIX}*")

    # A resumed session keeps its name, so it can be newer than the one whose name comes last.
    latest = Path(os.path.realpath(path / LATEST))
    has_journal = latest in sessions and (latest / RUNS).exists()
    return latest if has_journal else sessions[-1]


def read_record(folder: Path) -> SessionRecord:
    """Load session.json from a folder, and resolve its run paths against the store's current location.

    It also gets the runs that only the journal has, because pytest ended before it reached their tests.

    Raises:
        HistoryError: it is damaged, or newer than this release.
    """

    def moved(test: RecordedTest) -> RecordedTest:
        runs = (replace(run, outcome=in_store(run.outcome, folder.parent)) for run in test.runs)
        return replace(test, runs=tuple(runs))

    def moved_case(tried: Tried) -> Tried:
        test = tried.test and str(folder / CASES / Path(tried.test).name)
        return replace(tried, test=test, store=tried.store and str(stored_paths.run_in(folder.parent, tried.store)))

    try:
        with RunFolder(folder).open(RECORD) as file:
            record = decoded(file.read(), SessionRecord, folder / RECORD)
        record = replace(record, tests=tuple(map(moved, record.tests)), tried=tuple(map(moved_case, record.tried)))
        record = replace(record, written=tuple(written_in(folder)))
        if not (folder / RUNS).exists():
            return record
        with RunFolder(folder).open(RUNS) as file:
            return with_journal(record, lines_in(file.read(), folder))
    except (OSError, ValueError, RecursionError, msgspec.DecodeError) as error:
        hint = "download the artifact again, or repeat the session"
        raise HistoryError(f"cannot read {folder / RECORD}: {error}", hint) from None


def with_journal(record: SessionRecord, lines: Sequence[JournalLine]) -> SessionRecord:
    """Return a record with the finished runs that no test has reported. In a night or a hunt, that is all of them."""
    tests = {test.id: test for test in record.tests}
    reported = {_identity(run.outcome) for test in record.tests for run in test.runs}
    # The test of a regression case reports only the runs that decide it.
    has_reported_cases = record.exit_code is not None and not record.stopped
    caught = {line.outcome.summary.store for line in lines if line.is_caught}
    unreported = defaultdict(list)
    for line in lines:
        outcome = line.outcome
        name = _test_of(line, record)
        test = tests.get(name, RecordedTest(name, "not run", UNREACHED))
        if line.own_test and (outcome.summary.store in caught or test.expects_anomaly):
            continue
        if (line.case and has_reported_cases) or (line.test and outcome.is_unfit):
            continue
        # A night shows a bug even if its folder is gone, and tells its runs by their folders.
        if record.has_tests and outcome.summary.store and not os.path.exists(outcome.summary.store):
            outcome = replace(outcome, summary=replace(outcome.summary, store=None))

        was_skipped = test.state == "skipped" and outcome.summary.verdict == "error"
        if not was_skipped and reported.isdisjoint([_identity(outcome), _identity(line.outcome)]):
            unreported[name].append(_unreported_run(replace(line, outcome=outcome), test, record))

    for name, runs in unreported.items():
        test = tests.get(name, RecordedTest(name, "not run", UNREACHED))
        tests[name] = replace(test, runs=(*test.runs, *runs))
    seconds = max([record.seconds, *(line.elapsed_s for line in lines)])
    return replace(record, tests=tuple(tests.values()), seconds=seconds)


def _identity(outcome: Outcome) -> tuple[str | None, int, str]:
    """Return what tells a run from all others. It may have no folder, and tests that share a cluster have one seed."""
    return outcome.summary.store, outcome.config.seed, outcome.config.workload


def _test_of(line: JournalLine, record: SessionRecord) -> str:
    """Return the id of the test that would have reported a run, or the name of its row."""
    if line.case:
        return _UNREPORTED_CASES
    if line.own_test:
        return line.own_test
    if not record.has_tests:
        return " ".join(line.outcome.combination)
    return FURTHER_SEEDS if line.seed_offset else line.test


def _unreported_run(line: JournalLine, test: RecordedTest, record: SessionRecord) -> RecordedRun:
    outcome = line.outcome
    with_published = not line.own_test and (record.knows_published or bool(line.case))
    sightings = outcome.sightings([*test.marks, *record.known], with_published=with_published)
    may_hide_more = record.has_tests and outcome.summary.has_crashed  # a night counts that crash as untested
    if line.test and record.system not in ("", outcome.config.system_and_version()):
        outcome = replace(outcome, name=record.system)
    return replace(RecordedRun.of(outcome, [] if may_hide_more else sightings), stands_alone=True)
