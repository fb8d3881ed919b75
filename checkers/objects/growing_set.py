"""The checker of sets to which elements are added, and which are read as a whole."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final, cast

import numpy as np

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.objects.near_linear import Object, ObjectChecker, Rows, name_of
from kingslayer.checkers.words import show
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.history.op import Op

_PLAIN: Final = frozenset({int, str})  # types whose values are their own names


class GrowingSet(ObjectChecker):
    """Linearizability of sets from which nothing is removed. Each key is a set, empty at first.

    Operations: `add` with an element (any JSON value; to add it again changes nothing); `read`, which returns the list
    of all elements in any order (duplicates count once; null is the empty set). A read of unknown outcome gives no
    evidence.

    Detects: every history that no such set explains. Kinds:

    - "element never added": nothing can have added the element before the read returned;
    - "stale read": a read lacks an element that was there before it began, and a later read shows that element;
    - "element vanished": the same, and no later read shows the element, but an earlier one does;
    - "lost element": the same, and no read shows the element;
    - "reads disagree": each of two reads lacks an element that the other shows.

    Cannot detect: the loss of an element after the last read; the order of the elements in a read.

    Cost: O(n log n) in the operations, and linear in the total size of the different sets that were read.

    Why it is sound, and exact: the reads of a linearization form a chain of growing sets C1, C2, … So the operations
    form blocks: the elements of C1 are added, C1 is read, the elements of C2 that are not in C1 are added, C2 is read,
    and so on. Elements that no read shows come last, and are left out if the outcome of their add is unknown. If an
    element was added several times, the add with the earliest invocation can stand for it in its block: wherever
    another one fits, it fits, too, if that one moves to a later place. The blocks can take effect in this order if and
    only if no operation returned before one of an earlier block was invoked. Every violation names the one or two
    operations that prove it.
    """

    model = "set"
    fs = ("add", "read")
    engine = "growing set"

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a set, or None.

        Raises:
            HistoryError: a read did not return a list.
        """
        elements = _Elements()
        adds = item.of("add")
        added = np.array(list(map(elements.code, item.values(item.asked[adds]))), np.int64)
        reads = _reads(item, elements)
        begin = np.full(len(elements), NEVER_COMPLETES)  # the earliest invocation of an add of each element
        begin[added[::-1]] = item.invoke[adds[::-1]]  # the earlier ones are assigned last
        case = _Case(item, elements, adds, added, reads, begin)
        return _unfounded(case) or _disagreement(case) or _misplaced(case)


class _Elements:
    """Numbers for elements, equal for equal ones."""

    def __init__(self) -> None:
        self._codes: dict[Any, int] = {}
        self._elements: list[Any] = []

    def code(self, element: Any) -> int:
        code = self._codes.setdefault(name_of(element), len(self._elements))
        if code == len(self._elements):
            self._elements.append(element)
        return code

    def codes(self, elements: Sequence[Any]) -> Sequence[int]:
        """Return the numbers of the elements of a long list. Most of them are known already."""
        if _PLAIN.issuperset(map(type, elements)):
            codes = list(map(self._codes.get, elements))
            if None not in codes:
                return cast("list[int]", codes)
        return list(map(self.code, elements))

    def show(self, code: int) -> str:
        return show(self._elements[code])

    def __len__(self) -> int:
        return len(self._elements)


@dataclass(frozen=True, slots=True)
class _Read:
    """The reads that returned one set.

    Attributes:
        elements: their numbers.
        at: positions of the reads.
    """

    elements: frozenset[int]
    at: Rows


@dataclass(frozen=True, slots=True)
class _Case:
    """A set, and what was added and read.

    Attributes:
        item: the set.
        elements: all that occur.
        adds, added: positions of the adds, and the numbers of their elements.
        reads: the different sets that were read, the smallest first.
        begin: for each element the earliest invocation of an add.
    """

    item: Object
    elements: _Elements
    adds: Rows
    added: Rows
    reads: list[_Read]
    begin: Rows

    def ended(self, at: int) -> Op:
        return self.item.completion(at)

    def began(self, at: int) -> Op:
        return self.item.invocation(at)


def _reads(item: Object, elements: _Elements) -> list[_Read]:
    """Group the reads by the set that they returned, the smallest set first."""
    by_set: dict[frozenset[int], list[Rows]] = {}
    for value, positions in item.reads():
        by_set.setdefault(frozenset(elements.codes(value)), []).append(positions)
    reads = [_Read(shown, np.concatenate(parts)) for shown, parts in by_set.items()]
    return sorted(reads, key=lambda read: len(read.elements))


def _unfounded(case: _Case) -> Finding | None:
    """Look for a read that shows an element of which no add had begun."""
    item = case.item
    begin = case.begin
    violations: list[tuple[int, int, int]] = []
    for read in case.reads:
        if not read.elements:
            continue
        codes = _array(read.elements)
        last_added = int(codes[np.argmax(begin[codes])])
        first_read = int(read.at[np.argmin(item.ret[read.at])])
        if begin[last_added] > item.ret[first_read]:
            violations.append((int(item.ret[first_read]), first_read, last_added))
    if not violations:
        return None

    _, read_at, last_added = min(violations)
    reader = item.process(read_at)
    element = case.elements.show(last_added)
    end = case.ended(read_at)
    adds = case.adds[np.flatnonzero(case.added == last_added)[:1]].tolist()
    if not adds:
        summary = f"{reader} read {element} in the set{item.moments(end)[0]}, but no add of {element} succeeded "
        summary += "or has an unknown outcome"
    else:
        ended, began = item.moments(end, case.began(adds[0]))
        summary = f"{reader} read {element} in the set{ended}, but the first add of {element}, by "
        summary += f"{item.process(adds[0])}, came only later{began}"
    return item.finding("element never added", summary, [read_at], adds)


