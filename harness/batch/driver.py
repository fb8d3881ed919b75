"""The loop that submits runs to the pool and records their outcomes.

Campaigns, randomized bug hunts, `--seeds` and `--test-count` all use it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Iterable
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.harness.batch.night.journal import RunJournal
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.batch.pool import RunPool
from kingslayer.options.config import RunConfig

GIVE_UP_AFTER: Final = 8
"""A search for a failing run is aborted if its first GIVE_UP_AFTER runs all end with the verdict "error"."""


class SearchAborted(ClusterError):
    """Raised to abort a search for a failing run, because its first runs all ended with the verdict "error"."""


def is_cut_short(pool: RunPool, outcome: Outcome) -> bool:
    """Return whether a signal may have ended this run before it could find an anomaly."""
    return pool.is_stopped and not outcome.summary.anomalies


def drive(
    pool: RunPool,
    configs: Iterable[RunConfig],
    journal: RunJournal | None = None,
    *,
    until_s: float = math.inf,
    accept: Callable[[Outcome], Outcome | None] = lambda outcome: outcome,
    is_search: bool = False,
) -> Generator[Outcome]:
    """Execute runs, and yield their outcomes.

    Args:
        configs: the runs to execute; may be infinite.
        journal: records each outcome on completion. An interrupted run without an anomaly is not recorded, so it is
            repeated when the batch resumes. Without a journal, outcomes are yielded in the order of `configs`.
        until_s: no run begins after this value of `time.monotonic`.
        accept: may change an outcome before it is recorded, or return None to drop it.
        is_search: the runs are variations of one test, so they end if the first ones are all errors.

    Raises:
        GaveUp: the first GIVE_UP_AFTER runs of a search were all errors.
        ClusterError: the executor cannot be reached.
    """
    count = 0
    errors = 0
    for outcome in (pool.as_completed if journal else pool.in_order)(configs, until_s):
        if (kept := accept(outcome)) is None or (journal and is_cut_short(pool, kept)):
            continue
        if journal:
            journal.add(kept)
        yield kept
        count = count + 1
        errors = errors + (kept.summary.verdict == "error")
        if is_search and errors == count == GIVE_UP_AFTER:
            what = f"the first {errors} runs all ended with an error, such as: {kept.summary.error}"
            raise SearchAborted(what, f"to see the error in full, run one of them by itself: {kept.config.command()}")
