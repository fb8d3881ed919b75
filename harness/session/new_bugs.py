"""The new bugs of a session that can resume. Each gets a case at once, and a shrunk one if there is time."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.bugs.shrink.run import shrink
from kingslayer.harness.bugs.sightings import BugSighting, SightedBug
from kingslayer.harness.bugs.tickets import store_tickets
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.findings import FoundBug, sort_findings
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.unshrunk import CASES, Tried, groups
from kingslayer.harness.session.whole_cases import WholeCases
from kingslayer.options.settings_files import read_json
from kingslayer.text.quoting import command_line

OVERRUN_S: Final = 60.0
"""A run on a stuck cluster can take minutes. So long after the time for its bug, it is stopped."""
RATES_EVERY_S: Final = 30.0
"""How often the cases get the present rates of their bugs. Each time, all runs so far are counted."""
TRIED: Final = "tried.json"


class _File(msgspec.Struct):
    tried: list[Tried]
    elapsed_s: float = 0.0


class NewBugs:
    """The anomalies of a session so far, including those that its journal has from before an interruption.

    Args:
        knows_published: whether the bugs in docs/findings.md count as known.

    Attributes:
        repetitions: the regression cases that have run.
        tried: the results of shrinking.
    """

    def __init__(
        self, journal: RunJournal, known: Sequence[Known], log: Callable[[str], None], *, knows_published: bool
    ) -> None:
        self._journal = journal
        self._known = known
        self._log = log
        self._knows_published = knows_published
        self.repetitions: list[Repetition] = []

        self.tried: list[Tried] = []
        if (journal.folder / TRIED).exists():
            stored = read_json(journal.folder / TRIED, _File)
            self.tried = stored.tried
            journal.count_until(stored.elapsed_s)

        self.sightings: list[BugSighting] = []
        self._outcomes: list[Outcome] = []
        self._bug_count = 0
        self._counted_sightings = 0
        for outcome in journal.outcomes:
            self._add(outcome)

        self._whole_cases = WholeCases(journal.folder, log)
        self._bugs_at_last_write: set[tuple[str, str, Bug]] = set()
        self._written_s = -math.inf
        self.write_cases()

    def _add(self, outcome: Outcome) -> list[BugSighting]:
        seen = outcome.sightings(self._known, with_published=self._knows_published)
        store_tickets(seen)
        self.sightings += seen
        self._outcomes.append(outcome)
        return seen

    def notice(self, outcome: Outcome) -> list[BugSighting]:
        """Add the anomalies of a run, and return them. A new bug gets its case at once, because a kill may come."""
        seen = self._add(outcome)
        has_new_bug = not _new_bugs(seen) <= self._bugs_at_last_write
        if has_new_bug or time.monotonic() >= self._written_s + RATES_EVERY_S:
            self.write_cases()
        return seen

    def write_cases(self) -> None:
        """Give each new bug the case of its whole run, with its rate so far. Shrinking may replace that case."""
        # No case can repeat an experiment, and a bug that is back has its case already.
        new = [seen for seen in self.sightings if not (seen.known or seen.summary.repeated_by)]
        findings, _, _ = sort_findings(self._outcomes, new, ())
        self._whole_cases.update([finding for finding in findings if not self._is_back(finding)])

        self._bugs_at_last_write = _new_bugs(self.sightings)
        self._written_s = time.monotonic()

    def _is_back(self, finding: FoundBug) -> bool:
        """Return whether a new bug has appeared only as the own bug of regression cases."""
        assert finding.bug
        hits = (hit for repetition in self.repetitions for hit in repetition.hits)
        return {hit.summary.store for hit in hits if finding.bug.explains(hit.traits)}.issuperset(finding.stores)

    def notice_case(self, repetition: Repetition) -> None:
        """Add the anomalies of a regression case."""
        self.repetitions.append(repetition)
        store_tickets(repetition.sightings)
        self.sightings += repetition.sightings
        self._outcomes += repetition.outcomes

    def unshrunk(self) -> list[SightedBug]:
        """Return the new bugs that no shrunk case reproduces. Rare ones come first: a frequent one will be back."""
        sightings = [seen for seen in self.sightings if not seen.summary.repeated_by]  # `shrink` refuses an experiment
        for repetition in self.repetitions:
            case = repetition.case
            is_reproduced_by_minimal_case = repetition.hits and (case.found.shrunk or case.script)
            if is_reproduced_by_minimal_case:
                entry = case.as_known()
                sightings = [seen for seen in sightings if not (entry.is_about(seen.config) and seen.shows(case.bug))]

        # Two systems that break the same promise have two bugs.
        bugs = []
        for system in dict.fromkeys(seen.config.system for seen in sightings):
            of_system = [seen for seen in sightings if seen.config.system == system]
            other_stores = {seen.summary.store for seen in sightings} - {seen.summary.store for seen in of_system}
            bugs += groups(of_system, [result for result in self.tried if result.store not in other_stores])
        return sorted(bugs, key=lambda bug: len(bug.runs))

    def count(self) -> int:
        """Return the number of `unshrunk` bugs. They are grouped again only after new sightings."""
        if self._counted_sightings != len(self.sightings):
            self._counted_sightings = len(self.sightings)
            self._bug_count = len(self.unshrunk())
        return self._bug_count

    def shrink(self, bug: SightedBug, seconds: float, to: Path | None, executor: ExecutorConfig) -> bool:
        """Shrink a bug to a case in `to`, or else in the session's folder. Return False if interrupted."""
        result = _shrink_group(bug, seconds, to or self._journal.folder / CASES, executor, self._log)
        if result is None:
            return False
        self.tried.append(result)
        RunFolder(self._journal.folder).write_json(TRIED, _File(self.tried, self._journal.now_s()))
        return True

    def leave_for_later(self, bugs: Sequence[SightedBug]) -> None:
        """Note for each of these bugs the command that shrinks it."""
        self.tried += map(_left_for_later, bugs)


def _new_bugs(sightings: Sequence[BugSighting]) -> set[tuple[str, str, Bug]]:
    """Return the system, the version and the bug of each anomaly that is not known."""
    return {(seen.config.system, seen.config.version, Bug.of(seen.traits)) for seen in sightings if not seen.known}


def _left_for_later(group: SightedBug) -> Tried:
    """Return the result for a bug that there was no time to shrink."""
    example = group.example
    command = command_line(["kingslayer", "shrink", example.summary.store or "", "--anomaly", str(example.number)])
    return Tried.of(group, [f"The time was over. To get a test: {command}"])


def _shrink_group(
    group: SightedBug, seconds: float, to: Path, executor: ExecutorConfig, log: Callable[[str], None]
) -> Tried | None:
    """Shrink the smallest run of a group of findings, and write a regression test. Return None if interrupted."""
    try:
        shrunk = shrink(
            Path(group.example.summary.store or ""),
            to,
            log,
            kind=group.bug,
            minutes=seconds / 60,
            overrun_s=OVERRUN_S,
            **executor._asdict(),
        )
    except HarnessError as error:  # the finding stands, and the other groups need their tests
        return Tried.of(group, [f"It could not be repeated: {error.message}"])
    if shrunk.is_stopped:
        log(f"the test for the smallest run so far: {shrunk.test}")
        return None
    tried = Tried.of(group, shrunk.rates, str(shrunk.test or ""), [*dict.fromkeys(shrunk.faults)])
    return replace(tried, bug=shrunk.bug or group.bug)
