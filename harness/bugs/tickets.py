"""Tells the report of a run which of its anomalies are known bugs.

A run writes its report before anybody compares its anomalies with the known bugs. So whoever compares them stores the
result in the run's folder, and writes the report again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from kingslayer.api.errors import ClusterError, HistoryError
from kingslayer.harness.bugs.sightings import BugSighting, sightings_in
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.store import KNOWN, REPORT, RunFolder
from kingslayer.history.history import History
from kingslayer.history.tickets import Ticket, Tickets
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunRecord


def store_tickets(sightings: Sequence[BugSighting]) -> None:
    """Store the known bugs among some sightings in the folders of their runs, and in the reports that exist there."""
    for store in dict.fromkeys(seen.summary.store for seen in sightings if seen.known):
        if store:
            _store(RunFolder(Path(store)), _tickets(seen for seen in sightings if seen.summary.store == store))


def store_published(result: Result) -> tuple[Ticket, ...]:
    """Store and return the published bugs that a run has met. Outside of a session, no other bug is known."""
    tickets = published_tickets(result.record, result.history, result.summary)
    _store(result.folder, tickets)
    return tickets


def published_tickets(record: RunRecord, history: History, summary: Summary) -> tuple[Ticket, ...]:
    """Return a ticket for each anomaly that is a published bug of the tested release."""
    if not summary.anomalies:
        return ()
    return _tickets(sightings_in(history, record, record.config, summary, (), with_published=True))


def _tickets(sightings: Iterable[BugSighting]) -> tuple[Ticket, ...]:
    return tuple(Ticket(seen.number, seen.known.note, seen.known.source) for seen in sightings if seen.known)


def _store(folder: RunFolder, tickets: tuple[Ticket, ...]) -> None:
    """Write the tickets of a run, if they are new. No verdict depends on them, so a damaged folder is left alone."""
    with suppress(ClusterError, HistoryError):
        if not tickets or tickets == folder.tickets():
            return
        summary = folder.summary()
        if summary is None:  # the run has been deleted
            return
        folder.write_json(KNOWN, Tickets(tickets))
        if (folder.path / REPORT).exists():
            write_report(folder, folder.history(), summary)
