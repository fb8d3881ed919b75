"""Classifies each anomaly of a run as a known finding or a new one."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from kingslayer.api.errors import HistoryError
from kingslayer.harness.batch.night.identity import Identity, identity_of
from kingslayer.harness.batch.night.known import Known
from kingslayer.harness.batch.night.published import explanation
from kingslayer.harness.batch.night.signatures import Signature, tags_before
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.history import History
from kingslayer.history.verdict import Anomaly
from kingslayer.options.config import RunConfig


class Sighting(NamedTuple):
    """One occurrence of an anomaly in a run, classified as a known or a new finding.

    Attributes:
        tags: the families, effects and parameters of the faults that began before the anomaly; see Signature.
        entry: the matching known finding; for a new anomaly, the entry that `triage` would add.
    """

    outcome: Outcome
    anomaly: Anomaly
    identity: Identity
    tags: set[str]
    entry: Known
    is_known: bool


def known_as(
    anomaly: Anomaly, config: RunConfig, history: History, known: Sequence[Known], with_published: bool
) -> Known | None:
    """Return the known finding that matches an anomaly. Of several, one with further conditions is preferred."""
    key = (config.system, config.version, anomaly.kind)
    fitting = (each for each in known if each.key == key and each.signature.fit(anomaly, config, history))
    entry = min(fitting, key=lambda each: each.signature == Signature(), default=None)
    if entry is None and with_published and (note := explanation(anomaly, config, history)):
        return Known(*key, note)
    return entry


def sightings_of(outcome: Outcome, known: Sequence[Known], *, with_published: bool = False) -> list[Sighting]:
    """Classify each anomaly of a run as a known bug or a new one.

    Args:
        outcome: if the run's folder is gone, no faults are attributed to its anomalies.
        known: the findings in the user's file.
        with_published: the findings of docs/findings.md are known, too.
    """
    config, summary, history = outcome.config, outcome.summary, History([])
    if summary.anomalies and summary.store:
        with suppress(HistoryError):
            history = RunFolder(Path(summary.store)).history()
    found = []
    for anomaly in summary.anomalies:
        identity, entry = identity_of(anomaly, history), known_as(anomaly, config, history, known, with_published)
        new = Known(config.system, config.version, anomaly.kind, place=identity.place, logged=identity.pattern())
        found.append(Sighting(outcome, anomaly, identity, tags_before(anomaly, history), entry or new, bool(entry)))
    for other in outcome.others:
        found += sightings_of(Outcome(config, other), known, with_published=with_published)
    return found
