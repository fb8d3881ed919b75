"""Faults that the nemesis of another tool recorded."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.history.history import History
from kingslayer.history.op import FOREIGN_NEMESIS, Op
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.reports.data import build
from kingslayer.reports.faults import fault_text
from kingslayer.reports.foreign_faults import faults_of
from kingslayer.reports.text import explain

SECOND_NS = 1_000_000_000


def history(*actions: str) -> History:
    """Return the actions of a nemesis, one each second. Each takes 0.1 s, and a client reads at 1.5 s."""
    events = [(at + rest, FOREIGN_NEMESIS, "info", f) for at, f in enumerate(actions, 1) for rest in (0.0, 0.1)]
    events += [(1.5, 0, "invoke", "read"), (1.6, 0, "ok", "read")]  # type: ignore[list-item]
    return History(
        [
            Op(index, round(time * SECOND_NS), process, kind, f)  # type: ignore[arg-type]
            for index, (time, process, kind, f) in enumerate(sorted(events, key=lambda event: event[0]))
        ]
    )


@pytest.mark.parametrize(
    ("actions", "found"),
    [
        (("start", "stop"), [("start", 1.0, 2.1)]),
        (("start-partition", "kill", "stop-partition", "start"), [("start-partition", 1.0, 3.1), ("kill", 2.0, 4.1)]),
        (("start-partition", "start-clock", "stop-clock"), [("start-partition", 1.0, None), ("start-clock", 2.0, 3.1)]),
        (("pause", "resume", "pause"), [("pause", 1.0, 2.1), ("pause", 3.0, None)]),
        (("isolate", "recover"), [("isolate", 1.0, 2.1)]),
        (("bump", "strobe", "reset"), [("bump", 1.0, 3.1), ("strobe", 2.0, 3.1)]),
        (("heal", "compact"), []),
    ],
)
def test_actions_become_faults_with_a_begin_and_an_end(
    actions: tuple[str, ...], found: list[tuple[str, float, float | None]]
) -> None:
    """A fault lasts until the action that ends it. Actions without a known meaning are no faults."""
    seconds = [
        (fault.kind, fault.inject_ns / SECOND_NS, None if fault.end_ns is None else fault.end_ns / SECOND_NS)
        for fault in faults_of(history(*actions))
    ]
    assert seconds == found


def test_the_report_shows_them_and_does_not_call_them_verified() -> None:
    """The page has a band for each, and a witness names the one that was active."""
    recorded = history("start-partition", "stop-partition")
    anomaly = Anomaly(checker="c", kind="k", summary="s", witness=(2, 3))
    summary = Summary(verdict="invalid", anomalies=(anomaly,))
    (fault,) = build(None, recorded, summary, {}).faults
    assert (fault.kind, fault.status) == ("start-partition", "recorded")
    assert "  Active fault: #0 start-partition (1.00 s to 2.10 s)." in explain(summary, recorded)


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (None, "start"),
        ("nil", "start"),
        (":majority", "start majority"),
        (["n1", "n2"], "start n1 n2"),
        ([":isolated", {"n1": ["n2", "n3"], ":n2": ["n1"]}], "start isolated, n1: n2 n3, n2: n1"),
        ({"n1": ":killed"}, "start n1: killed"),
    ],
)
def test_what_an_action_did_is_told_in_plain_words(value: Any, text: str) -> None:
    """The text has none of EDN's colons, brackets and nil."""
    (fault,) = faults_of(History([Op(0, 0, FOREIGN_NEMESIS, "info", "start", value=value)]))
    assert fault_text(fault) == text


def test_nothing_is_said_about_faults_where_none_was_recorded() -> None:
    """A file without a nemesis does not tell whether a fault was active."""
    anomaly = Anomaly(checker="c", kind="k", summary="s", witness=(0, 1))
    lines = explain(Summary(verdict="invalid", anomalies=(anomaly,)), history())
    assert "fault" not in " ".join(lines).lower()
