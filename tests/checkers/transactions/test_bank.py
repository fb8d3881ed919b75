"""The checker of banks: each anomaly beside its valid twin, and the forms of balances."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.transactions.bank import Bank
from kingslayer.history.history import History
from kingslayer.history.op import Op


def reads(*values: Any, keys: str = "") -> History:
    """Return a transfer that never ends, and reads with these answers."""
    events = [Op(0, 0, 9, "invoke", "transfer")]
    for number, value in enumerate(values):
        key = keys[number] if keys else None
        events += [Op(2 * number + 1, number, number, "invoke", "read", key=key)]
        events += [Op(2 * number + 2, number, number, "ok", "read", key=key, value=value)]
    return History(events)


@pytest.mark.parametrize(
    ("seen", "kinds"),
    [
        ({"0": 7, "1": 13}, []),
        ([20, 0], []),
        ("#{0 9, 1 11}", []),
        ("#{0 9.9M, 1 10.1M}", []),
        ("#{0 1/3, 1 59/3}", []),
        (["0.10", "19.90"], []),
        ([0.1 + 0.2, 19.7], []),
        ([0.31, 19.7], ["wrong total"]),
        (["0.10", "19.9000000000000000001"], ["wrong total"]),
        ("#{0 9, 1 10}", ["wrong total"]),
        ([21, -1], ["negative balance"]),
        ([20], ["wrong accounts"]),
        ([10, 10, 0], ["wrong accounts"]),
        ([20, None], ["wrong accounts"]),
        (None, ["wrong accounts", "wrong total"]),
    ],
)
def test_each_read_has_the_usual_accounts_and_total(seen: Any, kinds: list[str]) -> None:
    """The odd read is blamed, even if it is the first one."""
    anomalies = Bank(allow_negative_balances=False).check(reads(seen, [10, 10], [10, 10])).anomalies
    assert [anomaly.kind for anomaly in anomalies] == kinds
    assert all(anomaly.blame and anomaly.blame.event == 1 for anomaly in anomalies)


def test_each_key_is_a_bank_of_its_own(wording) -> None:
    """Only a given total holds for all of them."""
    history = reads({"a": 5}, {"b": -6}, keys="xy")
    assert Bank().check(history).status == "unknown"
    alone = Bank(allow_negative_balances=False).check(reads({"a": 5}))
    assert alone.status == "valid"
    wording(alone.proved)
    assert Bank().check(reads(*2 * [{"a": 5}, {"b": -6}], keys="xyxy")).status == "valid"
    assert [anomaly.witness for anomaly in Bank(total_amount=5).check(history).anomalies] == [(3, 4)]


@pytest.mark.parametrize("seen", [5, "#{0", "#{0 :rich}", [True], [[0, 10]], [float("nan")], ["1e999999999"]])
def test_other_answers_are_refused(seen: Any, wording) -> None:
    """A balance is a number or nil."""
    with wording.raises(HistoryError, "event 2"):
        Bank().check(reads(seen))


def test_a_bank_needs_balances() -> None:
    """Without any, nothing is proved."""
    assert {Bank().check(history).status for history in (reads(), reads({}, None))} == {"unknown"}
