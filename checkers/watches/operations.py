"""The operations of a history of watches: what clients wrote, and what their watches delivered."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from kingslayer.api.facets import FROM_NOW
from kingslayer.checkers._kernels import deliveries as kernel
from kingslayer.checkers.watches.deliveries import Deliveries
from kingslayer.history.effects import Effect
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import INJECT, freeze

BEFORE_ALL: Final = int(np.iinfo(np.int64).min)
"""A number that is less than every revision."""

SET: Final = ("set",)
"""The name of every value where the watches do not deliver values."""


class WatchedWrite(msgspec.Struct, frozen=True, gc=False):
    """A put or a delete that may have happened.

    Attributes:
        operation: the operation in the history.
        key: the key that it wrote.
        name: a comparison key for the value; None for a delete.
        revision: the revision that the service acknowledged; None for an unknown outcome.
    """

    operation: RecordedOperation
    key: str
    name: Any
    revision: int | None


class RecordedWatch(msgspec.Struct, frozen=True, gc=False):
    """A watch that succeeded, or that was refused because its start is compacted.

    Attributes:
        operation: the operation in the history.
        prefix, start: what was asked for. A `start` of None is the moment of the call.
        changes: the changes that it delivered, in the order of their arrival, each as [revision, key, value], or as
            [revision, key] where the watch does not deliver values.
        late: likewise, the changes that came after the watch was cancelled.
        progress: its progress notifications, each with the number of changes before it, and its revision.
    """

    operation: RecordedOperation
    prefix: str
    start: int | None
    changes: list[list[Any]]
    late: list[list[Any]]
    progress: Sequence[tuple[int, int]] = ()


@dataclass(frozen=True)
class WatchHistory:
    """A history of watches.

    Attributes:
        deliveries: everything that the watches delivered.
        with_values: whether every watch delivers values. If not, no values are compared.
        from_now: the watches that were refused because the service only has watches from now.
        expired: the watches that were refused by a service that may drop old changes at any time.
        writes: in the order of their invocations.
        watches: those that delivered a change, in the order of their completions.
        late: those that delivered a change after they were cancelled.
        notified: those with a progress notification.
        refused: those whose start is compacted, in the order of their completions.
        looks: each `revision` that succeeded, with its answer.
        compactions: (index of the invocation in History.events, revision) for each compaction that may have happened.
    """

    deliveries: Deliveries
    with_values: bool = True
    from_now: list[RecordedOperation] = field(default_factory=list)
    expired: list[RecordedOperation] = field(default_factory=list)
    writes: list[WatchedWrite] = field(default_factory=list)
    watches: list[RecordedWatch] = field(default_factory=list)
    late: list[RecordedWatch] = field(default_factory=list)
    notified: list[RecordedWatch] = field(default_factory=list)
    refused: list[RecordedWatch] = field(default_factory=list)
    looks: list[tuple[RecordedOperation, int]] = field(default_factory=list)
    compactions: list[tuple[int, int]] = field(default_factory=list)

    @cached_property
    def starts(self) -> NDArray[np.int64]:
        """The revision from which each watch was asked for; BEFORE_ALL for those from now."""
        return np.array([BEFORE_ALL if watch.start is None else watch.start for watch in self.watches], np.int64)

    @cached_property
    def misdelivering_watches(self) -> list[int]:
        """The indexes of the watches that delivered a change from before their start, or outside their prefix."""
        delivered = self.deliveries
        ranges = {prefix: delivered.keys_of(prefix) for prefix in {watch.prefix for watch in self.watches}}
        begins, ends = (np.array([ranges[watch.prefix][at] for watch in self.watches], np.int64) for at in (0, 1))
        early = np.flatnonzero(delivered.oldest < self.starts)
        return sorted({*early.tolist(), *delivered.outside(begins, ends).tolist()})

    def name(self, change: list[Any]) -> Any:
        """Return a comparison key for the value of a change, which is [revision, key, value] or [revision, key].

        A deletion gives None. If the watches deliver no values, every other change gives SET.
        """
        if self.with_values:
            return name_of(change[2])
        return SET if len(change) == 2 or change[2] is not None else None


def read(history: History) -> WatchHistory:
    """Return the operations of a history.

    Raises:
        HistoryError: an operation's value is not as WatchChecker says, or the history's events do not pair.
    """
    parsed = WatchHistory(Deliveries.of((), (), (), ()))
    for operation in history.operations(_READERS):
        try:
            _READERS[operation.invocation.f](parsed, operation)
        except (LookupError, TypeError, ValueError, AttributeError) as error:
            raise history.malformed(operation.events[-1]) from error
    parsed.compactions.extend(_compactions_by_faults(history))
    parsed.watches.sort(key=lambda watch: watch.operation.ret)
    parsed.refused.sort(key=lambda watch: watch.operation.ret)
    return _with_deliveries(history, parsed)


def _compactions_by_faults(history: History) -> Iterator[tuple[int, int]]:
    """Yield (event index, revision) for each compaction by a fault. An unverified fault may have compacted anything."""
    faults = {fault.fault: fault.params for fault in history.faults_and_restarts if fault.has(Effect.COMPACTS)}
    for op in history.non_client_events if faults else ():
        if (op.f, op.type) == (INJECT, "invoke") and op.key in faults:
            yield op.index, faults[op.key].get("evidence", {}).get("compacted", sys.maxsize)


def _with_deliveries(history: History, parsed: WatchHistory) -> WatchHistory:
    """Put what the watches delivered into columns. If a watch delivers no values, drop those of the writes."""
    change_lists = [watch.changes for watch in parsed.watches]
    counts = [len(changes) for changes in change_lists]
    key_numbers = {key: number for number, key in enumerate({write.key: None for write in parsed.writes})}
    value_numbers = {None: kernel.DELETED, SET: kernel.UNTOLD}
    revision, key, value = (np.empty(sum(counts), np.int64) for _ in range(3))
    result = kernel.flatten(change_lists, key_numbers, value_numbers, name_of, revision, key, value)
    if result != kernel.FITS:
        malformed_watch = parsed.watches[result - kernel.MALFORMED]
        raise history.malformed(malformed_watch.operation.events[-1])
    with_values = not (value == kernel.UNTOLD).any()
    if not with_values:
        # Keep only whether a change is a deletion.
        value = np.minimum(value, kernel.UNTOLD)
    writes = parsed.writes if with_values else [_without_value(write) for write in parsed.writes]
    delivered = Deliveries.of(counts, list(key_numbers), (revision, key), value)
    return replace(parsed, with_values=with_values, writes=writes, deliveries=delivered)


def _without_value(write: WatchedWrite) -> WatchedWrite:
    return write if write.name is None else msgspec.structs.replace(write, name=SET)


def name_of(value: Any) -> Any:
    """Return a hashable that is equal for equal values."""
    return value if type(value) is int or type(value) is str or value is None else freeze(value)


def _text(value: Any) -> str:
    if not isinstance(value, str):
        raise TypeError(value)
    return value


def _revision(value: Any) -> int:
    """Return a value if it is an integer that fits into int64, above BEFORE_ALL. Otherwise raise TypeError."""
    if type(value) is not int or not BEFORE_ALL < value < -BEFORE_ALL:
        raise TypeError(value)
    return value


def _put(parsed: WatchHistory, operation: RecordedOperation) -> None:
    invocation = operation.invocation
    answer = operation.answer
    if operation.outcome == "fail":
        return
    if invocation.value is None:
        raise ValueError("a put cannot write null, because null stands for a deletion")
    revision = None if answer is None else _revision(answer.value["revision"])
    parsed.writes.append(WatchedWrite(operation, _text(invocation.key), name_of(invocation.value), revision))


def _delete(parsed: WatchHistory, operation: RecordedOperation) -> None:
    answer = operation.answer
    revision = None if answer is None else answer.value["revision"]
    if operation.outcome == "fail" or (answer is not None and revision is None):  # there was nothing to delete
        return
    if revision is not None:
        _revision(revision)
    parsed.writes.append(WatchedWrite(operation, _text(operation.invocation.key), None, revision))


def _look(parsed: WatchHistory, operation: RecordedOperation) -> None:
    """Record the answer of a `revision` operation, which asks for the newest revision."""
    if operation.answer is not None:
        parsed.looks.append((operation, _revision(operation.answer.value)))


def _compact(parsed: WatchHistory, operation: RecordedOperation) -> None:
    if operation.outcome != "fail":
        parsed.compactions.append((operation.invoke, _revision(operation.invocation.value)))


def _watch(parsed: WatchHistory, operation: RecordedOperation) -> None:
    """Validate a watch, and add it to the lists that fit its outcome."""
    completion = operation.completion
    if completion is None or completion.type == "info":
        return
    prefix = _text(operation.invocation.key)
    start = operation.invocation.value["start"]
    start = None if start is None else _revision(start)
    if completion.type == "fail":
        if completion.observed == FROM_NOW:  # the service keeps no past changes
            parsed.from_now.append(operation)
        elif isinstance(completion.observed, dict) and "from" in completion.observed:
            parsed.expired.append(operation)
        elif type(completion.observed) is int:  # the start is compacted
            parsed.refused.append(RecordedWatch(operation, prefix, start, [], []))
        return

    changes = completion.value["changes"]
    late = completion.value.get("late", [])
    if not isinstance(changes, list) or not isinstance(late, list):
        raise TypeError(completion.value)
    for change in late:  # the kernel checks the form of the others
        if not isinstance(change, list) or len(change) not in (2, 3):
            raise TypeError(change)
        _revision(change[0])
        _text(change[1])
    progress = [(_revision(count), _revision(revision)) for count, revision in completion.value.get("progress", ())]
    if not all(0 <= count <= len(changes) for count, _ in progress):
        raise ValueError(progress)

    watch = RecordedWatch(operation, prefix, start, changes, late, progress)
    if progress:
        parsed.notified.append(watch)
    if changes:
        parsed.watches.append(watch)
    if late:
        parsed.late.append(watch)


_READERS: Final[dict[str, Callable[[WatchHistory, RecordedOperation], None]]] = {
    "put": _put,
    "delete": _delete,
    "revision": _look,
    "compact": _compact,
    "watch": _watch,
}
