"""Shrinks the script of a bug. Each candidate has its own key or task, so one run tries many.

A run tries up to twelve. Four more runs measure the rate of the shortest script.
"""

from __future__ import annotations

import itertools
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.harness.bugs.bug import AnomalyTraits, Bug
from kingslayer.harness.bugs.rates import Rate
from kingslayer.harness.bugs.shrink.script_changes import outlasting, playable, size, smaller
from kingslayer.harness.bugs.shrink.script_sightings import ScriptSighting, script_sightings
from kingslayer.harness.cluster.planning.beside import with_workloads
from kingslayer.harness.cluster.planning.given_scripts import playing, source_of
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.history.scripts import Lines, faults_in, given_in, is_fault
from kingslayer.options.config import RunConfig, RunRecord
from kingslayer.reports.words import amount
from kingslayer.workloads.scripts.options import CYCLES, ONLY_CYCLE, Mode

SCRIPTS_PER_RUN: Final = 12
CLIENTS_PER_SCRIPT: Final = 4
"""Half of a run's clients can hold something for a script, and most scripts have two actors."""
RUNS_PER_ROUND: Final = 4
ROUNDS_MAX: Final = 8
MEASURED_RUNS: Final = 4
"""After 4 hits in 4 runs, 4 clean runs rule out luck at 1 %. No other pair of numbers has a smaller sum."""
RATE_MAX: Final = 100.0
"""The limit on the usual load beside the candidates, unless the bug was found under load."""


class Measured(NamedTuple):
    """A script that has reproduced its bug alone.

    Attributes:
        config: the first run that did.
        rate: counts runs. The copies in a run share their faults, so they are no independent tries.
    """

    lines: Lines
    config: RunConfig
    rate: Rate
    reproductions: Sequence[AnomalyTraits]

    @property
    def is_reliable(self) -> bool:
        """Whether most runs had the bug."""
        return 2 * self.rate.hits > self.rate.tries


