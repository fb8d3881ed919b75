"""Takes a night, a campaign or a hunt through its steps: search, regression cases, shrinking, and results."""

from __future__ import annotations

import math
import os
import time
from abc import ABC, abstractmethod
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
from kingslayer.harness.bugs.replay.repetition import Repetition, repeat
from kingslayer.harness.session.batch import Batch
from kingslayer.harness.session.builds.identity import fingerprint
from kingslayer.harness.session.findings import Results, results_of
from kingslayer.harness.session.journal import open_journal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.session.record import Replayed
from kingslayer.harness.session.views import files as formats
from kingslayer.harness.session.written_cases import written_in
from kingslayer.harness.subjects import is_simulated, kind_of
from kingslayer.options.config import CLUSTER, OPTIONS, RunConfig

OVERTIME: Final = 1.25
"""A search that ends before its budget may take this many times as long with its shrinking."""


@dataclass(kw_only=True)
class Plan(ABC):
    """The settings of a batch. A subclass chooses its runs.

    Attributes:
        identity: the settings that an interrupted batch must match in order to be resumed.
        seed: the first seed.
        seconds: the time budget, including the time used before an interruption.
        to: the user's folder for new cases. With it, the first bug is shrunk even past the budget.
        knows_published: whether the bugs in docs/findings.md count as known.
        report: gets the results and the runs at the end, also after an error.
    """

    identity: msgspec.Struct
    seed: int
    seconds: float
    known_file: Path
    to: Path | None = None
    knows_published: bool = False
    report: Callable[[Results, Sequence[Outcome]], None] | None = None

    @abstractmethod
    def configs(self) -> list[RunConfig]:
        """Return a run for each build and workload that the batch tests."""

    @abstractmethod
    def pool(self, executor: ExecutorConfig, store: Path, log: Callable[[str], None]) -> RunPool:
        """Return the pool for the search. Raise HarnessError if the runs are not possible."""

    @abstractmethod
    def search(self, batch: Batch, pool: RunPool) -> None:
        """Execute the runs that the batch's journal lacks, until the search is over."""

    @abstractmethod
    def untested(self, outcomes: Sequence[Outcome], *, is_finished: bool) -> set[str]:
        """Return the names of the parts of the plan that have too few judged runs."""


def run_batch(plan: Plan, store: Path, executor: ExecutorConfig, log: Callable[[str], None]) -> Results:
    """Run or resume a batch. Its results are stored even if it fails or is interrupted.

    Raises:
        UsageError: a file is wrong, or a run is not possible.
        ClusterError: no backend works, the scheduler has gone away, or the store cannot be written.
    """
    case_folders = [cases.FOLDER, plan.known_file.parent / cases.FOLDER, *filter(None, [plan.to])]
    known = cases.known_bugs(plan.known_file, *case_folders)
    with shared_with_runs(known), executor.connected(log) as connected, ExitStack() as pool_stack:
        pool = pool_stack.enter_context(plan.pool(connected, store, log))
        with open_journal(store, plan.identity, plan.seed, fingerprint(plan.configs())) as journal:
            log(journal.greeting())
            batch = Batch(
                journal,
                plan.seconds,
                known,
                connected,
                log,
                knows_published=plan.knows_published,
                owes_case=bool(plan.to),
            )
            repetitions = [*_repetitions(plan, batch, case_folders)]
            batch.reserve_for_cases(len(repetitions))

            is_finished = False
            try:
                plan.search(batch, pool)
                if not pool.is_stopped:
                    pool_stack.close()
                    is_finished = _follow_up(plan, batch, repetitions, store)
            finally:
                batch.write_cases()
                results = _results(plan, batch, is_finished=is_finished)
                if plan.report:
                    plan.report(results, journal.outcomes)
                formats.write(journal.folder, results, journal.outcomes)
            if is_finished:
                journal.finish()
    return results


def _follow_up(plan: Plan, batch: Batch, repetitions: Sequence[Repetition], store: Path) -> bool:
    """Run the regression cases, and shrink the new bugs. Return False if interrupted."""
    journal = batch.journal
    has_ended_early = not batch.is_search_over(batch.run_s())

    # An open case can add nothing if the search has seen its bug. Its runs before an interruption still count.
    appeared = {seen.known.source for seen in batch.sightings if seen.known}
    repetitions = [
        repetition
        for repetition in repetitions
        if repetition.case.as_known().source not in appeared or repetition.key() in journal.of_cases
    ]
    if repetitions:
        # A resumed batch that has begun shrinking starts no runs. It only counts those in its journal.
        until_s = -math.inf if batch.tried else time.monotonic() + batch.left_s() - batch.shrinking_s()
        with batch.executor.pool(store, batch.log) as pool:
            try:
                for outcome in repeat(pool, repetitions, until_s, journal):
                    batch.log(f"case  {outcome.line()}")
            finally:
                for repetition in repetitions:
                    batch.notice_case(repetition)
                    if repetition.answer == "not judged" and repetition.unjudged:
                        why = repetition.why_unjudged(repetition.unjudged[0])
                        batch.log(f"the case {repetition.case.path} cannot be judged: {why}")
            if pool.is_stopped:
                return False

    if has_ended_early:  # a user who asks for a few runs does not expect long shrinking
        batch.seconds = min(batch.seconds, OVERTIME * journal.elapsed_s)
    return batch.shrink(plan.to)


def _repetitions(plan: Plan, batch: Batch, folders: Sequence[Path]) -> Iterator[Repetition]:
    """Yield each regression case of a cluster on each build whose system and workload the plan tests."""
    for case in map(cases.read_case, cases.case_files(folders)):
        if case.config.subject != CLUSTER:
            continue
        builds = filter(case.as_known().is_about, plan.configs())
        runs = [_on_build_of(case.config, config) for config in builds if config.workload == case.config.workload]
        distinct_runs = {repr(run): run for run in runs}.values()
        for run in distinct_runs:
            try:
                with batch.executor.checking():
                    kind_of(run).check(run)
            except HarnessError as error:
                batch.log(f"the case {case.path} cannot run here: {error.message}")
                continue
            repetition = Repetition.in_batch(case, run, is_nightly=plan.seconds < math.inf)
            repetition.known = batch.known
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


def _results(plan: Plan, batch: Batch, *, is_finished: bool) -> Results:
    """Return the results so far."""
    journal = batch.journal
    outcomes = journal.outcomes
    case_outcomes = [outcome for repetition in batch.repetitions for outcome in repetition.outcomes]
    crashed = {
        " ".join(run.combination)
        for run in outcomes + case_outcomes
        if any(summary.has_crashed for summary in (run.summary, *run.others))
    }
    # As under pytest, a case fails if its runs cannot be judged. If the time ended first, it is only reported.
    unjudged_cases = {
        formats.case_row(repetition.case.as_known())
        for repetition in batch.repetitions
        if repetition.answer == "not judged" and not repetition.wants_run
    }
    results = results_of(
        outcomes,
        batch.sightings,
        batch.known,
        verdicts=(outcome.summary.verdict for outcome in outcomes),
        seconds=journal.elapsed_s,
        is_finished=is_finished,
        untested=plan.untested(outcomes, is_finished=is_finished) | crashed | unjudged_cases,
        replayed=[*map(Replayed.of, batch.repetitions)],
        tried=batch.tried,
        written=written_in(journal.folder),
        uncounted=case_outcomes,
        known_file=os.path.relpath(plan.known_file.resolve(), journal.folder.resolve()),
    )
    return replace(results, new=[replace(finding, is_back=batch.is_back(finding)) for finding in results.new])
