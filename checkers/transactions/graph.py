"""The dependencies between transactions as a graph, and its cycles.

Nodes are the numbers of transactions. After them come joints, which stand for many edges at once: each moment at which
a transaction ended, and the readers of some versions.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from copy import copy
from itertools import pairwise
from typing import Final, NamedTuple

# Never import networkx inside a check. The time limit may interrupt the import, and each later check of the process
# would then crash on the half-loaded library. This module loads when a checker that needs a graph is created.
import networkx as nx
import numpy as np

from kingslayer.checkers._kernels.components import connect
from kingslayer.checkers.transactions.levels import Edge, ForbiddenCycle
from kingslayer.checkers.transactions.records import Numbers

TRIES_MAX: Final = 30
"""How many edges of a component are tried to find a short cycle."""


class CycleEdge(NamedTuple):
    """An edge of a cycle, from one transaction to another.

    Attributes:
        source, target: numbers of the transactions.
        kind: why the first one comes before the second one.
        key: the key on which they met; -1 for none.
    """

    source: int
    target: int
    kind: Edge
    key: int


class _Edges(NamedTuple):
    """All edges: int64 each."""

    source: Numbers
    target: Numbers
    kind: Numbers
    key: Numbers


class Dag(NamedTuple):
    """A graph without cycles.

    Attributes:
        source, target: int64[edges].
        order: int64[nodes], a topological order.
        width: 1: each transaction is a node. 2: it has a node for its start, and the next one for its commit.
    """

    source: Numbers
    target: Numbers
    order: Numbers
    width: int

    def start(self, numbers: Numbers) -> Numbers:
        """Return the nodes at which some transactions read."""
        return self.width * numbers

    def commit(self, numbers: Numbers) -> Numbers:
        """Return the nodes at which some transactions write."""
        return self.width * numbers + self.width - 1


class Graph:
    """A graph.

    Args:
        size: how many transactions there are.
    """

    def __init__(self, size: int) -> None:
        self._transactions = size
        self._size = size
        self._added: list[_Edges] = []

    def add(self, source: Numbers | int, target: Numbers | int, kind: Edge, key: Numbers | int = -1) -> None:
        """Add edges between nodes. Those from a node to itself, and from or to -1, are left out.

        Args:
            source, target: int64[n], or one node for all edges.
            key: the key on which the transactions met.
        """
        source, target, key = np.broadcast_arrays(source, target, key)
        kept = (source >= 0) & (target >= 0) & (source != target)
        count = int(np.count_nonzero(kept))
        self._added.append(_Edges(source[kept], target[kept], np.full(count, int(kind)), key[kept]))

    def joints(self, count: int) -> Numbers:
        """Add nodes that stand for many edges, and return them."""
        self._size += count
        return np.arange(self._size - count, self._size)

    @property
    def _edges(self) -> _Edges:
        """All edges. The batches that were added since the last call are concatenated, and the result is kept."""
        if len(self._added) != 1:
            none = np.empty(0, np.int64)
            self._added = [_Edges(*map(np.concatenate, zip(*self._added, (none, none, none, none), strict=True)))]
        return self._added[0]

    def copy(self) -> Graph:
        """Return a graph with the same edges, to which others can be added."""
        other = copy(self)
        self._added = [self._edges]  # the shallow copy keeps the old list, so the two graphs share none
        return other

    def edges(self, kinds: Edge) -> tuple[Numbers, Numbers]:
        """Return the sources and the targets of the edges of some kinds."""
        is_chosen = self._edges.kind & int(kinds) != 0
        return self._edges.source[is_chosen], self._edges.target[is_chosen]

    def _subgraph(self, stage: ForbiddenCycle, order: Edge) -> tuple[int, Numbers, Numbers, Numbers]:
        """Return a graph whose cycles are those of a stage: its width (see Dag), sources, targets and rows of edges.

        The row is -1 for the edge from a start to its commit. Edges of kind RW lead from a start to a commit, and the
        others from a commit to a start. So no two of kind RW can follow each other.
        """
        rows = np.flatnonzero(self._edges.kind & int(stage.edges | order))
        source = self._edges.source[rows]
        target = self._edges.target[rows]
        if not stage.apart:
            return 1, source, target, rows

        # Split node n into its start, 2n, and its commit, 2n + 1.
        kind = self._edges.kind[rows]
        starts = 2 * np.arange(self._size)
        source = np.append(2 * source + (kind & int(Edge.RW | Edge.JOINT) == 0), starts)
        target = np.append(2 * target + (kind == Edge.RW), starts + 1)
        return 2, source, target, np.append(rows, np.full(self._size, -1))

    def dag(self, stage: ForbiddenCycle, order: Edge, end: Numbers) -> Dag | None:
        """Return the edges that a kind of cycle can have; None if there is such a cycle.

        Args:
            stage, order: as of `cycles`.
            end: int64[transactions]. The topological order follows these times where it can.
        """
        width, source, target, _ = self._subgraph(stage, order)
        size = width * self._size
        preferred_order = np.append(np.argsort(end, kind="stable"), np.arange(self._transactions, self._size))
        preferred_nodes = (width * preferred_order[:, None] + np.arange(width)[::-1]).ravel()
        rank = _inverse(preferred_nodes)

        # A depth-first search of the reversed graph starts from each node in the preferred order. It numbers a node
        # after all of the node's predecessors, so the numbers of the components are a topological order.
        place = components(size, rank[target], rank[source])[rank]
        # The graph has no cycle if each node is a component of its own.
        return Dag(source, target, _inverse(place), width) if place.max(initial=-1) == size - 1 else None

    def cycles(self, stage: ForbiddenCycle, order: Edge) -> Iterator[list[CycleEdge]]:
        """Yield one short cycle of each component that has one.

        Args:
            stage: the kind of cycle.
            order: further edges that it can have.
        """
        width, source, target, rows = self._subgraph(stage, order)
        component = components(width * self._size, source, target)
        inner_edges = np.flatnonzero(component[source] == component[target])
        for edges in _grouped(component[source[inner_edges]], inner_edges):
            cycle = _short_cycle(source[edges], target[edges], rows[edges], self._edges.kind)
            yield self._steps([row for row in cycle if row >= 0])

    def _steps(self, rows: Sequence[int]) -> list[CycleEdge]:
        """Return the cycle of the edges `rows`, with each path through joints merged into one edge."""
        columns = [column[rows].tolist() for column in self._edges]
        edges = [CycleEdge(source, target, Edge(kind), key) for source, target, kind, key in zip(*columns, strict=True)]

        # Nodes below `_transactions` are transactions, and the others are joints. Start at a transaction. A merged edge
        # gets its kind and key from the first edge of its path that is not of kind JOINT.
        start = next(number for number, edge in enumerate(edges) if edge.source < self._transactions)
        steps: list[CycleEdge] = []
        first_edge = edges[start]
        reason_edge = first_edge
        for edge in [*edges[start:], *edges[:start]]:
            if edge.source < self._transactions:
                first_edge = edge
                reason_edge = edge
            elif reason_edge.kind == Edge.JOINT:
                reason_edge = edge
            if edge.target < self._transactions:
                steps.append(CycleEdge(first_edge.source, edge.target, reason_edge.kind, reason_edge.key))
        return steps


def table(size: int, row: Numbers, item: Numbers) -> tuple[Numbers, Numbers]:
    """Group items by row, in compressed sparse row form: return `size` + 1 offsets, and the items sorted by row."""
    offsets = np.zeros(size + 1, np.int64)
    np.cumsum(np.bincount(row, minlength=size), out=offsets[1:])
    # Packing row and item into one integer and sorting that is several times as fast as argsort.
    return offsets, np.sort(row << 32 | item) & 0xFFFFFFFF


def components(size: int, source: Numbers, target: Numbers) -> Numbers:
    """Return the number of the strongly connected component of each node. No edge leads to a greater number."""
    first, targets = table(size, source, target)
    component = np.full(size, -1, np.int64)
    # The kernel fills `component`. The other new arrays are its working memory.
    seen, low, stack, path = (np.zeros(size, np.int64) for _ in range(4))
    connect(first, targets, component, seen, low, stack, path, first.copy())
    return component


def _inverse(permutation: Numbers) -> Numbers:
    inverse = np.empty_like(permutation)
    inverse[permutation] = np.arange(len(permutation))
    return inverse


def _grouped(group: Numbers, rows: Numbers) -> Iterator[Numbers]:
    """Yield the rows of each group."""
    order = np.argsort(group, kind="stable")
    bounds = np.flatnonzero(np.diff(group[order], prepend=-1, append=-1))
    for begin, end in zip(bounds[:-1].tolist(), bounds[1:].tolist(), strict=True):
        yield rows[order[begin:end]]


def _short_cycle(source: Numbers, target: Numbers, rows: Numbers, kind: Numbers) -> list[int]:
    """Return the edges of the shortest cycle through one of a few edges of a component.

    Args:
        source, target: the endpoints of the component's edges.
        rows: the edges' numbers.
        kind: the kind of each edge, by its number.
    """
    edges = list(zip(source.tolist(), target.tolist(), rows.tolist(), strict=True))
    graph = nx.DiGraph()
    # Of several edges between two nodes, the last one added remains: the edge of the simplest kind.
    for tail, head, row in sorted(edges, key=lambda edge: -int(kind[edge[2]])):
        graph.add_edge(tail, head, row=row)

    # An edge and the shortest path back from its head to its tail form a cycle.
    sampled_edges = edges[:: max(1, len(edges) // TRIES_MAX)]
    nodes = min((nx.shortest_path(graph, head, tail) for tail, head, _ in sampled_edges), key=len)
    return [graph.edges[edge]["row"] for edge in pairwise([nodes[-1], *nodes])]


__all__ = ["CycleEdge", "Dag", "Graph", "components", "table"]
