"""A night from its file to its results."""

from __future__ import annotations

import os
import secrets
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from kingslayer.errors import ClusterError
from kingslayer.harness.batch import campaign
from kingslayer.harness.batch.dask_workers import DaskWorkers
from kingslayer.harness.batch.local_workers import LocalWorkers
from kingslayer.harness.batch.night import formats
from kingslayer.harness.batch.night.journal import Journal, open_journal
from kingslayer.harness.batch.night.known import Known, read_known
from kingslayer.harness.batch.night.plan import Night, Series, in_order, read_toml, series_of
from kingslayer.harness.batch.night.results import Results, is_judged, sort_findings
from kingslayer.harness.batch.outcome import combination
from kingslayer.harness.batch.pool import Pool


def run_night(
    path: Path, store: Path, tell: Callable[[str], None], jobs: int | None = None, scheduler: str = ""
) -> Results:
    """Do a night, or resume it. Its results are written into the store, whatever ends it.

    Args:
        path: of its file.
        store: the folder that keeps the runs.
        tell: receives a line for each run.
        jobs: number of runs at a time on this machine; None: as the file says.
        scheduler: the address of a dask scheduler, whose workers do the runs instead.

    Raises:
        UsageError: a file is wrong, or a run is not possible.
        ClusterError: no backend works, the scheduler has gone away, or the store cannot be written.
    """
    night = read_toml(path, Night)
    series, known_file = series_of(night, path), path.parent / night.known
    known = read_known(known_file, tell)
    for one in series:
        try:
            campaign.check([one.config])
        except ClusterError:
            if not scheduler:  # with one, only its workers need a backend
                raise
    variants = {one.config.command(): one.variant for one in series}
    has_hosts = any(one.config.hosts for one in series)  # a host serves one run at a time
    workers = (
        DaskWorkers(store, scheduler, tell)
        if scheduler
        else LocalWorkers(store, 1 if has_hosts else jobs or night.jobs)
    )
    seed = secrets.randbelow(10**6) if night.seed is None else night.seed
    with Pool(workers) as pool, open_journal(store, night, seed) as journal:
        done = {each.config.command() for each in journal.outcomes}
        tell(f"resuming {journal.folder} after run {len(done)}" if done else f"beginning {journal.folder}")
        left = (config for config in in_order(series, journal.seed) if config.command() not in done)
        start_s, is_finished = time.monotonic() - journal.elapsed_s, False
        try:
            for outcome in pool.as_completed(left, start_s + 60 * (night.minutes or float("inf"))):
                if pool.is_stopped and not outcome.summary.anomalies:
                    continue  # it is repeated when the night resumes
                variant = variants[replace(outcome.config, seed=0).command()]
                journal.add(replace(outcome, variant=variant), time.monotonic() - start_s)
                tell(f"{len(journal.outcomes)}  {journal.outcomes[-1].line()}")
            is_finished = not pool.is_stopped
        finally:
            results = _results(journal, series, known, known_file, is_finished)
            formats.write(journal.folder, results, journal.outcomes)
        if is_finished:
            journal.finish()
    return results


def _results(
    journal: Journal, series: Sequence[Series], known: Sequence[Known], known_file: Path, is_finished: bool
) -> Results:
    outcomes = journal.outcomes
    new, seen, absent = sort_findings(outcomes, known)
    due = (
        {combination(one.config, one.variant) for one in series}
        if is_finished
        else {each.combination for each in outcomes}
    )
    tested = {row for row, runs in campaign.by_row(outcomes).items() if 2 * sum(map(is_judged, runs)) >= len(runs)}
    return Results(
        is_finished=is_finished,
        minutes=round(journal.elapsed_s / 60, 1),
        verdicts=dict(Counter(each.summary.verdict for each in outcomes).most_common()),
        known_file=os.path.relpath(known_file.resolve(), journal.folder.resolve()),
        new=new,
        known=seen,
        absent=absent,
        untested=sorted(" ".join(row) for row in due - tested),
        rows=campaign.rows(sorted(outcomes, key=lambda each: each.combination)),
    )
