"""The checker of successes: a run with too few of them is not valid."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from kingslayer.checkers.every_run.stats import Stats, op_table, unread
from kingslayer.history.history import History
from kingslayer.history.verdict import OpCounts
from tests.checkers.histories import Did, history


def _history(**outcomes: dict[str, int]) -> History:
    """Return a history with so many operations of each f and outcome."""
    return history(
        Did(f, kind=kind, end=1)
        for f, counts in outcomes.items()
        for kind, number in counts.items()
        for _ in range(number)
    )


def test_counts_of_each_operation() -> None:
    """Each f has its own counts."""
    table = op_table(_history(read={"ok": 3, "info": 1}, cas={"fail": 2}))
    assert table == {"read": OpCounts(invoke=4, ok=3, fail=0, info=1), "cas": OpCounts(invoke=2, ok=0, fail=2, info=0)}


def test_enough_successes_are_valid() -> None:
    """A run that mostly works passes; an f that was seldom tried need not have succeeded."""
    assert Stats().check(_history(read={"ok": 60, "fail": 20}, cas={"fail": 20})).status == "valid"


def test_no_operation_at_all_is_unknown(wording) -> None:
    """An empty history proves nothing."""
    wording(Stats().check(History([])).reasons, 0, 10)


def test_hardly_anything_succeeded_is_unknown(wording) -> None:
    """Few successes among many are unknown, by number and by share."""
    few = Stats(min_ok=10).check(_history(read={"ok": 9, "info": 5}))
    assert few.status == "unknown"
    wording(few.reasons, 9, 14, 10)
    rare = Stats(min_ok_ratio=0.5).check(_history(read={"ok": 20, "fail": 80}))
    wording(rare.reasons, 20, 100, 50)


def test_an_operation_that_never_succeeded_is_unknown(wording) -> None:
    """One f that was tried often and never succeeded is named, with how it ended."""
    verdict = Stats(often=50).check(_history(read={"ok": 60}, cas={"fail": 40, "info": 10}))
    wording(verdict.reasons, 50, "cas", 40, 10)


def test_the_most_frequent_error_is_named(wording) -> None:
    """A user whose client always raises the same error reads it in the verdict."""
    events = [
        replace(op, error="KeyError: 'id' at my_system.py:41" if op.index % 10 else "timed out")
        if op.type == "info"
        else op
        for op in _history(write={"info": 50}).events
    ]
    few, none = Stats().shortfall(History(events))
    wording(few, 0, 50, 10)
    wording(none, "KeyError: 'id' at my_system.py:41")


def test_values_that_nobody_read_prove_nothing(wording) -> None:
    """A run in which only writes succeeded is unknown; one read that succeeded is enough."""
    verdict = Stats().check(_history(write={"ok": 60}, read={"info": 3}))
    assert verdict.status == "unknown"
    wording(verdict.reasons[0], "write")
    assert Stats().check(_history(write={"ok": 60}, read={"ok": 1})).status == "valid"


def test_reads_prove_nothing_if_every_write_failed(wording) -> None:
    """A short run against a server that refuses all changes is unknown; a change that may have happened is enough."""
    verdict = Stats().check(_history(write={"fail": 20}, cas={"fail": 20}, read={"ok": 60}))
    wording(verdict.reasons, "write", "cas")
    for outcome in ("ok", "info"):
        assert Stats().check(_history(write={"fail": 20}, cas={outcome: 1}, read={"ok": 60})).status == "valid"


@pytest.mark.parametrize(
    ("parts", "tells"),
    [([["w", "x", 1]], False), ([[":w", "x", 1]], False), ([["w", "x", 1], ["r", "x", 1]], True), (None, True)],
)
def test_a_transaction_tells_something_if_it_reads(parts: Any, tells: bool) -> None:
    """Transactions that only write are no evidence."""
    assert bool(unread(history([Did("txn", value=parts, answer=parts, end=1)]))) != tells


@pytest.mark.parametrize(("read", "tells"), [("x", True), ("y", False)])
def test_a_read_tells_something_only_of_its_own_key(read: str, tells: bool) -> None:
    """This holds in a transaction, and in a history of several registers."""
    wrote, saw = [["w", "x", 1]], [["r", read, None]]
    transactions = [Did("txn", value=wrote, answer=wrote, end=1), Did("txn", value=saw, answer=saw, begin=2, end=3)]
    registers = [Did("write", key="x", value=1, end=1), Did("read", key=read, begin=2, end=3)]
    assert [not unread(history(each)) for each in (transactions, registers)] == [tells, tells]
