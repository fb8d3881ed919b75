"""The child process of certainty.py: judges the copy of an unfinished run, and prints a proof if it finds one."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kingslayer.api.protocols import Checker
from kingslayer.checkers import of_every_run
from kingslayer.checkers.elections.succession import Succession
from kingslayer.harness.bugs.known import shared_with
from kingslayer.harness.bugs.sightings import sightings_in
from kingslayer.harness.cluster.evidence.certainty import COPY, FETCHED, Proof
from kingslayer.harness.cluster.judging.criteria import criteria
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.store import HISTORY, RunFolder
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly
from kingslayer.options.config import RunRecord


def main() -> None:
    """Judge the run in the folder of the first argument."""
    threading.Thread(target=_end_with_parent, daemon=True).start()
    folder = RunFolder(Path(sys.argv[1]))
    record = folder.record()
    assert record is not None
    history = _joined(folder.path / COPY)

    if proof := proof_in(history, record):
        sys.stdout.buffer.write(msgspec.json.encode(proof) + b"\n")
        sys.stdout.flush()


def proof_in(history: History, record: RunRecord) -> Proof | None:
    """Return an anomaly that will fail the run's test. A crash is looked for first, because that is cheap."""
    node_anomalies = _failing(history, record, of_every_run(record))
    crashes = [anomaly for anomaly in node_anomalies if anomaly.logged or anomaly.kind == "server crashed"]
    # Succession cannot decide yet: a later leader that lasts would excuse successors that have exited.
    conclusive_checkers = [checker for checker in criteria(record).checkers() if not isinstance(checker, Succession)]
    anomalies = crashes or node_anomalies or _failing(history, record, conclusive_checkers)
    if not anomalies:
        return None
    return Proof(f"{anomalies[0].kind}: {anomalies[0].summary}", is_crash=bool(crashes))


def _failing(history: History, record: RunRecord, checkers: Sequence[Checker]) -> Sequence[Anomaly]:
    """Return the anomalies that are neither by design nor known."""
    rules = criteria(record)
    summary = judge(history, checkers, design=rules.design)
    known = shared_with(record.config)
    if known is None:
        return summary.anomalies

    # Marks name promises. The judge did not get them, because it would also have counted their evidence.
    summary = replace(summary, promises=rules.promises or {}, own_promises=rules.own_promises or {})
    sightings = sightings_in(history, record, record.config, summary, known, with_published=True)
    return [sighting.anomaly for sighting in sightings if sighting.known is None]


def _joined(copy: Path) -> History:
    """Return the history so far, followed by the events that were fetched from the nodes."""
    lines = (copy / HISTORY).read_bytes().splitlines()
    last = msgspec.json.decode(lines[-1], type=Op)
    for line in (copy / FETCHED).read_bytes().splitlines():
        event = msgspec.json.decode(line, type=Op)
        lines.append(msgspec.json.encode(replace(event, index=len(lines), time=max(event.time, last.time))))
    return History.decode(b"\n".join([*lines, b""]), copy / HISTORY)


def _end_with_parent() -> None:
    """Exit when stdin ends, which it does when the parent closes it or dies."""
    os.read(0, 1)
    os._exit(0)
