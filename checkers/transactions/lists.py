"""What lists prove about transactions. A list only grows, so a read shows all versions before the one that it saw."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain, repeat
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers._kernels.transactions import compare, find_longest
from kingslayer.checkers.transactions.facts import CommittedWrites, Facts, Versions
from kingslayer.checkers.transactions.levels import ABORTED_READ, INTERMEDIATE_READ, INTERNAL, LOST_UPDATE, Edge, Level
from kingslayer.checkers.transactions.records import MicroOperations, Numbers, TransactionTable
from kingslayer.checkers.words import show
from kingslayer.history.op import freeze, freeze_all, thaw

DUPLICATE: Final = "duplicate element"
ORDERS: Final = "inconsistent order"


class _Appends(NamedTuple):
    """All appends, in their order.

    Attributes:
        number, key: int64[appends], as in MicroOperations.
        places: for each list, by element, the place of the append here.
        is_last: bool[appends], whether the transaction appended nothing more to this list.
        previous: int64[appends], the place of the transaction's append to this list before it; -1: there is none.
        elements: the elements that were appended; hashable.
    """

    number: Numbers
    key: Numbers
    places: Sequence[Mapping[Any, int]]
    is_last: NDArray[np.bool_]
    previous: Numbers
    elements: Sequence[Any]


class _Reads(NamedTuple):
    """What transactions saw of lists, without what they had appended themselves.

    A transaction can see several versions only at levels that allow this. Otherwise its first read counts.

    Attributes:
        number, key: int64[reads], as in MicroOperations.
        versions: what each saw.
        is_update: bool[reads], whether the transaction also appended to the list.
        part: int64[reads], the place in MicroOperations.
    """

    number: Numbers
    key: Numbers
    versions: list[list[Any]]
    is_update: NDArray[np.bool_]
    part: Numbers


class _Lists(NamedTuple):
    """The longest version that was read of each list.

    Attributes:
        key: int64[lists], sorted.
        reader: int64[lists], who read it.
        size: int64[lists].
        append: int64[elements], for the elements of all lists, one after the other, the place of their append in
            _Appends; -1: nobody appended it.
    """

    key: Numbers
    reader: Numbers
    size: Numbers
    versions: list[list[Any]]
    append: Numbers

    def element(self, at: int) -> tuple[int, Any]:
        """Return (index of the list, element) for position `at` in the concatenation of all lists."""
        ends = np.cumsum(self.size)
        which = int(np.searchsorted(ends, at, "right"))
        offset_from_end = at - int(ends[which])
        return which, self.versions[which][offset_from_end]


def facts_of_lists(transactions: TransactionTable, level: Level) -> Facts:
    """Return what the reads of lists prove.

    Args:
        level: the isolation level to check.
    """
    facts = Facts(transactions)
    parts = _after(transactions.initial, transactions.parts, facts) if transactions.initial else transactions.parts
    appends = _appends(parts, facts)
    # Leave out the lists to which an element was appended twice.
    if facts.undecided:
        parts = parts.chosen(~np.isin(parts.key, [*facts.undecided]))
        appends = _appends(parts, facts)
    reads = _reads(parts, facts, level)
    if ABORTED_READ not in level.others:
        reads = _certain(reads, appends, facts)
    reads = _hashable(reads)
    lists = _longest(reads, appends)

    if contradictory_keys := _contradictions(lists, reads, appends, facts):
        kept = np.flatnonzero(~np.isin(reads.key, [*contradictory_keys]))
        versions = [reads.versions[at] for at in kept.tolist()]
        reads = _Reads(reads.number[kept], reads.key[kept], versions, reads.is_update[kept], reads.part[kept])
        lists = _longest(reads, appends)
    if len(lists.key):
        _depend(lists, reads, appends, facts)

    is_final = appends.is_last & facts.committed[appends.number]
    facts.writes = appends.number[is_final], appends.key[is_final]
    # Only snapshot isolation must search for an order of the appends that nobody saw. Elsewhere any order will do.
    is_snapshot_isolation = level.cycles[-1].apart
    if is_snapshot_isolation:
        is_final[lists.append[lists.append >= 0]] = False
        none = np.full(np.count_nonzero(is_final), -1)
        facts.unordered = CommittedWrites(appends.number[is_final], appends.key[is_final], none, none)
    facts.longest_readers = dict(zip(lists.key.tolist(), lists.reader.tolist(), strict=True))
    return facts


def _after(initial: list[Any], parts: MicroOperations, facts: Facts) -> MicroOperations:
    """Return the parts as if the lists had been empty at first, and look for reads that lack the initial elements."""
    values = [*parts.values]
    frozen = freeze_all(initial)
    is_kept = np.ones(len(values), np.bool_)
    for at in np.flatnonzero(parts.is_read).tolist():
        if freeze_all(values[at][: len(initial)]) != frozen:
            is_kept[at] = False
            reader = int(parts.number[at])
            key = int(parts.key[at])
            summary = f"{facts.who(reader)} read {show(values[at])} from {facts.name(key)}, which began as "
            facts.found(ORDERS, f"{summary}{show(initial)}, but a list only grows at its end", key, reader)
        values[at] = values[at][len(initial) :]
    return parts._replace(values=values).chosen(is_kept)


def _of_longest(key: Numbers, lists: list[list[Any]]) -> Numbers:
    """Return the place of the longest list of each key, sorted by key."""
    longest = np.full(int(key.max(initial=-1)) + 1, -1)
    find_longest(key, lists, longest)
    places: Numbers = longest[longest >= 0]
    return places


def _appends(parts: MicroOperations, facts: Facts) -> _Appends:
    """Return all appends, and take note of the lists to which an element was appended twice."""
    append_parts = np.flatnonzero(~parts.is_read)
    number = parts.number[append_parts]
    key = parts.key[append_parts]
    places: list[dict[Any, int]] = [{} for _ in parts.keys]
    elements = freeze_all([*map(parts.values.__getitem__, append_parts.tolist())])
    for place, (list_key, element) in enumerate(zip(key.tolist(), elements, strict=True)):
        if places[list_key].setdefault(element, place) != place:
            why = f"{show(thaw(element))} was appended to {facts.name(list_key)} twice, so its writer is ambiguous"
            facts.undecided.setdefault(list_key, why)

    # In this order, the appends of one transaction to one list are adjacent.
    by_key = np.argsort(key, kind="stable")
    is_last = np.zeros(len(append_parts), np.bool_)
    is_last[by_key] = (np.diff(number[by_key], append=-1) != 0) | (np.diff(key[by_key], append=-1) != 0)
    previous = np.full(len(append_parts), -1)
    previous[by_key[1:]] = np.where(is_last[by_key[:-1]], -1, by_key[:-1])
    return _Appends(number, key, places, is_last, previous, elements)


def _reads(parts: MicroOperations, facts: Facts, level: Level) -> _Reads:
    """Return what transactions saw, and look for those that contradict themselves."""
    order = np.argsort(parts.key, kind="stable")
    number = parts.number[order]
    key = parts.key[order]
    is_read = parts.is_read[order]
    # A visit has all parts of a transaction on one list.
    begins = np.flatnonzero((np.diff(number, prepend=-1) != 0) | (np.diff(key, prepend=-1) != 0))
    read_counts = np.add.reduceat(is_read, begins, dtype=np.int64)
    sizes = np.diff(begins, append=len(order))

    # A visit with only one read cannot contradict itself. The other visits with reads are examined one by one.
    is_single_read = (sizes == 1) & (read_counts == 1)
    visits = np.flatnonzero(is_single_read)
    versions = [*map(parts.values.__getitem__, order[begins[visits]].tolist())]
    mixed_visits = np.flatnonzero((read_counts > 0) & ~is_single_read)
    mixed_reads: list[tuple[int, int]] = []
    for visit, begin, size in zip(
        mixed_visits.tolist(), begins[mixed_visits].tolist(), sizes[mixed_visits].tolist(), strict=True
    ):
        visit_parts = [(at, bool(parts.is_read[at]), parts.values[at]) for at in order[begin : begin + size].tolist()]
        is_repeatable = INTERNAL in level.others
        seen = _seen(int(number[begin]), int(key[begin]), visit_parts, facts, is_repeatable)
        mixed_reads += [(visit, at) for at, _ in seen]
        versions += [version for _, version in seen]

    # Join both sorts of reads, the single reads first.
    visit_of_read, part = np.array(mixed_reads, np.int64).reshape(-1, 2).T
    part = np.append(order[begins[visits]], part)
    is_update = np.append(np.zeros(len(visits), np.bool_), (read_counts < sizes)[visit_of_read])
    visits = np.append(visits, visit_of_read)
    return _Reads(number[begins[visits]], key[begins[visits]], versions, is_update, part)


def _hashable(reads: _Reads) -> _Reads:
    """Return the reads with elements that are safe to hash and compare.

    All reads are frozen if any element needs that: a list, which is not hashable, or true, which equals 1 in Python.
    """
    longest = [*chain.from_iterable(reads.versions[at] for at in _of_longest(reads.key, reads.versions).tolist())]
    return reads if freeze_all(longest) == longest else reads._replace(versions=[*map(freeze_all, reads.versions)])


def _certain(reads: _Reads, appends: _Appends, facts: Facts) -> _Reads:
    """Return the reads without elements of transactions that did not certainly succeed."""
    uncertain = [
        {element for element, at in places.items() if not facts.committed[appends.number[at]]}
        for places in appends.places
    ]
    versions = [
        [element for element in version if freeze(element) not in uncertain[key]] if uncertain[key] else version
        for key, version in zip(reads.key.tolist(), reads.versions, strict=True)
    ]
    return reads._replace(versions=versions)


def _seen(
    number: int, key: int, parts: Sequence[tuple[int, bool, Any]], facts: Facts, is_repeatable: bool
) -> list[tuple[int, list[Any]]]:
    """Return the places of a transaction's reads of a list, and the versions without what it had just appended.

    Args:
        number, key: identify the transaction and the list.
        parts: its parts on that list: the place in MicroOperations, whether it is a read, and the value.
        facts: take the findings.
        is_repeatable: the level lets it see a single version, so only the first one is returned.
    """
    appends = freeze_all([value for _, is_read, value in parts if not is_read])
    own_count = 0  # how many of them the transaction has appended so far
    reads: list[tuple[int, list[Any]]] = []
    for at, is_read, version in parts:
        if not is_read:
            own_count += 1
            continue
        frozen = freeze_all(version) if appends else version
        prefix_size = max(len(version) - own_count, 0)
        if future := [element for element in appends[own_count:] if element in frozen]:
            facts.found_future(show(thaw(future[0])), key, number)
            continue

        # A read must end with the transaction's appends so far. What precedes them must equal its first read.
        ends_with_own = frozen[prefix_size:] == appends[:own_count] and not any(
            element in frozen[:prefix_size] for element in appends[:own_count]
        )
        without_own = version[:prefix_size] if ends_with_own else version
        if not ends_with_own or (reads and freeze_all(without_own) != freeze_all(reads[0][1])):
            summary = f"{facts.who(number)} read {show(version)} from {facts.name(key)}, which contradicts the rest "
            facts.found(INTERNAL, f"{summary}of its transaction", key, number)
        if not is_repeatable or (ends_with_own and not reads):
            reads.append((at, without_own))
    return reads


def _longest(reads: _Reads, appends: _Appends) -> _Lists:
    """Return the longest version that was read of each list, with the append of each element."""
    longest_reads = _of_longest(reads.key, reads.versions)
    versions = [reads.versions[place] for place in longest_reads.tolist()]
    size = np.array([*map(len, versions)], np.int64)
    key = reads.key[longest_reads]
    append_places = (
        map(appends.places[list_key].get, version, repeat(-1))
        for list_key, version in zip(key.tolist(), versions, strict=True)
    )
    append = np.fromiter(chain.from_iterable(append_places), np.int64, int(size.sum()))
    return _Lists(key, reads.number[longest_reads], size, versions, append)


def _contradictions(lists: _Lists, reads: _Reads, appends: _Appends, facts: Facts) -> set[int]:
    """Return the lists of which two versions, or the longest one and the appends, contradict each other."""
    bad_keys: set[int] = set()
    # Each read must be a prefix of the longest version.
    which = np.searchsorted(lists.key, reads.key)
    differs = np.zeros(len(which), np.int64)
    compare(lists.versions, which, reads.versions, differs)
    for at in np.flatnonzero(differs).tolist():
        key = int(reads.key[at])
        reader = int(lists.reader[which[at]])
        other = int(reads.number[at])
        if key not in bad_keys:
            bad_keys.add(key)  # once is enough
            summary = f"{facts.who(other)} read {_shown(reads.versions[at])} from {facts.name(key)}, and "
            summary += f"{facts.who(reader)} read {_shown(lists.versions[which[at]])}, but a list only grows at its end"
            facts.found(ORDERS, summary, key, other, reader)

    # No element may appear twice.
    order = np.argsort(lists.append, kind="stable")
    is_duplicate = (np.diff(lists.append[order]) == 0) & (lists.append[order[1:]] >= 0)
    for at in order[1:][is_duplicate].tolist():
        place, element = lists.element(at)
        key = int(lists.key[place])
        reader = int(lists.reader[place])
        if key not in bad_keys:
            bad_keys.add(key)
            summary = f"{facts.who(reader)} saw {show(thaw(element))} twice in {facts.name(key)}, but it was appended "
            facts.found(DUPLICATE, f"{summary}once", key, reader)

    # The appends of one transaction must appear in their order.
    known = np.flatnonzero(lists.append >= 0)
    shown_at = np.append(np.full(len(appends.number), len(lists.append)), -1)  # of each append; the end if nowhere
    shown_at[lists.append[known]] = known
    previous_shown_at = shown_at[appends.previous[lists.append[known]]]
    for at in known[previous_shown_at > known].tolist():
        place, seen_element = lists.element(at)
        other = appends.elements[appends.previous[lists.append[at]]]
        key = int(lists.key[place])
        reader = int(lists.reader[place])
        writer = int(appends.number[lists.append[at]])
        if key not in bad_keys:
            bad_keys.add(key)
            summary = (
                f"{facts.who(reader)} saw {show(thaw(seen_element))} in {facts.name(key)} without {show(thaw(other))} "
            )
            summary += f"before it, but {facts.who(writer)} had appended that first in the same transaction"
            facts.found(ORDERS, summary, key, reader, writer)
    return bad_keys


def _shown(elements: Sequence[Any]) -> str:
    return show([thaw(element) for element in elements])


def _writers(lists: _Lists, appends: _Appends, facts: Facts) -> Numbers:
    """Return who appended each element that was read; -1: nobody in this history, or a transaction that had failed."""
    writers = np.append(appends.number, -1)[lists.append]
    has_writer = writers >= 0
    if len(unwritten := np.flatnonzero(~has_writer)):
        which, element = lists.element(int(unwritten[0]))
        facts.found_strange(len(unwritten), show(thaw(element)), int(lists.key[which]), int(lists.reader[which]))
    facts.were_seen(writers[has_writer])
    has_failed = has_writer & facts.failed[writers]
    for at in np.flatnonzero(has_failed).tolist():
        which, element = lists.element(at)
        key = int(lists.key[which])
        reader = int(lists.reader[which])
        writer = int(writers[at])
        summary = f"{facts.who(reader)} saw {show(thaw(element))} in {facts.name(key)}, but the transaction of "
        facts.found(ABORTED_READ, f"{summary}{facts.who(writer)} that appended it had failed", key, reader, writer)
    writers[has_failed] = -1
    return writers


def _depend(lists: _Lists, reads: _Reads, appends: _Appends, facts: Facts) -> None:
    """Add the dependencies between those who wrote and read the versions of all lists.

    A list has a version for each length. The versions of all lists are numbered one after the other.
    """
    longest_version = np.cumsum(lists.size + 1) - 1  # of each list
    key = np.repeat(lists.key, lists.size + 1)
    is_empty = np.zeros(len(key), np.bool_)
    is_empty[longest_version - lists.size] = True
    appender = np.full(len(key), -1)
    is_last = np.ones(len(key), np.bool_)
    appender[~is_empty] = _writers(lists, appends, facts)
    is_last[~is_empty] = np.append(appends.is_last, True)[lists.append]

    # The length of a read tells which version it saw.
    empty_version = (longest_version - lists.size)[np.searchsorted(lists.key, reads.key)]
    seen = empty_version + np.array([*map(len, reads.versions)], np.int64)
    _find_intermediate(reads, seen, np.where(is_last, -1, appender), facts)
    facts.is_foreign = (appender < 0) & ~is_empty
    facts.by_part = np.argsort(reads.part, kind="stable")

    # For each version the last known writer up to it, and the next one.
    known = np.flatnonzero(appender >= 0)
    at = np.searchsorted(known, np.arange(len(key)), "right")
    before = np.append(-1, known)[at]
    after = np.append(known, -1)[at]
    writer = np.where((before >= 0) & (key[before] == key), appender[before], -1)
    next_writer = np.where((after >= 0) & (key[after] == key), appender[after], -1)
    facts.graph.add(writer, next_writer, Edge.WW, key)

    # Whoever appended an element that nobody saw did so after the longest version that was read.
    is_unseen = facts.committed[appends.number] & np.isin(appends.key, lists.key)
    is_unseen[lists.append[lists.append >= 0]] = False
    unseen_writers = appends.number[is_unseen]
    longest = longest_version[np.searchsorted(lists.key, appends.key[is_unseen])]
    facts.graph.add(writer[longest], unseen_writers, Edge.WW, key[longest])
    old = np.append(np.flatnonzero(next_writer >= 0), longest)
    newer = np.append(next_writer[next_writer >= 0], unseen_writers)
    facts.depend(Versions(key, writer, reads.number, seen, old, newer), reads.is_update)
    if all(finding.kind != LOST_UPDATE for finding in facts.findings):  # two readers of one version are a shorter proof
        _find_overwritten(lists, reads, seen, next_writer, facts)


def _find_overwritten(lists: _Lists, reads: _Reads, seen: Numbers, following: Numbers, facts: Facts) -> None:
    """Look for a transaction that read a list and appended to it, although another one's append came in between.

    Args:
        lists: the longest versions.
        reads: all of them.
        seen: int64[reads], the version that each saw.
        following: int64[versions], who appended the next element; -1: no read shows it.
        facts: take the findings.
    """
    next_writer = following[seen]
    lost = np.flatnonzero(reads.is_update & (next_writer >= 0) & (next_writer != reads.number))
    first_of_each_list = np.unique(reads.key[lost], return_index=True)[1]
    for at in lost[first_of_each_list].tolist():
        reader = int(reads.number[at])
        writer = int(next_writer[at])
        key = int(reads.key[at])
        summary = f"{facts.who(reader)} read {_shown(reads.versions[at])} from {facts.name(key)} and appended to it, "
        summary += f"but an append of {facts.who(writer)} came between the two"
        facts.found(LOST_UPDATE, summary, key, reader, writer, int(lists.reader[np.searchsorted(lists.key, key)]))


def _find_intermediate(reads: _Reads, seen: Numbers, replaced_by: Numbers, facts: Facts) -> None:
    """Report reads of an intermediate version: a version that its writer replaced in the same transaction.

    Args:
        reads: all of them.
        seen: int64[reads], the version that each saw.
        replaced_by: int64[versions], who wrote and replaced each; -1: nobody did both.
    """
    wrong = np.flatnonzero((replaced_by[seen] >= 0) & (replaced_by[seen] != reads.number))
    first_of_each_version = np.unique(seen[wrong], return_index=True)[1]
    for at in wrong[first_of_each_version].tolist():
        reader = int(reads.number[at])
        writer = int(replaced_by[seen[at]])
        key = int(reads.key[at])
        summary = f"{facts.who(reader)} saw {facts.name(key)} as it was in the middle of a transaction of "
        facts.found(INTERMEDIATE_READ, f"{summary}{facts.who(writer)}", key, reader, writer)
