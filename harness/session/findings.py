"""The bugs of a session as data: which are new, which are known, and which did not appear. Pure functions."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Mapping, Sequence
from operator import attrgetter
from typing import Final

import msgspec
from msgspec.structs import asdict, replace

from kingslayer.harness.bugs.chances import could_show
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.published import resemblance
from kingslayer.harness.bugs.sightings import BugSighting, SightedBug, grouped
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.record import Replayed
from kingslayer.harness.session.unshrunk import Tried
from kingslayer.harness.session.views.rows import Row
from kingslayer.harness.session.written_cases import WrittenCase
from kingslayer.history.kinds import about
from kingslayer.options.limits import cut
from kingslayer.reports.failure import shrink_command
from kingslayer.reports.words import amount
from kingslayer.text.quoting import command_line

WHY_CHARS_MAX: Final = 300


WITHOUT_FAULTS: Final = "It also occurs without faults: "


class FoundBug(Known, frozen=True, kw_only=True):
    """One bug in one version of a system, over all runs of a session or a campaign.

    Attributes:
        hits: the number of runs that had it.
        runs: the number of runs that could have shown it.
        example, store: the summary and the run folder of the first occurrence, which `replay` reproduces. One
            in a run without faults is preferred.
        stores: the folders of all runs that had it.
        anomaly: the position of the first occurrence among the anomalies in its run's report, from 1.
        name: what a description calls the system, if not by the name of its file.
        excused: the number of reported anomalies that its mark has excused.
        case: the file of the case to which the session has shrunk it.
        whole_case: the file of the case that repeats one of its runs, if it has no shrunk case.
        is_back: it is the own bug of a regression case, and no other run has shown it.
        repeated_by: repeats the test that directed the run of the first occurrence, if one did.
    """

    hits: int = 0
    runs: int
    example: str = ""
    store: str = ""
    stores: tuple[str, ...] = ()
    anomaly: int = 1
    name: str = ""
    excused: int = 0
    case: str = ""
    whole_case: str = ""
    is_back: bool = False
    repeated_by: str = ""

    @property
    def title(self) -> str:
        """The title of `Known`, with the system's `name` in place of its file, if it has a name."""
        return super().title.replace(self.system, self.name or self.system, 1)

    @property
    def can_be_marked(self) -> bool:
        """Whether `triage` can mark it as known. What a test has found by itself is marked with pytest's xfail."""
        return not about(self.kind).is_of_test

    @property
    def resemblance(self) -> str:
        """A sentence about the published bug that it matches; empty if there is none."""
        return resemblance(self.bug.published) if self.bug and self.bug.published else ""

    def line(self) -> str:
        """Return the bug's title, its rate, and how many anomalies were excused because the bug is known."""
        excused = f" (anomalies excused: {self.excused:,})" if self.excused else ""
        return f"{self.title}, in {self.hits} of {amount(self.runs, 'run')}{excused}"

    def next_command(self) -> str:
        """Return what to type about a new bug: replay its case, repeat its test, or else shrink its run."""
        if self.source or self.case:
            return command_line(["kingslayer", "replay", self.source or os.path.relpath(self.case)])
        return self.repeated_by or shrink_command(os.path.relpath(self.store or "."), self.anomaly)


class Findings(msgspec.Struct, frozen=True, kw_only=True):
    """The content of results.json.

    Attributes:
        is_finished: the session ran to completion.
        verdicts: the number of runs, by verdict.
        known_file: where the known bugs are, relative to the campaign's folder.
        new, known: the bugs that neither an open case nor `known_file` excuses, and the others.
        absent: the known bugs that did not appear, although some runs could have shown them.
        untested: the combinations that never ran, had a checker crash, or had mostly runs that could not be judged.
        hindered: a sentence for each system in whose runs known bugs have stopped most of the planned faults.
        unjudged: for each cause that kept runs from being judged, their number and the reason of the first one.
        excused: the checks whose symptoms a fault excused, with their counts.
        replayed: the results of the regression cases, except the open ones whose bugs appeared.
        tried: the results of shrinking the new bugs.
    """

    is_finished: bool
    minutes: float
    verdicts: dict[str, int]
    known_file: str
    new: list[FoundBug]
    known: list[FoundBug]
    absent: list[FoundBug]
    untested: list[str]
    unjudged: list[str] = []
    excused: str = ""
    rows: list[Row]
    replayed: list[Replayed] = []
    tried: list[Tried] = []
    hindered: list[str] = []

    @property
    def fixed(self) -> list[FoundBug]:
        """The absent bugs whose open cases have stayed clean for enough tries."""
        counts = {result.entry.source: result.counts for result in self.replayed if result.seems_fixed}
        return [
            replace(finding, note=f"{counts[finding.source]}. Remove the line `known = …` of this case:")
            for finding in self.absent
            if finding.source in counts
        ]

    @property
    def merely_absent(self) -> list[FoundBug]:
        """The absent bugs that do not seem fixed."""
        fixed = {finding.source for finding in self.fixed}
        return [finding for finding in self.absent if finding.source not in fixed]


