"""The results of a campaign as data: which findings are new, which are known, and which did not appear."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import asdict, replace

from kingslayer.harness.batch import campaign
from kingslayer.harness.batch.night.known import Known
from kingslayer.harness.batch.night.sightings import Sighting
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.options.limits import cut
from kingslayer.reports.words import amount

WHY_CHARS_MAX: Final = 300


WITHOUT_FAULTS: Final = "It also occurs without faults: "


class Finding(Known, frozen=True, kw_only=True):
    """One kind of anomaly in one version of a system, aggregated over a campaign.

    Errors in server logs are separate findings if their messages or functions differ.

    Attributes:
        hits: the number of runs that had it.
        runs: the number of judged runs of the affected combinations; for an absent finding, of this system version.
        example, store: the summary and the run folder of the first occurrence, which `replay` reproduces. One
            in a run without faults is preferred.
        stores: the folders of all runs that had it.
        anomaly: the position of the first occurrence among the anomalies in its run's report, from 1.
        name: what a description calls the system, if not by the name of its file.
    """

    hits: int = 0
    runs: int
    example: str = ""
    store: str = ""
    stores: tuple[str, ...] = ()
    anomaly: int = 1
    name: str = ""

    @property
    def title(self) -> str:
        """As for a known finding, but with the system's own name."""
        return super().title.replace(self.system, self.name or self.system, 1)


class Results(msgspec.Struct, frozen=True, kw_only=True):
    """The content of results.json.

    Attributes:
        is_finished: the campaign ran to completion.
        verdicts: the number of runs, by verdict.
        known_file: where the known findings are, relative to the campaign's folder.
        new, known: the findings that are not in `known_file`, and those that are.
        absent: the known findings that did not appear, although their versions were tested.
        untested: the combinations that never ran, had a checker crash, or had mostly runs that could not be judged.
        unjudged: for each cause that kept runs from being judged, their number and the reason of the first one.
        excused: the checks whose symptoms a fault excused, with their counts.
    """

    is_finished: bool
    minutes: float
    verdicts: dict[str, int]
    known_file: str
    new: list[Finding]
    known: list[Finding]
    absent: list[Finding]
    untested: list[str]
    unjudged: list[str] = []
    excused: str = ""
    rows: list[campaign.Row]

    @property
    def exit_code(self) -> int:
        """The exit code: 1 for new findings, 130 if interrupted, 4 if a combination is untested, and otherwise 0."""
        if self.new:
            return 1
        if not self.is_finished:
            return 130
        return 4 if self.untested else 0


def counted(counts: Mapping[str, int]) -> str:
    """Return a phrase such as "12 valid, 1 error"."""
    return ", ".join(f"{count:,} {name}" for name, count in counts.items()) or "none"


def is_judged(outcome: Outcome) -> bool:
    """Return whether a run has the verdict valid or invalid."""
    return outcome.summary.verdict in ("valid", "invalid")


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


def _has_both(seen: Sequence[Sighting]) -> bool:
    return len({bool(each.outcome.summary.faults) for each in seen}) > 1


def sort_findings(
    outcomes: Sequence[Outcome], sightings: Sequence[Sighting], known: Sequence[Known]
) -> tuple[list[Finding], list[Finding], list[Finding]]:
    """Group anomalies into findings, and return (new findings, known findings seen, known findings not seen)."""
    judged = [outcome for outcome in outcomes if is_judged(outcome)]
    by_row = Counter(outcome.combination for outcome in judged)
    by_version = Counter((outcome.config.system, outcome.config.version) for outcome in judged)
    hits = defaultdict(list)
    for sighting in sightings:
        hits[sighting.entry.title, repr(sighting.entry), sighting.is_known].append(sighting)
    found: dict[bool, list[Finding]] = {False: [], True: []}
    for (_, _, is_known), seen in sorted(hits.items()):
        runs, first = (
            {(each.outcome.combination, each.outcome.config.seed): each.outcome for each in seen}.values(),
            min(seen, key=lambda each: bool(each.outcome.summary.faults)),
        )
        finding = Finding(
            **asdict(replace(first.entry, replay=first.outcome.command())),
            name=first.outcome.name,
            hits=len(runs),
            runs=sum(by_row[row] for row in {each.combination for each in runs}),
            example=WITHOUT_FAULTS * _has_both(seen) + first.anomaly.summary,
            store=first.outcome.summary.store or "",
            stores=tuple(dict.fromkeys(each.outcome.summary.store or "" for each in seen)),
            anomaly=first.outcome.summary.anomalies.index(first.anomaly) + 1,
        )
        found[is_known].append(finding)
    absent = [
        Finding(**asdict(finding), runs=by_version[finding.system, finding.version])
        for finding in known
        if by_version[finding.system, finding.version] and not any(finding is seen.entry for seen in sightings)
    ]
    return found[False], found[True], absent
