"""The checker `keyspace`: all keys of a service at once, in the order of the revisions that the service tells."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import chain, repeat
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.telling_answers import READS_AFTER_A_WRITE, count_after
from kingslayer.checkers.transactions.key_changes import KeyChanges
from kingslayer.checkers.transactions.keyspace_records import DELETE, IF, PUT, RANGE, Committals, Told, Unknown, told_of
from kingslayer.checkers.transactions.levels import refuse_levels
from kingslayer.checkers.transactions.records import Numbers, numbered
from kingslayer.checkers.transactions.succession import spans
from kingslayer.checkers.words import show
from kingslayer.history.history import OK, History, RecordedOperation
from kingslayer.history.lines import without_collections
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict

STALE: Final = "stale read"
WENT_BACK: Final = "revision went back"
TWICE: Final = "revision given twice"
NEVER_PUT: Final = "value never written"
INCONSISTENT: Final = "inconsistent snapshot"
UNCHECKED: Final = "broken comparison"

_MISSING: Final = object()
_COMPOSITE: Final = (list, dict)
"""For Python, [true] equals [1]."""
_LOOKUPS_MAX: Final = 1 << 20
"""This many lookups of absent keys are compared at once."""


class KeyspaceChecker:
    """Strict serializability of ordered keys with one revision for all of them, as etcd has it.

    Each operation has a list of parts as its value, and a completion that is ok has a Committed; see facets.Keyspace.
    There are no keys at first. A transaction may also have OldRanges, which its completion has as "old". The operation
    `compact` is ignored.

    Detects:

    - "stale read", "revision went back", "revision given twice": the revisions contradict the order of real time, or
      each other;
    - "value never written": a key was seen with a value or a revision that nobody gave it;
    - "inconsistent snapshot": a transaction saw other keys than there were at its revision;
    - "broken comparison": a transaction succeeded, although a key had another revision than it demanded.

    Cannot detect: what only a transaction of unknown outcome shows, such as that it took effect by half; a key with a
    time to live that ends too early; a wrong refusal of an old revision.

    Cost: O(n log n) for n transactions and keys in their ranges.

    Why it is sound: the service itself tells the order of the transactions. Each must have seen what the earlier ones
    had left. If some order explains a history, so does the order of the revisions, because a revision stands for one
    state of all keys. So an OldRange is a transaction at its revision, which is not bound to real time. A put of
    unknown outcome counts from the revision at which somebody saw it. A deletion of unknown outcome, and the end of a
    time to live, can explain any key that is gone. The idea is that of Chronos (Online Timestamp-based Transactional
    Isolation Checking, arXiv 2504.01477).
    """

    model = "keyspace"

    def __init__(self, consistency: str = "", **_: object) -> None:
        refuse_levels(self.model, consistency)
        self.name = self.model

    def check(self, history: History) -> Verdict:
        """Decide the history.

        Raises:
            HistoryError: a value is not what the operation should have.
        """
        with without_collections():
            told = told_of(history)
            unknown = Unknown(history)
            findings, puts = _origins(history, told, unknown)
            findings += _revisions(history, told.transactions, puts)
            findings += _Replay(history, told, unknown, puts).findings()
        proved = "The order of the revisions explains all transactions, and agrees with real time."

        # Count the range reads that began after any put: all keys are treated as one.
        rows = told.transactions.row[told.of]
        columns = history.columns
        one_key = np.zeros_like(rows)
        reads = told.kind == RANGE
        writes = told.kind == PUT
        situations = {
            READS_AFTER_A_WRITE: count_after(one_key, columns.invoke[rows], columns.complete[rows], reads, writes)
        }
        return verdict_of(self.name, findings, engine="order of revisions", proved=proved, situations=situations)


class _Puts(NamedTuple):
    """Puts: by whom, of which keys, and at which revisions. Those of unknown outcome come last.

    Attributes:
        row: int64[n], of the operation in History.columns.
        keys: the key of each put.
        revision: int64[n].
        known: how many puts have a certain outcome.
    """

    row: Numbers
    keys: Sequence[str]
    revision: Numbers
    known: int


def _origins(history: History, told: Told, unknown: Unknown) -> tuple[list[Finding], _Puts]:
    """Look for the put of each key that was seen. Return findings for those that have none, and all puts."""
    put_parts = np.flatnonzero(told.kind == PUT)
    keys, values = ([*map(column.__getitem__, put_parts.tolist())] for column in (told.keys, told.others))
    row = told.transactions.row[told.of[put_parts]]
    revision = told.transactions.revision[told.of[put_parts]]
    put_values = dict(zip(zip(keys, revision.tolist(), strict=True), values, strict=True))
    if len(put_values) < len(keys):
        _refuse_second_puts(history, told, put_parts)
    entries = told.entries

    # The `name` of a version is (key, revision).
    versions = [*zip(entries.keys, entries.revision.tolist(), strict=True)]
    findings = []
    seen_unknown_puts = []
    expected_values = map(put_values.get, versions, repeat(_MISSING))
    # A cheap comparison first. Only the suspects are compared exactly.
    suspects = [
        index
        for index, (expected, actual) in enumerate(zip(expected_values, entries.values, strict=True))
        if expected != actual or type(expected) is not type(actual) or type(actual) in _COMPOSITE
    ]
    for number in suspects:
        name = versions[number]
        value = entries.values[number]
        if name not in put_values and (writer := unknown.take_put(name[0], value)) is not None:
            put_values[name] = value
            seen_unknown_puts.append((writer, *name))
        if name not in put_values or freeze(put_values[name]) != freeze(value):
            reader = history.operation(int(told.transactions.row[told.of[entries.part[number]]]))
            summary = (
                f"{reader.who} saw {name[0]} = {show(value)} of revision {name[1]}, but nobody had put this value "
            )
            findings.append(Finding(NEVER_PUT, f"{summary}there at this revision", reader.events, name[0]))

    writers, unknown_keys, revisions = zip(*seen_unknown_puts, strict=True) if seen_unknown_puts else ((), (), ())
    puts = _Puts(
        np.append(row, np.array(writers, np.int64)),
        [*keys, *unknown_keys],
        np.append(revision, np.array(revisions, np.int64)),
        len(keys),
    )
    return findings, puts


def _refuse_second_puts(history: History, told: Told, puts: Numbers) -> None:
    """Refuse the first transaction that puts a key twice. Nobody could tell its values apart.

    Raises:
        HistoryError: there is one.
    """
    seen = set()
    for at in puts.tolist():
        row = int(told.transactions.row[told.of[at]])
        key = told.keys[at]
        if (row, key) in seen:
            event = history.completion(row)
            assert event is not None, "its answer was read"
            raise history.malformed(event, f"the transaction puts the key {show(key)} twice")
        seen.add((row, key))


def _revisions(history: History, told: Committals, puts: _Puts) -> Iterator[Finding]:
    """Yield a finding for each revision that two writers got, and for each revision that contradicts real time."""
    writers = np.flatnonzero(told.writes)
    writers = writers[np.argsort(told.revision[writers], kind="stable")]
    for at in np.flatnonzero(np.diff(told.revision[writers]) == 0).tolist():
        first_writer, other = (history.operation(int(told.row[writer])) for writer in writers[at : at + 2])
        summary = f"{first_writer.who} and {other.who} both changed keys at revision {told.revision[writers[at]]}"
        yield Finding(TWICE, summary, events_of(first_writer, other))

    # Reads at old revisions are not bound to real time. Puts of unknown outcome are, once somebody has seen them.
    columns = history.columns
    row = np.append(told.row[~told.is_old], puts.row[puts.known :])
    revision = np.append(told.revision[~told.is_old], puts.revision[puts.known :])
    writes = np.append(told.writes[~told.is_old], np.ones(len(puts.row) - puts.known, np.bool_))
    ended = np.flatnonzero(columns.outcome[row] == OK)
    ended = ended[np.argsort(columns.complete[row[ended]])]
    newest = np.maximum.accumulate(revision[ended])  # the greatest revision returned up to each completion
    ended_before = np.searchsorted(columns.complete[row[ended]], columns.invoke[row])
    newest_before = np.append(newest, -1)[ended_before - 1]

    # A read needs at least the newest revision that was returned before it began. A write needs a greater one.
    for at in np.flatnonzero(revision < newest_before + writes).tolist():
        operation = history.operation(int(row[at]))
        earlier = ended[np.searchsorted(newest, newest_before[at])]
        earlier_operation = history.operation(int(row[earlier]))
        did = "changed keys at" if writes[at] else "saw"
        summary = f"{operation.who} {did} revision {revision[at]}, although {earlier_operation.who} had seen revision "
        summary += f"{revision[earlier]} before that transaction began"
        yield Finding(WENT_BACK if writes[at] else STALE, summary, events_of(earlier_operation, operation))


class _KeyReads(NamedTuple):
    """Which revision of a key some parts saw: int64 each. A key that does not exist has revision 0."""

    part: Numbers
    key: Numbers
    revision: Numbers


class _Replay:
    """Compares what each transaction saw with what the earlier ones had left.

    Every change and every read of a key has a time: its place among all parts, in the order of the revisions. Of each
    revision, the transaction that changed keys is the first.

    Args:
        told: what the service told.
        unknown: the transactions of unknown outcome.
        puts: all puts.
    """

    def __init__(self, history: History, told: Told, unknown: Unknown, puts: _Puts) -> None:
        self._history = history
        self._told = told
        self._unknown = unknown
        self._puts = puts
        compares = np.flatnonzero(told.kind == IF).tolist()
        # Number the keys in sorted order, so that a range of keys is a range of numbers.
        codes, names = numbered([*puts.keys, *told.entries.keys, *(told.keys[at] for at in compares)])
        order = sorted(range(len(names)), key=names.__getitem__)
        rank = np.argsort(order)
        self._names = [names[at] for at in order]
        self._put_key, self._entry_key, self._compare_key = np.split(
            rank[codes] if len(codes) else codes, [len(puts.keys), len(puts.keys) + len(told.entries.keys)]
        )
        self._compared = np.array([told.others[at] for at in compares], np.int64)

    def findings(self) -> Iterator[Finding]:
        """Yield a finding for each read or comparison that disagrees with the earlier changes."""
        told = self._told
        puts = self._puts
        entries = self._told.entries

        # Give each part a logical time, and also each put of unknown outcome. The order is by revision; within a
        # revision, the writer comes before the readers; and a transaction compares before it does anything else.
        moment = 2 * told.transactions.revision + ~told.transactions.writes
        moment = np.append(2 * moment[told.of] + (told.kind != IF), 4 * puts.revision[puts.known :] + 1)
        time = np.argsort(np.argsort(moment, kind="stable"))

        # The changes of keys: all puts, then all deletions.
        put = np.append(np.flatnonzero(told.kind == PUT), np.arange(len(told.kind), len(moment)))
        removed = told.kind[entries.part] == DELETE
        key = np.append(self._put_key, self._entry_key[removed])
        when = np.append(time[put], time[entries.part[removed]])
        row = np.append(puts.row, told.transactions.row[told.of[entries.part[removed]]])
        left = np.append(puts.revision, np.zeros(np.count_nonzero(removed), np.int64))
        changes = KeyChanges(key, when, left, len(moment) + 1)

        # The reads of keys: returned entries, comparisons, and keys that are missing from a range.
        compares = np.flatnonzero(told.kind == IF)
        reads = _KeyReads(
            np.append(entries.part, compares),
            np.append(self._entry_key, self._compare_key),
            np.append(entries.revision, self._compared),
        )
        last = changes.before(reads.key, time[reads.part])
        is_right = reads.revision == changes.left[last]
        missing = self._missing(changes, time, is_right[: len(entries.part)])
        last = np.append(last, changes.before(missing.key, time[missing.part]))
        reads = _KeyReads(*map(np.append, reads, missing))
        yield from self._unexplained_reads(reads, changes.left[last], last, np.append(row, -1), time)
        yield from self._misplaced()

    @cached_property
    def _ranges(self) -> tuple[Numbers, Numbers, Numbers]:
        """Return the parts that asked for ranges, and the places of the first key of each range, and of its end."""
        told = self._told
        readers = np.flatnonzero(told.kind >= RANGE)  # RANGE or DELETE
        first, end = (self._places([column[at] for at in readers.tolist()]) for column in (told.keys, told.others))
        return readers, first, np.maximum(first, end)

    def _missing(self, changes: KeyChanges, time: Numbers, is_right: NDArray[np.bool_]) -> _KeyReads:
        """Return a read of revision 0 for each key that existed in a requested range, but was not in the answer.

        Args:
            time: the time of each part.
            is_right: bool[entries], whether the key had this revision.
        """
        entries = self._told.entries
        readers, first, end = self._ranges
        # Counting is cheap, so only the ranges with a wrong count are searched key by key.
        expected_count = changes.count(time[readers], first, end, len(self._names))
        seen_count = np.bincount(np.searchsorted(readers, entries.part[is_right]), minlength=len(readers))
        incomplete = np.flatnonzero(expected_count != seen_count)

        widths = end - first
        batch_numbers = np.cumsum(widths[incomplete]) // _LOOKUPS_MAX
        batches = np.split(incomplete, np.flatnonzero(np.diff(batch_numbers)) + 1)

        answered = np.sort(entries.part * len(self._names) + self._entry_key)  # one number for each (part, key)
        missing_parts = [np.empty(0, np.int64)]
        missing_keys = [np.empty(0, np.int64)]
        for batch in batches:
            which, key = spans(first[batch], widths[batch])
            part = readers[batch][which]
            existed = changes.left[changes.before(key, time[part])] > 0
            part = part[existed]
            key = key[existed]

            asked = part * len(self._names) + key
            is_answered = np.append(answered, -1)[np.searchsorted(answered, asked)] == asked
            missing_parts.append(part[~is_answered])
            missing_keys.append(key[~is_answered])

        parts = np.concatenate(missing_parts)
        return _KeyReads(parts, np.concatenate(missing_keys), revision=np.zeros(len(parts), np.int64))

    def _misplaced(self) -> Iterator[Finding]:
        """Yield keys that were seen outside of the range, or twice in it."""
        entries = self._told.entries
        readers, first, end = self._ranges
        reader = np.searchsorted(readers, entries.part)
        is_outside = (self._entry_key < first[reader]) | (self._entry_key >= end[reader])
        part_and_key = entries.part * len(self._names) + self._entry_key
        order = np.argsort(part_and_key, kind="stable")
        is_duplicate = np.zeros(len(part_and_key), np.bool_)
        is_duplicate[order[1:]] = np.diff(part_and_key[order]) == 0
        for entry in np.flatnonzero(is_outside | is_duplicate).tolist():
            operation = self._reader(int(entries.part[entry]))
            what = (
                "which is not in the range that it asked for" if is_outside[entry] else "and saw it twice in one range"
            )
            yield Finding(
                INCONSISTENT,
                f"{operation.who} saw {entries.keys[entry]}, {what}",
                operation.events,
                entries.keys[entry],
            )

    def _places(self, bounds: list[str]) -> Numbers:
        """Return the position of each range bound among the sorted keys."""
        codes, names = numbered(bounds)
        return np.array([bisect_left(self._names, name) for name in names], np.int64)[codes]

    def _unexplained_reads(
        self, reads: _KeyReads, expected: Numbers, last_change: Numbers, changed_by: Numbers, time: Numbers
    ) -> Iterator[Finding]:
        """Yield the reads that saw something unexpected, and that nothing of unknown outcome explains.

        Args:
            reads: all of them.
            expected: int64[reads], the revision that each should have seen.
            last_change: int64[reads], the change of the key before each read; -1 for none.
            changed_by: the row of who made each change.
            time: the time of each part.
        """
        when = time[reads.part]
        wrong = np.flatnonzero(reads.revision != expected)
        gone_since: dict[int, int] = {}  # by the change whose key is gone, when somebody noticed that
        reported: set[tuple[int, int]] = set()
        for read in wrong[np.argsort(when[wrong])].tolist():
            name = self._names[reads.key[read]]
            seen = int(reads.revision[read])
            part = int(reads.part[read])
            change = int(last_change[read])
            if seen == 0 and self._may_be_gone(name, part):
                gone_since.setdefault(change, int(when[read]))
            elif (
                not (seen > expected[read] and self._may_be_put(name, seen, part))
                and (reads.key[read], seen) not in reported
            ):
                reported.add((reads.key[read], seen))  # once is enough
                yield self._finding(part, name, seen, int(expected[read]), int(changed_by[change]))

        # A key that was seen to be gone must not come back without a new change.
        maybe_back = (
            np.flatnonzero((reads.revision == expected) & np.isin(last_change, [*gone_since]))
            if gone_since
            else wrong[:0]
        )
        for read in maybe_back.tolist():
            if when[read] > gone_since.get(int(last_change[read]), len(time)):
                del gone_since[int(last_change[read])]
                # The read saw the old revision, but had to see no key (revision 0). The deleter is unknown (-1).
                yield self._finding(int(reads.part[read]), self._names[reads.key[read]], int(expected[read]), 0, -1)

    def _reader(self, part: int) -> RecordedOperation:
        return self._history.operation(int(self._told.transactions.row[self._told.of[part]]))

    def _may_be_gone(self, key: str, part: int) -> bool:
        """Return whether a time to live, or a delete of unknown outcome, may have removed a key before a part ended."""
        begin = self._history.columns.invoke
        end = self._reader(part).ret
        return key in self._keys_with_ttl or any(
            begin[row] < end and delete.first <= key < delete.end for row, delete in self._unknown.deletes
        )

    @cached_property
    def _keys_with_ttl(self) -> set[str]:
        """The keys that were put with a time to live. A put is recorded as ["put", key, value, ttl_s]."""
        parts = chain.from_iterable(answer["parts"] for answer in self._told.answers)
        return self._unknown.mortal | {part[1] for part in parts if part[0] == "put" and part[3:] not in ([], [None])}

    def _may_be_put(self, key: str, revision: int, part: int) -> bool:
        """Return whether a put that nobody saw can have the revision that a comparison demanded."""
        return (
            self._told.kind[part] == IF
            and (key, revision) not in self._known
            and any(name == key for name, _ in self._unknown.puts)
        )

    @cached_property
    def _known(self) -> set[tuple[str, int]]:
        """The key and the revision of each put that certainly happened."""
        return {*zip(self._puts.keys, self._puts.revision.tolist(), strict=True)}

    def _finding(self, part: int, key: str, seen: int, expected: int, writer: int) -> Finding:
        """Return the finding for a part that saw a key at a wrong revision.

        Args:
            part: the part that saw it.
            key, seen: what it saw; 0: no such key.
            expected: what it should have seen.
            writer: the row of who left it like that; -1: nobody did.
        """
        reader = self._reader(part)
        is_compare = self._told.kind[part] == IF
        revision = self._told.transactions.revision[self._told.of[part]]
        what = f"{key} {f'was of revision {seen}' if seen else 'did not exist'}"
        what = f"succeeded on the condition that {what}" if is_compare else f"saw that {what}"
        writers = [self._history.operation(writer)] if writer >= 0 else []
        last_change = (
            f"{writers[0].who} had {f'put it at revision {expected}' if expected else 'deleted it'}" if writers else ""
        )
        summary = (
            f"{reader.who} {what} at revision {revision}, but {last_change or 'then it was gone, or had never existed'}"
        )
        return Finding(UNCHECKED if is_compare else INCONSISTENT, summary, events_of(*writers, reader), key)


__all__ = ["KeyspaceChecker"]
