"""Marks the new bugs of a session, a night or a run as known. Each one gets a regression case, if it has none."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.checkers.life_cycles import is_of_cycle
from kingslayer.checkers.races import trigger_of
from kingslayer.harness.bugs import cases
from kingslayer.harness.bugs.cases import RegressionCase
from kingslayer.harness.bugs.known import Known, read_known
from kingslayer.harness.bugs.shrink.failure import read_record
from kingslayer.harness.bugs.shrink.run import shrink_script
from kingslayer.harness.bugs.sightings import BugSighting, SightedBug, grouped, sightings_of
from kingslayer.harness.run import stored_paths
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.store import RUN, RunFolder
from kingslayer.harness.session import record as sessions
from kingslayer.harness.session.findings import Findings, FoundBug, sort_findings
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.unshrunk import CASES
from kingslayer.harness.session.views.files import JSON
from kingslayer.harness.session.whole_cases import is_case_of, write_unshrunk
from kingslayer.migrations.format_version import decoded

NO_TICKET: Final = "no ticket yet"
KNOWN_FILE: Final = Path("known.toml")


def new_findings(folder: Path) -> list[FoundBug]:
    """Return the new bugs of a session, a night, a hunt or a run, which may have been moved or downloaded.

    Raises:
        HarnessError: the folder has no such results, or they are damaged.
    """
    return [finding for finding in _all_new_findings(folder) if finding.can_be_marked]


def _all_new_findings(folder: Path) -> list[FoundBug]:
    if (folder / sessions.RECORD).exists():
        return result_of(sessions.read_record(folder.resolve())).new
    if (folder / RUN).exists():
        sightings = _sightings_in(folder, ())
        outcomes = [Outcome(sighting.config, sighting.summary) for sighting in sightings[:1]]
        return sort_findings(outcomes, sightings, ())[0]  # the new bugs

    # A night or a hunt: its stored paths must follow the folder to its present place.
    def moved(name: str) -> str:
        return str(stored_paths.run_in(folder.resolve().parent, name)) if name else ""

    def moved_bug(new: FoundBug) -> FoundBug:
        case = new.case and str(folder.resolve() / CASES / Path(new.case).name)
        return replace(new, store=moved(new.store), stores=(*map(moved, new.stores),), case=case)

    with _reading(folder):
        findings = [*map(moved_bug, _night(folder).new)]
    return [identified for finding in findings for identified in _identified(finding)]


def _identified(finding: FoundBug) -> list[FoundBug]:
    """Return the bugs in the runs of a finding that has only a kind, because such a mark would excuse nothing."""
    groups = [] if finding.bug else grouped(_sightings_of(finding, ()))
    return [replace(finding, bug=group.bug) for group in groups] or [finding]


def file_without_case(finding: FoundBug, folder: Path) -> Path | None:
    """Return the known.toml in which to list a bug that has no run to make a case from; otherwise None.

    Raises:
        UsageError: the results in `folder` name a file that `triage` must not change.
    """
    if finding.repeated_by:  # no case has the steps of an experiment
        return KNOWN_FILE
    if _folders_of(finding):
        return None
    if (folder / sessions.RECORD).exists():
        return KNOWN_FILE
    try:
        return stored_paths.known_file(folder, _night(folder).known_file)
    except OSError as error:
        raise UsageError(f"{folder / JSON}: {error}", "name the file of known bugs with --known") from None


def _folders_of(finding: FoundBug) -> list[Path]:
    """Return the folders of a bug's runs that still exist."""
    return [Path(name) for name in finding.stores or [finding.store] if name and Path(name, RUN).exists()]


def _night(folder: Path) -> Findings:
    return decoded(stored_paths.file_inside(folder, JSON).read_bytes(), Findings, folder / JSON)


@contextmanager
def _reading(folder: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, msgspec.DecodeError) as error:
        raise UsageError(
            f"cannot read the results of a campaign or hunt from {folder}: {error}",
            "give a folder such as store/latest-night or store/latest-session",
        ) from None


def is_marked(finding: FoundBug, to: Path) -> bool:
    """Return whether a bug has been marked as known since it was found, and no closed case in a folder shows it."""
    return not (_unexcused(finding, _marks(KNOWN_FILE, to)) or _closed_cases_of(finding, to))


def is_listed(finding: FoundBug, known_file: Path, folder: Path, to: Path) -> bool:
    """Return whether a known.toml has the entry for a bug of the results in `folder`, or needs none.

    The marks of an earlier release may be narrower than today's bug, and still excuse each of its anomalies.
    """
    wanted = (finding.system, finding.version, finding.kind, finding.bug, finding.signature)
    entries = read_known(known_file)
    if any((entry.system, entry.version, entry.kind, entry.bug, entry.signature) == wanted for entry in entries):
        return True

    marks = _marks(known_file, to)
    sightings = _sightings_of(finding, marks) or _recorded_sightings(finding, folder, marks)
    return bool(sightings) and all(sighting.known for sighting in sightings)


