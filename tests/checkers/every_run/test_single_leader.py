"""The checker of the nodes' statuses: each anomaly beside the most similar valid history."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.checkers import SingleLeader
from kingslayer.history.history import History
from kingslayer.history.leaders import term_leaders
from kingslayer.history.verdict import Verdict
from tests.checkers.histories import NEVER, Did, fault, status
from tests.checkers.histories import history as events_of

MS = 1_000_000


def history(*parts: Did | list[Did]) -> History:
    return events_of(parts, unit_ns=MS)


def verdict(*parts: Did | list[Did]) -> Verdict:
    return SingleLeader().check(history(*parts))


def test_two_nodes_that_lead_in_one_term(wording) -> None:
    """Two nodes that report to lead the same term are an anomaly, whatever the time between the reports."""
    one, other = status("n1", 0, 5, "leader", 3, "n1"), status("n2", 900, 904, "leader", 3, "n2")
    (found,) = verdict(one, other).anomalies
    assert found.kind == "two leaders in one term"
    wording(found.summary, "n1", "n2", "term 3", "0.01", "0.90")
    assert found.witness == (0, 1, 2, 3)
    assert verdict(one, status("n2", 900, 905, "leader", 4, "n2")).status == "valid"


def test_two_nodes_that_name_different_leaders_of_one_term(wording) -> None:
    """Two followers that name different leaders of a term are an anomaly. A follower that names none proves nothing."""
    one = status("n1", 0, 5, "follower", 3, "n2")
    (found,) = verdict(one, status("n3", 10, 15, "follower", 3, "n4")).anomalies
    wording(found.summary, "n1", "n2", "term 3")
    for leader, term in (("n2", 3), (None, 3), ("n4", 4)):
        assert verdict(one, status("n3", 10, 15, "follower", term, leader)).status == "valid"


def test_the_leaders_own_reports_are_the_witness(wording) -> None:
    """The anomaly of a term shows the leaders' own reports, if there are any."""
    parts = [status("n3", 0, 1, "follower", 3, "n1"), status("n4", 0, 2, "follower", 3, "n2")]
    parts += [status("n1", 10, 11, "leader", 3, "n1"), status("n2", 20, 21, "leader", 3, "n2")]
    (found,) = verdict(*parts).anomalies
    wording(found.summary, "n1", "leader", "n2")


def test_statuses_that_are_not_atomic_are_not_compared() -> None:
    """Statuses that are not atomic are not compared, and a reason says so."""
    one, other = status("n1", 0, 5, "leader", 3), status("n2", 10, 15, "leader", 3)
    found = verdict(*(each._replace(answer=each.answer | {"atomic": False}) for each in (one, other)))
    assert found.status == "valid"
    assert "atomic" in found.reasons[0]


def test_a_term_that_goes_back() -> None:
    """A node must not report a lower term than in an earlier status. Overlapping questions prove nothing."""
    (found,) = verdict(status("n1", 0, 5, "follower", 4), status("n1", 10, 15, "follower", 3)).anomalies
    assert found.kind == "term went back"
    assert found.witness == (0, 1, 2, 3)
    assert verdict(status("n1", 0, 5, "follower", 4), status("n1", 10, 15, "follower", 4)).status == "valid"
    assert verdict(status("n1", 0, 5, "follower", 4), status("n2", 10, 15, "follower", 3)).status == "valid"
    assert verdict(status("n1", 0, 12, "follower", 4), status("n1", 10, 15, "follower", 3)).status != "invalid"


@pytest.mark.parametrize(
    ("between", "expected"),
    [
        (fault("kill", 6, 8, ["n1"]), "valid"),
        (fault("kill", 2, 3, ["n1"]), "valid"),
        (fault("kill", 6, 8), "valid"),
        (fault("kill", 6, 8, ["n2"], inject="info"), "valid"),
        (fault("wipe", 6, 8, ["n1"]), "valid"),
        (fault("kill", 6, 8, ["n2"]), "invalid"),
        (fault("kill", 20, 30, ["n1"]), "invalid"),
        (fault("pause", 6, 8, ["n1"]), "invalid"),
        (fault("partition", 6, 8), "invalid"),
    ],
)
def test_a_term_may_be_lost_in_a_restart(between: list[Did], expected: str) -> None:
    """A restart explains a lower term, because the old term may not have been on the node's disk."""
    assert verdict(status("n1", 0, 5, "follower", 4), between, status("n1", 10, 15, "follower", 3)).status == expected


def test_missing_answers_are_valid() -> None:
    """No answer, an answer without a term, and a history without any status are valid."""
    silent = status("n1", 0, NEVER, "leader", 3)
    assert verdict(silent, status("n2", 10, 15, "leader", 3)).status == "valid"
    assert verdict(status("n1", 0, 5, "leader", None), status("n2", 10, 15, "leader", None)).status == "valid"
    assert verdict().status == "valid"


@pytest.mark.parametrize(
    "value", [None, 7, {}, {"role": 1}, {"role": "leader", "term": "3"}, {"role": "x", "leader": 4}]
)
def test_a_malformed_status_is_named(value: Any) -> None:
    """A malformed status is an error that names the event."""
    with pytest.raises(HistoryError, match=r"event 1\b.*status"):
        verdict(status("n1", 0, 5, "leader", 3)._replace(answer=value))


def test_the_table_of_terms() -> None:
    """The table shows for each leader of each term who saw it, and from when to when."""
    told = history(
        status("n1", 0, 5, "leader", 3, "n1"),
        status("n2", 10, 15, "follower", 3, "n1"),
        status("n2", 20, 25, "follower", 4, "n3"),
    )
    found = [
        (each.term, each.leader, each.first_ns // MS, each.last_ns // MS, each.observers) for each in term_leaders(told)
    ]
    assert found == [(3, "n1", 5, 15, ("n1", "n2")), (4, "n3", 25, 25, ("n2",))]


def test_many_statuses_cost_little() -> None:
    """50,000 valid statuses of five nodes are checked before the test times out."""
    parts = [status(f"n{at % 5}", at, at + 1, "follower", at // 1000, "n1") for at in range(50_000)]
    assert verdict(*parts).status == "valid"


@pytest.mark.parametrize(
    ("kind", "terms", "expected"),
    [("kill", [1], "invalid"), ("kill", [0, 1], "invalid"), ("kill", [0, 8], "valid"), ("membership", [1], "valid")],
)
def test_a_restart_does_not_excuse_a_term_below_one_that_the_node_led(kind, terms, expected) -> None:
    """A restarted node may forget the term 9, in which it only followed."""
    before = [status("n1", 0, 1, "leader", 8), status("n2", 0, 1, "follower", 8), status("n1", 2, 3, "follower", 9)]
    after = [status("n1", 10 + 2 * at, 11 + 2 * at, "follower", term) for at, term in enumerate(terms)]
    assert verdict(before, fault(kind, 6, 8, ["n1"]), after).status == expected
