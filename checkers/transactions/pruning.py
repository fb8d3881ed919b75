"""Infers which intervals come before which, as Cobra (OSDI 2020) and PolySI (VLDB 2023) prune their constraints.

Two intervals of a group do not overlap. So if one begins before the other one ends, it comes first. Sets of intervals
are the bits of integers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from kingslayer.checkers.transactions.graph import Dag
from kingslayer.checkers.transactions.records import Numbers
from kingslayer.checkers.transactions.search import Pair


class Intervals(NamedTuple):
    """Intervals between nodes.

    Attributes:
        begin, group: int64[intervals].
        of, end: pairs of an interval and one of its last nodes.
    """

    begin: Numbers
    group: Numbers
    of: Numbers
    end: Numbers


def implied(dag: Dag, intervals: Intervals, known: Iterable[Pair]) -> list[Pair]:
    """Return the new pairs of intervals whose order follows from the graph. Transitive pairs are left out.

    Args:
        dag: its order must fit the known pairs, too.
        intervals: between its nodes.
        known: pairs whose order is certain.
    """
    # A set of intervals is a bit mask. The bits are in the topological order of the intervals' begins.
    by_begin = np.argsort(np.argsort(dag.order)[intervals.begin], kind="stable")
    interval_of = by_begin.tolist()
    bit_of = np.argsort(by_begin).tolist()
    begin = intervals.begin.tolist()
    group = intervals.group.tolist()
    ends: dict[int, list[int]] = defaultdict(list)
    for interval, node in zip(intervals.of.tolist(), intervals.end.tolist(), strict=True):
        ends[interval].append(node)

    sources: dict[int, list[int]] = defaultdict(list)
    for source, target in zip(dag.source.tolist(), dag.target.tolist(), strict=True):
        sources[target].append(source)
    before: dict[int, int] = defaultdict(int)  # of each interval, those that are known to come before it
    for first, second in known:
        sources[begin[second]] += ends[first]
        before[second] |= 1 << bit_of[first]

    begun_by = [0] * len(dag.order)  # of each node, the intervals that begin no later
    members: dict[int, int] = defaultdict(int)
    for interval, node in enumerate(begin):
        begun_by[node] |= 1 << bit_of[interval]
        members[group[interval]] |= 1 << bit_of[interval]
    for node in dag.order.tolist():
        for source in sources[node]:
            begun_by[node] |= begun_by[source]

    # Intervals of a group do not overlap, so an interval that begins before another one ends comes first.
    new_pairs = []
    for second, nodes in ends.items():
        earlier = 0
        for node in nodes:
            earlier |= begun_by[node]
        earlier &= members[group[second]] & ~(1 << bit_of[second])
        # Take the interval that begins last, and drop all intervals that are known to begin before it.
        while earlier:
            first = interval_of[earlier.bit_length() - 1]
            is_known = before[second] >> bit_of[first] & 1
            if not is_known:
                new_pairs.append((first, second))
            earlier &= ~begun_by[begin[first]]
    return new_pairs
