"""What the run of a job queue is judged by."""

from __future__ import annotations

from typing import Final, Literal, get_args

import msgspec

from kingslayer.addons.libraries.job_checkers.losses import AtLeastOnce
from kingslayer.addons.libraries.job_checkers.periods import EveryPeriod, OncePerPeriod
from kingslayer.addons.libraries.job_checkers.repeats import JOBS_MIN, AtMostOnce, NeverAtTheSameTime
from kingslayer.api.protocols import Checker
from kingslayer.checkers.every_run.stats import Stats
from kingslayer.harness.run.judge import Criteria
from kingslayer.options.config import RunRecord

Promise = Literal["at least once", "at most once", "never at the same time"]
PROMISES: Final[tuple[Promise, ...]] = get_args(Promise)


class Settings(msgspec.Struct, frozen=True, omit_defaults=True):
    """The arguments of `JobQueue` that RunConfig lacks, and the workers' names. They are the settings in run.json."""

    promises: tuple[Promise, ...]
    workers: tuple[str, ...]
    patience: float
    longest_job: float
    period: float = 0.0


def criteria(record: RunRecord) -> Criteria:
    """Return the checker of each promise."""
    settings = record.settings_as(Settings)
    checkers: list[Checker] = [AtLeastOnce(settings.patience, settings.workers), AtMostOnce(), NeverAtTheSameTime()]
    if settings.period:
        checkers = [EveryPeriod(settings.period, settings.patience), OncePerPeriod(settings.period)]
    stats = Stats(min_ok=JOBS_MIN, often=JOBS_MIN) if settings.period else Stats(often=JOBS_MIN)
    return Criteria(lambda: [checker for checker in checkers if checker.name in settings.promises], stats)
