"""Replays a run or a regression case on the present checkout, to find out whether its bug is still there."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.harness.bugs import cases
from kingslayer.harness.bugs.cases import Found, RegressionCase
from kingslayer.harness.bugs.checkout import on_build, runnable
from kingslayer.harness.bugs.known import shared_with_runs
from kingslayer.harness.bugs.replay.repetition import Repetition, repeat
from kingslayer.harness.bugs.shrink.failure import Choice, read_failure, unshrunk
from kingslayer.harness.run.commits import commit_of, short
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.subjects import kind_of
from kingslayer.options.limits import cut
from kingslayer.text.printable import one_line

LUCK_MAX: Final = 0.01
"""Bisecting a thousand commits tests about five bad ones. It then names a wrong commit in one of twenty searches."""
UNMEASURED_RUNS: Final = 10
"""How often a bug of unknown rate is tried, unless the user gives a time. No number of clean runs would decide."""
SECONDS: Final = 1800.0


def case_of_run(path: Path, choice: Choice, scratch: Path, warn: Callable[[str], None]) -> RegressionCase:
    """Return a case in a temporary folder that repeats an invalid run. Its rate is unknown."""
    failure = read_failure(path, choice, warn)
    run = unshrunk(path)
    case = RegressionCase(scratch / f"run{cases.SUFFIX}", failure.bug, run.config, Found(commit=failure.record.commit))
    return cases.read_case(cases.write_case(case, run.schedule(), ()), near=Path())


def until_decided(
    case: RegressionCase,
    store: Path,
    jobs: int,
    seconds: float | None,
    log: Callable[[str], None],
    gives_up: Callable[[Repetition], bool] = lambda _: False,
) -> Repetition:
    """Repeat a case until its bug returns, luck is ruled out, the time is over, or the caller gives up.

    Raises:
        HarnessError: the run is not possible in this checkout, or it was interrupted.
    """
    cases.check_script(case)
    config = runnable(case.config, log)
    case_folders = [case.path.parent] if case.path.is_relative_to(Path.cwd()) else []
    known = cases.known_bugs(Path("known.toml"), *case_folders)
    # An anomaly that only the case itself would excuse may be its bug, so it must not pass in silence.
    known = [entry for entry in known if entry.bug != case.bug]
    has_rate_or_time_limit = case.found.hits or seconds
    runs_max = math.inf if has_rate_or_time_limit else UNMEASURED_RUNS
    repetition = Repetition(case, config, LUCK_MAX, runs_max, known)

    log(one_line(f"replaying: {case.bug}{_at(', found', case.found.commit)}"))
    log(
        one_line(f"testing: {config.binary or config.image or config.system_and_version()}{_at('', commit_of(config))}")
    )
    with shared_with_runs(known), ExecutorConfig(jobs).pool(store, log) as pool:
        for outcome in repeat(pool, repetition, time.monotonic() + (seconds or SECONDS)):
            log(one_line(f"{len(repetition.outcomes):>4}  {_progress(repetition, outcome)}"))
            if repetition.hits or gives_up(repetition):
                return repetition
        if pool.is_stopped:
            raise Interrupted(f"the replay was stopped after {repetition.counts()}")
    return repetition


def _progress(repetition: Repetition, outcome: Outcome) -> str:
    """Return the progress line for a run that has just ended."""
    if outcome in repetition.unjudged:
        return f"not judged: {cut(repetition.why_unjudged(outcome), 200)}"
    others = " (this run had other anomalies)" if outcome.summary.anomalies and not repetition.hits else ""
    return repetition.counts() + others


def once(path: Path, build: Mapping[str, Any], scratch: Path, store: Path, log: Callable[[str], None]) -> Outcome:
    """Repeat a run that has no anomaly. Raises as `until_decided` does."""
    run = unshrunk(path)
    config = on_build(run.config, build)
    if not config.nemesis:  # the faults then come from a schedule file
        config = replace(config, schedule=str(RunFolder(scratch).write("faults.toml", run.schedule())))
    with ExecutorConfig(1).pool(store, log) as pool:
        for outcome in pool.in_order([kind_of(config).respelled(runnable(config, log))]):
            return outcome
    raise Interrupted("the replay was stopped")


def _at(prefix: str, commit: str) -> str:
    return f"{prefix} at commit {short(commit)}" if commit else ""
