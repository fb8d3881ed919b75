"""The log lines next to a drawing are those that say most about its time."""

import pytest

from kingslayer.checkers import checker_for
from kingslayer.history.effects import Effect
from kingslayer.reports.anomalies import views
from kingslayer.reports.data import tints_of
from kingslayer.reports.log_quotes import QUOTES_MAX, quotes
from kingslayer.reports.logs import Line, merge
from tests.reports.test_report_clues import fault, history, op


def logs(*lines):
    """Return lines that are given as (time_s, node, text), in the order of their times."""
    return [Line(time_s, True, node, text) for time_s, node, text in sorted(lines)]


def test_a_change_of_leader_and_a_warning_are_not_crowded_out():
    """Later chatter fills only the places that are left."""
    chatter = [(9 + at / 100, f"n{at % 5}", f"served {'x' * at}") for at in range(50)]
    found = quotes(logs((6, "n2", "became leader at term 3"), (7, "n1", "WARN slow disk"), *chatter), 5, 10)
    assert len(found) == QUOTES_MAX
    assert [(line.time, line.node) for line in found[:2]] == [("6.000", "n2"), ("7.000", "n1")]


def test_an_election_leaves_room_for_what_came_after_it():
    """The harm is often logged last."""
    election = [(6 + at / 100, f"n{at % 5}", f"became {'x' * at}") for at in range(20)]
    assert quotes(logs(*election, (9, "n1", "revoked a lease")), 5, 10)[-1].text == "revoked a lease"


def test_lines_that_differ_only_in_numbers_count_once():
    """The last one of each node is kept."""
    repeated = [(6 + at / 10, node, f"revoked lease {at}f3a") for at in range(9) for node in ("n1", "n2")]
    assert [line.text for line in quotes(logs(*repeated), 5, 10)] == ["revoked lease 8f3a"] * 2


def test_a_line_that_names_the_key_is_shown_however_old():
    """The key may be in hex, but not a part of another word."""
    lines = logs((1, "n1", "granted k1"), (1.5, "n1", "granted k10"), (2, "n2", "expired 6b31"), (6, "n1", "tick"))
    found = quotes(lines, 5, 10, "k1")
    assert [(line.text, line.names_key) for line in found] == [
        ("granted k1", True),
        ("expired 6b31", True),
        ("tick", False),
    ]


def test_an_anomaly_has_the_lines_from_its_fault_to_its_wrong_answer():
    """Lines from before and after that time are left out."""
    pause = fault(0, 3, Effect.PAUSES)
    recorded = history(pause, op(6, "write", 1), op(6.2, "write", 2), op(6.4, "read", answer=1))
    lines = logs((1, "n1", "booted"), (3.2, "n2", "became leader"), (6.45, "n1", "served a read"), (8, "n1", "stopped"))
    anomalies = checker_for("register").check(recorded).anomalies
    (shown,) = views(anomalies, recorded, recorded.faults, tints_of(recorded.faults), lines)
    assert [line.text for line in shown.logged] == ["became leader", "served a read"]


@pytest.mark.parametrize(
    "line",
    [
        '{"level":"warn","ts":"1970-01-01T00:00:06Z","msg":"no peer","ids":"%s","error":"no such host","stack":"%s"}',
        "1970-01-01 00:00:06 WARN no peer %s %s: no such host",
    ],
    ids=["json", "plain"],
)
def test_a_long_line_keeps_its_message_and_its_cause(line):
    lines = merge({"n1": {"log": line % ("x" * 3000, "y" * 3000)}}, 0, 30)
    (quote,) = quotes(lines, 5, 10)
    for text in (lines[0].text, quote.text):
        assert text.startswith("WARN no peer")
        assert "no such host" in text
        assert len(text) <= 500