class ScriptSearch:
    """Searches for the smallest script that shows a bug of a stored run.

    Args:
        config: the stored run, as this machine can repeat it.

    Attributes:
        is_minimal: each smaller form of the result was tried.
    """

    def __init__(
        self, pool: RunPool, record: RunRecord, config: RunConfig, bug: Bug, log: Callable[[str], None]
    ) -> None:
        self.is_minimal = False
        self._pool = pool
        self._bug = bug
        self._log = log
        self._config = _for_scripts(with_workloads(config, config.workload))
        features = record.expected.features if record.expected else None
        self._source = source_of(config.workload, self._config.options | {CYCLES: Mode.ALL}, features)
        self._seeds = itertools.count(config.seed)
        self._runs = itertools.count(1)

    def shrunk(self, seen: ScriptSighting, until_s: float) -> Measured | None:
        """Return the smallest form of a script that reproduces the bug alone; None if not even the whole one does.

        Args:
            until_s: after this value of `time.monotonic`, only the first round and the measurement begin.

        Raises:
            Interrupted: a signal came.
        """
        original = playable(seen.lines, self._source)
        if not (original and self._has_valid_faults(original)):
            return None

        best = original
        tried: set[Lines] = set()
        for _ in range(ROUNDS_MAX):
            batches = _batches([lines for lines in smaller(best, self._source) if lines not in tried])
            tried.update(*batches)
            reproductions = [sighting for _, sightings in self._play(batches) for sighting in sightings]
            # A script that leaves the deciding request to the usual load would not test a fixed server.
            failed = [sighting.played for sighting in reproductions if sighting.is_own_answer or not seen.is_own_answer]
            # A script that was not played to its end (`gap`) could never pass, unless the bug is what stopped it.
            hits = [played.lines for played in failed if not played.gap]
            if seen.played.gap and not hits:
                hits = [played.lines for played in failed]
            best = min(hits, key=size, default=best)
            self.is_minimal = tried.issuperset(smaller(best, self._source))
            if self.is_minimal or not hits or time.monotonic() > until_s:
                break

        for lines in dict.fromkeys((outlasting(best), best)):
            measured = self._measure(lines)
            if measured and measured.is_reliable:
                return measured
        if best == original:
            return measured

        # A candidate may owe its anomaly to luck, or to the scripts beside it, as when they share a counter.
        self.is_minimal = False
        results = filter(None, (measured, self._measure(original)))
        return max(results, key=lambda result: result.rate.hits, default=None)

    def _has_valid_faults(self, lines: Lines) -> bool:
        """Return whether a script survives being written into a run's options and read back.

        It does not if a line cannot express a fault of the run, such as a fault whose pattern has a space.
        """
        try:
            return given_in(playing(self._config, [lines]).options) == [lines]
        except UsageError:
            return False

    def _measure(self, lines: Lines) -> Measured | None:
        """Play a script alone in MEASURED_RUNS runs, and return its rate; None if no run had the bug."""
        self._log(f"measuring: {'; '.join(lines)}")
        runs = [*self._play([[lines]] * MEASURED_RUNS)]
        hit_configs = [config for config, sightings in runs if sightings]
        reproductions = [sighting.traits for _, sightings in runs for sighting in sightings]
        return (
            Measured(lines, hit_configs[0], Rate(len(hit_configs), len(runs)), reproductions) if hit_configs else None
        )

    def _play(self, batches: Sequence[Sequence[Lines]]) -> Iterator[tuple[RunConfig, list[ScriptSighting]]]:
        """Do one run for each batch of scripts, and yield it with the bug's anomalies on their keys."""
        configs = []
        for batch in batches:
            clients = max(self._config.concurrency, CLIENTS_PER_SCRIPT * len(batch))
            configs.append(playing(replace(self._config, seed=next(self._seeds), concurrency=clients), batch))

        for outcome in self._pool.in_order(configs):
            scripts = given_in(outcome.config.options)
            sightings = [sighting for sighting in self._sightings(outcome) if sighting.played.lines in scripts]
            failed = {sighting.played.lines for sighting in sightings}
            faults = ", ".join(faults_in(scripts[0])) or "no fault"
            result = f"the bug appeared in {len(failed)} of {amount(len(scripts), 'script')}"
            self._log(f"  run {next(self._runs)}: {result}, with {faults}")
            yield outcome.config, sightings
        if self._pool.is_stopped:
            raise Interrupted("a signal came")

    def _sightings(self, outcome: Outcome) -> list[ScriptSighting]:
        summary = outcome.summary
        if summary.anomalies and summary.store:
            folder = RunFolder(Path(summary.store))
            with suppress(HistoryError):
                if record := folder.record():
                    return script_sightings(record, summary, folder.history(), self._bug)
        return []


def _for_scripts(config: RunConfig) -> RunConfig:
    """Return the settings of a stored run for playing candidate scripts.

    Unless the bug was found under load, the options that chose the run's own scripts go, and the rate is capped.
    """
    if config.options.get(CYCLES) == Mode.FAULTS_UNDER_LOAD:
        return replace(config, adapts=())
    options = {name: value for name, value in config.options.items() if name not in (CYCLES, ONLY_CYCLE)}
    return replace(config, adapts=(), options=options, rate=min(config.rate or RATE_MAX, RATE_MAX))


def _batches(candidates: Sequence[Lines]) -> list[list[Lines]]:
    """Return the scripts for each run of a round.

    Only scripts with the same faults can share a run. Each such group gets at least one run.
    """
    groups: dict[Lines, list[Lines]] = defaultdict(list)
    for lines in candidates:
        groups[_shared_steps(lines)].append(lines)
    starts = range(0, RUNS_PER_ROUND * SCRIPTS_PER_RUN, SCRIPTS_PER_RUN)
    batches = [group[start : start + SCRIPTS_PER_RUN] for start in starts for group in groups.values()]
    return [batch for batch in batches if batch][: max(RUNS_PER_ROUND, len(groups))]


def _shared_steps(lines: Lines) -> Lines:
    """Return a script's faults, and the waits before them. A fault waits for all scripts, so they share those, too."""
    last_fault = max((position for position, line in enumerate(lines) if is_fault(line)), default=-1)
    return tuple(line for line in lines[: last_fault + 1] if is_fault(line) or "wait until" in line)