def unrefuted(replayed: Sequence[Replayed], appeared: Sequence[FoundBug]) -> list[Replayed]:
    """Return the results of the regression cases, without those that other runs contradict.

    An open case is dropped if any run has seen its bug. "Seems fixed" is dropped unless it holds on all builds.
    """
    seen_cases = {finding.source for finding in appeared}
    unfixed_on_some_build = {result.entry.source for result in replayed if not result.seems_fixed}
    unseen = [result for result in replayed if result.entry.source not in seen_cases]
    return [result for result in unseen if not (result.seems_fixed and result.entry.source in unfixed_on_some_build)]


def with_case(finding: FoundBug, tried: Sequence[Tried], written: Sequence[WrittenCase]) -> FoundBug:
    """Return a new bug with the file of its shrunk case, or else of the case that was written when it appeared."""
    if shrunk := _shrunk_case(finding, tried):
        return replace(finding, case=shrunk)
    files = (case.file for case in written if finding.bug and case.is_of(finding.bug, finding.stores))
    return replace(finding, whole_case=next(files, ""))


def _shrunk_case(finding: FoundBug, tried: Sequence[Tried]) -> str:
    """Return the file of the case that was shrunk from one of a bug's runs; an empty string if there is none."""
    for result in tried:
        if not (result.test and finding.bug and result.store in finding.stores):
            continue
        crash_of = attrgetter("place", "cause", "trace", "position", "last_lines")
        is_same_crash = crash_of(result.bug) == crash_of(finding.bug)
        if is_same_crash and {*result.bug.promises} & {*finding.bug.promises}:
            return result.test
    return ""


def counted(counts: Mapping[str, int]) -> str:
    """Return a phrase such as "12 valid, 1 error"."""
    return ", ".join(f"{count:,} {name}" for name, count in counts.items()) or "none"


def why_unjudged(outcomes: Sequence[Outcome]) -> list[str]:
    """Return a sentence for each cause that kept runs from being judged, the most frequent first."""
    by_cause = defaultdict(list)
    for outcome in outcomes:
        if not is_judged(outcome):
            by_cause[outcome.summary.cause or outcome.summary.verdict].append(outcome)
    return [
        f"{amount(len(runs), 'run')}, {cause}, such as seed {runs[0].config.seed}: {cut(runs[0].why(), WHY_CHARS_MAX)}"
        for cause, runs in sorted(by_cause.items(), key=lambda pair: -len(pair[1]))
    ]


def sort_findings(
    outcomes: Sequence[Outcome], sightings: Sequence[BugSighting], known: Sequence[Known]
) -> tuple[list[FoundBug], list[FoundBug], list[FoundBug]]:
    """Group anomalies into bugs, and return (new bugs, known bugs that appeared, known bugs that did not)."""
    by_known_bug = defaultdict(list)
    for sighting in sightings:
        by_known_bug[sighting.config.system, sighting.config.version, repr(sighting.known)].append(sighting)

    new = []
    appeared = []
    for (system, version, _), alike in sorted(by_known_bug.items()):
        entry = alike[0].known
        if entry is None:
            new += [_finding(Known(system, version), group, outcomes) for group in grouped(alike)]
        else:
            groups = [SightedBug(entry.bug, alike)] if entry.bug else grouped(alike)
            appeared += [_finding(replace(entry, system=system, version=version), group, outcomes) for group in groups]

    absent = []
    for entry in known:
        relevant_runs = [outcome for outcome in outcomes if could_show(entry, outcome.config, outcome.summary)]
        if relevant_runs and not any(entry in (sighting.known, sighting.too_wide) for sighting in sightings):
            tested = replace(entry, version=relevant_runs[0].config.version)
            absent.append(FoundBug(**asdict(tested), runs=len(relevant_runs), name=relevant_runs[0].name))
    return new, appeared, absent


def _finding(entry: Known, group: SightedBug, outcomes: Sequence[Outcome]) -> FoundBug:
    """Return a bug with an example, and with its rate among the runs that could have shown it."""
    example = group.example
    hit_summary_ids = {id(sighting.summary) for sighting in group.sightings}
    entry = replace(entry, bug=group.bug, kind=group.bug.name, place=group.bug.place)

    hits = []
    misses = 0
    for outcome in outcomes:
        if any(id(summary) in hit_summary_ids for summary in (outcome.summary, *outcome.others)):
            hits.append(outcome)
        elif could_show(entry, outcome.config, outcome.summary):
            misses += 1

    text = example.anomaly.summary
    if not example.summary.faults and any(sighting.summary.faults for sighting in group.sightings):
        text = WITHOUT_FAULTS + text
    if example.why_unexcused:
        text += f". {example.why_unexcused}"
    return FoundBug(
        **asdict(replace(entry, replay=Outcome(example.config, example.summary).command())),
        name=hits[0].name,
        hits=len(hits),
        runs=len(hits) + misses,
        example=text,
        store=example.summary.store or "",
        stores=tuple(dict.fromkeys(sighting.summary.store or "" for sighting in group.sightings)),
        anomaly=example.number,
        repeated_by=example.summary.repeated_by or "",
        excused=sum(sighting.known is not None for sighting in group.sightings),
    )
