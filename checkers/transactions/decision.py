"""Decides whether transactions keep a level. `explanation` says why they do not."""

from __future__ import annotations

from typing import Final, NamedTuple

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.transactions.facts import NEVER_WRITTEN, Facts
from kingslayer.checkers.transactions.levels import DECIDED, OF_LEVELS, READ_SKEW, Edge, Level
from kingslayer.checkers.transactions.lists import facts_of_lists
from kingslayer.checkers.transactions.records import Numbers, TransactionTable
from kingslayer.checkers.transactions.registers import facts_of_registers
from kingslayer.checkers.transactions.search import Effort
from kingslayer.checkers.transactions.visibility import check_sight
from kingslayer.checkers.transactions.write_order import WriteOrder
from kingslayer.history.verdict import Status

QUICK_STEPS: Final = 1000
"""The first search gets this many steps for each transaction."""


class LevelDecision(NamedTuple):
    """Whether some transactions keep a level.

    Attributes:
        status: unknown if the effort was spent.
        facts: what the reads show.
        findings: the anomalies of single keys that the level forbids.
        near: if the status rests on an inferred order of writes, the transactions at which the inference ended.
    """

    status: Status
    facts: Facts
    findings: list[Finding]
    near: Numbers | None = None


def facts_of(transactions: TransactionTable, level: Level) -> Facts:
    """Return what the reads show, and the order that the level asks for."""
    facts = (facts_of_lists if transactions.of_lists else facts_of_registers)(transactions, level)
    facts.in_order(level.order)
    return facts


def decide(transactions: TransactionTable, level: Level, effort: Effort) -> LevelDecision:
    """Decide a level: check each key, look for cycles of known dependencies, then search for an order of the writes."""
    facts = facts_of(transactions, level)
    # Keep the anomalies that this level forbids, and those that do not depend on the level.
    findings = [finding for finding in facts.findings if finding.kind in level.others or finding.kind not in OF_LEVELS]
    findings = [finding for finding in findings if transactions.is_complete or finding.kind != NEVER_WRITTEN]
    # `dag` is None if the known dependencies have a forbidden cycle.
    if findings or (dag := facts.graph.dag(level.cycles[-1], level.order, facts.end)) is None:
        return LevelDecision("invalid", facts, findings)

    if level.is_searched and len(facts.unordered.number):
        order = WriteOrder(facts, dag, with_readers=READ_SKEW in level.cycles)
        status = _searched(order, transactions, level, effort)
        return LevelDecision(status, facts, [], None if status == "valid" else order.near())
    if level.sight and not level.is_searched:
        status, near = check_sight(facts, dag, level, effort)
        return LevelDecision(status, facts, [], near)
    return LevelDecision("valid", facts, [])


def _searched(order: WriteOrder, transactions: TransactionTable, level: Level, effort: Effort) -> Status:
    """Return whether there is an order of the writes.

    The search starts from the order of the completions, and most histories need little of it. In a file that lists one
    process after the other, that order tells nothing. So before a long search, stronger levels are tried: they
    leave fewer choices, and an order that fits one of them fits this level too.
    """
    quick = effort._replace(steps=min(effort.steps, QUICK_STEPS * len(transactions.rows)))
    if (status := order.search(quick)) != "unknown" or quick == effort:
        return status
    with_process_order = level._replace(order=level.order or Edge.PROCESS)
    for stronger in (with_process_order, level._replace(cycles=DECIDED["serializable"].cycles)):
        if stronger != level and decide(transactions, stronger, quick).status == "valid":
            return "valid"
    return order.search(effort) if order.prune(effort) else "invalid"
