"""What is known about the transactions of a history: which come before which, and what is wrong by itself."""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.transactions.graph import Graph
from kingslayer.checkers.transactions.levels import FUTURE_READ, LOST_UPDATE, Edge
from kingslayer.checkers.transactions.records import Numbers, TransactionTable
from kingslayer.checkers.transactions.succession import distinct, spans, successions
from kingslayer.checkers.words import show
from kingslayer.history.history import FAIL, INFO, NEVER_COMPLETES, OK
from kingslayer.history.op import thaw

NEVER_WRITTEN: Final = "value never written"
"""An anomaly only if the history is known to be complete."""


class Versions(NamedTuple):
    """The versions of all keys: who wrote, read and replaced them. All are int64.

    Attributes:
        key: the key of each version.
        writer: the transaction that wrote each version; -1 if nobody knows.
        reader, seen: for each read the transaction and the version.
        old, newer: pairs of a version and a transaction that certainly wrote a later one of the same key.
    """

    key: Numbers
    writer: Numbers
    reader: Numbers
    seen: Numbers
    old: Numbers
    newer: Numbers


class CommittedWrites(NamedTuple):
    """Committed writes, the last one of each transaction to each key. All are int64[writes].

    Attributes:
        number, key: as in Parts.
        version: the version that it wrote; -1: no read shows it.
        replaced: the version that the transaction had read; -1: none.
    """

    number: Numbers
    key: Numbers
    version: Numbers
    replaced: Numbers


def key_name(key: object) -> str:
    """Return a key for messages. A bare number would look like a value."""
    return f"key {key}" if type(key) is int else show(key)


