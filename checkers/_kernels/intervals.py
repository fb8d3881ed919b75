"""A topological order of a graph that grows and shrinks, and the intervals that overlap in this order.

A new edge moves only the nodes between its ends (Marchetti-Spaccamela, Nanni and Rohnert, "Maintaining a topological
order under edge insertions", 1996). An edge that is removed moves nothing.
"""

from __future__ import annotations

from array import array
from typing import Any

import cython


@cython.cclass
class Order:
    """An order of the nodes of a graph without cycles. An interval lasts from one node to the last of some others.

    Each table is a pair of int64 arrays (first, items). Its row r is `items[first[r] : first[r + 1]]`.

    Args:
        nodes: int64[n], a topological order. It is changed in place.
        edges: a table of the targets of each node's edges.
        begin, group: int64[intervals], the first node of each interval, and a number below the count of intervals.
        ends: a table of the last nodes of each interval. Each is its first node, or the edges lead there from it.
        opens, closes: tables of the intervals that each node is the first node of, and a last node of.

    Attributes:
        steps: how many nodes were visited so far.
    """

    steps = cython.declare(cython.longlong, visibility="readonly")
    nodes: cython.longlong[::1]
    begin: cython.longlong[::1]
    group: cython.longlong[::1]
    first_edge: cython.longlong[::1]
    edges: cython.longlong[::1]
    first_end: cython.longlong[::1]
    ends: cython.longlong[::1]
    first_open: cython.longlong[::1]
    opens: cython.longlong[::1]
    first_close: cython.longlong[::1]
    closes: cython.longlong[::1]
    place: cython.longlong[::1]  # of each node in `nodes`
    cursor: cython.longlong  # before this place, no intervals of a group overlap
    holder: cython.longlong[::1]  # of each group, the interval that is open at the cursor, or -1
    passed: cython.longlong[::1]  # of each interval, how many of its last nodes are before the cursor
    middle: cython.longlong[::1]  # of each interval, twice the place of its middle in the first order
    later: list  # of each interval, None or the intervals that were put after it
    visit: cython.longlong  # the number of the present walk
    visited: cython.longlong[::1]  # of each node, the last walk that reached it
    parent: cython.longlong[::1]  # of each node, from where that walk came
    through: list  # of each node, None or the pair of intervals that the walk followed to it
    queue: cython.longlong[::1]
    queued: cython.longlong

    def __init__(self, nodes: Any, edges: Any, begin: Any, group: Any, ends: Any, opens: Any, closes: Any) -> None:
        self.nodes = nodes
        self.begin = begin
        self.group = group
        self.first_edge, self.edges = edges
        self.first_end, self.ends = ends
        self.first_open, self.opens = opens
        self.first_close, self.closes = closes
        self.place, self.visited, self.parent, self.queue = [array("q", [0]) * len(nodes) for _ in range(4)]
        self.holder = array("q", [-1]) * len(begin)
        self.passed = array("q", [0]) * len(begin)
        self.later = [None] * len(begin)
        self.through = [None] * len(nodes)
        self.steps = 0
        self.cursor = 0
        self.visit = 0
        self.queued = 0
        at: cython.Py_ssize_t
        for at in range(len(nodes)):
            self.place[self.nodes[at]] = at
        self.middle = array("q", [0]) * len(begin)
        for at in range(len(begin)):
            self.middle[at] = self.place[self.begin[at]] + self._end(at)

    def overlap(self) -> tuple[int, int] | None:
        """Return the first two intervals of a group that overlap, sorted by where they were at first; or None."""
        at: cython.longlong
        node: cython.longlong
        one: cython.longlong
        other: cython.longlong
        while self.cursor < len(self.nodes):
            node = self.nodes[self.cursor]
            for at in range(self.first_open[node], self.first_open[node + 1]):
                other = self.opens[at]
                one = self.holder[self.group[other]]
                if one >= 0:
                    return (one, other) if self.middle[one] <= self.middle[other] else (other, one)
            for at in range(self.first_open[node], self.first_open[node + 1]):
                self.holder[self.group[self.opens[at]]] = self.opens[at]
            for at in range(self.first_close[node], self.first_close[node + 1]):
                one = self.closes[at]
                self.passed[one] += 1
                # An interval closes when the cursor has passed all its last nodes.
                if self.passed[one] == self.first_end[one + 1] - self.first_end[one]:
                    self.holder[self.group[one]] = -1
            self.cursor += 1
            self.steps += 1
        return None

    def add(self, one: cython.longlong, other: cython.longlong) -> list[tuple[int, int]] | None:
        """Put an interval before another one.

        Returns:
            None; or if that closes a cycle, all added pairs on the cycle. Then this pair must be removed again.
        """
        if self.later[one] is None:
            self.later[one] = []
        self.later[one].append(other)
        start: cython.longlong = self.begin[other]
        high: cython.longlong = self._end(one)
        if self.place[start] > high:  # the order is already right
            return None
        node: cython.longlong = self._walk(start, one, high)
        if node < 0:
            self._move(self.place[start], high)
            return None

        # The walk from `other` reached an end of `one`. Follow that path back.
        pairs = [(one, other)]
        while node != start:
            if self.through[node] is not None:
                pairs.append(self.through[node])
            node = self.parent[node]
        return pairs

    def remove(self, one: cython.longlong) -> None:
        """Remove the pair that was added last. `one` is its first interval."""
        self.later[one].pop()

    @cython.cfunc
    @cython.exceptval(-1, check=True)
    def _end(self, interval: cython.longlong) -> cython.longlong:
        """Return the place at which an interval ends."""
        at: cython.longlong
        last: cython.longlong = 0
        for at in range(self.first_end[interval], self.first_end[interval + 1]):
            last = max(last, self.place[self.ends[at]])
        return last

    @cython.cfunc
    @cython.exceptval(-1, check=True)
    def _walk(self, start: cython.longlong, goal: cython.longlong, high: cython.longlong) -> cython.longlong:
        """Visit what follows from a node up to the place `high`. Return a last node of the interval `goal`, or -1."""
        at: cython.longlong
        node: cython.longlong
        other: cython.longlong
        done: cython.longlong = 0
        self.visit += 1
        self.queued = 0
        self._reach(start, start, high, None)
        while done < self.queued:
            node = self.queue[done]
            done += 1
            self.steps += 1
            for at in range(self.first_edge[node], self.first_edge[node + 1]):
                self._reach(self.edges[at], node, high, None)
            for at in range(self.first_close[node], self.first_close[node + 1]):
                if self.closes[at] == goal:
                    return node
                for other in self.later[self.closes[at]] or ():
                    self._reach(self.begin[other], node, high, (self.closes[at], other))
        return -1

    @cython.cfunc
    def _reach(self, node: cython.longlong, parent: cython.longlong, high: cython.longlong, pair: Any) -> None:
        """Queue a node for the current walk, unless it was visited already or lies after the place `high`."""
        if self.place[node] <= high and self.visited[node] != self.visit:
            self.visited[node] = self.visit
            self.parent[node] = parent
            self.through[node] = pair
            self.queue[self.queued] = node
            self.queued += 1

    @cython.cfunc
    def _move(self, low: cython.longlong, high: cython.longlong) -> None:
        """Between two places, move the visited nodes behind the others."""
        at: cython.longlong
        node: cython.longlong
        # The order changes from `low` on, so undo the scan of `overlap` back to there.
        while self.cursor > low:
            self.cursor -= 1
            node = self.nodes[self.cursor]
            for at in range(self.first_close[node], self.first_close[node + 1]):
                self.passed[self.closes[at]] -= 1
                self.holder[self.group[self.closes[at]]] = self.closes[at]
            for at in range(self.first_open[node], self.first_open[node + 1]):
                self.holder[self.group[self.opens[at]]] = -1

        moved: cython.longlong = 0
        for at in range(low, high + 1):
            node = self.nodes[at]
            if self.visited[node] == self.visit:
                self.queue[moved] = node
                moved += 1
            else:
                self.nodes[at - moved] = node
                self.place[node] = at - moved
        for at in range(moved):
            self.nodes[high + 1 - moved + at] = self.queue[at]
            self.place[self.queue[at]] = high + 1 - moved + at
        self.steps += high - low
