"""The changes that certainly happened, by what clients wrote and what watches delivered."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.watches.operations import SET, RecordedWatch, WatchedWrite, WatchHistory
from kingslayer.checkers.words import seconds, show
from kingslayer.history.op import thaw

Change = tuple[int, str]
"""The revision and the key of a change."""


class KnownChanges:
    """The changes that certainly happened, and the anomalies that show while they are collected.

    Attributes:
        acknowledged: the write of each acknowledged change.
        delivered: the first watch that delivered each change, and the value's name; in the order of the deliveries.
        explained: the changes, acknowledged or delivered, for which there is a write.
        inferred: the writes of unknown outcome that alone explain a delivered change, with its revision.
        findings: the deliveries that contradict the writes, or each other.
    """

    def __init__(self, history: WatchHistory) -> None:
        self.acknowledged: dict[Change, WatchedWrite] = {}
        self.delivered: dict[Change, tuple[RecordedWatch, Any]] = {}
        self.explained: set[Change] = set()
        self.inferred: list[tuple[WatchedWrite, int]] = []
        self.findings: list[Finding] = []
        self._history = history
        self._acknowledge()
        self._deliver()
        self._explain()

    @cached_property
    def explained_columns(self) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        """The explained changes, in order: their revisions, and the indexes of their keys in Deliveries.keys."""
        deliveries = self._history.deliveries
        rank = {key: number for number, key in enumerate(deliveries.keys)}
        delivered = deliveries.firsts[self._explained_firsts]
        undelivered = [change for change in self.acknowledged if change not in self.delivered]
        revision = np.concatenate(
            (deliveries.revision[delivered], np.array([change[0] for change in undelivered], np.int64))
        )
        key = np.concatenate(
            (deliveries.key[delivered], np.array([rank[change[1]] for change in undelivered], np.int64))
        )
        order = np.lexsort((key, revision))
        return revision[order], key[order]

    @cached_property
    def explained_deliveries(self) -> NDArray[np.bool_]:
        """Whether the change of each delivery is explained."""
        return self._explained_firsts[self._history.deliveries.change]

    @cached_property
    def _explained_firsts(self) -> NDArray[np.bool_]:
        """Whether each change is explained, in the order of Deliveries.firsts."""
        firsts = self._history.deliveries.firsts
        explained = np.empty(len(firsts), bool)
        # `self.delivered` has the same changes as `firsts`, but in the order of their deliveries.
        explained[np.argsort(firsts)] = [change in self.explained for change in self.delivered]
        return explained

    def _acknowledge(self) -> None:
        """Collect the acknowledged changes, and report two writes of one key at the same revision."""
        for write in self._history.writes:
            if write.revision is None:
                continue
            other = self.acknowledged.setdefault((write.revision, write.key), write)
            if other is not write:
                summary = f"{wrote(other)} and {wrote(write)} were both acknowledged at revision {write.revision}"
                events = events_of(other.operation, write.operation)
                self.findings.append(Finding("revision given twice", summary, events, write.key))
        self.explained.update(self.acknowledged)

    def _deliver(self) -> None:
        """Collect the first delivery of each change, and report each watch that delivered a different value."""
        deliveries = self._history.deliveries
        for watch, change in self._changes(np.sort(deliveries.firsts)):
            self.delivered[change[0], change[1]] = watch, self._history.name(change)

        first_values = deliveries.name[deliveries.firsts][deliveries.change]
        different = np.flatnonzero(deliveries.name != first_values)
        _, first_per_watch = np.unique(deliveries.watch[different], return_index=True)
        for watch, change in self._changes(different[first_per_watch]):
            revision, key = change[:2]
            first_watch, first_value = self.delivered[revision, key]
            other = f"{watching(watch)} delivered {_value(self._history.name(change))}"
            summary = f"{_delivered(first_watch, (revision, key), first_value)}, but {other}"
            self.findings.append(
                Finding("watches disagree", summary, events_of(first_watch.operation, watch.operation), key)
            )

    def _changes(self, rows: NDArray[np.int64]) -> Iterator[tuple[RecordedWatch, list[Any]]]:
        """Yield the watch and the change of each of these deliveries."""
        watch_numbers = self._history.deliveries.watch[rows]
        places = rows - self._history.deliveries.begins[watch_numbers]
        for number, place in zip(watch_numbers.tolist(), places.tolist(), strict=True):
            watch = self._history.watches[number]
            yield watch, watch.changes[place]

    def _explain(self) -> None:
        """Find a write for each change that was delivered."""
        unknown_writes: defaultdict[tuple[str, Any], list[WatchedWrite]] = defaultdict(list)
        for write in self._history.writes:
            if write.revision is None:
                unknown_writes[write.key, write.name].append(write)
        used: defaultdict[tuple[str, Any], int] = defaultdict(int)
        for change, (watch, value) in self.delivered.items():
            revision, key = change
            acknowledged = self.acknowledged.get(change)
            if acknowledged is not None:
                if acknowledged.name != value:
                    summary = f"{_delivered(watch, change, value)}, but that change is {wrote(acknowledged)}"
                    events = events_of(watch.operation, acknowledged.operation)
                    self.findings.append(Finding("wrong value", summary, events, key, wrong=watch.operation))
                elif acknowledged.operation.invoke > watch.operation.ret:
                    self._never_made(watch, change, value, f"{wrote(acknowledged)} began only later")
                continue
            # Deliveries are in the order of their completions, writes in that of their invocations. So if any choice of
            # distinct writes explains all deliveries, then this one does: the first delivery gets the first write.
            writes = unknown_writes[key, value]
            used_count = used[key, value]
            used[key, value] += 1
            if used_count < len(writes) and writes[used_count].operation.invoke < watch.operation.ret:
                self.explained.add(change)
                if len(writes) == 1:
                    self.inferred.append((writes[0], revision))
                continue
            self._never_made(watch, change, value, self._why_never(key, value, used_count, bool(writes)))

    def _why_never(self, key: str, value: Any, used_count: int, has_unknown_write: bool) -> str:
        """Return why no write explains a delivery.

        Args:
            key, value: what was delivered. The value of a deletion is None.
            used_count: how many earlier deliveries of this key and value needed a write of unknown outcome.
            has_unknown_write: whether any write of this key and value has an unknown outcome.
        """
        same_writes = (write for write in self._history.writes if (write.key, write.name) == (key, value))
        elsewhere = next((write for write in same_writes if write.revision is not None), None)
        if value is not None and elsewhere is not None and self._history.with_values:
            return f"{wrote(elsewhere)} was acknowledged at revision {elsewhere.revision}"
        if used_count:
            return "every write of it had already been delivered at another revision"
        if has_unknown_write:
            return "no write of it had begun by then"
        return "no write of it can have happened at that revision"

    def _never_made(self, watch: RecordedWatch, change: Change, value: Any, why: str) -> None:
        summary = f"{_delivered(watch, change, value)}, but {why}"
        self.findings.append(Finding("change never made", summary, watch.operation.events, change[1]))


def watching(watch: RecordedWatch) -> str:
    """Return what a watch was asked for, by whom and when."""
    operation = watch.operation
    begun = "now" if watch.start is None else f"revision {watch.start}"
    times = " to ".join(seconds(operation.begin_ns, operation.end_ns))
    return f"the watch of {watch.prefix} from {begun} by {operation.who} ({times})"


def wrote(write: WatchedWrite) -> str:
    """Return what was written, and by whom."""
    invocation = write.operation.invocation
    what = f"the delete of {write.key}" if write.name is None else f"the put of {show(invocation.value)} to {write.key}"
    return f"{what} by {write.operation.who}"


def _delivered(watch: RecordedWatch, change: Change, value: Any) -> str:
    return f"{watching(watch)} delivered {_value(value)} as the change of {change[1]} at revision {change[0]}"


def _value(value: Any) -> str:
    """Write a delivered value for a message. SET stands for a value that the watch does not deliver."""
    if value is None:
        return "a deletion"
    return "a value" if value == SET else show(thaw(value))