class Facts:
    """The dependencies and the findings.

    Attributes:
        graph: a node for each transaction, and what must come before what.
        findings: anomalies that a single key shows. Not every level forbids them.
        strange: how many values were read that no transaction here wrote.
        is_foreign: bool[versions], whether it is not an initial version and its writer is not known.
        by_part: int64[reads], the places of the reads, those of each transaction in its order.
        writes: pairs of a committed transaction and a key that it wrote.
        unordered: the writes whose order no read shows.
        longest_readers: by key, the transaction whose read shows the order of the appends to that list.
        undecided: for each key whose writes cannot be told apart, why. Such a key proves nothing.
        committed: bool[transactions], which certainly took effect.
        failed: bool[transactions], which certainly did not.
        begin, end: int64[transactions], as in kingslayer.history.history.RecordedOperation `invoke` and `ret`.
        process: int64[transactions].
        operation: returns the events of a transaction.
    """

    def __init__(self, transactions: TransactionTable) -> None:
        columns = transactions.history.columns
        rows = transactions.rows
        none = np.empty(0, np.int64)
        outcome = columns.outcome[rows]
        self.graph = Graph(len(rows))
        self.findings: list[Finding] = []
        self.strange = 0
        self.versions = Versions(none, none, none, none, none, none)
        self.is_foreign = np.empty(0, np.bool_)
        self.by_part = none
        self.writes = none, none
        self.unordered = CommittedWrites(none, none, none, none)
        self.longest_readers: dict[int, int] = {}
        self.undecided: dict[int, str] = {}
        self.committed = outcome == OK
        self.failed = outcome == FAIL
        self.begin = columns.invoke[rows]
        self.end = np.where(outcome == INFO, NEVER_COMPLETES, columns.complete[rows])
        self.process = columns.process[rows]
        self.operation = transactions.operation
        self.clock = transactions.history.clock
        self._keys = transactions.parts.keys

    def were_seen(self, numbers: Numbers) -> None:
        """Record that the writes of these transactions were read. Those of unknown outcome then count as committed."""
        self.committed[numbers] = ~self.failed[numbers]

    def found(self, kind: str, summary: str, key: int, *numbers: int) -> None:
        """Add a finding that some transactions prove. The first one got the wrong answer."""
        operations = [self.operation(number) for number in numbers]
        self.findings.append(Finding(kind, summary, events_of(*operations), thaw(self._keys[key]), wrong=operations[0]))

    def found_strange(self, count: int, value: str, key: int, reader: int) -> None:
        """Count `count` values that nobody wrote, and add a finding for `value`, which is one of them."""
        self.strange += count
        summary = f"{self.who(reader)} saw {value} in {self.name(key)}, but no transaction wrote it there"
        self.found(NEVER_WRITTEN, summary, key, reader)

    def found_future(self, value: str, key: int, reader: int) -> None:
        """Add a finding for a transaction that read its own later write."""
        summary = f"{self.who(reader)} saw {value} in {self.name(key)} before its own transaction wrote it there"
        self.found(FUTURE_READ, summary, key, reader)

    def who(self, number: int) -> str:
        """Return the process of a transaction, for messages."""
        return self.operation(number).who

    def name(self, key: int) -> str:
        """Return a key for messages."""
        return key_name(thaw(self._keys[key]))

    def in_order(self, order: Edge) -> None:
        """Add dependencies for the order of each process, or for the order of real time."""
        numbers = np.flatnonzero(self.committed)
        begin = self.begin[numbers]
        end = self.end[numbers]
        if order & Edge.PROCESS:
            before, after = successions(self.process[numbers], begin, end)
            self.graph.add(numbers[before], numbers[after], Edge.PROCESS)
        if order & Edge.REALTIME:
            # To avoid an edge per pair, add a chain of auxiliary nodes (joints): one for each moment between an end
            # and a later begin. The appended -1 means "no such moment"; `Graph.add` drops edges with that node.
            sorted_ends = np.sort(end)
            ended_before = np.searchsorted(sorted_ends, begin)  # a count for each transaction
            moments = distinct(ended_before[ended_before > 0])
            joints = np.append(self.graph.joints(len(moments)), -1)
            self.graph.add(joints[:-2], joints[1:-1], Edge.REALTIME)

            # Each transaction precedes the first moment after its end, and follows the last moment before its begin.
            next_moment = np.searchsorted(moments, np.searchsorted(sorted_ends, end, "right"))
            self.graph.add(numbers, joints[next_moment], Edge.REALTIME)
            last_moment = np.where(ended_before > 0, np.searchsorted(moments, ended_before), -1)
            self.graph.add(joints[last_moment], numbers, Edge.REALTIME)

    def depend(self, versions: Versions, is_update: NDArray[np.bool_]) -> None:
        """Add the dependencies that follow from who wrote, read and replaced each version.

        Args:
            is_update: bool[reads], whether the reader wrote to the key afterwards.
        """
        key, writer, reader, seen, old, newer = versions
        self.versions = versions
        self.graph.add(writer[seen], reader, Edge.WR, key[seen])

        # A pair (version, transaction) is encoded as version * size + transaction.
        size = len(self.committed)
        updates = np.flatnonzero(is_update)
        updates = updates[np.unique(seen[updates] * size + reader[updates], return_index=True)[1]]
        self._lost_updates(reader[updates], seen[updates])

        # For each version, find its later writers. For each read, find whether the reader is one of those writers.
        pairs = distinct(old * size + newer)
        old, newer = np.divmod(pairs, size)
        first_newer = np.searchsorted(old, np.arange(len(key) + 1))
        newer_count = np.diff(first_newer)
        own = seen * size + reader
        is_replaced_by_reader = np.append(pairs, -1)[np.searchsorted(pairs, own)] == own

        # If a version has one later writer, each reader gets a direct edge to that writer.
        single = np.flatnonzero(~is_replaced_by_reader & (newer_count[seen] == 1))
        self.graph.add(reader[single], newer[first_newer[seen[single]]], Edge.RW, key[seen[single]])

        # Many readers and many writers share a joint, or there would be too many edges.
        many = np.flatnonzero(~is_replaced_by_reader & (newer_count[seen] > 1))
        shared_versions, which = np.unique(seen[many], return_inverse=True)
        joints = self.graph.joints(len(shared_versions))
        self.graph.add(reader[many], joints[which], Edge.JOINT, key[seen[many]])
        which, newer_index = spans(first_newer[shared_versions], newer_count[shared_versions])
        self.graph.add(joints[which], newer[newer_index], Edge.RW, key[shared_versions[which]])

        # Readers who replaced the version themselves get edges of their own: otherwise they would seem to depend on
        # themselves. Two of them are enough for a cycle.
        own = updates[(is_replaced_by_reader & (newer_count[seen] > 1))[updates]]
        # The reads are sorted by version, so this keeps the first two of each version.
        own = own[np.append(np.ones(min(2, len(own)), np.bool_), seen[own[2:]] != seen[own[:-2]])]
        which, newer_index = spans(first_newer[seen[own]], newer_count[seen[own]])
        self.graph.add(reader[own[which]], newer[newer_index], Edge.UPDATE, key[seen[own[which]]])

    def _lost_updates(self, reader: Numbers, seen: Numbers) -> None:
        """Look for two transactions that read the same version of a key and then wrote to it. `seen` is sorted."""
        for at in np.flatnonzero(seen[1:] == seen[:-1]).tolist():
            if at and seen[at - 1] == seen[at]:
                continue  # this version has been reported already
            transaction = int(reader[at])
            other = int(reader[at + 1])
            key = int(self.versions.key[seen[at]])
            first = self.who(transaction)
            second = self.who(other)
            who = f"two transactions of {first}" if first == second else f"{first} and {second}"
            summary = f"{who} both wrote to {self.name(key)} and had seen the same "
            summary += "version of it, so neither took the other's update into account"
            self.found(LOST_UPDATE, summary, key, transaction, other)
