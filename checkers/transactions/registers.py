"""What registers prove about transactions. Each value is written once, so a read shows whose write it saw.

The order of the versions is known where a transaction read one version and wrote the next one, and where the level asks
for the order of a process or of real time. No other order is assumed here: `write_order` and `visibility` infer it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.transactions.facts import CommittedWrites, Facts, Versions
from kingslayer.checkers.transactions.levels import ABORTED_READ, INTERMEDIATE_READ, INTERNAL, LOST_UPDATE, Edge, Level
from kingslayer.checkers.transactions.records import MicroOperations, Numbers, TransactionTable, numbered
from kingslayer.checkers.transactions.succession import successions
from kingslayer.checkers.words import show
from kingslayer.history.op import freeze, freeze_all, thaw


class _Table(NamedTuple):
    """All parts, sorted by transaction and key, and the versions that they saw or wrote.

    Attributes:
        number, key: int64[parts], as in MicroOperations.
        is_read: bool[parts].
        version: int64[parts].
        key_of: int64[versions], the key of each version.
        value_of: int64[versions], the value of each version as a place in `values`.
        values: hashable.
        writer: int64[versions]; -1: no transaction here.
        is_initial: bool[versions].
        part: int64[parts], the place in MicroOperations.
    """

    number: Numbers
    key: Numbers
    is_read: NDArray[np.bool_]
    version: Numbers
    key_of: Numbers
    value_of: Numbers
    values: Sequence[Any]
    writer: Numbers
    is_initial: NDArray[np.bool_]
    part: Numbers

    def value(self, version: int) -> str:
        """Return the value of a version for messages."""
        return show(thaw(self.values[self.value_of[version]]))


def facts_of_registers(transactions: TransactionTable, level: Level) -> Facts:
    """Return what the reads of registers prove.

    Args:
        level: the isolation level to check.
    """
    facts = Facts(transactions)
    table = _table(transactions.parts, transactions.initial, facts)
    if facts.undecided:
        is_decided = ~np.isin(transactions.parts.key, [*facts.undecided])
        table = _table(transactions.parts.chosen(is_decided), transactions.initial, facts)
    if len(table.number):
        _depend(table, facts, level)
    return facts


def _table(parts: MicroOperations, initial: Any, facts: Facts) -> _Table:
    """Number the versions, and take note of the keys whose writes cannot be told apart."""
    # A version is a distinct pair of a key and a value, encoded as one integer.
    value, values = numbered(freeze_all(parts.values))
    value_count = max(len(values), 1)
    versions, version = np.unique(parts.key * value_count + value, return_inverse=True)
    key_of, value_of = np.divmod(versions, value_count)
    writes = version[~parts.is_read]
    writer = np.full(len(versions), -1)
    writer[writes] = parts.number[~parts.is_read]
    is_initial = value_of == (values.index(freeze(initial)) if freeze(initial) in values else -1)
    order = np.lexsort((parts.key, parts.number))
    columns = (parts.number[order], parts.key[order], parts.is_read[order], version[order])
    table = _Table(*columns, key_of, value_of, values, writer, is_initial, order)

    for duplicate in np.flatnonzero(np.bincount(writes, minlength=len(versions)) > 1).tolist():
        key = int(key_of[duplicate])
        why = f"{table.value(duplicate)} was written to {facts.name(key)} twice, so its writer is ambiguous"
        facts.undecided.setdefault(key, why)
    for key in key_of[is_initial & (writer >= 0)].tolist():
        facts.undecided[key] = f"{show(initial)} was written to {facts.name(key)}, and it is also the initial value"
    return table


def _depend(table: _Table, facts: Facts, level: Level) -> None:
    """Add the dependencies between those who wrote, read and replaced the versions."""
    number, key, is_read, version, key_of, *_ = table
    is_first = np.append(True, (number[1:] != number[:-1]) | (key[1:] != key[:-1]))
    visit = np.cumsum(is_first)  # a visit consists of all parts of one transaction on one key

    # The last write of a visit counts, and the reads before its first write.
    writes = np.flatnonzero(~is_read)
    writes = writes[np.diff(visit[writes], append=-1) != 0]
    reads = _reads(table, facts, is_first, version[writes], level)
    writes = writes[facts.committed[number[writes]]]
    write_of = np.full(int(visit[-1]) + 1, -1)
    write_of[visit[writes]] = writes
    is_written = write_of >= 0

    # Order the writes by the committed versions that a transaction read before its last write of the key.
    last_write = np.maximum.accumulate(np.where(is_read, -1, np.arange(len(visit))))
    follows_own_write = is_read & (last_write >= 0) & (visit[last_write] == visit)
    reads_before_write = reads[(reads < write_of[visit[reads]]) & np.isin(version[reads], version[writes])]
    _order_by_reads(table, facts, follows_own_write, reads_before_write)

    # An update is a read whose version the same transaction then replaced.
    is_update = is_written[visit[reads]] & ~follows_own_write[reads]
    updates = reads[is_update]
    _find_overwritten(table, facts, visit, updates)
    replaced = np.full(len(write_of), -1)
    replaced[visit[updates]] = version[updates]

    facts.writes = number[writes], key[writes]
    facts.unordered = CommittedWrites(*facts.writes, version[writes], replaced[visit[writes]])
    facts.is_foreign = (table.writer < 0) & ~table.is_initial
    facts.by_part = np.argsort(table.part[reads], kind="stable")

    # Every write comes after the initial version. For a write that is known to have replaced another version, that
    # order follows indirectly, and is left out.
    initial = np.full(int(key.max()) + 1, -1)
    initial[key_of[table.is_initial]] = np.flatnonzero(table.is_initial)
    is_written[visit[updates[version[updates] != initial[key[updates]]]]] = False
    after_initial = writes[is_written[visit[writes]] & (initial[key[writes]] >= 0)]
    before, after = _ordered(number[writes], key[writes], facts, level.order)
    old = np.concatenate([version[updates], initial[key[after_initial]], version[writes[before]]])
    newer = np.concatenate([number[updates], number[after_initial], number[writes[after]]])
    facts.depend(Versions(key_of, table.writer, number[reads], version[reads], old, newer), is_update)


def _find_overwritten(table: _Table, facts: Facts, visit: Numbers, updates: Numbers) -> None:
    """Look for a transaction that read two versions of a key and then wrote it. It can have replaced only one."""
    version = table.version[updates]
    is_before_other_version = (np.diff(visit[updates]) == 0) & (np.diff(version) != 0)
    for at in np.flatnonzero(is_before_other_version).tolist():
        reader = int(table.number[updates[at]])
        key = int(table.key[updates[at]])
        both = version[at : at + 2].tolist()
        summary = f"{facts.who(reader)} read {' and '.join(map(table.value, both))} from {facts.name(key)} and then "
        summary += "wrote it, so another write came between one of its reads and its own write"
        facts.found(
            LOST_UPDATE, summary, key, reader, *(writer for writer in table.writer[both].tolist() if writer >= 0)
        )


def _order_by_reads(table: _Table, facts: Facts, follows_own: NDArray[np.bool_], reads: Numbers) -> None:
    """Add the order of writes that follows from reads of a committed version before the reader's last write.

    The version precedes that last write. If the reader also wrote the key before its read, the version follows that
    earlier write, unless the store buffers a transaction's writes until the commit.
    """
    writer = table.writer[table.version[reads]]
    reader = table.number[reads]
    key = table.key[reads]
    facts.graph.add(writer, reader, Edge.WW, key)
    is_between = follows_own[reads]
    if is_between.any() and not _hides_own_writes(table, facts, np.flatnonzero(follows_own)):
        facts.graph.add(reader[is_between], writer[is_between], Edge.WW, key[is_between])


def _hides_own_writes(table: _Table, facts: Facts, reads: Numbers) -> bool:
    """Return whether the store buffers writes: no read saw its own transaction's write, and one saw an older value."""
    version = table.version[reads]
    reader = table.number[reads]
    writer = table.writer[version]
    is_older = table.is_initial[version] | ((writer >= 0) & (facts.end[writer] < facts.begin[reader]))
    return bool(is_older.any() and not (writer == reader).any())


