"""The search phase of a hunt: executes the chosen runs, and records them in the journal."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from kingslayer.harness.session.hunt.plan import HuntPlan
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.driver import drive
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.history.causes import Cause
from kingslayer.options.config import RunConfig


def search(
    hunt_plan: HuntPlan,
    pool: RunPool,
    journal: RunJournal,
    is_over: Callable[[], bool],
    log: Callable[[str], None] = lambda text: None,
    stalled: Callable[[float], None] | None = None,
) -> Iterator[Outcome]:
    """Execute the runs that are not in the journal yet, and yield each outcome after recording it.

    At least one run starts; after that, none starts once `is_over()` is true. To save disk space, the folders of valid
    runs and of runs whose faults did not have their intended effect are deleted, unless they have an anomaly. A run
    that reveals an unsupported fault family is logged, and recorded only if it has an anomaly. `stalled` gets the
    length of each run in which the harness or a node stalled.

    Raises:
        ClusterError: the first runs were all errors.
        UsageError: what the user has chosen is not possible.
    """
    finished_seeds = {outcome.config.seed for outcome in journal.outcomes}
    main_fault_by_seed: dict[int, str] = {}

    def configs() -> Iterator[RunConfig]:
        for number in itertools.count():
            has_started_a_run = journal.outcomes or main_fault_by_seed
            if has_started_a_run and is_over():
                return
            if journal.seed + number not in finished_seeds:
                config, main_fault_by_seed[journal.seed + number] = hunt_plan.nth_run(
                    journal.seed, number, journal.folder
                )
                yield config

    def accept(outcome: Outcome) -> Outcome | None:
        outcome = replace(outcome, faults=main_fault_by_seed.pop(outcome.config.seed))
        has_unsupported_family = hunt_plan.learn(outcome)
        if has_unsupported_family:
            log("  " + (outcome.summary.error or "").partition("\n")[0])
            if not outcome.summary.anomalies:
                return None
        if stalled and outcome.had_stall():
            stalled(outcome.seconds)
        is_uninteresting = outcome.summary.verdict == "valid" or outcome.summary.cause is Cause.FAULT_MISSED
        return outcome.without_files() if is_uninteresting and not outcome.summary.anomalies else outcome

    return drive(pool, configs(), journal.add, accept=accept, is_search=True)
