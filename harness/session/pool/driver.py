"""The loop that submits runs to the pool and records their outcomes.

Sessions, regression cases, nights, campaigns, hunts, `--seeds` and `--test-count` all use it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Iterable
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.options.config import RunConfig

GIVE_UP_AFTER: Final = 8
"""A search for a failing run is aborted if its first GIVE_UP_AFTER runs all end with the verdict "error"."""


class SearchAborted(ClusterError):
    """Raised to abort a search for a failing run, because its first runs all ended with the verdict "error"."""


def drive(
    pool: RunPool,
    configs: Iterable[RunConfig],
    record: Callable[[Outcome], None] | None = None,
    *,
    until_s: float = math.inf,
    accept: Callable[[Outcome], Outcome | None] = lambda outcome: outcome,
    is_search: bool = False,
    yields_unrecorded: bool = False,
) -> Generator[Outcome]:
    """Execute runs, and yield their outcomes.

    Args:
        configs: the runs to execute; may be infinite.
        record: gets each outcome on completion, except that of an interrupted run without an anomaly, which is repeated
            when the batch resumes. Without `record`, outcomes are yielded in the order of `configs`.
        until_s: no run begins after this value of `time.monotonic`.
        accept: may change an outcome before it is recorded, or return None to drop it.
        is_search: the runs are variations of one test, so they end if the first ones are all errors.
        yields_unrecorded: whether the caller also gets the interrupted runs that `record` does not get.

    Raises:
        SearchAborted: the first GIVE_UP_AFTER runs of a search were all errors.
        ClusterError: the executor cannot be reached.
    """
    count = 0
    errors = 0
    for outcome in (pool.as_completed if record else pool.in_order)(configs, until_s):
        if (kept := accept(outcome)) is None:
            continue
        if record:
            is_cut_short = pool.is_stopped and not kept.summary.anomalies
            if not is_cut_short:
                record(kept)
            elif not yields_unrecorded:
                continue
        yield kept

        count = count + 1
        errors = errors + (kept.summary.verdict == "error")
        if is_search and errors == count == GIVE_UP_AFTER:
            what = f"the first {errors} runs all ended with an error, such as: {kept.summary.error}"
            raise SearchAborted(what, f"to see the error in full, run one of them by itself: {kept.config.command()}")
