"""Takes back the excuse for the crash that a regression case is about.

A run's checkers know nothing of its case. They may excuse a crash, which must not count as a proof that it is fixed.
"""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from kingslayer.checkers.circumstances import CircumstanceReader
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.checkers.excuses import excuse_for
from kingslayer.checkers.findings import verdict_of
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.sightings import sightings_in
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.store import REPORT, VERDICT, RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Anomaly


def with_crash_of(bug: Bug, outcome: Outcome) -> Outcome:
    """Return the outcome of a case's run. If it has the case's crash as an excused symptom, it becomes invalid."""
    summary = outcome.summary
    has_excuses = any(check.result is checks.CheckResult.EXCUSED for check in summary.checks)
    if not (bug.is_crash and has_excuses and summary.store):
        return outcome

    folder = RunFolder(Path(summary.store))
    history = folder.history()
    excused = replace(summary, anomalies=_excused_crashes(history))
    sightings = sightings_in(history, folder.record(), outcome.config, excused, (), with_published=False)
    crashes = [seen.anomaly for seen in sightings if bug.explains(seen.traits)]
    crash = next((anomaly for anomaly in crashes if anomaly not in summary.anomalies), None)
    if crash is None:
        return outcome

    summary = replace(
        summary,
        verdict="invalid",
        cause=None,
        proved=(),
        anomalies=(*summary.anomalies, crash),
        checks=(checks.failed(crash.checker, [crash.kind]), *summary.checks),
        reasons=(*summary.reasons, "no excuse counts for this crash, because the case is about it"),
    )
    folder.write_json(VERDICT, summary)
    if (folder.path / REPORT).exists():
        write_report(folder, history, summary)
    return replace(outcome, summary=summary)


def _excused_crashes(history: History) -> tuple[Anomaly, ...]:
    """Return the anomalies that a run's excused exits and alarms would otherwise be."""
    reader = CircumstanceReader(history, ())
    anomalies: list[Anomaly] = []
    for checker in (LogPatterns(), ServerEnds()):
        for symptom in checker.symptoms(history):
            if symptom.finding and excuse_for(history, symptom):
                anomalies += verdict_of(checker.name, [symptom.finding]).anomalies
    return tuple(map(reader.described, anomalies))
