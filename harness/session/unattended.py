"""Takes a session without pytest through its steps: search, regression cases, shrinking, and its result."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.harness.bugs import cases
from kingslayer.harness.bugs.checkout import on_build
from kingslayer.harness.bugs.known import shared_with_runs
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.session.builds.identity import fingerprint
from kingslayer.harness.session.journal import open_journal
from kingslayer.harness.session.pool.headroom import Headroom
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import Pool
from kingslayer.harness.session.record import (
    RecordedTest,
    Replayed,
    SessionRecord,
    Tolerance,
    with_journal,
)
from kingslayer.harness.session.result import SessionResult, result_of
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.cases import Cases, key_in_journal, runs_of_case
from kingslayer.harness.session.views import files
from kingslayer.harness.session.written_cases import written_in
from kingslayer.harness.subjects import is_simulated, kind_of
from kingslayer.options.config import CLUSTER, OPTIONS, RunConfig

OVERTIME: Final = 1.25
"""A search that ends before its budget may take this many times as long with its shrinking."""


@dataclass(frozen=True, kw_only=True)
class Unattended:
    """The settings of a night, a campaign or a hunt.

    Attributes:
        identity: the settings that an interrupted session must match in order to be resumed.
        seconds: the time budget, including the time used before an interruption.
        configs: a run for each build and workload that it tests.
        search: runs its sources.
        rows: the names of the rows that must have a run.
        to: the user's folder for new cases. With it, the first bug is shrunk even past the budget.
        headroom, reuses, keeps_valid: for the pool of the search.
        report: gets the result at the end, also after an error.
    """

    identity: msgspec.Struct
    seed: int
    seconds: float
    known_file: Path
    tolerance: Tolerance
    configs: Sequence[RunConfig]
    search: Callable[[Session, Pool], None]
    rows: Sequence[str] = ()
    to: Path | None = None
    knows_published: bool = False
    headroom: Headroom | None = None
    reuses: bool = False
    keeps_valid: bool = True
    report: Callable[[SessionResult], None] = lambda result: None


def run_unattended(
    settings: Unattended, store: Path, place: ExecutorConfig, log: Callable[[str], None]
) -> SessionResult:
    """Run or resume a session. Its result is stored even if it fails or is interrupted.

    Raises:
        UsageError: a file is wrong, or a run is not possible.
        ClusterError: no backend works, the scheduler has gone away, or the store cannot be written.
    """
    case_folders = [cases.FOLDER, settings.known_file.parent / cases.FOLDER, *filter(None, [settings.to])]
    known = cases.known_bugs(settings.known_file, *case_folders)
    with shared_with_runs(known), place.connected(log) as executor, ExitStack() as of_search:
        pool = executor.pool(
            store,
            log,
            settings.headroom,
            planned=settings.configs,
            reuses=settings.reuses,
            keeps_valid=settings.keeps_valid,
        )
        of_search.enter_context(pool)
        with open_journal(store, settings.identity, settings.seed, fingerprint(settings.configs)) as journal:
            log(journal.greeting())
            session = Session(
                journal,
                known,
                log,
                settings.seconds,
                knows_published=settings.knows_published,
                owes_case=bool(settings.to),
            )
            repetitions = [*_repetitions(settings.configs, case_folders, session, executor)]
            session.budget.reserve_for_cases(len(repetitions))

            is_finished = False
            try:
                settings.search(session, pool)
                if not pool.is_stopped:
                    of_search.close()
                    session.check = lambda outcome: None  # a case that is refused is only not judged
                    sustained = executor._replace(jobs=settings.headroom.jobs) if settings.headroom else executor
                    is_finished = _follow_up(session, repetitions, store, sustained, settings.to)
            finally:
                result = result_of(_record(settings, session, is_finished=is_finished))
                settings.report(result)
                files.write(journal.folder, result)
            if is_finished:
                journal.finish()
    return result


def _follow_up(
    session: Session, repetitions: Sequence[Repetition], store: Path, executor: ExecutorConfig, to: Path | None
) -> bool:
    """Run the regression cases, and shrink the new bugs. Return False if interrupted."""
    assert session.bugs is not None
    budget = session.budget
    journal = session.journal
    has_ended_early = not budget.is_search_over(budget.run_s())

    # An open case can add nothing if the search has seen its bug. Its runs before an interruption still count.
    appeared = {seen.known.source for seen in session.bugs.sightings if seen.known}
    repetitions = [
        repetition
        for repetition in repetitions
        if repetition.case.as_known().source not in appeared or key_in_journal(repetition) in journal.of_cases
    ]
    if repetitions:
        shrinking_s = budget.shrinking_s()
        source = Cases(repetitions, journal, lambda: budget.has_begun_shrinking or budget.left_s() <= shrinking_s)
        with executor.pool(store, session.log) as pool:
            try:
                for attempts in session.run(source, pool):
                    for outcome in attempts.outcomes:
                        session.log(f"case  {outcome.line()}")
            finally:
                for repetition in repetitions:
                    session.bugs.notice_case(repetition)
                    if repetition.answer == "not judged" and repetition.unjudged:
                        why = repetition.why_unjudged(repetition.unjudged[0])
                        session.log(f"the case {repetition.case.path} cannot be judged: {why}")
            if pool.is_stopped:
                return False

    if has_ended_early:  # a user who asks for a few runs does not expect long shrinking
        budget.seconds = min(budget.seconds, OVERTIME * journal.elapsed_s)
    return session.shrink(executor, to)


def _repetitions(
    configs: Sequence[RunConfig], folders: Sequence[Path], session: Session, executor: ExecutorConfig
) -> Iterator[Repetition]:
    """Yield each regression case of a cluster on each build whose system and workload the session tests."""
    for case in map(cases.read_case, cases.case_files(folders)):
        if case.config.subject != CLUSTER:
            continue
        builds = filter(case.as_known().is_about, configs)
        runs = [_on_build_of(case.config, config) for config in builds if config.workload == case.config.workload]
        distinct_runs = {repr(run): run for run in runs}.values()
        for run in distinct_runs:
            try:
                with executor.checking():
                    kind_of(run).check(run)
            except HarnessError as error:
                session.log(f"the case {case.path} cannot run here: {error.message}")
                continue
            repetition = Repetition.in_session(case, run, is_nightly=session.budget.is_limited)
            repetition.known = session.known
            yield repetition


def _on_build_of(case: RunConfig, tested: RunConfig) -> RunConfig:
    """Return a case's run on the build and the machines of another run. It keeps its size and its options."""
    case = replace(case, system=tested.system, version=tested.version)
    if is_simulated(case):
        return case
    cluster_fields = [option.field for key, option in OPTIONS.items() if option.of_cluster and key != "nodes"]
    build = {field: getattr(tested, field) for field in cluster_fields if getattr(tested, field)}
    case = on_build(case, build | {"version": tested.version, "backend": tested.backend})
    return replace(case, options=tested.options | case.options)


