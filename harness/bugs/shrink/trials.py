"""Executes the shrinker's trial runs in a pool, and counts how often they reproduce the anomaly."""

from __future__ import annotations

import math
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.rates import Rate
from kingslayer.harness.bugs.replay.repetition import episode_rate
from kingslayer.harness.bugs.shrink.anchors import ANCHOR_BYTES
from kingslayer.harness.bugs.shrink.cases import RUN_S, Case
from kingslayer.harness.bugs.shrink.guesses import guesses
from kingslayer.harness.bugs.shrink.shrinker import TrialResults, is_small
from kingslayer.harness.bugs.sightings import sightings_of
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.driver import GIVE_UP_AFTER, SearchAborted
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.subjects import is_simulated, kind_of
from kingslayer.history.onset import onset
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from kingslayer.options.limits import cut

WHY_CHARS_MAX: Final = 80
OK_MIN: Final = 50
"""The minimum number of successful operations, so that the test still gets a verdict once the bug is fixed."""


class Goal(NamedTuple):
    """The success criterion of a trial: this bug, and at least `ok_min` successful operations."""

    bug: Bug
    ok_min: int


class TimeBudget(NamedTuple):
    """A time budget, with its start by `time.monotonic`."""

    start_s: float
    seconds: float

    @classmethod
    def from_now(cls, seconds: float) -> TimeBudget:
        """Return a budget that begins now. With 0 seconds it has no end."""
        return cls(time.monotonic(), seconds or math.inf)


def tally_of(case: Case, goal: Goal, outcome: Outcome) -> TrialResults:
    """Return the tally of one trial run: how often it tried to reproduce the goal's bug, and how often it did.

    If the case repeats its faults, each episode is one try. Otherwise the whole run is one try. A run that is neither
    valid nor invalid, or that was not stored, says nothing about the bug, and counts only in `failures`.

    If the bug showed, the tally also has the run's seed, the matching anomalies, and smaller cases to try next.
    """
    summary = outcome.summary
    if summary.verdict not in ("valid", "invalid") or not summary.store:
        return TrialResults(failures=1)
    if summary.verdict == "valid" and not case.is_repeated:
        return TrialResults(tries=Rate(0, 1), runs=Rate(0, 1))

    folder = RunFolder(Path(summary.store))
    history = folder.history()
    hits = [sighting for sighting in sightings_of(outcome.config, summary) if goal.bug.explains(sighting.traits)]
    tries = episode_rate(history, hits) if case.is_repeated else Rate(1 if hits else 0, 1)
    if not hits:
        return TrialResults(tries=tries, runs=Rate(0, 1))

    # The faults just before the first hit suggest smaller cases. A case that is small already needs none.
    first_onset = min((onset(sighting.anomaly, history) for sighting in hits), key=lambda began: began.wrong_ns)
    record = None if is_small(case) else folder.record()
    smaller_cases: Sequence[Case] = ()
    if record:
        played = Case(case.config, record.schedule.steps)
        smaller_cases = guesses(played, history, first_onset, folder.logs(ANCHOR_BYTES))
    has_problems = summary.ops.ok < goal.ok_min or bool(summary.problems)
    return TrialResults(
        tries=tries,
        runs=Rate(1, 1),
        has_problems=has_problems,
        # Episodes after the last hit are not counted, so a second try means a hit after the first episode.
        came_later=tries.tries > 1,
        seed=outcome.config.seed,
        guesses=smaller_cases,
        anomalies=tuple(hit.traits for hit in hits),
    )