def _marks(known_file: Path, to: Path) -> list[Known]:
    """Return the open cases in a folder, and the entries of a known.toml."""
    return [*cases.open_cases([to]), *read_known(known_file)]


def _belongs(sighting: BugSighting, finding: FoundBug) -> bool:
    return finding.bug.explains(sighting.traits) if finding.bug else sighting.traits.kind == finding.kind


def _sightings_of(finding: FoundBug, known: Sequence[Known]) -> list[BugSighting]:
    """Return the sightings of a bug in those of its runs that still exist."""
    sightings = (sighting for folder in _folders_of(finding) for sighting in _sightings_in(folder, known))
    return [sighting for sighting in sightings if _belongs(sighting, finding)]


def _recorded_sightings(finding: FoundBug, folder: Path, known: Sequence[Known]) -> list[BugSighting]:
    """Return the sightings of a bug by the verdicts in a session's record, which outlasts the folders of its runs."""
    if not (folder / sessions.RECORD).exists():
        return []
    outcomes = [run.outcome for test in sessions.read_record(folder.resolve()).tests for run in test.runs]
    sightings = (sighting for outcome in outcomes for sighting in outcome.sightings(known))
    of_its_runs = (sighting for sighting in sightings if (sighting.summary.store or "") in finding.stores)
    return [sighting for sighting in of_its_runs if _belongs(sighting, finding)]


def _unexcused(finding: FoundBug, known: Sequence[Known]) -> list[BugSighting]:
    """Return the sightings of a bug that are not known by now."""
    return [sighting for sighting in _sightings_of(finding, known) if not sighting.known]


def _closed_cases_of(finding: FoundBug, to: Path) -> list[RegressionCase]:
    """Return the cases in a folder that fail because of a bug. Each needs its own line `known`."""
    sightings = _unexcused(finding, ())
    closed = [case for case in map(cases.read_case, cases.case_files([to])) if not case.known]
    return [case for case in closed if any(is_case_of(case, sighting) for sighting in sightings)]


def accept(finding: FoundBug, to: Path, ticket: str, log: Callable[[str], None]) -> Iterator[Path]:
    """Mark a bug as known in its cases, or in a new one. Yield each file that was written.

    Raises:
        HarnessError: a file cannot be read or written.
    """
    for case in _closed_cases_of(finding, to):
        cases.mark_known(case.path, ticket)
        yield case.path

    for group in grouped(_unexcused(finding, _marks(KNOWN_FILE, to))):
        if finding.case and (adopted := _adopt(Path(finding.case), group, to)):
            cases.mark_known(adopted, ticket)
            yield adopted
            continue

        # The unshrunk case is written first, so that an interrupted search loses nothing. The shrunk case replaces it.
        path = write_unshrunk(group, finding.runs, to, ticket)
        _shrink_script(group, to, log)
        yield path


def _adopt(shrunk: Path, group: SightedBug, to: Path) -> Path | None:
    """Copy a session's shrunk case into `to`. Return None if it is unreadable, or would not excuse each sighting."""
    try:
        data = stored_paths.file_inside(shrunk.parents[1], f"{CASES}/{shrunk.name}").read_bytes()
        case = cases.read_case(shrunk, near=to)
    except (OSError, HarnessError):
        return None

    path = cases.unused_path(to, read_record(Path(group.example.summary.store or "")).name, case.bug)
    case = case._replace(path=path.resolve())
    if case.known or not all(is_case_of(case, sighting) for sighting in group.sightings):
        return None
    return RunFolder(to).write(path.name, data)


def _shrink_script(group: SightedBug, to: Path, log: Callable[[str], None]) -> None:
    """Shrink a bug if a script has shown it. The case keeps only the conditions that all sightings share."""
    of_scripts = [sighting for sighting in group.sightings if is_of_cycle(sighting.anomaly.key)]
    if not of_scripts:
        return
    # Prefer a script that is no race, reuse or crowd.
    without_luck = [sighting for sighting in of_scripts if not trigger_of(sighting.anomaly.key)]
    folder = Path(SightedBug(group.bug, without_luck or of_scripts).example.summary.store or "")
    try:
        shrink_script(folder, to, log, bug=group.bug, seen=[sighting.traits for sighting in group.sightings])
    except Interrupted:
        raise
    except HarnessError as error:  # the run may come from another machine
        log(f"the bug cannot be shrunk here: {error.message}")


def _sightings_in(folder: Path, known: Sequence[Known]) -> list[BugSighting]:
    summary = RunFolder(folder).summary()
    if summary is None:
        return []
    return sightings_of(read_record(folder).config, replace(summary, store=str(folder)), known)
