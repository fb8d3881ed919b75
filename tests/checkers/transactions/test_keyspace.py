"""Ordered keys with revisions: each anomaly beside its nearest valid twin, and random histories against an oracle."""

from __future__ import annotations

from random import Random

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.api.facet_values import OldRange
from kingslayer.api.facets import Compare, Delete, Entry, Part, Put, Range
from kingslayer.checkers.transactions.keyspace import KeyspaceChecker
from kingslayer.history.history import History
from kingslayer.history.op import Op
from tests.checkers.keyspace_oracle import Tried, agree, history_of

Step = tuple[int, list[Part]]
PUT: Step = (1, [Put("a", 1)])
AGAIN: Step = (2, [Put("a", 2)])
JUST_A = Range("a", "b", [Entry("a", 1, 1)])


def seen(*revisions: int) -> Part:
    """Return a range that shows the key a. Its value is its revision."""
    return Range("a", "z", [Entry("a", revision, revision) for revision in revisions])


def kinds(*steps: Step, apart: bool = True, outcomes: str = "") -> list[str]:
    """Return the kinds of the anomalies in transactions that happen one after the other, or at the same time."""
    tried = []
    for number, (revision, parts) in enumerate(steps):
        begin, end = (2 * number, 2 * number + 1) if apart else (number, len(steps) + number)
        outcome = "info" if outcomes[number : number + 1] == "?" else "ok"
        tried.append(Tried(parts, revision, begin, end, outcome))
    return [anomaly.kind for anomaly in KeyspaceChecker().check(history_of(tried)).anomalies]


@pytest.mark.parametrize(
    ("kind", "bad", "good"),
    [
        ("stale read", [PUT, AGAIN, (1, [seen(1)])], [PUT, AGAIN, (2, [seen(2)])]),
        ("revision went back", [PUT, (2, [JUST_A]), (2, [Put("b", 1)])], [PUT, (2, [JUST_A]), (3, [Put("b", 1)])]),
        ("value never written", [PUT, (1, [Range("a", "b", [Entry("a", 7, 1)])])], [PUT, (1, [seen(1)])]),
        ("inconsistent snapshot", [PUT, (1, [seen()])], [PUT, (1, [Range("b", "z")])]),
        ("inconsistent snapshot", [PUT, AGAIN, (2, [seen(1)])], [PUT, AGAIN, (3, [seen(2)])]),
        ("inconsistent snapshot", [PUT, (2, [Delete("a", "b")])], [PUT, (1, [Delete("b", "c")])]),
        ("inconsistent snapshot", [PUT, (2, [Delete("a", "b", [Entry("a", 1, 1)])]), (2, [seen(1)])],
         [PUT, (2, [Delete("a", "b", [Entry("a", 1, 1)])]), (2, [seen()])]),
        ("inconsistent snapshot", [PUT, (1, [Range("b", "c", [Entry("a", 1, 1)])])], [PUT, (1, [JUST_A])]),
        ("broken comparison", [PUT, (2, [Compare("a", 0), Put("a", 2)])], [PUT, (2, [Compare("a", 1), Put("a", 2)])]),
        ("broken comparison", [PUT, (2, [Put("a", 2), Compare("a", 0)])], [PUT, (2, [Put("a", 2), Compare("a", 1)])]),
    ],
)  # fmt: skip
def test_each_anomaly_beside_its_nearest_valid_twin(kind: str, bad: list[Step], good: list[Step]) -> None:
    """The name tells what is wrong."""
    assert kinds(*bad) == [kind]
    assert kinds(*good) == []


@pytest.mark.parametrize(
    ("revision", "saw", "found"),
    [(1, [1], []), (2, [2], []), (1, [2], ["inconsistent snapshot"]), (1, [], ["inconsistent snapshot"])],
)
def test_a_read_at_an_old_revision_sees_the_keys_of_that_one(revision: int, saw: list[int], found: list[str]) -> None:
    """A read at an old revision is not stale, although newer ones were known. A compaction is no transaction."""
    old = OldRange("a", "z", revision, [Entry("a", each, each) for each in saw])
    tried = [Tried(PUT[1], 1, 0, 1), Tried(AGAIN[1], 2, 2, 3), Tried([Put("b", 1)], 3, 4, 5, old=[old])]
    compaction = [Op(6, 6, 9, "invoke", "compact", value=1), Op(7, 7, 9, "ok", "compact", value=1)]
    verdict = KeyspaceChecker().check(History([*history_of(tried).events, *compaction]))
    assert [anomaly.kind for anomaly in verdict.anomalies] == found


