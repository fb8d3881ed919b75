"""The results of a night as data: which findings are new, which are known, and which did not appear."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

import msgspec

from kingslayer.harness.batch import campaign
from kingslayer.harness.batch.night.known import Known
from kingslayer.harness.batch.outcome import Outcome


class Finding(Known, frozen=True, kw_only=True):
    """A kind of anomaly in one version of a system, during one night.

    Attributes:
        hits: the number of runs that had it.
        runs: the number of judged runs in the rows that had it; if there are none, of this version.
        example, store: the sentence and the folder of the first hit. `replay` is its command.
    """

    hits: int = 0
    runs: int
    example: str = ""
    store: str = ""


class Results(msgspec.Struct, frozen=True, kw_only=True):
    """The content of results.json.

    Attributes:
        is_finished: the night came to its end.
        verdicts: the number of runs with each.
        known_file: where the known findings are, relative to the folder of the night.
        new, known: the findings that it lacks, and those that it has.
        absent: the known findings that did not appear, although their versions were tested.
        untested: the rows that had no run, or of whose runs most could not be judged.
        rows: of the table.
    """

    is_finished: bool
    minutes: float
    verdicts: dict[str, int]
    known_file: str
    new: list[Finding]
    known: list[Finding]
    absent: list[Finding]
    untested: list[str]
    rows: list[campaign.Row]

    @property
    def exit_code(self) -> int:
        """Known findings and single errors do not count. But a row without evidence is no pass."""
        return 1 if self.new else 130 if not self.is_finished else 4 if self.untested else 0


def keys_of(outcome: Outcome) -> list[tuple[str, str, str]]:
    """Return system, version and kind of a run's anomalies, each once."""
    config = outcome.config
    return [*dict.fromkeys((config.system, config.version, each.kind) for each in outcome.summary.anomalies)]


def is_judged(outcome: Outcome) -> bool:
    """Say whether a run is evidence for anything."""
    return outcome.summary.verdict in ("valid", "invalid")


def sort_findings(
    outcomes: Sequence[Outcome], known: Sequence[Known]
) -> tuple[list[Finding], list[Finding], list[Finding]]:
    """Return the findings that are new, known and absent; see Results."""
    judged = [each for each in outcomes if is_judged(each)]
    by_row = Counter(each.combination for each in judged)
    by_version = Counter((each.config.system, each.config.version) for each in judged)
    notes = {each.key: each.note for each in known}
    hits = defaultdict(list)
    for outcome in judged:
        for key in keys_of(outcome):
            hits[key].append(outcome)
    found = [
        Finding(
            *key,
            note=notes.get(key, ""),
            replay=runs[0].config.command(),
            hits=len(runs),
            runs=sum(by_row[row] for row in {each.combination for each in runs}),
            example=next(each.summary for each in runs[0].summary.anomalies if each.kind == key[2]),
            store=runs[0].summary.store or "",
        )
        for key, runs in sorted(hits.items())
    ]
    absent = [
        Finding(*each.key, each.note, each.replay, runs=by_version[each.system, each.version])
        for each in known
        if each.key not in hits and by_version[each.system, each.version]
    ]
    return [each for each in found if each.key not in notes], [each for each in found if each.key in notes], absent