def _array(codes: Iterable[int]) -> Rows:
    return np.array(list(codes), np.int64)


def _disagreement(case: _Case) -> Finding | None:
    """Look for two reads of which each lacks an element that the other shows."""
    for small, large in pairwise(case.reads):
        only_small = small.elements - large.elements
        if not only_small:
            continue
        small_at = int(small.at[0])
        large_at = int(large.at[0])
        only_large = large.elements - small.elements
        invoke = case.item.invoke
        # Each is (position of a read, elements that only this read shows).
        early, late = sorted(((small_at, only_small), (large_at, only_large)), key=lambda read: int(invoke[read[0]]))
        if case.item.ret[early[0]] < invoke[late[0]]:
            return _vanished(case, early[0], late[0], min(early[1]))
        first = case.elements.show(min(only_small))
        second = case.elements.show(min(only_large))
        summary = (
            f"{case.item.process(small_at)} read {first} without {second}, but {case.item.process(large_at)} read "
        )
        summary += f"{second} without {first}: neither can have been added first"
        return case.item.finding("reads disagree", summary, [small_at, large_at])
    return None


def _vanished(case: _Case, before: int, after: int, element: int) -> Finding:
    """Return the finding of an element that a read shows and a later read does not."""
    end, began = case.item.moments(case.ended(before), case.began(after))
    summary = f"{case.item.process(before)} read {case.elements.show(element)} in the set{end}, but "
    summary += f"{case.item.process(after)} did not see it in a later read{began}"
    return case.item.finding(_missing(case, element, after), summary, [before, after])


def _missing(case: _Case, element: int, reader: int) -> str:
    """Return the kind of an anomaly in which a read lacks an element."""
    shows = [read.at for read in case.reads if element in read.elements]
    if not shows:
        return "lost element"
    is_shown_later = np.any(case.item.ret[np.concatenate(shows)] > case.item.ret[reader])
    return "stale read" if is_shown_later else "element vanished"


def _misplaced(case: _Case) -> Finding | None:
    """Look for an operation that returned before one was invoked that must precede it.

    The sets that were read give the order, in blocks: the adds of the smallest set, its reads, the further adds of the
    next set, and so on.
    """
    item = case.item
    reads = case.reads
    adds = case.adds
    added = case.added
    block_of = np.full(len(case.elements), 2 * len(reads), np.int64)  # even: adds, odd: reads
    shown: frozenset[int] = frozenset()
    for number, read in enumerate(reads):
        block_of[_array(read.elements - shown)] = 2 * number
        shown = read.elements
    counts = [len(read.at) for read in reads]
    positions = np.concatenate([adds, *(read.at for read in reads)])
    block = np.concatenate([block_of[added], np.repeat(2 * np.arange(len(reads)) + 1, counts)])

    # Find for each block the last invocation in any earlier block. Only the first add of an element counts.
    invokes = np.where(case.begin[added] == item.invoke[adds], item.invoke[adds], -1)
    invokes = np.concatenate([invokes, item.invoke[positions[len(adds) :]]])
    last_invoke = np.full(2 * len(reads) + 2, -1)
    np.maximum.at(last_invoke, block + 1, invokes)
    last_invoke = np.maximum.accumulate(last_invoke)
    too_early = np.flatnonzero(item.ret[positions] < last_invoke[block])
    if not len(too_early):
        return None

    first_bad = int(too_early[np.argmin(item.ret[positions[too_early]])])
    predecessor = int(np.flatnonzero((block < block[first_bad]) & (invokes == last_invoke[block[first_bad]]))[0])
    early = int(positions[first_bad])
    late = int(positions[predecessor])
    is_early_a_read = block[first_bad] % 2 == 1
    if is_early_a_read:
        missing = reads[block[first_bad] // 2].elements - reads[block[predecessor] // 2].elements
        return _vanished(case, early, late, min(missing))

    end, began = item.moments(case.ended(early), case.began(late))
    is_late_a_read = block[predecessor] % 2 == 1
    if is_late_a_read:
        summary = f"{item.did(early)}{end}, but {item.process(late)} did not see it in a later read{began}"
        kind = _missing(case, int(added[first_bad]), late)
        return item.finding(kind, summary, [early, late])

    read_at = int(reads[block[predecessor] // 2].at[0])
    element = case.elements.show(int(added[first_bad]))
    other = case.elements.show(int(added[predecessor]))
    summary = f"{item.did(early)}{end} before the first add of {other}{began}, but "
    summary += f"{item.process(read_at)} read {other} without {element}"
    return item.finding(_missing(case, int(added[first_bad]), read_at), summary, [early, read_at], [late])