def _reads(table: _Table, facts: Facts, is_first: NDArray[np.bool_], last: Numbers, level: Level) -> Numbers:
    """Return the places of the reads that prove something, and report the reads that are wrong by themselves.

    Args:
        facts: take the findings.
        is_first: whether a part is the first one of its transaction on its key.
        last: the last version that each transaction wrote to each key.
        level: whether a transaction can see several versions of a key. Otherwise its first read counts.
    """
    number, key, is_read, version = table[:4]
    writer = table.writer

    # Reads that contradict their own transaction.
    written_at = np.full(len(writer), -1)
    written_at[version[~is_read]] = np.flatnonzero(~is_read)
    is_own = writer[version] == number
    is_future = is_own & (written_at[version] > np.arange(len(number)))
    differs_from_previous = is_read & ~is_first & (np.append(-1, version[:-1]) != version)
    for at in np.flatnonzero(differs_from_previous | is_future).tolist():
        value = table.value(int(version[at]))
        read_key = int(key[at])
        read_by = int(number[at])
        if is_future[at]:
            facts.found_future(value, read_key, read_by)
        else:
            summary = f"{facts.who(read_by)} read {value} from {facts.name(read_key)}, which contradicts the "
            facts.found(INTERNAL, f"{summary}rest of its transaction", read_key, read_by)

    # Reads of aborted and intermediate writes.
    reads = np.flatnonzero(is_read & ~is_own & (is_first | (INTERNAL not in level.others)))
    seen, first = np.unique(version[reads], return_index=True)
    writers = writer[seen]
    facts.were_seen(writers[writers >= 0])
    has_failed = (writers >= 0) & facts.failed[writers]
    is_last = np.zeros(len(writer), np.bool_)
    is_last[last] = True
    for at in np.flatnonzero((writers >= 0) & (has_failed | ~is_last[seen])).tolist():
        read_key = int(table.key_of[seen[at]])
        read_by = int(number[reads[first[at]]])
        written_by = int(writers[at])
        why = "wrote it in a transaction that had failed" if has_failed[at] else "replaced it in the same transaction"
        seen_value = table.value(int(seen[at]))
        summary = (
            f"{facts.who(read_by)} read {seen_value} from {facts.name(read_key)}, but {facts.who(written_by)} {why}"
        )
        facts.found(ABORTED_READ if has_failed[at] else INTERMEDIATE_READ, summary, read_key, read_by, written_by)

    # Reads of values that nobody wrote.
    is_unwritten = (writers < 0) & ~table.is_initial[seen]
    if len(unwritten := np.flatnonzero(is_unwritten)):
        example = int(seen[unwritten[0]])
        reader = int(number[reads[first[unwritten[0]]]])
        facts.found_strange(len(unwritten), table.value(example), int(table.key_of[example]), reader)

    is_usable = np.ones(len(writer), np.bool_)
    is_usable[seen[has_failed]] = False
    return reads[is_usable[version[reads]]]


def _ordered(number: Numbers, key: Numbers, facts: Facts, order: Edge) -> tuple[Numbers, Numbers]:
    """Return pairs of writes to one key of which the first one certainly came before the second one."""
    if not order:
        return number[:0], number[:0]
    group = key
    if order & Edge.PROCESS:
        # Compare only the writes of the same process.
        group = np.unique([key, facts.process[number]], axis=1, return_inverse=True)[1]
    return successions(group, facts.begin[number], facts.end[number])
