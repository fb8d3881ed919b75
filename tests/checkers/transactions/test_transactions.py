"""Transactions: each anomaly beside its nearest valid twin, and random histories against an oracle."""

from __future__ import annotations

from random import Random
from typing import Any, NamedTuple

import pytest

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.checkers.transactions.checker import ListAppend, RwRegister
from kingslayer.checkers.transactions.long_fork import LongFork
from kingslayer.history.history import History
from kingslayer.history.op import Op
from tests.checkers.transaction_histories import try_one
from tests.checkers.transaction_oracle import CHECKERS, Tried, history_of


class Case(NamedTuple):
    """An anomaly.

    Attributes:
        kind: its name.
        bad: the transactions, each as words such as "append x 1" or "r x 1 2", after "fail:" if it failed.
        good: the nearest history without it.
        forbids, allows: the weakest level that forbids it, and the strongest one below that allows it.
        apart: one transaction came after the other, by the same process.
    """

    kind: str
    bad: list[str]
    good: list[str]
    forbids: str
    allows: str = ""
    apart: bool = False


CASES = [
    Case("write cycle (G0)", ["append x 1, append y 1", "append x 2, append y 2", "r x 1 2, r y 2 1"],
         ["append x 1, append y 1", "append x 2, append y 2", "r x 1 2, r y 1 2"], "read-uncommitted"),
    Case("circular information flow (G1c)", ["append x 1, r y 2", "append y 2, r x 1"],
         ["append x 1, r y", "append y 2, r x 1"], "read-committed", "read-uncommitted"),
    Case("aborted read (G1a)", ["fail: append x 1", "r x 1"], ["fail: append x 1", "r x"],
         "read-committed", "read-uncommitted"),
    Case("intermediate read (G1b)", ["append x 1, append x 2", "r x 1"], ["append x 1, append x 2", "r x 1 2"],
         "read-committed", "read-uncommitted"),
    Case("lost update", ["r x, append x 1", "r x, append x 2", "r x 1 2"],
         ["r x, append x 1", "r x 1, append x 2", "r x 1 2"], "snapshot-isolation", "read-committed"),
    Case("internal contradiction", ["append x 1, r x"], ["append x 1, r x 1"], "snapshot-isolation", "read-committed"),
    Case("read skew (G-single)", ["append x 1, append y 1", "r x, r y 1"], ["append x 1, append y 1", "r x 1, r y 1"],
         "snapshot-isolation", "read-committed"),
    Case("read skew (G-nonadjacent)", ["append x 1", "append y 2", "r x 1, r y", "r x, r y 2"],
         ["append x 1", "append y 2", "r x 1, r y", "r x 1, r y 2"], "snapshot-isolation", "read-committed"),
    Case("write skew (G2-item)", ["r x, append y 1", "r y, append x 2"], ["r x, append y 1", "r y 1, append x 2"],
         "serializable", "snapshot-isolation"),
    Case("read skew (G-single-realtime)", ["append x 1", "r x"], ["append x 1", "r x 1"],
         "strict-serializable", "serializable", True),
    Case("read skew (G-single-process)", ["append x 1", "r x"], ["append x 1", "r x 1"],
         "strong-session-snapshot-isolation", "snapshot-isolation", True),
    Case("inconsistent order", ["append x 1", "append x 2", "r x 1", "r x 2 1"],
         ["append x 1", "append x 2", "r x 2", "r x 2 1"], "read-uncommitted"),
    Case("inconsistent order", ["append x 1, append x 2", "append x 3", "r x 2 1 3"],
         ["append x 1, append x 2", "append x 3", "r x 1 2 3"], "read-uncommitted"),
    Case("future read", ["r x 1, append x 1"], ["r x, append x 1"], "read-committed", "read-uncommitted"),
    Case("duplicate element", ["append x 1, r x 1 1"], ["append x 1, r x 1"], "read-uncommitted"),
    Case("internal contradiction", ["append x 1, r x 1 1"], ["append x 1, r x 1"], "read-atomic"),
    Case("inconsistent order", ["append x 1, append x 2", "r x 2"], ["append x 1, append x 2", "r x 1 2"],
         "read-uncommitted"),
    Case("value never written", ["append x 1", "r x 1 7"], ["append x 1", "r x 1"], "read-uncommitted"),
    Case("lost update", ["r x, append x 1", "r x, r x, append x 2"], ["r x, append x 1", "r x 1, r x 1, append x 2"],
         "cursor-stability", "causal"),
    Case("fractured read", ["append x 1, append y 1", "r y 1, r x"], ["append x 1, append y 1", "r y 1, r x 1"],
         "monotonic-atomic-view", "cursor-stability"),
    Case("fractured read", ["append x 1, append y 1", "r x, r y 1"], ["append x 1, append y 1", "r x, r y"],
         "read-atomic", "monotonic-atomic-view"),
    Case("causality violation", ["append x 1", "r x 1, append y 2", "r y 2, r x"],
         ["append x 1", "r x 1, append y 2", "r y 2, r x 1"], "causal-cerone", "read-atomic"),
    Case("causality violation", ["append x 1", "r x"], ["append x 1", "r x 1"], "causal", "causal-cerone", True),
    Case("read skew (G-single)", ["append x 1, append y 1", "append y 2", "r x, r y 1 2"],
         ["append x 1, append y 1", "append y 2", "r x 1, r y 1 2"], "consistent-view", "causal"),
    Case("duplicate element", ["append x 1", "r x 1 1"], ["append x 1", "r x 1"], "read-uncommitted"),
    Case("aborted read (G1a)", ["fail: append x 1", "r x, r x 1"], ["fail: append x 1", "r x, r x"],
         "read-committed", "read-uncommitted"),
    Case("intermediate read (G1b)", ["append x 1, append x 2", "r x, r x 1"],
         ["append x 1, append x 2", "r x 1 2, r x 1 2"], "read-committed", "read-uncommitted"),
]  # fmt: skip


