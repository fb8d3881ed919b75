"""Reproduces a stored run's anomaly in an emulated VM (`--exact`), so that it can be replayed deterministically.

The search tries the cases that guesses.py suggests. EXACT has the node count and the rate that the guest's one CPU
sustains.
"""

from __future__ import annotations

import hashlib
import math
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import count, takewhile
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.bugs.shrink.changes import fewer_nodes
from kingslayer.harness.bugs.shrink.failure import Choice, read_failure
from kingslayer.harness.bugs.shrink.trials import check_possible, line_of, tally_of
from kingslayer.harness.cluster.configure import EXACT
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.pool.driver import unless_hopeless
from kingslayer.harness.session.pool.local_executor import usual_jobs
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.options.config import CLUSTER, RunConfig
from kingslayer.text import progress

EPISODES: Final = "episodes"
"""The subfolder of the results store that holds the fault schedules of `--exact` (deterministic) runs."""


def find(
    path: Path, store: Path, log: Callable[[str], None], *, kind: Choice, seconds: float, executor: ExecutorConfig
) -> Path | None:
    """Reproduce a stored run's anomaly in the deterministic VM. Return the new run's folder, or None on timeout.

    Args:
        path: the folder of the stored run.
        store: keeps the exact run. The runs that were judged and lack the anomaly are removed.
        log: receives a line for each run.
        kind: the anomaly to reproduce; "" for the run's earliest one.
        seconds: no run begins after this time; with 0, the search has no end.
        executor: does the runs. With 0 jobs, it does as many at a time as suit this machine.

    Raises:
        UsageError: it is not an invalid run of a cluster, or the VM cannot repeat it.
        HarnessError: it cannot be read, the first runs are all errors, or it was interrupted.
    """
    path = path.resolve()
    failure = read_failure(path, kind, log)
    configs_and_cases = _possible(failure.guesses, RunFolder(store.absolute() / EPISODES), executor)
    if not executor.scheduler:  # otherwise the first runs would silently use up the time to build the guest
        with progress.shown():
            _build_guest()

    until_s = time.monotonic() + (seconds or math.inf)
    jobs = executor.jobs or usual_jobs([configs_and_cases[0][0]])
    log(f"searching in the guest: {failure.goal.bug}")
    log("each line is a run: how many of its tries showed the anomaly, and with which faults and options")
    progress.begin(f"searching in the guest: {failure.goal.bug}")

    reproductions: list[Path] = []
    configs = takewhile(lambda _: not reproductions, in_turn([config for config, _ in configs_and_cases]))
    with progress.shown(seconds), executor._replace(jobs=jobs).pool(store, log) as pool:
        for number, outcome in enumerate(unless_hopeless(pool.in_order(configs, until_s)), 1):
            config = outcome.config
            summary = outcome.summary
            case = next(
                case for case_config, case in configs_and_cases if replace(case_config, seed=config.seed) == config
            )
            tally = tally_of(case, failure.goal, outcome)
            log(f"  run {number}: {line_of(case, tally, summary)}; seed {config.seed}")
            if summary.store and tally.runs.hits:
                reproductions.append(Path(summary.store))
            elif summary.store and summary.verdict in ("valid", "unknown"):
                shutil.rmtree(summary.store, ignore_errors=True)
        is_stopped = pool.is_stopped

    # store/latest may point at a run that was just removed.
    kept = reproductions[0].resolve() if reproductions else path
    if kept.is_relative_to(store.resolve()):
        RunFolder(kept).point_latest(store.resolve())
    if is_stopped and not reproductions:
        raise Interrupted("the search was stopped before it had found the anomaly")
    return reproductions[0] if reproductions else None


def for_guest(case: Case) -> list[Case]:
    """Return variants of a test case for the slow emulated VM, with a capped request rate.

    For a large cluster, a variant with fewer nodes comes first, and the full-size one second.

    The VM provides the nodes, so the backend and the hosts of the original run are dropped.
    """
    rate = min(case.config.rate or math.inf, EXACT["rate"])
    whole = case.changed(exact=True, backend="", hosts="", rate=rate)
    small = whole
    while small.config.nodes > EXACT["nodes"]:
        small = next(fewer_nodes(small)).case
    return [small] if small is whole else [small, whole]


def in_turn(configs: Sequence[RunConfig]) -> Iterator[RunConfig]:
    """Yield the configurations forever with fresh seeds, favouring the first ones: a, then a b, then a b c, etc."""
    seeds = count(configs[0].seed)
    for size in count(1):
        yield from (replace(config, seed=next(seeds)) for config in configs[:size])


def _build_guest() -> None:
    """Build the VM's kernel and base images, unless they are cached."""
    from kingslayer.harness.sandboxes.exact import place  # needs Linux, which `_possible` has checked by now

    place.base()


def _possible(guesses: Sequence[Case], episodes: RunFolder, executor: ExecutorConfig) -> list[tuple[RunConfig, Case]]:
    """Return (configuration, case) for each candidate test case that can run in the emulated VM, small ones first."""
    if guesses[0].config.subject != CLUSTER:
        raise UsageError("--exact works only for the run of a cluster, not for that of a library or a program")
    cases = {candidate.key(): candidate for guess in guesses for candidate in for_guest(guess)}.values()
    runnable = []
    refusals = []
    for case in sorted(cases, key=lambda candidate: candidate.config.nodes):
        # The stored run refers to this file, so a later search must not write other faults under its name.
        name = f"{hashlib.sha256(case.schedule().encode()).hexdigest()[:12]}.toml"
        config = replace(case.config, schedule=str(episodes.write(name, case.schedule())))
        try:
            check_possible(config, executor)
            runnable.append((config, case))
        except UsageError as error:
            refusals.append(error)
    if not runnable:
        raise refusals[0]
    return runnable
