"""Runs a hunt: searches for anomalies, shrinks them, and writes the results and the regression tests."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Sequence
from pathlib import Path
from statistics import median
from typing import Final

import msgspec
from msgspec.structs import asdict, replace

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.harness.batch.builds import fingerprint
from kingslayer.harness.batch.hunt.chooser import Chooser, Hunt
from kingslayer.harness.batch.hunt.findings import Tried, groups
from kingslayer.harness.batch.hunt.headroom import Headroom, can_look, cpus
from kingslayer.harness.batch.hunt.search import search
from kingslayer.harness.batch.night import formats
from kingslayer.harness.batch.night.journal import RunJournal, open_journal
from kingslayer.harness.batch.night.results import Results, is_judged
from kingslayer.harness.batch.night.run import results_of
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.batch.place import ExecutorConfig
from kingslayer.harness.batch.shrink.run import shrink
from kingslayer.harness.findings.cases import known_bugs
from kingslayer.harness.findings.known import Known
from kingslayer.harness.findings.sightings import BugSighting, SightedBug
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.subjects.kinds import is_simulated
from kingslayer.options.limits import cut
from kingslayer.options.settings_files import read_json
from kingslayer.reports.words import amount
from kingslayer.text import progress
from kingslayer.text.quoting import command_line

SHRINK_SHARE: Final = 0.25
SHRINK_SHARE_MAX: Final = 0.5
SHRINK_S_MAX: Final = 600.0
"""The maximum time for shrinking one group of findings.

Below this cap, a hunt reserves SHRINK_SHARE of its time for each group, and at most SHRINK_SHARE_MAX for all.
"""
FIRST_S_MIN: Final = 5.0
"""The first finding gets at least this long to shrink, even past the deadline, so that a test gets written."""
LATER_S_MIN: Final = 1.0
TRIED: Final = "tried.json"
WHY_CHARS_MAX: Final = 200


class HuntResults(Results, frozen=True, kw_only=True):
    """The content of a hunt's results.json: the usual campaign results, plus the shrinking results in `tried`."""

    tried: list[Tried]


class _File(msgspec.Struct):
    tried: list[Tried]


def run_hunt(
    hunt: Hunt,
    seconds: float,
    store: Path,
    log: Callable[[str], None],
    *,
    executor: ExecutorConfig,
    to: Path,
    known_file: Path,
) -> HuntResults:
    """Run or resume a hunt. Its results are stored even if it fails or is interrupted.

    Args:
        seconds: the time budget, including the time used before an interruption.
        store: the folder that keeps the runs that were not valid.
        log: receives the progress.
        executor: where the runs execute. With 0 jobs, their number follows the machine's load.
        to: the folder for the regression tests.
        known_file: the file of known bugs, for which no regression tests are written.

    Raises:
        UsageError: a name, an option or a file is wrong.
        ClusterError: no run works, the scheduler has gone away, or the store cannot be written.
    """
    known = known_bugs(known_file, log, to)
    chooser = Chooser(hunt, executor)
    _require_writable(to)
    _log_choices(chooser, log)
    build = fingerprint([replace(chooser.base, nemesis=hunt.faults)])
    with open_journal(store, hunt, hunt.values.get("seed", secrets.randbelow(10**6)), build) as journal:
        log(journal.greeting())
        state = _Hunting(journal, seconds, known, executor, log)
        is_finished = False
        try:
            is_finished = state.search(chooser, store) and state.shrink(to)
        finally:
            results = state.results(known_file, is_finished)
            formats.write(journal.folder, results, journal.outcomes)
        if is_finished:
            journal.finish()
    return results


def _log_choices(chooser: Chooser, log: Callable[[str], None]) -> None:
    sorts = {"workloads": chooser.workloads, "scenarios": [*chooser.scenarios], "faults": chooser.families}
    for title, names in sorts.items():
        if names:
            log(f"{title}: {', '.join(names)}")
    for why in dict.fromkeys(chooser.left_out.values()):
        log(f"  no {', '.join(name for name, reason in chooser.left_out.items() if reason == why)}: {why}")


