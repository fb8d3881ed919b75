"""The checker of elections: each anomaly beside the most similar valid history."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.elections.checker import Elections
from kingslayer.history.history import History
from kingslayer.history.leaders import term_leaders
from kingslayer.history.verdict import Verdict
from tests.checkers.histories import Did, history


def op(process: int, begin_ms: int, end_ms: int, f: str, asked: Any, value: Any, kind: str = "ok") -> Did:
    """One operation on the election e."""
    return Did(f, "e", asked, kind, value, begin_ms, end_ms, process)


def campaign(
    process: int, begin_ms: int, end_ms: int, name: str, term: int, ttl_ms: int = 100, kind: str = "ok"
) -> Did:
    asked = {"id": name, "ttl_s": ttl_ms / 1000}
    return op(process, begin_ms, end_ms, "campaign", asked, asked | {"term": term}, kind)


def leader(process: int, begin_ms: int, end_ms: int, name: str | None, term: int = 0) -> Did:
    return op(process, begin_ms, end_ms, "leader", None, name and {"id": name, "term": term})


def renew(process: int, begin_ms: int, end_ms: int, held: bool) -> Did:
    return op(process, begin_ms, end_ms, "renew", None, {"held": held})


def resign(process: int, begin_ms: int, end_ms: int, held: bool = True, kind: str = "ok") -> Did:
    return op(process, begin_ms, end_ms, "resign", None, {"held": held}, kind)


def watch(process: int, begin_ms: int, end_ms: int, *seen: tuple[str, int] | None) -> Did:
    events = [{"ns": at, "kind": "changed"} | ({"id": e[0], "term": e[1]} if e else {}) for at, e in enumerate(seen)]
    return op(process, begin_ms, end_ms, "watch", {"for_s": 0.1}, events)


def write(process: int, at_ms: int, name: str, term: int, sequence: int, fenced: bool = True) -> Did:
    value = {"id": name, "term": term, "sequence": sequence, "fenced": fenced}
    return op(process, at_ms, at_ms + 1, "write", None, value)


def told(*done: Did) -> History:
    return history(done, unit_ns=1_000_000)


def check(*done: Did) -> Verdict:
    return Elections().check(told(*done))


def kinds(*done: Did) -> set[str]:
    return {anomaly.kind for anomaly in check(*done).anomalies}


A, B = campaign(1, 0, 10, "a", 1), campaign(2, 0, 300, "b", 2)

CASES = [
    ("two leaders in one term", [A, campaign(2, 200, 210, "b", 1)], [A, campaign(2, 200, 210, "b", 2)]),
    ("two leaders in one term", [A, B, watch(3, 300, 400, ("b", 1))], [A, B, watch(3, 300, 400, ("b", 2))]),
    ("term went back", [A, B, leader(3, 301, 310, "a", 1)], [A, B, leader(3, 299, 310, "a", 1)]),
    (
        "term went back",
        [campaign(1, 0, 10, "a", 5), campaign(2, 200, 210, "b", 4)],
        [campaign(1, 0, 10, "a", 5), campaign(2, 5, 210, "b", 4)],
    ),
    (
        "term went back",
        [A, B, watch(3, 300, 400, ("b", 2), ("a", 1))],
        [A, B, watch(3, 300, 400, ("a", 1), None, ("b", 2)), watch(4, 420, 430, ("a", 1))],
    ),
    (
        "never a candidate",
        [A, leader(3, 200, 210, "x", 2)],
        [A, leader(3, 200, 210, "x", 2), campaign(2, 209, 400, "x", 0, 9, "info")],
    ),
    (
        "never a candidate",
        [A, campaign(2, 200, 201, "x", 0, 9, "fail"), leader(3, 205, 210, "x", 2)],
        [A, campaign(2, 200, 201, "x", 0, 9, "info"), leader(3, 205, 210, "x", 2)],
    ),
    (
        "led after it resigned",
        [A, resign(1, 20, 30), leader(3, 31, 32, "a", 1)],
        [A, resign(1, 20, 30), leader(3, 30, 32, "a", 1)],
    ),
    (
        "led after it resigned",
        [A, resign(1, 20, 30), leader(3, 31, 32, "a", 1)],
        [A, resign(1, 20, 30, kind="info"), leader(3, 31, 32, "a", 1)],
    ),
    ("two leaders at once", [A, campaign(2, 20, 98, "b", 2)], [A, campaign(2, 20, 99, "b", 2)]),
    (
        "two leaders at once",
        [A, renew(1, 50, 60, True), campaign(2, 80, 140, "b", 2)],
        [A, renew(1, 50, 60, True), campaign(2, 80, 150, "b", 2)],
    ),
    (
        "two leaders at once",
        [A, renew(1, 150, 160, True), campaign(2, 80, 140, "b", 2)],
        [A, renew(1, 150, 160, False), campaign(2, 80, 140, "b", 2)],
    ),
    (
        "two leaders at once",
        [A, campaign(2, 20, 39, "b", 2), resign(1, 40, 60)],
        [A, campaign(2, 20, 41, "b", 2), resign(1, 40, 60, kind="info")],
    ),
    ("lost early", [A, leader(3, 20, 90, None)], [A, leader(3, 20, 101, None)]),
    ("lost early", [A, leader(3, 11, 90, None)], [A, leader(3, 10, 90, None)]),
    ("lost early", [A, leader(3, 39, 39, None), resign(1, 40, 60)], [A, resign(1, 40, 60), leader(3, 40, 40, None)]),
    (
        "lost early",
        [A, campaign(2, 20, 200, "b", 2, kind="info"), leader(3, 20, 90, "b", 2)],
        [A, campaign(2, 20, 200, "b", 2, kind="info"), leader(3, 20, 90, "a", 1), leader(3, 99, 101, "b", 2)],
    ),
]


@pytest.mark.parametrize(("kind", "broken", "valid"), CASES)
def test_each_anomaly_and_its_valid_twin(kind: str, broken: list[Any], valid: list[Did]) -> None:
    """The history has exactly this anomaly, and the most similar valid history has none."""
    assert kinds(*broken) == {kind}
    assert check(*valid).anomalies == ()


@pytest.mark.parametrize(("kind", "broken", "valid"), CASES)
def test_a_witness_proves_by_itself(kind: str, broken: list[Any], valid: list[Did]) -> None:
    """The events of the witness and all campaigns are enough to find the same anomaly."""
    (found,) = check(*broken).anomalies
    kept = [event for event in told(*broken).events if event.index in found.witness or event.f == "campaign"]
    assert {anomaly.kind for anomaly in Elections().check(History(kept)).anomalies} == {kind}


def test_elections_have_terms_of_their_own() -> None:
    """The same term in two elections is valid."""
    assert check(A, campaign(2, 20, 30, "b", 1)._replace(key=["other"])).status == "valid"


def test_writes_after_a_newer_leader(wording) -> None:
    """A write after that of a newer leader is a reason and not an anomaly, even if no fence refused it."""
    late = check(A, B, write(2, 310, "b", 2, 1), write(1, 320, "a", 1, 2, fenced=False))
    assert late.status == "valid"
    wording(late.reasons[0], "unsafe but fenced", "0.32", "process 1", "term 1")
    unfenced = check(A, B, write(2, 310, "b", 2, 1), write(1, 320, "a", 1, 2)).reasons[0]
    assert unfenced.startswith("unsafe: ")
    wording(unfenced, "0.32")
    assert check(A, B, write(1, 310, "a", 1, 1), write(2, 320, "b", 2, 2)).reasons == ()


def test_nobody_campaigned() -> None:
    """A leader without any campaign is an anomaly, and watches of other workloads are not read as leaders."""
    assert kinds(leader(3, 20, 30, "a", 1)) == {"never a candidate"}
    assert check() == check(leader(3, 20, 30, None))
    assert check().status == "valid"
    assert term_leaders(told(op(1, 0, 1, "watch", "prefix", [{"key": "k", "revision": 1}]))) == ()


def test_an_answer_without_id_and_term_names_nobody(wording) -> None:
    """An answer without an id and a term means that nobody leads, like null."""
    (seen,) = check(A, op(1, 20, 21, "leader", None, {})).anomalies
    wording(seen.summary)


@pytest.mark.parametrize(
    "done",
    [
        [op(1, 0, 1, "campaign", {"id": "a"}, {"id": "a", "term": 1})],
        [op(1, 0, 1, "campaign", None, {"id": "a", "term": 1, "ttl_s": 1})],
        [op(1, 0, 1, "campaign", {"id": "a"}, {"id": "a", "term": "1", "ttl_s": 1})],
        [A, op(1, 20, 21, "renew", None, None)],
        [A, op(1, 20, 21, "leader", None, {"id": 4, "term": 1})],
        [A, op(1, 20, 21, "watch", None, {"id": "a"})],
        [A, op(1, 20, 21, "write", None, {"id": "a"})],
    ],
)
def test_a_malformed_value_is_named(done: list[Did]) -> None:
    """A value that the workload cannot have recorded is an error that names the event."""
    with pytest.raises(HistoryError, match=r"drawing: event [0-3]: "):
        check(*done)


def test_a_long_history_costs_little() -> None:
    """A valid history of 40,000 events is checked before the test times out."""
    done = []
    for at in range(5_000):
        done += [campaign(1, 8 * at, 8 * at + 1, f"c{at}", at), leader(2, 8 * at, 8 * at + 2, f"c{at}", at)]
        done += [renew(1, 8 * at + 2, 8 * at + 3, True), resign(1, 8 * at + 4, 8 * at + 5)]
    assert check(*done).status == "valid"


def test_a_leader_is_not_seen_before_its_campaign(wording) -> None:
    """The sentence says when the campaign began."""
    (seen,) = check(leader(3, 20, 30, "x", 2), campaign(2, 31, 40, "x", 2)).anomalies
    assert seen.kind == "never a candidate"
    wording(seen.summary, "x")
    assert kinds(leader(3, 20, 30, "x", 2), campaign(2, 29, 40, "x", 2)) == set()
