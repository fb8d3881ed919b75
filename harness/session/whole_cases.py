"""The regression case that repeats the whole run in which a bug was found."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.harness.bugs import cases
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import Found, RegressionCase
from kingslayer.harness.bugs.rates import Rate, after_discovery
from kingslayer.harness.bugs.shrink.failure import read_record, unshrunk
from kingslayer.harness.bugs.sightings import BugSighting, SightedBug
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.findings import FoundBug
from kingslayer.harness.session.unshrunk import CASES
from kingslayer.harness.session.written_cases import WrittenCase, written_in
from kingslayer.nemesis.schedule.write import table

_FOUND: Final = "[found]"


def is_case_of(case: RegressionCase, sighting: BugSighting) -> bool:
    """Return whether a sighting is the bug of a case. A case without promises matches only its own runs.

    Such a case was written by hand, and may stand for any anomaly.
    """
    is_own_run = Path(sighting.config.schedule).name == case.path.name
    is_about_system = bool(case.bug.promises) and case.as_known().is_about(sighting.config)
    return (is_own_run or is_about_system) and case.bug.explains(sighting.traits)


def write_unshrunk(group: SightedBug, runs: int, to: Path, ticket: str = "") -> Path:
    """Write a case that repeats the whole run of a bug's example, and return its path. A ticket marks it known."""
    example = group.example
    hits = len(group.runs)
    rate = Rate(hits, max(hits, runs))
    return _write(Path(example.summary.store or ""), group.bug, example.anomaly.summary, rate, to, ticket)


def _write(folder: Path, bug: Bug, seen: str, rate: Rate, to: Path, ticket: str = "") -> Path:
    record = read_record(folder)
    run = unshrunk(folder)
    found = _with_rate(Found(commit=record.commit), rate)
    case = RegressionCase(cases.unused_path(to, record.name, bug), bug, run.config, found, ticket)
    return cases.write_case(case, run.schedule(), [f"{record.name}: {bug}.", f"Seen: {seen}"])


def _with_rate(found: Found, rate: Rate) -> Found:
    hits, tries = after_discovery(rate)
    return replace(found, hits=hits, tries=tries)


class WholeCases:
    """Keeps a case in the folder of a session for each new bug on its page, with the rate that the page shows."""

    def __init__(self, folder: Path, log: Callable[[str], None]) -> None:
        self._folder = folder
        self._log = log
        self._own: dict[str, Bug] = {}  # by its file, the bug of each case that this process has written

    def update(self, findings: Sequence[FoundBug]) -> None:
        """Write the cases that are missing, and the present rate into the others. A shrunk case stays as it is."""
        written = [replace(case, bug=self._own.get(case.file, case.bug)) for case in written_in(self._folder)]
        in_use = set()
        for finding in findings:
            assert finding.bug
            rate = Rate(finding.hits, finding.runs)
            case = next((case for case in written if case.is_of(finding.bug, finding.stores)), None)
            # The run's folder may be gone, and a full disk must not end the search.
            with suppress(HarnessError, OSError):
                if case:
                    in_use.add(case.file)
                    _update_rate(case, rate)
                else:
                    path = _write(Path(finding.store), finding.bug, finding.example, rate, self._folder / CASES)
                    self._own[str(path)] = finding.bug
                    self._log(f"new bug: {finding.bug}; its case is {os.path.relpath(path)}")

        # Further runs can show that two bugs are one. The page then has one row, so one case remains.
        for case in written:
            is_superseded = case.file in self._own and case.file not in in_use and not case.found.shrunk
            if is_superseded:
                with suppress(OSError):
                    os.unlink(case.file)
                    self._log(f"{case.bug} is part of another bug, so its case is removed")


def _update_rate(case: WrittenCase, rate: Rate) -> None:
    found = _with_rate(case.found, rate)
    if case.found.shrunk or found == case.found:
        return
    path = Path(case.file)
    old, new = (table(_FOUND, msgspec.to_builtins(values)) for values in (case.found, found))
    RunFolder(path.parent).write(path.name, path.read_text(encoding="utf-8").replace(old, new))
