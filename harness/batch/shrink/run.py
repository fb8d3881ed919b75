"""Shrinks a stored invalid run, and writes its regression case.

`kingslayer triage` writes a case without shrinking, with the whole failed run. The ticket goes into the case's `known`,
which marks the bug as expected.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from kingslayer.harness.batch.local_executor import GRACE_S
from kingslayer.harness.batch.place import ExecutorConfig
from kingslayer.harness.batch.scratch import scratch_folder
from kingslayer.harness.batch.shrink.failure import Choice, Failure, read_failure
from kingslayer.harness.batch.shrink.result import (
    evidence,
    explanation,
    lasting,
    measured,
    with_needed_faults,
)
from kingslayer.harness.batch.shrink.shrinker import Shrinker
from kingslayer.harness.batch.shrink.trials import Budget, PoolTrials, check_possible
from kingslayer.harness.findings import cases
from kingslayer.harness.findings.bug import Bug
from kingslayer.harness.findings.cases import RegressionCase
from kingslayer.harness.run.commits import commit_of
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.signals.interrupt import Interrupted
from kingslayer.harness.subjects.kinds import kind_of
from kingslayer.reports.words import amount
from kingslayer.text import progress


class Shrunk(NamedTuple):
    """The result of shrinking.

    Attributes:
        rates: lines that say what triggers the anomaly, how often it appeared, and what does not matter.
        test: the file of the test; None if the anomaly was not reproduced.
        is_stopped: whether shrinking was interrupted. The test then uses the best case found so far.
        faults: a short label for each fault of the shrunk case, such as "pause (the leader)".
        bug: the bug, with the faults that it needs.
    """

    rates: Sequence[str]
    test: Path | None
    is_stopped: bool = False
    faults: Sequence[str] = ()
    bug: Bug | None = None


def shrink(
    path: Path,
    to: Path,
    log: Callable[[str], None],
    *,
    kind: Choice,
    minutes: float,
    jobs: int,
    scheduler: str = "",
) -> Shrunk:
    """Shrink an invalid run, and write its regression case.

    Args:
        path: the folder of the run.
        to: the folder for the case. It replaces no file, except the unshrunk case of the same bug.
        log: receives the progress.
        kind: the bug to preserve.
        minutes: no run begins after this time. With 0, nothing is shrunk, and only the run's reproduction rate is
            measured.
        jobs: number of runs at a time.
        scheduler: the address of a dask scheduler, whose workers do the runs.

    Raises:
        UsageError: it is not an invalid run, or cannot be repeated here.
        HarnessError: it cannot be read, or no run can be judged.
    """
    budget = Budget.from_now(60 * minutes)
    failure = read_failure(path, kind, log, runs_here=not scheduler)
    progress.begin(f"shrinking: {failure.goal.bug}")  # the check of the stored run had steps of its own
    config = failure.case.config
    # An exclusive run needs something that runs cannot share, such as the user's own hosts.
    executor = ExecutorConfig(1 if kind_of(config).is_exclusive(config) else jobs, scheduler)

    # Whatever could keep the case from being written must fail now, and not after ten minutes.
    check_possible(config, executor)
    RunFolder(to).write(".write-test", "").unlink()
    earlier = [*map(cases.read_case, cases.case_files([to]))]
    commit = commit_of(config) or failure.record.commit

    within = f"{round(60 * minutes, 1):g} s" if minutes < 2 else f"{round(minutes, 1):g} min"
    log(f"shrinking: {failure.goal.bug}, after {failure.case}" + (f". Time: {within}" if minutes else ""))

    is_stopped = False
    with scratch_folder(GRACE_S) as scratch, executor.pool(Path(scratch.path, "store"), log) as pool:
        trials = PoolTrials(pool, executor, Path(scratch.path), failure.goal, budget, log)
        shrinker = Shrinker(trials, log)
        try:
            if minutes:
                shrinker.shrink(failure.guesses)
            else:
                shrinker.kept = [failure.case]
                shrinker.measure()
        except Interrupted:
            is_stopped = True

    case = shrinker.kept[-1] if shrinker.kept else failure.case
    if not (shrinker.tally(case).runs.hits or is_stopped):
        return Shrunk([f"It appeared in 0 of {amount(trials.done.runs.tries, 'run')}."], None)

    lines = explanation(failure.case, case, shrinker, is_stopped=is_stopped)
    tally = evidence(shrinker, case)
    bug = with_needed_faults(failure.bug, shrinker.tally(case))
    file = cases.unused_path(to, failure.record.name, bug)
    # `lasting` adjusts the seed or the time limit, so that the case also fails on other machines.
    new = RegressionCase(file, bug, lasting(case, tally).config, measured(case, tally, commit))
    new = _in_place_of_unshrunk(new, failure, earlier)
    test = cases.write_case(new, case.schedule(), [f"{failure.record.name}: {bug}.", *lines])
    return Shrunk(lines, test, is_stopped, [*map(case.name_of, case.steps)], bug)


def _in_place_of_unshrunk(new: RegressionCase, failure: Failure, earlier: Sequence[RegressionCase]) -> RegressionCase:
    """Return a case with the file and the ticket of the one that `triage` wrote for its bug, if there is one."""
    for old in earlier:
        if old.found.shrunk or not (old.bug.promises and old.as_known().is_about(new.config)):
            continue
        if old.bug.explains(failure.sighting.traits):
            # A case that marks further promises must stay.
            path = Path(os.path.relpath(old.path)) if old.bug.promises == new.bug.promises else new.path
            return new._replace(path=path, known=old.known)
    return new
