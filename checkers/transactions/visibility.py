"""Whether each transaction sees all writes of the transactions that it knows of, at the levels below snapshots.

If a transaction knows of a writer of a key, and reads the version of another writer, then that version is the later
one. The level holds exactly if these orders and the dependencies form no cycle. See Biswas and Enea, "On the Complexity
of Checking Transactional Consistency" (OOPSLA 2019), and Møldrup and Pavlogiannis, "AWDIT" (PLDI 2025).

Sets of transactions are the bits of integers, by their places in a topological order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

import numpy as np

from kingslayer.checkers.transactions.facts import Facts
from kingslayer.checkers.transactions.graph import Dag, components
from kingslayer.checkers.transactions.levels import Edge, Level, Sight
from kingslayer.checkers.transactions.records import Numbers
from kingslayer.checkers.transactions.search import Effort
from kingslayer.history.verdict import Status

BLOCK: Final = 8192
"""This many writers are followed at a time. That bounds the memory."""


def check_sight(facts: Facts, dag: Dag, level: Level, effort: Effort) -> tuple[Status, Numbers]:
    """Return whether the level holds, and some transactions near an anomaly if it does not.

    Args:
        dag: the transactions' dependencies, without those of kind RW.
        level: its `sight` says whose writes a read must see.
        effort: after its time, the status is unknown.
    """
    places = _Places(facts, dag, level)
    pairs: list[tuple[int, int]] = []
    for block_start in range(0, len(dag.order), BLOCK):
        if effort.is_late():
            return "unknown", dag.order[block_start : block_start + 1]
        for reader, known_writer, writer in places.orders(block_start):
            if writer < 0:  # nothing comes before the initial version
                return "invalid", dag.order[[reader, known_writer]]
            pairs.append((known_writer, writer))

    # The level is broken if one of these orders of writers closes a cycle with the dependencies.
    earlier, later = dag.order[np.array(pairs, np.int64).reshape(-1, 2).T]
    component = components(len(dag.order), np.append(dag.source, earlier), np.append(dag.target, later))
    on_cycle = np.flatnonzero(component[earlier] == component[later])[:1]
    return "invalid" if len(on_cycle) else "valid", np.append(earlier[on_cycle], later[on_cycle])


class _Places:
    """The reads and writes of the transactions, by their places."""

    def __init__(self, facts: Facts, dag: Dag, level: Level) -> None:
        self._sight = level.sight
        # A place is a position in the topological order. The appended entry keeps -1, "no writer", as -1.
        place = np.append(np.argsort(dag.order), -1)
        key, writer, reader, seen, *_ = facts.versions
        # Leave out the reads of values whose writer is unknown.
        kept = facts.by_part[~facts.is_foreign[seen[facts.by_part]]]
        self._reads: list[list[tuple[int, int]]] = [[] for _ in dag.order]  # keys and writers, in the order of parts
        columns = place[reader[kept]].tolist(), key[seen[kept]].tolist(), place[writer[seen[kept]]].tolist()
        for reader_place, read_key, writer_place in zip(*columns, strict=True):
            if writer_place != reader_place:
                self._reads[reader_place].append((read_key, writer_place))

        self._before: list[list[int]] = [[] for _ in dag.order]  # predecessors other than by a read
        source, target = facts.graph.edges(level.order | (Edge.WW if level.sight is Sight.DEPENDENCIES else 0))
        for before, after in zip(place[source].tolist(), place[target].tolist(), strict=True):
            self._before[after].append(before)
        self._writer = place[facts.writes[0]]
        self._key = facts.writes[1]

    def orders(self, low: int) -> Iterator[tuple[int, int, int]]:
        """Yield (reader, known writer, source): the reader knows of a writer of a key, and read that key from source.

        Only the known writers in the block that begins at `low` are yielded.
        """
        # Each set of writers is a bit mask, in which bit i stands for the transaction at place `low` + i.
        writers: dict[int, int] = defaultdict(int)  # by key
        is_in_block = (self._writer >= low) & (self._writer < low + BLOCK)
        for place, key in zip(self._writer[is_in_block].tolist(), self._key[is_in_block].tolist(), strict=True):
            writers[key] |= 1 << place - low

        past: dict[int, int] = defaultdict(int)  # whom the readers of each transaction know of
        ordered: dict[tuple[int, int], int] = {}  # by version, the writers that are known to be no later
        for place in range(low, len(self._reads)):
            reads = self._reads[place]
            known = 0
            sources = [source for _, source in reads if self._sight is not Sight.EARLIER]
            for predecessor in self._before[place] + sources:
                known |= past[predecessor]
            for key, source in reads:
                known |= past[source]
                if unordered := known & writers[key] & ~ordered.setdefault((key, source), past[source]):
                    ordered[key, source] |= unordered
                # Yield the latest writer, and skip the writers that are known to precede that writer.
                while unordered:
                    last = low + unordered.bit_length() - 1
                    yield place, last, source
                    unordered &= ~past[last]
            own_bit = 1 << (place - low) if place < low + BLOCK else 0
            past[place] = (known if self._sight >= Sight.CAUSES else 0) | own_bit
