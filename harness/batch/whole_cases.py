"""The regression case that repeats the whole run in which a bug was found."""

from __future__ import annotations

from pathlib import Path

from kingslayer.harness.batch.shrink.failure import read_record, unshrunk
from kingslayer.harness.findings import cases
from kingslayer.harness.findings.cases import Found, RegressionCase
from kingslayer.harness.findings.sightings import BugSighting, SightedBug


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
    folder = Path(example.summary.store or "")
    record = read_record(folder)
    hits = len(group.runs)

    found = Found(commit=record.commit)
    if hits > 1:  # one hit tells nothing about a rate
        found = Found(commit=record.commit, hits=hits, tries=max(hits, runs))

    run = unshrunk(folder)
    case = RegressionCase(cases.unused_path(to, record.name, group.bug), group.bug, run.config, found, ticket)
    return cases.write_case(case, run.schedule(), [f"{record.name}: {group.bug}.", f"Seen: {example.anomaly.summary}"])