def _record(settings: Unattended, session: Session, *, is_finished: bool) -> SessionRecord:
    """Return the record of the session so far, after giving its cases their present rates."""
    assert session.bugs is not None
    session.bugs.write_cases()
    folder = session.journal.folder
    rows = [RecordedTest(name, "not run") for name in settings.rows]
    record = SessionRecord(
        system="",
        header="",
        exit_code=0 if is_finished else None,
        tests=(*rows, *map(_as_test, session.bugs.repetitions)),
        known=tuple(session.known),
        tried=tuple(session.bugs.tried),
        tolerance=settings.tolerance,
        knows_published=settings.knows_published,
        known_file=os.path.relpath(settings.known_file.resolve(), folder.resolve()),
        written=tuple(written_in(folder)),
    )
    return with_journal(record, session.journal.lines)


def _as_test(repetition: Repetition) -> RecordedTest:
    """Return a case with its runs. As under pytest, it fails if they cannot be judged, unless the time ended first."""
    has_failed = repetition.answer == "not judged" and not repetition.wants_run
    runs = tuple(replace(run, stands_alone=True) for run in runs_of_case(repetition))
    name = f"case {repetition.case.as_known().source}"
    return RecordedTest(name, "failed" if has_failed else "passed", runs=runs, replayed=Replayed.of(repetition))
