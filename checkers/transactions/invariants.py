"""The checkers `bank` and `long-fork`: simple invariants that only isolated transactions keep."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, Final

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.transactions.records import transactions_of
from kingslayer.checkers.words import show
from kingslayer.errors import UsageError
from kingslayer.history import History, Operation
from kingslayer.op import thaw
from kingslayer.verdict import Verdict

_BALANCE: Final = re.compile(r"([\w.-]+) (-?\d+)")


class Bank:
    """Accounts between which clients transfer money. All balances together never change.

    Operations: `read` returns a map from each account to its balance. The others are transfers, and do not count.

    Detects: "wrong total": two reads of the same accounts have different totals.

    Cannot detect: a wrong balance where the total is right. Negative balances are allowed, since some banks do so.

    Cost: linear.

    Why it is sound: a transfer takes from one account what it gives to another one. So if each read sees a state
    between transactions, all totals are equal.
    """

    model = "bank"

    def __init__(self, consistency: str = "", **_: object) -> None:
        refuse_levels(self.model, consistency)
        self.name = self.model

    def check(self, history: History) -> Verdict:
        """Decide the history.

        Raises:
            HistoryError: a read returned no map of balances.
        """
        first: dict[Any, tuple[int, Operation]] = {}
        found = []
        for operation in history.operations(("read",)):
            if operation.answer is None:
                continue
            balances = _balances(history, operation)
            total = sum(balances.values())
            before, other = first.setdefault(frozenset(balances), (total, operation))
            if total != before:
                summary = f"{operation.who} saw {total} in all accounts together, but {other.who} saw {before}"
                found.append(Finding("wrong total", summary, events_of(other, operation), wrong=operation))
        if not first and len(history.columns):
            return Verdict(status="unknown", engine=self.name, reasons=("no operation read the accounts",))
        return verdict_of(self.name, found, engine=self.name, proved="All reads saw the same total.")


def _balances(history: History, read: Operation) -> dict[str, int]:
    assert read.answer is not None
    value = read.answer.value
    if isinstance(value, str) and value.startswith("#{"):  # a map of EDN whose keys are no texts
        found = [_BALANCE.fullmatch(pair) for pair in value[2:-1].split(", ")]
        value = {pair[1]: int(pair[2]) for pair in found if pair} if all(found) else None
    if not isinstance(value, dict) or any(type(balance) is not int for balance in value.values()):
        raise history.malformed(read.answer, f"{show(read.answer.value)} is no map from accounts to integers")
    return value


class LongFork:
    """Keys that are written once each, and read in groups.

    Operations: transactions such as [["w", key, value]] and [["r", key, value], ["r", other, null]], whatever their
    names are.

    Detects: "read skew (G-nonadjacent)", also called long fork: of two reads of the same keys, each sees a write that
    the other one does not.

    Cannot detect: anything else. `rw-register` finds more.

    Cost: O(n log n).

    Why it is sound: a key is written once. So in every order of the transactions, one of two reads sees all that the
    other one sees.
    """

    model = "long-fork"

    def __init__(self, consistency: str = "", **_: object) -> None:
        refuse_levels(self.model, consistency)
        self.name = self.model

    def check(self, history: History) -> Verdict:
        """Decide the history.

        Raises:
            HistoryError: an operation is no such transaction.
        """
        parts = transactions_of(history, "w").parts
        reads: dict[int, dict[Any, Any]] = defaultdict(dict)  # by transaction, what it read from each key
        for number, key, value in zip(parts.number.tolist(), parts.key.tolist(), parts.values, strict=True):
            reads[number][parts.keys[key]] = value
        for number in parts.number[~parts.is_read].tolist():
            reads.pop(number, None)
        groups: dict[Any, list[tuple[frozenset[Any], Operation]]] = defaultdict(list)
        for number, seen in reads.items():
            keys = frozenset(key for key, value in seen.items() if value is not None)
            groups[frozenset(seen)].append((keys, history.operation(number)))
        found = [finding for reads in groups.values() for finding in _forks(reads)]
        return verdict_of(self.name, found, engine=self.name, proved="All reads agree on the order of the writes.")


def _forks(reads: list[tuple[frozenset[Any], Operation]]) -> Iterator[Finding]:
    """Compare each read with the next larger one. If no two of these differ, no others do."""
    for (fewer, one), (more, other) in pairwise(sorted(reads, key=lambda read: len(read[0]))):
        if not fewer <= more:
            mine, theirs = (show(thaw(min(keys, key=str))) for keys in (fewer - more, more - fewer))
            summary = f"{one.who} saw the write to {mine} and not that to {theirs}, and {other.who} saw the opposite"
            yield Finding("read skew (G-nonadjacent)", summary, events_of(one, other))


def refuse_levels(model: str, consistency: str) -> None:
    """Refuse a level of isolation for a model that has none.

    Raises:
        UsageError: there is a level.
    """
    if consistency:
        raise UsageError(f"the model {model} has no levels of isolation", "leave out --consistency")
