"""Turns the symptoms that a checker saw into its verdict. No symptom passes in silence."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from kingslayer.checkers.excuses import Symptom, excuse_for
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict


def judged(
    checker: str,
    history: History,
    symptoms: Iterable[Symptom],
    situations: Mapping[str, int] | None = None,
    *,
    found: Iterable[Finding] = (),
    others: Sequence[checks.Check] = (),
    proved: str = "",
    reasons: Iterable[str] = (),
) -> Verdict:
    """Return a checker's verdict. Each symptom is excused by the table, or undecided, or an anomaly.

    Args:
        situations, proved, reasons: as for `verdict_of`. Nothing is proved if a symptom was excused.
        found: anomalies that nothing can excuse.
        others: further checks, such as parts that do not apply.
    """
    findings: dict[object, list[Finding]] = defaultdict(list)
    alike: dict[object, list[checks.Check]] = defaultdict(list)
    for symptom in symptoms:
        if excuse := excuse_for(history, symptom):
            row, fault = excuse
            by = f" by fault {fault.fault} ({fault.kind})" if fault else ""
            why = f"{symptom.seen}. That is excused{by}: {row.why}"
            check = checks.excused(checker, why, [fault.fault] if fault else [])
            alike[row, check.faults, symptom.nodes].append(check)
        elif symptom.finding and not symptom.doubt:
            same = findings[symptom.seen if symptom.bug is None else symptom.bug]
            same += [symptom.finding] * (symptom.finding not in same[-1:])
        else:
            why = f"{symptom.seen}. That is no proof: {symptom.doubt}"
            alike[symptom.doubt, symptom.nodes].append(checks.not_checked(checker, why, symptom.cause))
    results = [replace(first, why=_first_of(first.why, more)) for first, *more in alike.values()]
    anomalies = [
        *found,
        *(first._replace(summary=_first_of(first.summary, more)) for first, *more in findings.values()),
    ]
    notes = [check.why for check in results if anomalies or not check.is_missing]
    return verdict_of(
        checker,
        anomalies,
        proved="" if results else proved,
        reasons=(*notes, *reasons),
        checks=(*results, *others),
        situations=situations,
    )


def _first_of(text: str, others: Sequence[object]) -> str:
    return f"{text} (the first of {len(others) + 1})" if others else text
