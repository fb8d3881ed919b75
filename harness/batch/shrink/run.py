"""Shrinks a stored invalid run, and writes its regression test."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.batch.local_executor import GRACE_S
from kingslayer.harness.batch.night.identity import Identity, identity_of
from kingslayer.harness.batch.place import ExecutorConfig
from kingslayer.harness.batch.scratch import scratch_folder
from kingslayer.harness.batch.shrink import regression
from kingslayer.harness.batch.shrink.cases import Case
from kingslayer.harness.batch.shrink.guesses import as_played, guesses
from kingslayer.harness.batch.shrink.result import RegressionPlan, evidence, explanation, sized
from kingslayer.harness.batch.shrink.shrinker import Shrinker
from kingslayer.harness.batch.shrink.trials import OK_MIN, Budget, Goal, PoolTrials, check_possible
from kingslayer.harness.check import check
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.signals.interrupt import Interrupted
from kingslayer.harness.subjects.kinds import kind_of
from kingslayer.history.onset import onset
from kingslayer.reports.words import amount
from kingslayer.text import progress


class Shrunk(NamedTuple):
    """The result of shrinking.

    Attributes:
        rates: lines that say what triggers the anomaly, how often it appeared, and what does not matter.
        test: the file of the test; None if the anomaly was not reproduced.
        is_stopped: whether shrinking was interrupted. The test then uses the best case found so far.
        faults: a short label for each fault of the shrunk case, such as "pause (the leader)".
    """

    rates: Sequence[str]
    test: Path | None
    is_stopped: bool = False
    faults: Sequence[str] = ()


class Failure(NamedTuple):
    """A stored invalid run, and the anomaly that shrinking must preserve.

    Attributes:
        name: what the run tested, with the name that the user gave the system.
        guesses: the candidate test cases that may reproduce the anomaly.
    """

    name: str
    case: Case
    goal: Goal
    guesses: Sequence[Case]


def shrink(
    path: Path,
    to: Path,
    log: Callable[[str], None],
    *,
    kind: str | Identity,
    minutes: float,
    jobs: int,
    scheduler: str = "",
) -> Shrunk:
    """Shrink an invalid run, and write its regression test.

    Args:
        path: the folder of the run.
        to: the folder for the test and its faults. No file there is replaced.
        log: receives the progress.
        kind: the kind or the identity of the anomaly to preserve; "" for the run's earliest one.
        minutes: no run begins after this time. With 0, nothing is shrunk, and only the run's reproduction rate is
            measured.
        jobs: number of runs at a time.
        scheduler: the address of a dask scheduler, whose workers do the runs.

    Raises:
        UsageError: it is not an invalid run, or cannot be repeated here.
        HarnessError: it cannot be read, or no run can be judged.
    """
    budget = Budget.from_now(60 * minutes)
    failure = read_failure(path, kind, log)
    progress.begin(f"shrinking: {failure.goal.identity}")  # the check of the stored run had steps of its own
    config = failure.case.config
    executor = ExecutorConfig(1 if kind_of(config).is_exclusive(config) else jobs, scheduler)
    check_possible(config, executor)
    RunFolder(to).write(".write-test", "").unlink()  # now, and not after ten minutes
    within = f"{round(60 * minutes, 1):g} s" if minutes < 2 else f"{round(minutes, 1):g} min"
    log(f"shrinking: {failure.goal.identity}, after {failure.case}" + (f". Time: {within}" if minutes else ""))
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
    test = write_test(to, failure, sized(case, evidence(shrinker, case)), lines)
    return Shrunk(lines, test, is_stopped, [*map(case.name_of, case.steps)])


def read_failure(path: Path, kind: str | Identity, warn: Callable[[str], None]) -> Failure:
    """Load a stored run, and find its earliest anomaly of a kind. See `shrink` for arguments and errors.

    The run is judged again, because the release that stored it may have had other names for its anomalies.
    """
    if (record := RunFolder(path).record()) is None:
        raise UsageError(f"{path} is not the folder of a run", "give one like store/latest")
    summary, history = check(path, "", None, warn)
    if not summary.anomalies:
        raise UsageError(f"the verdict of {path} is {summary.verdict}", "only an invalid run can be shrunk")
    wanted = Identity(kind) if isinstance(kind, str) else kind
    found = [(onset(anomaly, history), identity_of(anomaly, history)) for anomaly in summary.anomalies]
    if not (found := [each for each in found if wanted.matches(each[1])]):
        kinds = ", ".join(sorted({anomaly.kind for anomaly in summary.anomalies}))
        raise UsageError(f"{path} has no anomaly {str(wanted)!r}", f"choose one of {kinds}")
    began, identity = min(found, key=lambda each: each[0].wrong_ns)
    adapts = tuple(key for key in record.config.adapts if key != "time_limit")
    case = Case(replace(record.config, nemesis=(), schedule="", adapts=adapts), record.schedule.steps)
    case = as_played(case, history) if record.schedule.waits else case
    return Failure(record.name, case, Goal(identity, min(OK_MIN, summary.ops.ok // 2)), guesses(case, history, began))


def write_test(to: Path, failure: Failure, test: RegressionPlan, lines: Sequence[str]) -> Path:
    """Write a regression test with `lines` in its docstring, plus its TOML schedule. Return the test's path."""
    stem = regression.name_of(failure.name, failure.goal.identity.kind)
    names = (f"{stem}_{number}" if number > 1 else stem for number in count(1))
    name = next(name for name in names if not any(to.glob(f"{name}.*")))
    RunFolder(to).write(f"{name}.toml", test.case.schedule())
    header = [f"{failure.name}: {failure.goal.identity}.", "", *lines]
    return RunFolder(to).write(f"{name}.py", regression.source(name, test, header, to))
