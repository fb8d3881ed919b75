"""The rules for watches. checkers/watches/checker.py says why each of them is sound."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.watches.known_changes import Change, KnownChanges, watching, wrote
from kingslayer.checkers.watches.operations import BEFORE_ALL, RecordedWatch, WatchHistory
from kingslayer.checkers.words import seconds
from kingslayer.history.history import NEVER_COMPLETES, RecordedOperation

_UNCOUNTED: Final = -1


def in_order(history: WatchHistory) -> Iterator[Finding]:
    """A watch delivers changes in the order of their revisions, and each change once."""
    for watch in map(history.watches.__getitem__, history.deliveries.disordered.tolist()):
        seen: set[Change] = set()
        newest = watch.changes[0][0]
        for revision, key, *_ in watch.changes:
            delivered = f"{watching(watch)} delivered the change of {key} at revision {revision}"
            if (revision, key) in seen:
                yield Finding("delivered twice", f"{delivered} twice", watch.operation.events, watch.prefix)
                break
            if revision < newest:
                summary = f"{delivered} after one at revision {newest}"
                yield Finding("out of order", summary, watch.operation.events, watch.prefix)
                break
            seen.add((revision, key))
            newest = revision


def as_asked(history: WatchHistory) -> Iterator[Finding]:
    """A watch delivers only changes with its prefix, from its start on."""
    for watch in map(history.watches.__getitem__, history.misdelivering_watches):
        for revision, key, *_ in watch.changes:
            if not key.startswith(watch.prefix):
                kind = "of another prefix"
                why = "whose key has another prefix"
            elif watch.start is not None and revision < watch.start:
                kind = "before its start"
                why = "which is before its start"
            else:
                continue
            summary = f"{watching(watch)} delivered the change of {key} at revision {revision}, {why}"
            yield Finding(kind, summary, watch.operation.events, watch.prefix)
            break


def until_cancelled(history: WatchHistory) -> Iterator[Finding]:
    """A cancelled watch delivers no changes."""
    for watch in history.late:
        revision, key = watch.late[0][:2]
        summary = f"{watching(watch)} delivered the change of {key} at revision {revision} after it was cancelled"
        yield Finding("after its cancel", summary, watch.operation.events, watch.prefix)


def without_gaps(history: WatchHistory, known: KnownChanges) -> Iterator[Finding]:
    """A watch delivers every change of its prefix between its start and the last change that it delivered.

    For most watches it is enough to count: a watch that delivered nothing twice, and nothing that it was not asked for,
    has no gap if it delivered as many changes as there are.
    """
    deliveries = history.deliveries
    watches = history.watches
    if not watches:
        return

    # A watch from "now" counts from its oldest change. Its last revision may be incomplete, and is not counted.
    starts = np.where(history.starts == BEFORE_ALL, deliveries.oldest, history.starts)
    is_before_last = deliveries.revision < deliveries.spread(deliveries.newest)
    delivered_counts = deliveries.count(known.explained_deliveries & is_before_last)
    delivered_counts[[*deliveries.disordered, *history.misdelivering_watches]] = _UNCOUNTED

    prefixes = np.array([watch.prefix for watch in watches], object)
    revisions, keys = known.explained_columns
    for prefix in dict.fromkeys(prefixes.tolist()):
        low, high = deliveries.keys_of(prefix)
        of_prefix = np.flatnonzero((low <= keys) & (keys < high))
        prefix_watches = np.flatnonzero(prefixes == prefix)
        begins, ends = (
            np.searchsorted(revisions[of_prefix], column[prefix_watches]) for column in (starts, deliveries.newest)
        )
        has_wrong_count = np.maximum(0, ends - begins) != delivered_counts[prefix_watches]

        # Only a watch with a wrong count is compared change by change.
        columns = (column[has_wrong_count].tolist() for column in (prefix_watches, begins, ends))
        for index, begin, end in zip(*columns, strict=True):
            watch = watches[index]
            changes = zip(revisions[of_prefix[begin:end]].tolist(), keys[of_prefix[begin:end]].tolist(), strict=True)
            owed = {(revision, deliveries.keys[key]) for revision, key in changes}
            missed = owed.difference((revision, key) for revision, key, *_ in watch.changes)
            if missed:
                yield _missed(
                    known, watch, min(missed), f"delivered changes up to revision {deliveries.newest[index]}, but not"
                )


def _missed(known: KnownChanges, watch: RecordedWatch, change: Change, progress_text: str) -> Finding:
    """Return the finding of a change that a watch skipped. `progress_text` says how far the watch had got."""
    revision, key = change
    write = known.acknowledged.get(change)
    if write is not None:
        proof = write.operation
        why = f": {wrote(write)}, which was acknowledged at {seconds(proof.end_ns)[0]}"
    else:
        other = known.delivered[change][0]
        proof = other.operation
        why = f", which {watching(other)} delivered"
    missing = f"the change of {key} at revision {revision}{why}"
    summary = f"{watching(watch)} {progress_text} {missing}"
    gap = f"But change {revision} is missing, although it is about {key}, which this client watched."
    events = events_of(watch.operation, proof)
    return Finding("missed change", summary, events, watch.prefix, wrong=watch.operation, why=gap)


def true_progress(history: WatchHistory, known: KnownChanges) -> Iterator[Finding]:
    """When a watch notifies of its progress, it has delivered every change up to that revision."""
    prefixes = {watch.prefix for watch in history.notified}
    by_prefix = {
        prefix: sorted(change for change in known.explained if change[1].startswith(prefix)) for prefix in prefixes
    }
    for watch in history.notified:
        if finding := _after_progress(watch):
            yield finding
            continue

        # `without_gaps` judges the revisions before the last delivered change. Judge those from that change, or from
        # the watch's start, up to the reported progress.
        delivered = {(revision, key) for revision, key, *_ in watch.changes}
        if bounds := [*(revision for revision, _ in delivered), *([] if watch.start is None else [watch.start])]:
            progress = max(revision for _, revision in watch.progress)
            changes = by_prefix[watch.prefix]
            owed = changes[bisect_left(changes, (max(bounds), "")) : bisect_left(changes, (progress + 1, ""))]
            if missed := next((change for change in owed if change not in delivered), None):
                yield _missed(known, watch, missed, f"reported progress to revision {progress}, but had not delivered")


def _after_progress(watch: RecordedWatch) -> Finding | None:
    """Return the finding of the first change that came after a progress notification that covers it."""
    # Each notification is (number of changes before it, revision). The next one is at the end of the list.
    notifications = sorted(watch.progress, reverse=True)
    progress = BEFORE_ALL
    for count, (revision, key, *_) in enumerate(watch.changes):
        while notifications and notifications[-1][0] <= count:
            progress = max(progress, notifications.pop()[1])
        if revision <= progress:
            delivered = f"{watching(watch)} delivered the change of {key} at revision {revision}"
            summary = f"{delivered} after it had reported progress to revision {progress}"
            return Finding("out of order", summary, watch.operation.events, watch.prefix)
    return None


def refused_for_a_reason(history: WatchHistory) -> Iterator[Finding]:
    """The service refuses a start as compacted only if somebody has asked for a compaction beyond it."""
    compactions = sorted(history.compactions)  # each is (index of its invocation, revision)
    compacted_to = 0
    position = 0
    for watch in history.refused:
        while position < len(compactions) and compactions[position][0] < watch.operation.ret:
            compacted_to = max(compacted_to, compactions[position][1])
            position += 1
        if compacted_to and (watch.start is None or watch.start < compacted_to):
            continue  # on a node that is behind, "now" may be a compacted revision
        why = (
            f"the latest compaction keeps revision {compacted_to} and later ones"
            if compacted_to
            else "nobody asked for a compaction"
        )
        summary = f"the service refused {watching(watch)} because its start was compacted, but {why}"
        yield Finding("refused without compaction", summary, watch.operation.events, watch.prefix)


class _Step(NamedTuple):
    """An operation that shows how far the revisions had come; `grows` if it made a new one.

    `invoke` and `ret` are those of the operation.
    """

    invoke: int
    ret: int
    revision: int
    grows: bool
    key: str
    operation: RecordedOperation


def revisions_grow(history: WatchHistory, known: KnownChanges) -> Iterator[Finding]:
    """A write gets a greater revision than any that was returned before it, and `revision` returns no smaller one."""
    steps = sorted(_steps(history, known), key=lambda step: step.invoke)
    told_at, told_revisions, tellers = _told(history, known, steps)
    greatest = np.maximum.accumulate(np.concatenate(([BEFORE_ALL], told_revisions)))
    newest_before = greatest[np.searchsorted(told_at, _column(steps, "invoke"))]
    revision = _column(steps, "revision")
    is_write = _column(steps, "grows")
    went_back = (revision < newest_before) | ((revision == newest_before) & (is_write > 0))
    for index in np.flatnonzero(went_back).tolist():
        teller = int(np.searchsorted(greatest, newest_before[index])) - 1  # who told it first
        yield _went_back(known, steps[index], int(newest_before[index]), tellers[teller])


def _steps(history: WatchHistory, known: KnownChanges) -> Iterator[_Step]:
    """Yield the writes whose revision is known, and the reads of the newest revision."""
    writes = [(write, write.revision) for write in history.writes if write.revision is not None]
    for write, revision in (*writes, *known.inferred):
        yield _Step(
            write.operation.invoke, write.operation.ret, revision, grows=True, key=write.key, operation=write.operation
        )
    for look, revision in history.looks:
        yield _Step(look.invoke, look.ret, revision, grows=False, key="", operation=look)


def _told(
    history: WatchHistory, known: KnownChanges, steps: Sequence[_Step]
) -> tuple[NDArray[np.int64], NDArray[np.int64], list[RecordedOperation]]:
    """Return the answers that revealed a revision, sorted by completion: event indexes, revisions and operations."""
    completed = [step for step in steps if step.ret != NEVER_COMPLETES]
    ret = _column(completed, "ret")
    revision = _column(completed, "revision")
    operations = [step.operation for step in completed]
    if history.watches:
        deliveries = history.deliveries
        explained = np.where(known.explained_deliveries, deliveries.revision, BEFORE_ALL)
        newest = np.maximum.reduceat(explained, deliveries.begins)
        with_explained = np.flatnonzero(newest != BEFORE_ALL)
        watches = [history.watches[at].operation for at in with_explained.tolist()]
        ret = np.concatenate((ret, _column(watches, "ret")))
        revision = np.concatenate((revision, newest[with_explained]))
        operations += watches
    order = np.argsort(ret)
    return ret[order], revision[order], [operations[at] for at in order.tolist()]


def _column(items: Sequence[Any], name: str) -> NDArray[np.int64]:
    return np.fromiter(map(attrgetter(name), items), np.int64, len(items))


def _went_back(known: KnownChanges, step: _Step, newest: int, earlier: RecordedOperation) -> Finding:
    operation = step.operation
    began, told = seconds(operation.begin_ns, earlier.end_ns)
    did = f"called {operation.invocation.f} on {step.key}" if step.key else "asked for the newest revision"
    summary = (
        f"{operation.who} {did} at {began} and got revision {step.revision}, but {earlier.who} had been told of "
        f"revision {newest} at {told}"
    )
    proof = [earlier, operation]
    if step.ret == NEVER_COMPLETES:  # the write got no answer, so add the watch that revealed its revision
        proof.append(known.delivered[step.revision, step.key][0].operation)
    return Finding("revision went back", summary, events_of(*proof), step.key or "revision")
