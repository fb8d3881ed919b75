"""The checker of keys that are attached to leases: each anomaly beside the most similar valid history."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET

from kingslayer.api.errors import HistoryError
from kingslayer.api.features import Features
from kingslayer.checkers.leases.leased_keys import LeasedKeys
from kingslayer.history.history import History
from kingslayer.history.op import NEMESIS, STATUS, Op
from tests.checkers.histories import SECOND_NS, Did
from tests.checkers.histories import history as events_of
from tests.wording import gives

LATE_S = 3.0


def history(*ops: tuple[str, float, float, Any]) -> History:
    """Return operations on lease s1 as a history: f, when it began and returned, and the ok completion's value.

    A completion value of "?" is of unknown outcome, and one of "!" a failure; an attach asks for its value.
    """
    return events_of(
        Did(
            f,
            "s1",
            7 if f == "attach" else None,
            kind := {"?": "info", "!": "fail"}.get(str(answer), "ok"),
            answer if kind == "ok" else UNSET,
            begin_s,
            end_s,
        )
        for f, begin_s, end_s, answer in ops
    )


GRANT = ("grant", 0.0, 0.1, {"ttl_s": 2.0})
ATTACH = ("attach", 0.2, 0.3, 7)
KEPT, GONE = {"held": True}, {"held": False}
KEEP = ("keep_alive", 1.0, 1.2, KEPT)
REVOKE = ("revoke", 2.0, 2.1, KEPT)

ANOMALIES = [
    (
        "lost early",
        [GRANT, ATTACH, KEEP, ("read", 2.5, 2.6, None)],
        [GRANT, ATTACH, KEEP, ("read", 2.5, 3.1, None)],
        ["2.60", "s1", 2, "1.00"],
        4,
    ),
    (
        "lost early",
        [GRANT, ATTACH, ("read", 1.5, 1.6, None)],
        [GRANT, ATTACH, ("read", 0.25, 1.6, None)],  # it may have been read before the attach
        ["1.60", "s1", 2, "0.00"],
        4,
    ),
    (
        "lost early",
        [GRANT, ("attach", 0.2, 0.3, "?"), ("read", 1.0, 1.1, 7), ("read", 1.5, 1.6, None)],
        [GRANT, ("attach", 0.2, 0.3, "?"), ("read", 1.0, 1.55, 7), ("read", 1.5, 1.6, None)],
        ["1.60", "s1", 2, "0.00"],
        4,
    ),
    (
        "lost early",
        [GRANT, ATTACH, ("revoke", 1.5, 1.6, "!"), ("read", 1.5, 1.6, None)],
        [GRANT, ATTACH, ("revoke", 1.5, 9.0, "?"), ("read", 1.5, 1.6, None)],
        ["1.60", "s1", 2, "0.00"],
        4,
    ),
    (
        "lost early",
        [GRANT, ("keep_alive", 1.0, 1.2, GONE)],
        [GRANT, ("keep_alive", 2.0, 2.2, GONE)],
        ["1.20", "s1", 2, "0.00"],
        4,
    ),
    (
        "denied",
        [GRANT, ATTACH, ("keep_alive", 1.0, 1.2, GONE), ("read", 1.3, 1.4, 7)],
        [GRANT, ATTACH, ("keep_alive", 1.0, 2.2, GONE), ("read", 1.3, 1.4, 7)],
        ["1.20", "s1", 2, "0.00", "1.30"],
        6,
    ),
    (
        "late expiry",
        [GRANT, ATTACH, KEEP, ("read", 6.3, 6.4, 7)],
        [GRANT, ATTACH, KEEP, ("read", 6.1, 6.4, 7)],
        ["6.30", "s1", 2, "1.20"],
        4,
    ),
    (
        "late expiry",
        [GRANT, ATTACH, ("revoke", 1.0, 1.2, "?"), ("read", 5.3, 5.4, 7)],
        [GRANT, ATTACH, ("revoke", 1.0, 1.2, "?"), ("read", 1.3, 1.4, None)],
        ["5.30", "s1", 2, "0.10"],
        4,
    ),
    (
        "late expiry",
        [GRANT, ATTACH, ("keep_alive", 1.0, 1.2, "!"), ("read", 5.3, 5.4, 7)],
        [GRANT, ATTACH, ("keep_alive", 1.0, 1.2, "?"), ("read", 5.3, 5.4, 7)],
        ["5.30", "s1", 2, "0.10"],
        4,
    ),
    (
        "late expiry",
        [GRANT, ATTACH, ("keep_alive", 1.0, 1.3, KEPT), KEEP, ("read", 6.4, 6.5, 7)],
        [GRANT, ATTACH, ("keep_alive", 1.0, 1.9, KEPT), ("keep_alive", 1.1, 1.2, KEPT), ("read", 6.4, 6.5, 7)],
        ["6.40", "s1", 2, "1.30"],
        4,
    ),
    (
        "revived",
        [GRANT, ATTACH, KEEP, REVOKE, ("read", 2.2, 2.3, 7)],
        [GRANT, ATTACH, KEEP, REVOKE, ("read", 2.05, 2.3, 7)],
        ["2.20", "s1", "2.10"],
        4,
    ),
    (
        "revived",
        [GRANT, ATTACH, ("read", 2.5, 2.6, None), ("read", 2.7, 2.8, 7)],
        [GRANT, ATTACH, ("read", 2.5, 2.6, 7), ("read", 2.7, 2.8, None)],
        ["2.70", "s1", "2.60"],
        4,
    ),
    (
        "value never attached",
        [GRANT, ATTACH, ("read", 1.0, 1.1, 8)],
        [GRANT, ATTACH, ("read", 1.0, 1.1, 7)],
        ["s1", 8, "1.10"],
        2,
    ),
    (
        "value never attached",
        [GRANT, ("read", 0.1, 0.15, 7), ATTACH],
        [GRANT, ("read", 0.1, 0.25, 7), ATTACH],
        ["s1", 7, "0.15"],
        2,
    ),
]


@pytest.mark.parametrize(("kind", "bad", "good", "facts", "events"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(kind: str, bad: Any, good: Any, facts, events: int, wording) -> None:
    """The anomaly has this kind, sentence and witness, and the most similar valid history has none."""
    checker = LeasedKeys(late_s=LATE_S)
    (anomaly,) = checker.check(history(*bad)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == (kind, events)
    wording(anomaly.summary, *facts)
    assert checker.check(history(*good)).anomalies == ()


@pytest.mark.parametrize(
    ("then", "kind"),
    [
        (("read", 1.3, 1.4, 7), "denied"),
        (("read", 1.1, 1.4, 7), "lost early"),  # it may have been read before it was lost
        (("read", 1.3, 1.4, "?"), "lost early"),
        (("keep_alive", 1.3, 1.4, KEPT), "denied"),
        (("keep_alive", 1.3, 1.4, "?"), "lost early"),
    ],
)
def test_a_lease_that_is_found_again_was_denied(then: Any, kind: str) -> None:
    """Only a question that was asked after the reported end can prove that the lease had not ended."""
    verdict = LeasedKeys(late_s=LATE_S).check(history(GRANT, ATTACH, ("keep_alive", 1.0, 1.2, GONE), then))
    assert [anomaly.kind for anomaly in verdict.anomalies] == [kind]


@pytest.mark.parametrize(
    "disturbance",
    [
        [Op(8, 3 * SECOND_NS, NEMESIS, "invoke", "inject", key=0, value={"kind": "pause"})],
        [
            Op(8, 0, "status:n1", "ok", STATUS, value={"role": "leader", "term": 1}),
            Op(9, 3 * SECOND_NS, "status:n1", "ok", STATUS, value={"role": "leader", "term": 2}),
        ],
    ],
    ids=["fault", "new leader"],
)
def test_faults_and_new_leaders_delay_the_end(disturbance: list[Op]) -> None:
    """A fault delays the end of a lease, and so does a new leader, which may restart every TTL."""
    calm = history(GRANT, ATTACH, KEEP, ("read", 6.3, 6.4, 7))
    disturbed = History(sorted([*calm.events, *disturbance], key=lambda op: op.time))
    assert LeasedKeys(late_s=LATE_S).check(calm).status == "invalid"
    assert LeasedKeys(late_s=LATE_S).check(disturbed).status == "valid"


def test_a_lease_without_an_acknowledged_grant() -> None:
    """Nothing is concluded about a lease whose grant was not acknowledged, because its TTL is unknown."""
    lost = ("grant", 0.0, 0.1, "?")
    assert LeasedKeys(late_s=LATE_S).check(history(lost, ATTACH, ("read", 0.5, 0.6, None))).status == "valid"
    other = [Did("grant", "s0", kind="info", end=0.1), Did("grant", "s1", None, "ok", {"ttl_s": 2.0}, 0, 0.1)]
    early = Did("keep_alive", "s1", None, "ok", GONE, 1, 1.1)
    assert LeasedKeys(late_s=LATE_S).check(events_of([*other, early])).status == "invalid"
    assert LeasedKeys(late_s=LATE_S).check(History([])).status == "valid"


@pytest.mark.parametrize(
    ("ops", "facts"),
    [
        ([("grant", 0, 1, {"ttl_s": "2"})], ["event 1", "grant"]),
        ([("grant", 0, 1, None)], ["event 1", "grant"]),
        ([GRANT, ("keep_alive", 2, 3, True)], ["event 3", "keep_alive"]),
        ([GRANT, ("revoke", 2, 3, {"held": 1})], ["event 3", "revoke"]),
        ([GRANT, ("grant", 2, 3, {"ttl_s": 2.0})], ["event 3"]),
    ],
)
def test_a_malformed_value_is_an_error(ops: Any, facts, wording) -> None:
    """The error names the event."""
    with wording.raises(HistoryError, *facts):
        LeasedKeys(late_s=LATE_S).check(history(*ops))


@pytest.mark.parametrize(("without", "what"), [([], "key"), (["attach"], "grant")])
def test_a_valid_verdict_counts_expiries_and_speaks_of_keys_only_if_there_are_any(without, what) -> None:
    checker = LeasedKeys(late_s=LATE_S, features=Features(without=without))
    verdict = checker.check(history(GRANT, KEEP, ("keep_alive", 4.0, 4.1, GONE)))
    assert verdict.situations == {"answers_about_a_lease": 2, "expiries": 1}
    assert gives(verdict.proved, what)
