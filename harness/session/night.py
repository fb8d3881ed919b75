"""`campaign`: a session over rows, which come from a night's file or from flags."""

from __future__ import annotations

import math
import os
import secrets
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kingslayer.harness.session.outcome import Outcome, combination
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import Pool
from kingslayer.harness.session.record import Tolerance
from kingslayer.harness.session.result import SessionResult
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.combinations import check
from kingslayer.harness.session.sources.night_file import NightFile, read_toml, series_of
from kingslayer.harness.session.sources.rows import Rows, Series
from kingslayer.harness.session.unattended import Unattended, run_unattended
from kingslayer.options.config import RunConfig


class _Flags(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The identity of a campaign from flags. An interrupted one resumes only if all these fields are unchanged.

    Attributes:
        commands: the command line of each row's first run.
        changed_ns: when the user's binaries and descriptions were last changed. Runs of an older build prove nothing.
    """

    commands: tuple[str, ...]
    seeds: int | None
    changed_ns: tuple[int, ...]


def run_night(
    path: Path,
    store: Path,
    log: Callable[[str], None],
    jobs: int | None = None,
    scheduler: str = "",
    seconds: float | None = None,
) -> SessionResult:
    """Run or resume the night in a TOML file. Raises as `run_unattended` does.

    Args:
        jobs, seconds: take the place of what the file says.
        scheduler: the address of a dask scheduler, whose workers do the runs instead.
    """
    night = read_toml(path, NightFile)
    night = replace(night, minutes=seconds / 60, budget="") if seconds else night
    series = series_of(night, path)
    settings = Unattended(
        identity=night,
        seed=secrets.randbelow(10**6) if night.seed is None else night.seed,
        seconds=night.seconds,
        known_file=path.parent / night.known,
        tolerance=Tolerance.HALF_OF_ROW,
        configs=[entry.config for entry in series],
        search=lambda session, pool: _search(session, pool, series, ends_if_refused=False),
        rows=_names(series),
        keeps_valid=night.keep_valid,
    )
    return _run(settings, store, ExecutorConfig(jobs or night.jobs, scheduler), log)


def run_campaign(
    rows: Sequence[RunConfig],
    seeds: int | None,
    seconds: float | None,
    store: Path,
    executor: ExecutorConfig,
    log: Callable[[str], None],
    report: Callable[[SessionResult], None] = lambda result: None,
) -> SessionResult:
    """Run or resume each row: for the given number of seeds, else until the time is over, else once."""
    distinct = {row.command(): row for row in rows}
    seeds = seeds or (None if seconds else 1)
    series = [Series(config, seeds, 1.0) for config in distinct.values()]
    files = sorted({name for row in rows for name in (row.system, row.binary, row.upgrade_to, *row.nemesis)})
    changed_ns = tuple(os.stat(name).st_mtime_ns for name in files if os.path.isfile(name))
    settings = Unattended(
        identity=_Flags(tuple(distinct), seeds, changed_ns),
        seed=rows[0].seed,
        seconds=seconds or math.inf,
        known_file=Path("known.toml"),
        tolerance=Tolerance.NONE,
        configs=[*distinct.values()],
        search=lambda session, pool: _search(session, pool, series, ends_if_refused=True),
        rows=_names(series),
        report=report,
    )
    return _run(settings, store, executor, log)


def _run(settings: Unattended, store: Path, executor: ExecutorConfig, log: Callable[[str], None]) -> SessionResult:
    for config in settings.configs:
        with executor.checking():
            check(config)
    return run_unattended(settings, store, executor, log)


def _names(series: Sequence[Series]) -> list[str]:
    return [*dict.fromkeys(" ".join(combination(entry.config, entry.variant)) for entry in series)]


def _search(session: Session, pool: Pool, series: Sequence[Series], *, ends_if_refused: bool) -> None:
    """Run the rows, and log a line for each new run."""
    if ends_if_refused:
        session.check = Outcome.require_possible
    is_endless = any(entry.seeds is None for entry in series)
    total = "" if is_endless else f"/{sum(entry.seeds or 0 for entry in series)}"
    for number, outcome in session.new_outcomes(Rows(series, session.journal.seed, session.budget), pool):
        session.log(f"{number}{total}  {outcome.line()}")
