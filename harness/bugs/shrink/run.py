"""Shrinks a stored invalid run, and writes its regression case.

`kingslayer triage` writes a case without shrinking, with the whole failed run. The ticket goes into the case's `known`,
which marks the bug as expected.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.harness.bugs import cases
from kingslayer.harness.bugs.bug import AnomalyTraits, Bug
from kingslayer.harness.bugs.cases import Found, RegressionCase
from kingslayer.harness.bugs.shrink.failure import Choice, FailedRun, read_failure
from kingslayer.harness.bugs.shrink.result import (
    evidence,
    explanation,
    lasting,
    measured,
    with_needed_faults,
)
from kingslayer.harness.bugs.shrink.script_changes import size
from kingslayer.harness.bugs.shrink.script_search import Measured, ScriptSearch
from kingslayer.harness.bugs.shrink.script_sightings import ScriptSighting, script_sightings
from kingslayer.harness.bugs.shrink.shrinker import Shrinker
from kingslayer.harness.bugs.shrink.trials import PoolTrials, TimeBudget, check_possible
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.commits import commit_of
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.pool.local_executor import GRACE_S
from kingslayer.harness.session.pool.place import ExecutorConfig, Fleet
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.subjects import is_simulated, kind_of
from kingslayer.history.scripts import faults_in, played_scripts
from kingslayer.options.config import CLUSTER
from kingslayer.platforms.scratch import scratch_folder
from kingslayer.reports.words import amount
from kingslayer.text import progress

QUICK_S: Final = 25.0
"""`shrink_script` begins no further round after this time, and leaves a script alone that takes longer to play."""
QUICK_JOBS: Final = 4
SCRIPTS_MAX: Final = 3
"""How many scripts of a bug are tried, until one reproduces it alone."""


class Shrunk(NamedTuple):
    """The result of shrinking.

    Attributes:
        rates: lines that say what triggers the anomaly, how often it appeared, and what does not matter.
        test: the file of the test; None if the anomaly was not reproduced.
        is_stopped: whether shrinking was interrupted. The test then uses the best case found so far.
        faults: a short label for each fault of the shrunk case, such as "pause (the leader)".
        bug: the bug, with the requests and the faults that it needs.
        whole_run: the case of the unshrunk run, if the anomaly was not reproduced.
    """

    rates: Sequence[str]
    test: Path | None
    is_stopped: bool = False
    faults: Sequence[str] = ()
    bug: Bug | None = None
    whole_run: Path | None = None


def shrink(
    path: Path,
    to: Path,
    log: Callable[[str], None],
    *,
    kind: Choice,
    minutes: float,
    jobs: int,
    scheduler: str = "",
    fleet: Fleet | None = None,
    overrun_s: float | None = None,
    keeps_rare: bool = False,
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
        fleet: the connection to that scheduler of the session that found the bug.
        overrun_s: runs that go on for so long after `minutes` are stopped, and the case has the smallest run so far.
        keeps_rare: if the anomaly does not appear again, write the whole run as a case.

    Raises:
        UsageError: it is not an invalid run, or cannot be repeated here.
        HarnessError: it cannot be read, or no run can be judged.
    """
    budget = TimeBudget.from_now(60 * minutes)
    failure = read_failure(path, kind, log, runs_here=not scheduler)
    progress.begin(f"shrinking: {failure.goal.bug}")  # the check of the stored run had steps of its own
    executor = _executor(failure, jobs, scheduler, fleet)
    earlier = _earlier_cases(to)

    within = f"{round(60 * minutes, 1):g} s" if minutes < 2 else f"{round(minutes, 1):g} min"
    log(f"shrinking: {failure.goal.bug}, after {failure.case}" + (f". Time: {within}" if minutes else ""))

    is_stopped = False
    with scratch_folder(GRACE_S) as scratch, _pool(executor, failure, Path(scratch.path), log) as pool:
        if overrun_s is not None:
            pool.stop_after(budget.seconds + overrun_s)
        trials = PoolTrials(pool, executor, Path(scratch.path), failure.goal, budget, log)
        shrinker = Shrinker(trials, log)
        try:
            if minutes:
                # The other half of the time is for the faults, in case no script reproduces the bug alone.
                until_s = budget.start_s + budget.seconds / 2
                scripts = _scripts_of(failure, earlier, is_named=isinstance(kind, int))
                if shrunk := _shrink_scripts(failure, scripts, pool, until_s, to, log):
                    return shrunk
                shrinker.shrink(failure.guesses)
            else:
                shrinker.kept = [failure.case]
                shrinker.measure()
        except Interrupted:
            is_stopped = True

    case = shrinker.kept[-1] if shrinker.kept else failure.case
    if not (shrinker.tally(case).runs.hits or is_stopped):
        rates = [f"It appeared in 0 of {amount(trials.done.runs.tries, 'run')}."]
        return Shrunk(rates, None, whole_run=_write_whole_run(failure, rates, to, earlier) if keeps_rare else None)

    lines = explanation(failure.case, case, shrinker, is_stopped=is_stopped)
    tally = evidence(shrinker, case)
    bug = with_needed_faults(failure.bug, shrinker.tally(case))
    file = cases.unused_path(to, failure.record.name, bug)
    # `lasting` adjusts the seed or the time limit, so that the case also fails on other machines.
    new_case = RegressionCase(file, bug, lasting(case, tally).config, measured(case, tally, _commit(failure)))
    new_case = _in_place_of_unshrunk(new_case, failure, earlier)
    test = cases.write_case(new_case, case.schedule(), [f"{failure.record.name}: {bug}.", *lines])
    lines += _withdrawal(shrinker.tally(case).anomalies)
    return Shrunk(lines, test, is_stopped and not pool.is_overdue, [*map(case.name_of, case.steps)], bug)


