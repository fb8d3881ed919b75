"""Runs a campaign, defined by a TOML file or by flags, and writes its results."""

from __future__ import annotations

import os
import secrets
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from kingslayer.harness.batch import campaign
from kingslayer.harness.batch.builds import fingerprint
from kingslayer.harness.batch.driver import drive, is_cut_short
from kingslayer.harness.batch.night import formats
from kingslayer.harness.batch.night.journal import RunJournal, open_journal
from kingslayer.harness.batch.night.omissions import excused
from kingslayer.harness.batch.night.plan import Night, SeedSeries, in_order, read_toml, series_of, with_seed
from kingslayer.harness.batch.night.results import Results, is_judged, sort_findings, why_unjudged
from kingslayer.harness.batch.outcome import Outcome, combination
from kingslayer.harness.batch.place import ExecutorConfig
from kingslayer.harness.findings.cases import known_bugs
from kingslayer.harness.findings.known import Known
from kingslayer.harness.findings.sightings import BugSighting
from kingslayer.options.config import RunConfig


def run_night(
    path: Path,
    store: Path,
    log: Callable[[str], None],
    jobs: int | None = None,
    scheduler: str = "",
    seconds: float | None = None,
) -> Results:
    """Run or resume the campaign in a TOML file. Its results are stored even if it fails or is interrupted.

    Args:
        store: the folder that keeps the runs.
        log: receives a line for each run.
        jobs: number of runs at a time on this machine; None: as the file says.
        scheduler: the address of a dask scheduler, whose workers do the runs instead.
        seconds: no run starts after this time; None: as the file says.

    Raises:
        UsageError: a file is wrong, or a run is not possible.
        ClusterError: no backend works, the scheduler has gone away, or the store cannot be written.
    """
    night = read_toml(path, Night)
    night = replace(night, minutes=seconds / 60, budget="") if seconds else night
    seed = secrets.randbelow(10**6) if night.seed is None else night.seed
    batch = Batch(night, series_of(night, path), seed, night.seconds, path.parent / night.known)
    batch = batch._replace(keeps_valid=night.keep_valid)
    return run_batch(batch, store, ExecutorConfig(jobs or night.jobs, scheduler), log)


class Batch(NamedTuple):
    """The plan of a campaign, built from a TOML file or from command-line flags.

    Attributes:
        identity: the settings that an interrupted campaign must match in order to be resumed.
        series: one entry for each combination of system, workload and faults.
        seed: the first seed of each series.
        seconds: no run begins after this time.
        known_file: the file of known bugs.
        accept: gets each new outcome before the journal does. It may end the campaign by an exception.
        keeps_valid: whether the folders of valid runs stay in the store.
    """

    identity: Struct
    series: Sequence[SeedSeries]
    seed: int
    seconds: float
    known_file: Path
    accept: Callable[[Outcome], Outcome] = lambda outcome: outcome
    keeps_valid: bool = True


def run_batch(
    batch: Batch,
    store: Path,
    executor: ExecutorConfig,
    log: Callable[[str], None],
    outcomes: list[Outcome] | None = None,
) -> Results:
    """Run or resume a batch. Each recorded outcome is appended to `outcomes`, so the caller has it after an error."""
    series = batch.series
    known = known_bugs(batch.known_file, log)
    for entry in series:
        with executor.checking():
            campaign.check(entry.config)
    variants = {_row_of(entry.config): entry.variant for entry in series}
    total = "" if any(entry.seeds is None for entry in series) else f"/{sum(entry.seeds or 0 for entry in series)}"

    seen = [] if outcomes is None else outcomes

    def accept(outcome: Outcome) -> Outcome:
        outcome = replace(batch.accept(outcome), variant=variants[_row_of(outcome.config)])
        if not is_cut_short(pool, outcome):
            seen.append(outcome)
        return outcome

    build = fingerprint(entry.config for entry in series)
    pool = executor.pool(store, log, planned=[entry.config for entry in series], keeps_valid=batch.keeps_valid)
    with pool, open_journal(store, batch.identity, batch.seed, build) as journal:
        log(journal.greeting())
        seen += journal.outcomes
        done = {(outcome.combination, outcome.config.seed) for outcome in journal.outcomes}
        runs = in_order(series, journal.seed)
        left = (run for run in runs if (combination(run, variants[_row_of(run)]), run.seed) not in done)
        is_finished = False
        try:
            for outcome in drive(pool, left, journal, until_s=journal.start_s + batch.seconds, accept=accept):
                log(f"{len(journal.outcomes)}{total}  {outcome.line()}")
            is_finished = not pool.is_stopped
        finally:
            begun = {outcome.combination for outcome in journal.outcomes}
            due = {combination(entry.config, entry.variant) for entry in series} if is_finished else begun
            sightings = [sighting for outcome in journal.outcomes for sighting in outcome.sightings(known)]
            results = results_of(journal, due, sightings, known, batch.known_file, is_finished)
            formats.write(journal.folder, results, journal.outcomes)
        if is_finished:
            journal.finish()
    return results


def _row_of(config: RunConfig) -> str:
    """Return a key that is equal for runs that differ only in their seed: the command line with the seed 0."""
    return with_seed(config, 0).command()


def results_of(
    journal: RunJournal,
    due: Iterable[tuple[str, str, str]],
    sightings: Sequence[BugSighting],
    known: Sequence[Known],
    known_file: Path,
    is_finished: bool,
) -> Results:
    """Return the campaign's results so far.

    `due` lists the planned (system, workload, faults) combinations. Those without enough judged runs count as untested.
    """
    outcomes = journal.outcomes
    new, seen, absent = sort_findings(outcomes, sightings, known)
    tested = {row for row, runs in campaign.by_row(outcomes).items() if 2 * sum(map(is_judged, runs)) >= len(runs)}
    crashed = {
        run.combination for run in outcomes if any(summary.has_crashed for summary in (run.summary, *run.others))
    }
    return Results(
        is_finished=is_finished,
        minutes=round(journal.elapsed_s / 60, 1),
        verdicts=dict(Counter(outcome.summary.verdict for outcome in outcomes).most_common()),
        known_file=os.path.relpath(known_file.resolve(), journal.folder.resolve()),
        new=new,
        known=seen,
        absent=absent,
        untested=sorted(" ".join(row) for row in ({*due} - tested) | crashed),
        unjudged=why_unjudged(outcomes),
        excused=excused(outcomes),
        rows=campaign.rows(sorted(outcomes, key=lambda outcome: outcome.combination)),
    )
