"""Searches for a failing seed, by executing simulated runs on all CPUs."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import ContractError, UsageError
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.registry import is_simulated
from kingslayer.harness.run.observer import Observer, Quiet, Result
from kingslayer.harness.session.pool.driver import GIVE_UP_AFTER, SearchAborted, unless_hopeless
from kingslayer.harness.session.pool.local_executor import LocalExecutor, usual_jobs
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig

TELL_EVERY: Final = 10
UNREPEATABLE: Final = (
    "the system is not deterministic; look for behaviour that the seed does not control, such as iteration over a "
    "set (`kingslayer docs simulator`)"
)


def search(config: RunConfig, seeds: int, store: Path, observer: Observer) -> Result | None:
    """Try up to `seeds` seeds without a time limit, and return the first invalid run.

    If there is none, return the first inconclusive run, or None if all are valid. See `search_within`.
    """
    return search_within(config, seeds, math.inf, store, observer)[0]


def search_within(
    config: RunConfig, seeds: int, seconds: float, store: Path, observer: Observer
) -> tuple[Result | None, int]:
    """Execute runs with the seeds from `config.seed` on, until one is invalid.

    Args:
        seeds: how many runs there are at most.
        seconds: no run begins after this time.
        store: the folder in which the returned run is saved.
        observer: receives progress messages, and the verdict of the returned run.

    Returns:
        The first invalid run; if there is none, the first that could not be judged; None if all runs are valid.
        Then the number of runs that were done.

    Raises:
        UsageError: time is not virtual on this backend, or the runs are not possible as configured.
        ContractError: the failing seed gave a valid run, or lost its anomaly, when it was repeated.
    """
    if not (config.exact or is_simulated(config)):
        where = f"the backend {config.backend}" if config.backend else "real clusters"
        hint = f"add --backend {SIMULATED} or --exact, or use `kingslayer campaign`"
        raise UsageError(f"--seeds works only for deterministic runs (simulated or --exact), and not for {where}", hint)
    testbeds.check_run(config)

    verdicts = Counter[str]()
    if (worst := _worst(config, seeds, time.monotonic() + seconds, verdicts, observer.phase)) is None:
        return None, verdicts.total()

    config, summary = worst
    observer.phase(f"seed {config.seed}: {summary.verdict}; repeating it for the report")
    result = testbeds.run(config, store, Quiet(observer.warn))
    has_lost_anomaly = summary.anomalies and not result.summary.anomalies
    if (result.summary.verdict == "valid" or has_lost_anomaly) and not result.summary.interrupted:
        why = summary.anomalies[0].summary if summary.anomalies else summary.error or "; ".join(summary.reasons)
        again = "a valid run" if result.summary.verdict == "valid" else "no anomaly"
        what = f"seed {config.seed} gave {again} when it was repeated, but its first run was not valid: {why}"
        raise ContractError(what, UNREPEATABLE)
    if [anomaly.summary for anomaly in result.summary.anomalies] != [anomaly.summary for anomaly in summary.anomalies]:
        observer.warn(f"seed {config.seed} gave different anomalies when it was repeated: {UNREPEATABLE}")
    observer.verdict(result)
    return result, verdicts.total()


def _worst(
    first: RunConfig, seeds: int, until_s: float, verdicts: Counter[str], log: Callable[[str], None]
) -> tuple[RunConfig, Summary] | None:
    """Try successive seeds. Return the first invalid run, else the first inconclusive one, or None if all are valid.

    Each run's verdict is counted in `verdicts`.

    Raises:
        KeyboardInterrupt: it was interrupted.
    """
    configs = (replace(first, seed=first.seed + number) for number in range(seeds))
    undecided = None
    log_every = 1 if first.exact else TELL_EVERY

    def progress() -> str:
        return f"{verdicts.total():,} of {seeds:,} seeds: {', '.join(f'{n:,} {name}' for name, n in verdicts.items())}"

    with RunPool(LocalExecutor(None, usual_jobs([first]))) as pool:
        try:
            for outcome in unless_hopeless(pool.in_order(configs, until_s)):
                if pool.is_stopped:
                    break
                verdicts[outcome.summary.verdict] += 1
                if outcome.summary.verdict == "invalid":
                    return outcome.config, outcome.summary
                if outcome.summary.verdict != "valid" and undecided is None:
                    undecided = outcome.config, outcome.summary
                if verdicts.total() % log_every == 0:
                    log(progress())
        except SearchAborted:
            log(f"the first {GIVE_UP_AFTER} seeds all ended with an error, so the search ends")
            return undecided
        if pool.is_stopped:
            raise KeyboardInterrupt
    if not verdicts:
        raise UsageError("the time budget ran out before the first run", "give more time with --for")
    if verdicts.total() % log_every:
        log(progress())
    return undecided