def transactions(lines: list[str], *, apart: bool = False) -> History:
    """Return transactions that all happen at once, or one after the other."""
    tried = []
    for number, line in enumerate(lines):
        outcome, _, text = line.rpartition(": ")
        parts: list[list[Any]] = []
        for part in text.split(", "):
            f, key, *values = part.split()
            parts.append([f, key, [*map(int, values)] if f == "r" else int(values[0])])
        place = (2 * number, 2 * number + 1) if apart else (number, len(lines) + number)
        tried.append(Tried(parts, *place, outcome or "ok", 0 if apart else number))
    return history_of(tried)


@pytest.mark.parametrize("case", CASES, ids=[f"{case.kind}, {case.forbids}" for case in CASES])
def test_each_anomaly_and_its_valid_twin(case: Case) -> None:
    """An anomaly is found at the level that forbids it, and not below. The twin is valid even at the strongest one."""
    verdict = ListAppend(case.forbids).check(transactions(case.bad, apart=case.apart))
    assert case.kind in [anomaly.kind for anomaly in verdict.anomalies]
    if case.allows:
        assert ListAppend(case.allows).check(transactions(case.bad, apart=case.apart)).status == "valid"
    assert ListAppend().check(transactions(case.good, apart=case.apart)).status == "valid"


def each(*transactions: list[list[Any]]) -> History:
    """Return transactions with these parts, which all happen at once."""
    size = len(transactions)
    return history_of([Tried(parts, at, size + at, "ok", at) for at, parts in enumerate(transactions)])


@pytest.mark.parametrize(
    ("model", "level", "status"),
    [("append", "read-committed", "valid"), ("append", "snapshot-isolation", "invalid"),
     ("w", "read-committed", "valid"), ("w", "snapshot-isolation", "invalid")],
)  # fmt: skip
def test_a_transaction_may_see_two_versions(model: str, level: str, status: str) -> None:
    """Weak levels allow it, if both were committed."""
    seen: list[Any] = [[], [1]] if model == "append" else [None, 1]
    history = each([[model, "x", 1]], [["r", "x", value] for value in seen])
    assert CHECKERS[model](level).check(history).status == status


