"""Turns the symptoms that a checker saw into its verdict. No symptom passes in silence."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from kingslayer.checkers.excuses import Excuse, Symptom, excuse_for
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.history import checks
from kingslayer.history.evidence import Contradictions
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.roster import OPERATE
from kingslayer.history.verdict import Verdict
from kingslayer.promises import cluster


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
    one_for_each: Sequence[str] = (),
) -> Verdict:
    """Return a checker's verdict. Each symptom is excused by the table, or undecided, or an anomaly.

    The row of the checker's promise counts the excused ones.

    Args:
        situations, proved, reasons, one_for_each: as for `verdict_of`. Nothing is proved if a symptom was excused.
        found: anomalies that nothing can excuse.
        others: further checks, such as parts that do not apply.
    """
    findings_by_bug: dict[object, list[Finding]] = defaultdict(list)
    similar_checks: dict[object, list[checks.Check]] = defaultdict(list)
    excused = Counter[str]()
    for symptom in symptoms:
        if excuse := excuse_for(history, symptom):
            excuse_row, fault = excuse
            excused[_name_of(excuse_row, fault)] += 1
            check = _excused(checker, symptom, excuse_row, fault)
            similar_checks[excuse_row, check.faults, symptom.nodes, _identity(symptom)].append(check)
        elif symptom.finding and not symptom.doubt:
            of_same_bug = findings_by_bug[symptom.seen if symptom.bug is None else symptom.bug]
            finding = symptom.finding._replace(crash=symptom.crash)
            if finding not in of_same_bug[-1:]:  # several symptoms in a row may share one finding
                of_same_bug.append(finding)
        else:
            check = checks.not_checked(checker, symptom.why_undecided, symptom.cause)
            similar_checks[symptom.doubt, symptom.nodes].append(check)

    # Report the first of each group, with the size of the group.
    symptom_checks = [_counted(similar) for similar in similar_checks.values()]
    anomalies = [
        *found,
        *(first._replace(summary=_first_of(first.summary, more)) for first, *more in findings_by_bug.values()),
    ]
    # Without an anomaly, `verdict_of` itself gives an undecided symptom as the reason.
    notes = [check.why for check in symptom_checks if anomalies or not check.is_missing]
    verdict = verdict_of(
        checker,
        anomalies,
        proved="" if symptom_checks else proved,
        reasons=(*notes, *reasons),
        checks=(*symptom_checks, *others),
        situations=situations,
        one_for_each=one_for_each,
    )

    promise = next((row for row in cluster.ROWS if checker in row.checks), None)
    if promise is None or not excused:
        return verdict
    return replace(verdict, contradictions={promise.name: Contradictions(dict(excused))})


def _name_of(excuse: Excuse, fault: FaultWindow | None) -> str:
    """Return the words that follow "excused by" on the row of a promise."""
    if fault is None:
        return excuse.name
    if fault.is_restart:
        return "the restart of a server that had ended by itself"
    if fault.is_absence or fault.kind == OPERATE:
        return "an operator's step"
    return f"the fault {fault.kind}"


def _excused(checker: str, symptom: Symptom, excuse: Excuse, fault: FaultWindow | None) -> checks.Check:
    """Return the check that says what was seen, and why that is no anomaly."""
    by_fault = f" by fault {fault.fault} ({fault.kind})" if fault else ""
    crash = None
    if symptom.crash is not None:
        reason = f"fault {fault.fault} ({fault.kind}): {excuse.why}" if fault else excuse.why
        crash = checks.ExcusedCrash(symptom.nodes[0], symptom.seen, reason)
    why = f"{symptom.seen}. That is excused{by_fault}: {excuse.why}"
    return checks.excused(checker, why, [fault.fault] if fault else [], crash)


def _identity(symptom: Symptom) -> Hashable:
    """Return what tells an excused crash from the others with the same excuse; None for any other symptom."""
    return None if symptom.crash is None else symptom.bug


def _counted(similar: Sequence[checks.Check]) -> checks.Check:
    """Return the first of some similar checks, with their number."""
    first, *more = similar
    crash = replace(first.crash, count=len(similar)) if first.crash else None
    return replace(first, why=_first_of(first.why, more), crash=crash)


def _first_of(text: str, others: Sequence[object]) -> str:
    """Return the text of the first member of a group, with the size of the group if there are others."""
    return f"{text} (the first of {len(others) + 1})" if others else text
