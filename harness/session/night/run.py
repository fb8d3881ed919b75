"""Chooses the runs of a night or a campaign: each listed combination in turn, with successive seeds."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from kingslayer.harness.session import campaign
from kingslayer.harness.session.batch import Batch
from kingslayer.harness.session.findings import Results
from kingslayer.harness.session.outcome import Outcome, combination, is_judged
from kingslayer.harness.session.plan import Plan, run_batch
from kingslayer.harness.session.pool.driver import drive
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.session.sources.night_file import Night, SeedSeries, in_order, read_toml, series_of, with_seed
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
    plan = ListedRuns(
        identity=night,
        series=series_of(night, path),
        seed=seed,
        seconds=night.seconds,
        known_file=path.parent / night.known,
        keeps_valid=night.keep_valid,
    )
    return run_batch(plan, store, ExecutorConfig(jobs or night.jobs, scheduler), log)


@dataclass(kw_only=True)
class ListedRuns(Plan):
    """The plan of a night or a campaign.

    Attributes:
        series: one entry for each combination of system, workload and faults.
        ends_if_refused: whether a run that turns out not to be possible ends the batch.
        keeps_valid: whether the folders of valid runs stay in the store.
    """

    series: Sequence[SeedSeries]
    ends_if_refused: bool = False
    keeps_valid: bool = True

    def configs(self) -> list[RunConfig]:
        """Return a run of each row."""
        return [entry.config for entry in self.series]

    def pool(self, executor: ExecutorConfig, store: Path, log: Callable[[str], None]) -> RunPool:
        """Check each row, and return the pool."""
        for config in self.configs():
            with executor.checking():
                campaign.check(config)
        return executor.pool(store, log, planned=self.configs(), keeps_valid=self.keeps_valid)

    def search(self, batch: Batch, pool: RunPool) -> None:
        """Execute the rows in turn. The first run of each row may use the reserved time, too."""
        journal = batch.journal
        series = self.series
        variants = {_row_of(entry.config): entry.variant for entry in series}
        is_endless = any(entry.seeds is None for entry in series)
        total_suffix = "" if is_endless else f"/{sum(entry.seeds or 0 for entry in series)}"
        done = {(outcome.combination, outcome.config.seed) for outcome in journal.outcomes}

        def remaining_runs() -> Iterator[RunConfig]:
            for run in in_order(series, journal.seed):
                is_further_seed = run.seed != journal.seed
                if is_further_seed and batch.is_search_over():
                    return
                if (combination(run, variants[_row_of(run)]), run.seed) not in done:
                    yield run

        def accept(outcome: Outcome) -> Outcome:
            if self.ends_if_refused:
                outcome.require_possible()
            return replace(outcome, variant=variants[_row_of(outcome.config)])

        for outcome in drive(
            pool, remaining_runs(), journal.add, until_s=journal.start_s + self.seconds, accept=accept
        ):
            batch.notice(outcome)
            batch.log(f"{len(journal.outcomes)}{total_suffix}  {outcome.line()}")

    def untested(self, outcomes: Sequence[Outcome], *, is_finished: bool) -> set[str]:
        """Return the rows in which fewer than half of the runs were judged, and at the end those without a run."""
        runs_by_row = campaign.by_row(outcomes)
        due = {combination(entry.config, entry.variant) for entry in self.series} if is_finished else {*runs_by_row}
        tested = {row for row, runs in runs_by_row.items() if 2 * sum(map(is_judged, runs)) >= len(runs)}
        return {" ".join(row) for row in due - tested}


def _row_of(config: RunConfig) -> str:
    """Return a key that is equal for runs that differ only in their seed: the command line with the seed 0."""
    return with_seed(config, 0).command()
