"""How findings become a verdict."""

from __future__ import annotations

from kingslayer.checkers.findings import MAX_REPORTED, MAX_UNREPORTED, Finding, verdict_of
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


def test_each_different_crash_is_reported():
    crashes = [found("panic", time)._replace(crash=time) for time in range(2 * MAX_REPORTED)]
    assert len(verdict_of("mine", crashes).anomalies) == len(crashes)


def test_an_early_flood_leaves_room_for_the_later_findings():
    """The unreported ones are searched for a second bug, so they must come from the whole run."""
    flood = [found("often", time) for time in range(3 * MAX_UNREPORTED)]
    rare = found("often", len(flood))._replace(place="elsewhere")
    unreported = verdict_of("mine", [*flood, rare]).unreported
    assert len(unreported) == MAX_UNREPORTED
    assert unreported[-1].place == "elsewhere"
    assert unreported[-2].summary in {finding.summary for finding in flood[-10:]}
