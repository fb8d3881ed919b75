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
    """Return new pairs of intervals whose order follows from the graph, without those that follow from these.

    Args:
        dag: its order must fit the known pairs, too.
        intervals: between its nodes.
        known: pairs whose order is certain.
    """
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
    for first, other in known:
        sources[begin[other]] += ends[first]
        before[other] |= 1 << bit_of[first]
    begun = [0] * len(dag.order)  # of each node, the intervals that begin no later
    members: dict[int, int] = defaultdict(int)
    for interval, node in enumerate(begin):
        begun[node] |= 1 << bit_of[interval]
        members[group[interval]] |= 1 << bit_of[interval]
    for node in dag.order.tolist():
        for source in sources[node]:
            begun[node] |= begun[source]
    found = []
    for other, nodes in ends.items():
        earlier = 0
        for node in nodes:
            earlier |= begun[node]
        earlier &= members[group[other]] & ~(1 << bit_of[other])
        while earlier:
            first = interval_of[earlier.bit_length() - 1]
            if not before[other] >> bit_of[first] & 1:
                found.append((first, other))
            earlier &= ~begun[begin[first]]
    return found
