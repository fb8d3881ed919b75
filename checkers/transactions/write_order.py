"""Whether some order of the writes to each key explains the reads, at the levels that forbid lost updates.

A transaction that read a version and wrote the key comes right after that version's writer. So the versions of a key
form chains. Each chain lasts from its first write to the last read of its last version, and no other chain of the key
may overlap it. At snapshot isolation, a transaction has two nodes: it reads at its start and writes at its commit.
There, the chains must not overlap from their first start to their last commit either. At cursor stability, a chain
ends with its last write: a transaction that only reads a key may see any version.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from kingslayer.checkers._kernels.intervals import Order
from kingslayer.checkers.transactions.facts import Facts
from kingslayer.checkers.transactions.graph import Dag, table
from kingslayer.checkers.transactions.pruning import Intervals, implied
from kingslayer.checkers.transactions.records import Numbers
from kingslayer.checkers.transactions.search import Effort, Search
from kingslayer.history.verdict import Status

PRUNED_MAX: Final = 30_000
"""Pruning is quadratic. It is done for graphs of up to this many nodes, and needs 100 MB then."""


class WriteOrder:
    """The search for such an order.

    Args:
        facts: without a lost update.
        dag: their dependencies. The search changes its order.
        with_readers: a chain lasts until its last version was read.
    """

    def __init__(self, facts: Facts, dag: Dag, *, with_readers: bool) -> None:
        self._dag = dag
        self._intervals = _intervals(facts, dag, with_readers)
        begin, group, interval_of_end, end = self._intervals
        node_count = len(dag.order)
        interval_count = len(begin)
        tables = (
            table(interval_count, interval_of_end, end),  # by interval, the nodes at which it ends
            table(node_count, begin, np.arange(interval_count)),  # by node, the intervals that begin there
            table(node_count, end, interval_of_end),  # by node, the intervals that end there
        )
        self._search = Search(Order(dag.order, table(node_count, dag.source, dag.target), begin, group, *tables))

    def search(self, effort: Effort) -> Status:
        """Return whether an order of the writes explains the reads. After "unknown", the search can go on."""
        return self._search.run(effort)

    def prune(self, effort: Effort) -> bool:
        """Infer orders until nothing more follows. Return False if they contradict each other."""
        is_small = max(len(self._dag.order), len(self._intervals.begin)) <= PRUNED_MAX
        while (
            is_small and not effort.is_late() and (pairs := implied(self._dag, self._intervals, self._search.certain()))
        ):
            if not self._search.know(pairs):
                return False
        return True

    def near(self) -> Numbers:
        """Return the transactions at which the search ended without an order."""
        begin, _, interval_of_end, end = self._intervals
        nodes = np.append(begin[[*self._search.last]], end[np.isin(interval_of_end, self._search.last)])
        nodes_per_transaction = self._dag.width
        return nodes // nodes_per_transaction


def _intervals(facts: Facts, dag: Dag, with_readers: bool) -> Intervals:
    """Return the span of each chain of versions in the graph. Intervals of one group must not overlap.

    The chains of one key form a group. An interval begins at the commit of its chain's first write. It ends at the
    commit of the last write and, if `with_readers`, at the start of each transaction that read the last version.
    """
    number, key, version, replaced = facts.unordered
    written = np.full(len(facts.versions.key) + 1, -1)  # of each version, the place of its write
    written[version] = np.arange(len(number))
    written[-1] = -1

    # Link each write to the write that it replaced, and follow the links to the head of its chain.
    before = written[replaced]
    head = np.where(before < 0, np.arange(len(number)), before)
    while np.any(head != (further := head[head])):
        head = further

    # A tail is a write that nothing replaced. The extra last entry serves the index -1, which means "no write".
    is_tail = np.ones(len(number) + 1, np.bool_)
    is_tail[before] = False
    is_tail[-1] = False
    tails = np.flatnonzero(is_tail)
    first = number[head[tails]]
    last = number[tails]
    group = np.unique(key[tails], return_inverse=True)[1]

    # Pair each chain with each node at which it ends.
    read = written[facts.versions.seen]
    is_of_tail = is_tail[read] & with_readers
    chains = np.arange(len(tails))
    chain_of_end = np.append(chains, (np.cumsum(is_tail) - 1)[read[is_of_tail]])
    end = np.append(dag.commit(last), dag.start(facts.versions.reader[is_of_tail]))
    if dag.width == 1:
        return Intervals(first, group, chain_of_end, end)

    # At snapshot isolation, each chain gets a second interval, from its first start to its last commit. These intervals
    # form groups of their own.
    begin = np.append(dag.commit(first), dag.start(first))
    chain_count = len(tails)
    return Intervals(
        begin,
        np.append(group, group + chain_count),
        np.append(chain_of_end, chains + chain_count),
        np.append(end, end[:chain_count]),
    )
