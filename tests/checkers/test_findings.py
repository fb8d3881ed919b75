"""How findings become a verdict."""

from __future__ import annotations

from kingslayer.checkers.findings import MAX_REPORTED, Finding, verdict_of
from kingslayer.history.op import EventType, Op
from kingslayer.history.verdict import Anomaly, Verdict


def found(kind: str, *times: int, last: EventType = "ok") -> Finding:
    """A finding that events at these times prove."""
    events = [Op(time, time, 0, "ok", "read") for time in times[:-1]]
    return Finding(kind, f"{kind} at {times[-1]}", [*events, Op(times[-1], times[-1], 0, last, "read")], "k")


def test_findings_are_reported_in_the_order_of_their_events() -> None:
    """A finding is as old as its last event; a completion of unknown outcome shows nothing and does not count."""
    verdict = verdict_of("c", [found("b", 1, 7), found("a", 6, 2), found("c", 3, 9, last="info")], engine="e")
    assert (verdict.status, verdict.engine, verdict.reasons) == ("invalid", "e", ())
    assert [anomaly.kind for anomaly in verdict.anomalies] == ["c", "a", "b"]
    assert verdict.anomalies[1] == Anomaly(checker="c", kind="a", summary="a at 2", witness=(2, 6), key="k")


def test_no_finding_is_valid() -> None:
    """Remarks do not change that."""
    assert verdict_of("c", [], reasons=["remark"]) == Verdict(status="valid", reasons=("remark",))


def test_many_findings_are_cut_and_no_kind_is_hidden(wording) -> None:
    """The first ones are reported, with the first of each kind, and a reason counts the rest."""
    findings = [found("often", time) for time in range(MAX_REPORTED + 1)]
    verdict = verdict_of("c", [*findings, found("late", 99)])
    assert [anomaly.summary for anomaly in verdict.anomalies] == [
        *(finding.summary for finding in findings[: MAX_REPORTED - 1]),
        "late at 99",
    ]
    wording(verdict.reasons, 2)
    wording(verdict_of("c", findings).reasons, 1)