class PoolTrials:
    """Implements shrinker.Trials with a pool of real or simulated runs.

    Args:
        pool: stores its runs below `scratch`. They are removed when they have been read.
        scratch: a temporary folder.
        log: receives a line for each run.

    Attributes:
        done: all runs so far.
    """

    def __init__(
        self,
        pool: RunPool,
        executor: ExecutorConfig,
        scratch: Path,
        goal: Goal,
        budget: TimeBudget,
        log: Callable[[str], None],
    ) -> None:
        self.jobs = executor.jobs
        self._pool = pool
        self._executor = executor
        self._scratch = scratch
        self._goal = goal
        self._budget = budget
        self._log = log
        self._numbers: dict[bytes, int] = {}
        self._possible: dict[int, bool] = {}
        self._runs = Counter[int]()
        self._longest_s = 0.0
        self.done = TrialResults()

    def used(self) -> float:
        """Return the fraction of the time budget that will be spent when a run ends that begins now.

        A run may take much longer than its time limit, for example if it waits for a cluster that is stuck.
        """
        return (time.monotonic() + self._longest_s - self._budget.start_s) / self._budget.seconds

    def is_possible(self, case: Case) -> bool:
        """Return whether a case can be run here, and is not much too long for the budget."""
        number = self._number(case)
        if number not in self._possible:
            try:
                check_possible(self._config(case), self._executor)
                # A case must leave time for others, but even a tiny budget allows twice a trial's usual length, RUN_S.
                # Virtual time costs almost nothing.
                fits = case.config.time_limit_s <= max(self._budget.seconds / 2, 2 * RUN_S)
                self._possible[number] = fits or is_simulated(case.config)
            except UsageError:
                self._possible[number] = False
        return self._possible[number]

    def run(self, cases: Sequence[Case]) -> Iterator[tuple[Case, TrialResults]]:
        """Execute one run of each case.

        Raises:
            Interrupted: it was interrupted.
            SearchAborted: none of the first runs could be judged.
        """
        configs = [self._next_config(case) for case in cases]
        for outcome in self._pool.in_order(configs, self._budget.start_s + self._budget.seconds):
            case = next(case for case in cases if self._config(case).schedule == outcome.config.schedule)
            self._longest_s = max(self._longest_s, outcome.seconds)
            tally = self._read(case, outcome)
            if tally.runs.hits or not self._pool.is_stopped:  # a run that was cut short is no miss
                self.done = self.done.plus(tally)
                self._log(f"  run {self.done.total}: {line_of(case, tally, outcome.summary)}")
                yield case, tally
            if self.done.failures == self.done.total == GIVE_UP_AFTER:
                why = outcome.summary.error or "; ".join(outcome.summary.reasons)
                raise SearchAborted(f"none of the first {GIVE_UP_AFTER} runs could be judged: {why}", _HINT)
        if self._pool.is_stopped:
            raise Interrupted("a signal came")

    def _read(self, case: Case, outcome: Outcome) -> TrialResults:
        """Return the result of a run, and delete its files, so that a long search does not fill the disk."""
        try:
            return tally_of(case, self._goal, outcome)
        except HistoryError:
            return TrialResults(failures=1)
        finally:
            store = outcome.summary.store
            if store and Path(store).resolve().is_relative_to(self._scratch.resolve()):
                shutil.rmtree(store, ignore_errors=True)

    def _number(self, case: Case) -> int:
        """Return a number that equal cases share."""
        return self._numbers.setdefault(case.key(), len(self._numbers))

    def _config(self, case: Case) -> RunConfig:
        """Return the configuration of a case's runs, with a schedule file that only this case uses."""
        path = self._scratch / f"{self._number(case)}.toml"
        if not path.exists():
            RunFolder(self._scratch).write(path.name, case.schedule())
        # `respelled` updates the run's replay command to match the changed settings.
        return kind_of(case.config).respelled(replace(case.config, schedule=str(path)))

    def _next_config(self, case: Case) -> RunConfig:
        """Return the configuration of a case's next run. Deterministic runs get a new seed each time.

        With the same seed, they would only repeat their result. Real runs vary by their timing, and keep the seed.
        """
        config = self._config(case)
        number = self._number(case)
        self._runs[number] += 1
        is_deterministic = config.exact or is_simulated(config)
        return replace(config, seed=config.seed + self._runs[number] - 1) if is_deterministic else config


_HINT: Final = "replay the stored run, or try fewer --jobs"


def line_of(case: Case, tally: TrialResults, summary: Summary) -> str:
    """Return the progress line for one trial run."""
    return f"{_result(tally, summary)}{_others(tally, summary)}, with {case}"


def _result(tally: TrialResults, summary: Summary) -> str:
    """Return what a trial run has shown."""
    if tally.failures:
        return "no verdict"
    if summary.anomalies and not tally.runs.hits:
        return "only another bug appeared"
    return f"the bug appeared in {tally.tries} {'try' if tally.tries.tries == 1 else 'tries'}"


def _others(tally: TrialResults, summary: Summary) -> str:
    """Return, in parentheses, what the run found instead of the anomaly."""
    if tally.runs.hits or summary.verdict == "valid":
        return ""
    kinds = ", ".join(dict.fromkeys(anomaly.kind for anomaly in summary.anomalies))
    why = kinds or (summary.error or "; ".join(summary.reasons)).partition("\n")[0]
    return f" ({cut(why, WHY_CHARS_MAX)})" if why else ""


def check_possible(config: RunConfig, executor: ExecutorConfig) -> None:
    """Raise UsageError if a run is not possible with this executor."""
    with executor.checking():
        kind_of(config).check(config)