def test_each_version_of_a_register_must_be_committed() -> None:
    """This includes a version that a transaction saw later than another one."""
    checker = RwRegister("read-committed")
    replaced = each([["w", "x", 1], ["w", "x", 2]], [["r", "x", None], ["r", "x", 1]])
    assert [anomaly.kind for anomaly in checker.check(replaced).anomalies] == ["intermediate read (G1b)"]


@pytest.mark.parametrize("level", ["read-uncommitted", "read-committed"])
def test_a_foreign_version_between_two_writes_is_a_write_cycle(level: str) -> None:
    """Before both writes, or after both, it is allowed."""
    for place, kinds in ((0, []), (1, ["write cycle (G0)"]), (2, [])):
        parts: list[list[Any]] = [["w", "x", 7], ["w", "x", 8]]
        parts.insert(place, ["r", "x", 6])
        assert [anomaly.kind for anomaly in RwRegister(level).check(each(parts, [["w", "x", 6]])).anomalies] == kinds


def test_a_store_that_buffers_writes_has_no_write_cycle() -> None:
    """Its transactions never see their own writes. One that does shows that the store is of the other kind."""
    between = [[["w", "x", 7], ["r", "x", 6], ["w", "x", 8]], [["w", "x", 6]], [["w", "y", 1], ["r", "y", None]]]
    checker = RwRegister("read-committed")
    assert checker.check(each(*between)).status == "valid"
    assert checker.check(each(*between, [["w", "z", 1], ["r", "z", 1]])).status == "invalid"


def test_elements_of_any_kind() -> None:
    """Elements can be lists, and true is not 1."""
    appends: list[list[Any]] = [["append", "x", [1]], ["append", "x", True], ["append", "x", 1]]
    valid = each(appends, [["r", "x", [[1], True, 1]]], [["r", "x", []]], [["append", "y", 1], ["r", "y", [1]]])
    assert ListAppend().check(valid).status == "valid"
    assert ListAppend("read-uncommitted").check(valid).status == "valid"
    for wrong in ([[1], 1], [[True]]):
        assert ListAppend().check(each(appends, [["r", "x", [[1], True, 1]]], [["r", "x", wrong]])).status == "invalid"
    short = each([["append", "x", 1], ["append", "x", 2]], [["r", "x", [1, 2]]], [["r", "x", [True]]])
    assert ListAppend("read-uncommitted").check(short).status == "invalid"  # nobody has appended true
    assert ListAppend().check(short).status == "invalid"


def test_a_part_of_a_history_may_show_elements_that_nobody_appended(wording) -> None:
    """They may have been there before the history begins, twice as well."""
    verdict = ListAppend(is_complete=False).check(each([["r", "x", [9, 9]]]))
    assert verdict.status == "valid"
    wording(verdict.reasons[0], 2)


@pytest.mark.parametrize("checker", [ListAppend(), RwRegister()])
def test_a_complete_history_has_no_invented_values(checker: ListAppend) -> None:
    """A write of unknown outcome explains its own value, and no other."""
    for value, kinds in ((5, []), (6, ["value never written"])):
        read = ["r", "x", value if checker.write == "w" else [value]]
        tried = [Tried([[checker.write, "x", 5]], 0, 1, "info", 0), Tried([read], 2, 3, "ok", 1)]
        assert [anomaly.kind for anomaly in checker.check(history_of(tried)).anomalies] == kinds


def test_a_write_cycle_comes_with_the_read_that_shows_it() -> None:
    """The appends alone would prove nothing."""
    history = transactions(["append x 1, append y 1", "append x 2, append y 2", "r x 1 2, r y 2 1"])
    assert [anomaly.witness for anomaly in ListAppend("serializable").check(history).anomalies] == [(*range(6),)]