def _write_whole_run(failure: FailedRun, rates: Sequence[str], to: Path, earlier: Sequence[RegressionCase]) -> Path:
    """Write the failed run as a case that a longer `shrink` replaces.

    The stored run was picked because it failed, so it counts as no hit, and no replay will say FIXED.
    """
    case = failure.case
    found = Found(commit=_commit(failure))
    file = cases.unused_path(to, failure.record.name, failure.bug)
    new_case = _in_place_of_unshrunk(RegressionCase(file, failure.bug, case.config, found), failure, earlier)
    remarks = [f"{failure.record.name}: {failure.bug}.", *rates, "So this is the whole run, and it may pass."]
    return cases.write_case(new_case, case.schedule(), remarks)


def shrink_script(
    path: Path, to: Path, log: Callable[[str], None], *, bug: Bug, seen: Sequence[AnomalyTraits] = ()
) -> Shrunk | None:
    """Shrink a bug's script in about a minute, and write its case. Arguments and errors are those of `shrink`.

    Return None if the bug did not appear on the key of a quick script, or if no such script reproduces it alone.

    Args:
        seen: further anomalies, which the case's bug must explain as well.

    Raises:
        Interrupted: a signal came.
    """
    until_s = time.monotonic() + QUICK_S
    if not played_scripts(RunFolder(path).history()):
        return None
    failure = read_failure(path, bug, log, runs_here=True)
    config = failure.case.config
    scripts = _scripts_of(failure, _earlier_cases(to), is_named=False)
    quick = [script for script in scripts if script.seconds <= QUICK_S or is_simulated(config)]
    if not quick or config.exact:
        return None

    jobs = 1 if is_simulated(config) else QUICK_JOBS
    executor = _executor(failure, jobs)
    log(f"shrinking: {bug}")
    with scratch_folder(GRACE_S) as scratch, _pool(executor, failure, Path(scratch.path), log) as pool:
        return _shrink_scripts(failure, quick, pool, until_s, to, log, seen)


def _executor(failure: FailedRun, jobs: int, scheduler: str = "", fleet: Fleet | None = None) -> ExecutorConfig:
    """Return where the trials run. Raise UsageError if they are not possible there."""
    config = failure.case.config
    # An exclusive run needs something that runs cannot share, such as the user's own hosts.
    executor = ExecutorConfig(1 if kind_of(config).is_exclusive(config) else jobs, scheduler, fleet)
    check_possible(config, executor)
    return executor


def _pool(executor: ExecutorConfig, failure: FailedRun, scratch: Path, log: Callable[[str], None]) -> RunPool:
    """Return the pool of the trials. Where that is possible, a trial gets the machines of an earlier one."""
    config = failure.case.config
    reuses = config.subject == CLUSTER and not executor.scheduler and Testbed.find(config).can_reuse(config)
    return executor.pool(scratch / "store", log, reuses=reuses)