class _Hunting:
    """The state of a running bug search: its findings so far, and its time budget."""

    def __init__(
        self,
        journal: RunJournal,
        seconds: float,
        known: Sequence[Known],
        executor: ExecutorConfig,
        log: Callable[[str], None],
    ) -> None:
        self._journal = journal
        self._seconds = seconds
        self._known = known
        self._executor = executor
        self._log = log
        self._sightings = [
            sighting for outcome in journal.outcomes for sighting in outcome.sightings(known, with_published=True)
        ]
        self._tried = read_json(journal.folder / TRIED, _File).tried if (journal.folder / TRIED).exists() else []
        self._share_s = min(SHRINK_S_MAX, SHRINK_SHARE * seconds)

    def _left_s(self) -> float:
        return self._seconds - self._journal.now_s()

    def _is_search_over(self) -> bool:
        """Return whether another run would cut into the time that is reserved for shrinking."""
        kept_s = min(SHRINK_SHARE_MAX * self._seconds, self._share_s * len(groups(self._sightings)))
        run_s = median([outcome.seconds for outcome in self._journal.outcomes[-20:]] or [0])
        return bool(self._tried) or self._left_s() <= kept_s + run_s

    def search(self, chooser: Chooser, store: Path) -> bool:
        """Execute random runs until only the time reserved for shrinking is left. Return False if interrupted."""
        journal = self._journal
        executor = self._executor._replace(jobs=self._executor.jobs or cpus())
        is_free = can_look() and not (self._executor.jobs or executor.scheduler or is_simulated(chooser.base))
        room = Headroom(executor.jobs) if is_free else None
        slots, stalled = (room.slots, room.stalled) if room else (None, None)
        keeps_valid = not executor.scheduler  # `search` looks for stalls in a local run before it deletes the folder
        with executor.pool(store, self._log, slots, reuses=chooser.can_reuse, keeps_valid=keeps_valid) as pool:
            progress.begin("hunting")
            for outcome in search(chooser, pool, journal, self._is_search_over, self._log, stalled):
                seen = outcome.sightings(self._known, with_published=True)
                self._sightings += seen
                self._log(f"{len(journal.outcomes)}  {_line(outcome, seen)}")
            self._executor = executor._replace(jobs=room.jobs) if room else executor
            return not pool.is_stopped

    def shrink(self, to: Path) -> bool:
        """Shrink one run for each group of findings while time remains. Return False if interrupted."""
        while left := groups(self._sightings, self._tried):
            left_s = self._left_s()
            if left_s < LATER_S_MIN and self._tried:
                self._tried += map(_left_for_later, left)
                break
            seconds = min(
                SHRINK_S_MAX, max(left_s / len(left), min(left_s, self._share_s), 0 if self._tried else FIRST_S_MIN)
            )
            if (attempt := _shrink_group(left[0], seconds, to, self._executor, self._log)) is None:
                return False
            self._tried.append(attempt)
            RunFolder(self._journal.folder).write_json(TRIED, _File(self._tried))
        return True

    def results(self, known_file: Path, is_finished: bool) -> HuntResults:
        """Return the results so far. The system counts as untested if fewer than half of the runs could be judged."""
        outcomes = self._journal.outcomes
        results = results_of(self._journal, (), self._sightings, self._known, known_file, is_finished)
        if 2 * (judged := sum(map(is_judged, outcomes))) < len(outcomes):
            system = outcomes[0].combination[0]
            results = replace(results, untested=[f"{system} ({judged} of {amount(len(outcomes), 'run')})"])
        return HuntResults(**asdict(results), tried=self._tried)


def _left_for_later(group: SightedBug) -> Tried:
    """Return the result for a bug that there was no time to shrink."""
    example = group.example
    command = command_line(["kingslayer", "shrink", example.summary.store or "", "--anomaly", str(example.number)])
    return Tried.of(group, [f"The time was over. To get a test: {command}"])


def _line(outcome: Outcome, seen: Sequence[BugSighting]) -> str:
    """Return a progress line with a run's workload, faults, seed, verdict and findings."""
    config = outcome.config
    summary = outcome.summary
    faults = f"{'+'.join(config.nemesis)} ({len(summary.faults)})" if config.nemesis else "no faults"
    what = f"{config.workload}, {amount(config.nodes, 'node')}, {faults}, seed {config.seed}: {summary.verdict}"
    known = dict.fromkeys(f"{sighting.traits.kind} (known)" for sighting in seen if sighting.known)
    found = [*(str(group.bug) for group in groups(seen)), *known]
    why = ", ".join(found) or outcome.why().partition("\n")[0]
    return f"{what}, {summary.ops.ok:,} ok: {cut(why, WHY_CHARS_MAX)}".removesuffix(": ")


def _require_writable(folder: Path) -> None:
    """Raise UsageError if tests cannot be written into a folder. This does not create the folder."""
    nearest = next(path for path in (folder.absolute(), *folder.absolute().parents) if path.exists())
    if not (nearest.is_dir() and os.access(nearest, os.W_OK)):
        raise UsageError(f"no tests can be written into {folder}", "choose another folder with --to")


def _shrink_group(
    group: SightedBug, seconds: float, to: Path, executor: ExecutorConfig, log: Callable[[str], None]
) -> Tried | None:
    """Shrink the smallest run of a group of findings, and write a regression test. Return None if interrupted."""
    try:
        found = shrink(
            Path(group.example.summary.store or ""), to, log, kind=group.bug, minutes=seconds / 60, **executor._asdict()
        )
    except HarnessError as error:  # the finding stands, and the other groups need their tests
        return Tried.of(group, [f"It could not be repeated: {error.message}"])
    if found.is_stopped:
        log(f"the test for the smallest run so far: {found.test}")
        return None
    tried = Tried.of(group, found.rates, str(found.test or ""), [*dict.fromkeys(found.faults)])
    return replace(tried, bug=found.bug or group.bug)
