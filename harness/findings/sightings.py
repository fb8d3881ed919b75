"""Attributes each anomaly of a run to a known bug, and groups the other anomalies into new bugs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from kingslayer.api.errors import HarnessError, HistoryError
from kingslayer.checkers.circumstances import CircumstanceReader
from kingslayer.harness.findings import published
from kingslayer.harness.findings.bug import Bug, Traits, normalized, possible_bugs
from kingslayer.harness.findings.known import Known
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.subjects.criteria import criteria_of
from kingslayer.history.history import History
from kingslayer.history.op import LOG
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.options.config import RunConfig, RunRecord
from kingslayer.promises import TABLE
from kingslayer.promises.standing import Run, promise_broken_by


class Sighting(NamedTuple):
    """One anomaly of one run.

    Attributes:
        number: its position in the run's report, from 1.
        known: the known bug that excuses it.
    """

    config: RunConfig
    summary: Summary
    number: int
    traits: Traits
    known: Known | None = None

    @property
    def anomaly(self) -> Anomaly:
        """The anomaly as the verdict has it."""
        return self.summary.anomalies[self.number - 1]

    @property
    def run(self) -> tuple[str, int]:
        """A key that identifies the run."""
        return self.summary.store or self.config.command(), self.config.seed


class Group(NamedTuple):
    """A bug with its sightings."""

    bug: Bug
    sightings: Sequence[Sighting]

    @property
    def runs(self) -> set[tuple[str, int]]:
        """The runs in which it appeared."""
        return {sighting.run for sighting in self.sightings}

    @property
    def example(self) -> Sighting:
        """The sighting that is easiest to understand, and to shrink."""

        def difficulty(sighting: Sighting) -> tuple[float, ...]:
            is_main = self.bug.is_shown_by(sighting.traits) and sighting.traits.kind == self.bug.kinds[0]
            families = {fault.kind for fault in sighting.summary.faults}
            config = sighting.config
            return not is_main, sighting.summary.interrupted, len(families), config.nodes, config.time_limit_s

        return min(self.sightings, key=difficulty)


def sightings_of(
    config: RunConfig, summary: Summary, known: Sequence[Known] = (), *, with_published: bool = False
) -> list[Sighting]:
    """Return a run's anomalies, each with the known bug that excuses it.

    Args:
        summary: if the run's folder is gone, no signature that needs the history fits.
        with_published: the published bugs of the tested release are known, too.
    """
    if not summary.anomalies:
        return []
    record, history = _stored(summary)
    # A batch knows the test of a library by its pytest id. Only the record names the library and the workload.
    tested = record.config if record and not config.workload else config
    entries = [entry for entry in known if entry.is_about(config) or entry.is_about(tested)]
    # If several bugs explain an anomaly, it counts for the narrowest. The others can then be seen to be fixed.
    entries.sort(key=lambda entry: (entry.is_unconditional, not (entry.bug and entry.bug.life_cycle)))

    sightings = []
    for number, anomaly in enumerate(_with_circumstances(summary, record, history), 1):
        assert anomaly.circumstances
        match = published.matching(anomaly, tested, history)
        traits = Traits(
            promise=promise_broken_by(anomaly, Run(tested.workload, summary)).name,
            kind=anomaly.kind,
            circumstances=anomaly.circumstances,
            message=normalized(anomaly.logged or _quoted_line(anomaly, history)),
            place=anomaly.place or "",
            published=match.name if match else "",
        )
        excuse = next((entry for entry in entries if entry.excuses(traits, anomaly, config, history)), None)
        if excuse is None and with_published and match and match.is_in(tested):
            excuse = Known(system=config.system, version=config.version, note=match.note, source=published.SOURCE)
        sightings.append(Sighting(config, summary, number, traits, excuse))
    return [_as_aftermath(sighting, sightings) for sighting in sightings]


def _as_aftermath(sighting: Sighting, of_run: Sequence[Sighting]) -> Sighting:
    """Excuse an anomaly whose proof shares an operation with that of a known bug. Both tell of one incident."""
    if sighting.known or sighting.anomaly.key is None:
        return sighting
    witness = set(sighting.anomaly.witness)
    for other in of_run:
        is_same_incident = other.anomaly.key == sighting.anomaly.key and not witness.isdisjoint(other.anomaly.witness)
        if is_same_incident and other.known and other.known.bug:
            return sighting._replace(known=other.known)
    return sighting


def grouped(sightings: Sequence[Sighting]) -> list[Group]:
    """Return few bugs that together explain some sightings of one system. The choice is a greedy set cover."""
    groups: list[Group] = []
    unexplained = [*sightings]
    while unexplained:
        bug = _best_explanation(Counter(sighting.traits for sighting in unexplained))
        groups.append(Group(bug, [sighting for sighting in unexplained if bug.explains(sighting.traits)]))
        unexplained = [sighting for sighting in unexplained if not bug.explains(sighting.traits)]

    merged: list[Group] = []
    for group in sorted(groups, key=lambda group: (-len(group.runs), not group.bug.message)):
        for position, main in enumerate(merged):
            if _is_side_effect(group, main):
                merged[position] = _joined(main, group)
                break
        else:
            merged.append(group)
    return merged


def _best_explanation(anomalies: Counter[Traits]) -> Bug:
    def merit(bug: Bug) -> int:
        return sum(count for traits, count in anomalies.items() if bug.explains(traits))

    return max(dict.fromkeys(bug for traits in anomalies for bug in possible_bugs(traits)), key=merit)


def _is_side_effect(group: Group, main: Group) -> bool:
    """Return whether a group has the trigger of another one, and never appeared without it.

    A release that frees another client's lock shows as a double grant, and also as a lock that is lost early.
    """
    has_own_identity = any(bug.message or bug.place or bug.published for bug in (group.bug, main.bug))
    return not has_own_identity and group.bug.trigger == main.bug.trigger and group.runs <= main.runs


def _joined(first: Group, other: Group) -> Group:
    """Return one group for two. The table's order decides which promise names the bug, so that chance does not."""
    ranks = {row.name: rank for rank, row in enumerate(TABLE)}
    main, side = sorted((first, other), key=lambda group: ranks.get(group.bug.promises[0], len(ranks)))
    return Group(main.bug.joined(side.bug), [*main.sightings, *side.sightings])


def _stored(summary: Summary) -> tuple[RunRecord | None, History]:
    if summary.store:
        folder = RunFolder(Path(summary.store))
        with suppress(HistoryError):
            return folder.record(), folder.history()
    return None, History([])


def _with_circumstances(summary: Summary, record: RunRecord | None, history: History) -> Sequence[Anomaly]:
    """Return the anomalies of a run. Verdicts from before 0.6.0 get their circumstances from the history."""
    if all(anomaly.circumstances for anomaly in summary.anomalies):
        return summary.anomalies
    reader = CircumstanceReader(history, ())
    if record:
        with suppress(HarnessError):  # the workload may be a user's class that is not here
            reader = CircumstanceReader(history, criteria_of(record).checkers())
    return [reader.described(anomaly) for anomaly in summary.anomalies]


def _quoted_line(anomaly: Anomaly, history: History) -> str:
    """Return the log line in a witness. Anomalies from before 0.3.0 have it only there."""
    events = (history.events[index] for index in anomaly.witness if 0 <= index < len(history.events))
    return next((str(op.value.get("line", "")) for op in events if op.f == LOG and isinstance(op.value, dict)), "")