@pytest.mark.parametrize(
    "answer",
    [
        {"revision": 5, "parts": [["put", "a", 1], ["put", "a", 2]]},
        {"revision": 5.5, "parts": []},
        {"revision": -1, "parts": []},
        {"revision": 1 << 70, "parts": []},
        {"revision": 5, "parts": [["if", "a", None]]},
        {"revision": 5, "parts": [["range", "a", None, []]]},
    ],
)
def test_malformed_answers_are_errors(answer: object, wording) -> None:
    """Nothing is cut off or guessed."""
    events = [Op(0, 0, 0, "invoke", "txn", value=[]), Op(1, 1, 0, "ok", "txn", value=answer)]
    with wording.raises(HistoryError, "event 1", "txn", "ok"):
        KeyspaceChecker().check(History(events))


def test_a_range_shows_each_key_once_with_its_own_value() -> None:
    """For Python, true equals 1."""
    assert kinds(PUT, (1, [Range("a", "b", [Entry("a", 1, 1), Entry("a", 1, 1)])])) == ["inconsistent snapshot"]
    assert kinds(PUT, (1, [Range("a", "b", [Entry("a", True, 1)])])) == ["value never written"]


def test_many_keys_that_come_and_go() -> None:
    """Ranges over thousands of keys that do not exist any more take no time."""
    count = 3000
    steps: list[Step] = []
    for number in range(1, count):
        entry = Entry(f"k{number}", number, 2 * number)
        steps += [(2 * number, [Put(entry.key, number)]), (2 * number + 1, [Delete("a", "z", [entry])])]
    assert kinds(*steps) == []
    last = Entry("k1", 1, 2)
    assert kinds(*steps, (2 * count, [Range("a", "z", [last])])) == ["inconsistent snapshot"]


def test_a_revision_is_given_once() -> None:
    """Two transactions at the same time can change keys, but not at the same revision."""
    assert kinds(PUT, (1, [Put("b", 1)]), apart=False) == ["revision given twice"]
    assert kinds(PUT, (2, [Put("b", 1)]), apart=False) == []


def test_unknown_outcomes_explain_what_was_seen() -> None:
    """A put counts from the revision at which it was seen. A deletion explains keys that are gone, but not for ever."""
    assert kinds((0, AGAIN[1]), (2, [seen(2)]), (3, [seen(2)]), outcomes="?") == []
    assert kinds((0, AGAIN[1]), (2, [seen(2)]), (3, [seen()]), outcomes="?") == ["inconsistent snapshot"]
    gone: Step = (0, [Delete("a", "b")])
    assert kinds(PUT, gone, (2, [seen()]), outcomes=".?") == []
    assert kinds(PUT, gone, (2, [seen()]), (3, [seen(1)]), outcomes=".?") == ["inconsistent snapshot"]


def test_a_key_with_a_time_to_live_can_vanish() -> None:
    """An expired key does not come back, and other keys stay."""
    mortal: Step = (1, [Put("a", 1, 2.0)])
    assert kinds(mortal, (2, [seen()])) == []
    assert kinds(mortal, (2, [seen()]), (3, [seen(1)])) == ["inconsistent snapshot"]


def test_what_cannot_be_decided_is_an_error(wording) -> None:
    """The error names the event, or the reason."""
    with wording.raises(HistoryError, "event 1", "txn", "ok"):
        KeyspaceChecker().check(
            History([Op(0, 0, 0, "invoke", "txn", value=[]), Op(1, 1, 0, "ok", "txn", value=[["put"]])])
        )
    with wording.raises(HistoryError, "key a", 1):
        kinds((0, PUT[1]), (0, PUT[1]), (1, [seen(1)]), outcomes="??")


@pytest.mark.parametrize("seed", range(2))
def test_random_histories_against_the_oracle(seed: int) -> None:
    """The checker forbids nothing that some order explains. Without unknown outcomes, it allows nothing else."""
    random = Random(seed)
    assert {agree(random) for _ in range(500)} == {"valid", "invalid"}