def _earlier_cases(to: Path) -> list[RegressionCase]:
    """Return the cases in a folder. Test first that it is writable, so that an error comes before the search."""
    RunFolder(to).write(".write-test", "").unlink()
    return [*map(cases.read_case, cases.case_files([to]))]


def _commit(failure: FailedRun) -> str:
    return commit_of(failure.case.config) or failure.record.commit


def _scripts_of(failure: FailedRun, earlier: Sequence[RegressionCase], *, is_named: bool) -> list[ScriptSighting]:
    """Return the different scripts that have shown a bug, the best one to shrink first.

    Args:
        is_named: the user has chosen the failure's anomaly by its number.
    """
    shrunk_bugs = [case.bug for case in earlier if case.found.shrunk]

    def rank(sighting: ScriptSighting) -> tuple[bool, bool, bool, bool, tuple[int, ...]]:
        is_chosen = is_named and sighting.key == failure.sighting.anomaly.key
        has_case = any(bug.explains(sighting.traits) for bug in shrunk_bugs)
        return sighting.needs_other_fault, not is_chosen, has_case, not sighting.is_whole, size(sighting.lines)

    sightings = script_sightings(failure.record, failure.sighting.summary, failure.history, failure.goal.bug)
    return [*{sighting.lines: sighting for sighting in sorted(sightings, key=rank)}.values()]


def _shrink_scripts(
    failure: FailedRun,
    scripts: Sequence[ScriptSighting],
    pool: RunPool,
    until_s: float,
    to: Path,
    log: Callable[[str], None],
    seen: Sequence[AnomalyTraits] = (),
) -> Shrunk | None:
    """Write the case of the first script that reproduces the bug alone, with the fewest steps."""
    for script in scripts[:SCRIPTS_MAX]:
        log(f"shrinking its script: {'; '.join(script.lines)}")
        search = ScriptSearch(pool, failure.record, failure.case.config, failure.goal.bug, log)
        if result := search.shrunk(script, until_s):
            bug = failure.bug.narrowed([*result.reproductions, *seen])
            return _write_script(failure, bug, result, to, is_minimal=search.is_minimal)
        if time.monotonic() > until_s:
            break
    return None


def _write_script(failure: FailedRun, bug: Bug, result: Measured, to: Path, *, is_minimal: bool) -> Shrunk:
    remarks = [f"It appeared in {result.rate} runs."]
    if not is_minimal:
        remarks.append("A shorter script may show it, too.")

    found = Found(commit=_commit(failure), hits=result.rate.hits, tries=result.rate.tries, shrunk=True)
    file = cases.unused_path(to, failure.record.name, bug)
    new_case = RegressionCase(file, bug, result.config, found, script=result.lines)
    new_case = _in_place_of_unshrunk(new_case, failure, _earlier_cases(to))
    test = cases.write_case(new_case, "", [f"{failure.record.name}: {bug}.", *remarks])

    title = f"The trigger is a script of {amount(len(result.lines), 'step')}:"
    steps = [f"- {line}" for line in result.lines]
    return Shrunk(
        [title, *steps, *remarks, *_withdrawal(result.reproductions)], test, faults=faults_in(result.lines), bug=bug
    )


def _withdrawal(reproductions: Sequence[AnomalyTraits]) -> list[str]:
    """Return the line that a run withholds while several faults fit. Other advice was already given by that run."""
    after_faults = [seen for seen in reproductions if seen.withdrawal and seen.circumstances.earlier_faults]
    return [seen.withdrawal for seen in after_faults[:1]]


def _in_place_of_unshrunk(new: RegressionCase, failure: FailedRun, earlier: Sequence[RegressionCase]) -> RegressionCase:
    """Return the new case with the path and the ticket of an unshrunk case of the same bug, if `triage` wrote one."""
    for old in earlier:
        is_of_triage = not (old.found.shrunk or old.script)
        if not is_of_triage or not (old.bug.promises and old.as_known().is_about(new.config)):
            continue
        if old.bug.explains(failure.sighting.traits):
            # An old case that lists other promises keeps its file.
            path = Path(os.path.relpath(old.path)) if old.bug.promises == new.bug.promises else new.path
            return new._replace(path=path, known=old.known)
    return new
