"""Explains an anomaly that rests on an inferred order of writes: finds a few transactions that prove it, and tells why.

Nothing here changes a verdict. Each smaller set of transactions is decided again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import permutations
from typing import Final, NamedTuple

import numpy as np

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.transactions.cycles import introduced, kind_of, names_of, told
from kingslayer.checkers.transactions.decision import decide, facts_of
from kingslayer.checkers.transactions.facts import Facts
from kingslayer.checkers.transactions.graph import CycleEdge, Graph
from kingslayer.checkers.transactions.levels import DECIDED, READ_SKEW, Edge, ForbiddenCycle, Level, Sight
from kingslayer.checkers.transactions.records import Numbers, TransactionTable
from kingslayer.checkers.transactions.search import Effort

FRACTURED_READ: Final = "fractured read"
CAUSALITY: Final = "causality violation"
_KINDS: Final = {Sight.EARLIER: FRACTURED_READ, Sight.SOURCES: FRACTURED_READ, Sight.CAUSES: CAUSALITY}

TRY_STEPS: Final = 2_000_000
"""The steps of a search that only serves to say more about an anomaly."""
_WORK_MAX: Final = 400_000
"""Shrinking ends when it has looked at this many transactions. A try counts as _WORK_PER_TRY more."""
_WORK_PER_TRY: Final = 400
_TOLD_MAX: Final = 12
"""The proof is told for this many transactions."""


class _Order(NamedTuple):
    """The statement that one transaction committed before another one that wrote one of its keys."""

    first: int
    second: int

    @property
    def opposite(self) -> _Order:
        return _Order(self.second, self.first)


class _Proof(NamedTuple):
    """Orders that are impossible, each with the cycle that it would close, and the cycle that their opposites close."""

    impossible: dict[_Order, list[CycleEdge]]
    cycle: list[CycleEdge]


def ruled_out(transactions: TransactionTable, level: Level, deadline_s: float) -> list[str]:
    """Return the weakest levels that the transactions break, among those that `level` implies."""
    broken: list[str] = []
    for name, decided_level in DECIDED.items():
        may_be_weakest = level.implies(decided_level) and not any(
            decided_level.implies(DECIDED[weaker]) for weaker in broken
        )
        # `level` itself is known to be broken.
        if may_be_weakest and (
            decided_level == level
            or decide(transactions, decided_level, Effort(TRY_STEPS, deadline_s)).status == "invalid"
        ):
            broken.append(name)
    return broken


def explained(transactions: TransactionTable, level: Level, near: Numbers, deadline_s: float) -> Finding:
    """Return the finding of a broken level, with a small witness and, if possible, a step-by-step proof.

    Args:
        transactions: the transactions that break the level.
        level: the isolation level.
        near: some transactions near the anomaly.
        deadline_s: after this time, by time.monotonic, the witness stays as large as it is.
    """
    witness = _shrunk(transactions, level, near, Effort(TRY_STEPS, deadline_s))
    # Explain the anomaly at the weakest level that the witness breaks.
    level = next((DECIDED[name] for name in ruled_out(witness, level, deadline_s)), level)
    facts = facts_of(witness, level)
    count = len(witness.rows)
    stage = level.cycles[-1] if level.is_searched else READ_SKEW
    proof = _shortest_proof(facts, stage, level.order) if count <= _TOLD_MAX and Edge.RW in stage.edges else None

    names = names_of(range(count))
    cycles = [*proof.impossible.values(), proof.cycle] if proof else []
    if proof:
        sentences = [
            f"Suppose that {names[first]} committed before {names[second]}. Then {told(facts, steps, names)}. "
            f"So {names[second]} committed before {names[first]}. "
            for (first, second), steps in proof.impossible.items()
        ]
        why = f"{''.join(sentences)}{'But then ' if sentences else ''}{told(facts, proof.cycle, names)}"
    else:
        why = f"no order of their writes explains what these {count:,} transactions read"

    events = events_of(*map(facts.operation, names))
    kind = _KINDS.get(level.sight) or kind_of(stage, cycles, level.order)
    # Blame a reader that missed a write, preferably in the last cycle of the proof.
    wrong = next(
        (facts.operation(step.source) for steps in cycles[::-1] for step in steps if step.kind is Edge.RW), None
    )
    return Finding(kind, f"{why}. {introduced(facts, names)}", events, wrong=wrong)


def _shrunk(transactions: TransactionTable, level: Level, near: Numbers, effort: Effort) -> TransactionTable:
    """Return a small subset of the transactions that still breaks the level."""
    # Sort the transactions by their distance to the closest transaction in `near`.
    numbers = np.arange(len(transactions.rows))
    near = np.unique(near)
    next_near = np.minimum(np.searchsorted(near, numbers), len(near) - 1)
    distance = np.minimum(abs(near[next_near] - numbers), abs(near[next_near - 1] - numbers))
    by_distance = np.argsort(distance, kind="stable")

    # Grow a window around `near` until it breaks the level.
    size = 16
    while size < len(numbers) and not effort.is_late():
        if decide(subset := transactions.only(by_distance[:size]), level, effort).status == "invalid":
            transactions = subset
            break
        size *= 4

    # Remove ever smaller chunks, as long as the remainder breaks the level.
    work = 0
    size = len(transactions.rows)
    while size > 1:
        size = (size + 1) // 2
        end = len(transactions.rows)
        while end > 0 and work < _WORK_MAX and not effort.is_late():
            subset = transactions.only(np.r_[: max(end - size, 0), end : len(transactions.rows)])
            if decide(subset, level, effort).status == "invalid":
                transactions = subset
            work = work + len(subset.rows) + _WORK_PER_TRY
            end = end - size
    return transactions


def _shortest_proof(facts: Facts, stage: ForbiddenCycle, order_edges: Edge) -> _Proof | None:
    """Return a proof without a needless step; None if it takes more than one assumption at a time."""
    writes = zip(*(column.tolist() for column in facts.writes), strict=True)
    write_orders = sorted(
        {_Order(first, second) for (first, key), (second, other_key) in permutations(writes, 2) if key == other_key}
    )
    proof = _proof(facts, stage, order_edges, write_orders)

    # Try to do without each assumption, the last one first.
    for dropped in [*proof.impossible][::-1] if proof else ():
        proof = proof and (
            _proof(facts, stage, order_edges, [kept for kept in proof.impossible if kept != dropped]) or proof
        )
    return proof


def _proof(facts: Facts, stage: ForbiddenCycle, order_edges: Edge, write_orders: Sequence[_Order]) -> _Proof | None:
    """Rule out some of these orders, one after the other, until their opposites close a cycle."""
    graph = facts.graph
    impossible = dict[_Order, list[CycleEdge]]()

    def refuted() -> Iterator[tuple[_Order, list[CycleEdge]]]:
        """Yield each remaining order of two writers that would close a cycle, with that cycle."""
        for candidate in write_orders:
            if candidate not in impossible:
                yield from (
                    (candidate, steps) for steps in _assuming(facts, graph, candidate).cycles(stage, order_edges)
                )

    while not (cycle := next(graph.cycles(stage, order_edges), None)):
        if not (refutation := next(refuted(), None)):
            return None
        impossible[refutation[0]] = refutation[1]
        graph = _assuming(facts, graph, refutation[0].opposite)
    return _Proof(impossible, cycle)


def _assuming(facts: Facts, graph: Graph, order: _Order) -> Graph:
    """Return a graph with the dependencies that follow from an order of two writers."""
    key, writer, reader, seen, *_ = facts.versions
    graph = graph.copy()
    numbers, keys = facts.writes
    shared_keys = np.intersect1d(keys[numbers == order.first], keys[numbers == order.second])
    graph.add(order.first, order.second, Edge.WW, shared_keys)

    # Whoever read the first writer's version of a shared key also precedes the second writer.
    is_replaced = (writer[seen] == order.first) & np.isin(key[seen], shared_keys)
    graph.add(reader[is_replaced], order.second, Edge.RW, key[seen[is_replaced]])
    return graph