def test_a_cycle_is_told_as_sentences(wording) -> None:
    """The summary says for each step why one transaction came before the next one."""
    (anomaly,) = ListAppend("serializable").check(transactions(["r x, append y 1", "r y, append x 2"])).anomalies
    wording(anomaly.summary, "T1", "x", "T2", "y")
    assert anomaly.witness == (0, 1, 2, 3)


def test_what_nobody_can_decide(wording) -> None:
    """An element that was appended twice makes the verdict unknown, and a malformed transaction is an error."""
    twice = ListAppend().check(transactions(["append x 1", "append x 1", "r x 1"]))
    assert twice.status == "unknown"
    wording(twice.reasons, 1, "x")
    wrong = History([Op(0, 0, 0, "invoke", "txn", value=[["w", "x"]])])
    with wording.raises(HistoryError, "event 0"):
        RwRegister().check(wrong)
    with wording.raises(UsageError, "good"):
        ListAppend("good")


def test_a_key_that_nobody_can_decide_hides_no_other() -> None:
    """Only the lists to which an element was appended twice prove nothing."""
    lines = ["append x 1, r y 2", "append y 2, r x 1", "fail: append z 7", "append z 7"]
    assert ListAppend().check(transactions(lines)).status == "invalid"
    assert ListAppend().check(transactions(["append x 1", *lines[1:]])).status == "unknown"


def test_a_register_does_not_show_the_future() -> None:
    """A transaction cannot read what it writes later."""
    for seen, status in ((5, "invalid"), (None, "valid")):
        parts: list[list[Any]] = [["r", "x", seen], ["w", "x", 5]]
        assert RwRegister().check(history_of([Tried(parts, 0, 1, "ok", 0)])).status == status


def test_keys_of_any_kind_are_written_as_json(wording) -> None:
    """A key can be an object, a list or a boolean."""
    keys: tuple[tuple[Any, str], ...] = (({"a": 1}, '{"a": 1}'), ([1, 2], "[1, 2]"), (True, "true"))
    for key, text in keys:
        write: list[list[Any]] = [["append", key, 1]]
        read: list[list[Any]] = [["r", key, []]]
        tried = [Tried(write, 0, 1, "ok", 0), Tried(read, 2, 3, "ok", 0)]
        (anomaly,) = ListAppend().check(history_of(tried)).anomalies
        wording(anomaly.summary, "T1", text, "T2")


@pytest.mark.parametrize(
    ("fourth", "status"), [("r x 1, r y 1", "valid"), ("r x, r y 1", "invalid"), ("r y 1", "valid")]
)
def test_reads_agree_on_the_order_of_writes(fourth: str, status: str) -> None:
    """Of two reads of the same keys, one sees all that the other one sees."""
    words = "w x 1", "w y 1", "r x 1, r y", fourth, "r y"
    events = []
    for number, line in enumerate(words):
        parts = [[*part.split(), "0"][:3] for part in line.split(", ")]
        value = [[f, key, int(seen) or None] for f, key, seen in parts]
        events += [Op(2 * number, 0, number, kind, "txn", value=value) for kind in ("invoke",)]
        events += [Op(2 * number + 1, 0, number, "ok", "txn", value=value)]
    verdict = LongFork().check(History(events))
    assert verdict.status == status
    assert bool(verdict.reasons) == ("x" not in fourth)  # only then is there no pair of reads to compare


@pytest.mark.parametrize("write", CHECKERS)
@pytest.mark.parametrize("seed", range(2))
def test_random_histories_against_the_oracle(write: str, seed: int) -> None:
    """The checker forbids nothing that some order explains. It allows nothing else."""
    random = Random(seed)
    verdicts = {try_one(write, random) for _ in range(100)}
    assert verdicts == {"valid", "invalid"}
