"""The checkers of sets that Jepsen calls set-full and set: old reads are allowed, and lost elements are not."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.objects.near_linear import NotEligible, Object, ObjectChecker, name_of
from kingslayer.checkers.words import show


class FullSet(ObjectChecker):
    """Sets that lose nothing, although a read may be old. Each key is a set, empty at first.

    Operations: as those of GrowingSet.

    Detects:

    - "lost element": an add had succeeded before the last read began, and that read lacks the element;
    - "element vanished": the same for an element that an earlier read had shown;
    - "duplicate element": a read shows an element twice;
    - "element never added": a read shows an element that nobody added, or whose add failed.

    Cannot detect: old reads. GrowingSet finds them. If the last read is empty and nothing was lost, the verdict is
    unknown.

    Cost: linear in the operations and in the sizes of the sets that were read.

    Why it is sound: nothing removes an element. So if the system has become consistent, the last read has every element
    that was known to be there. For a system that needs time for that, the last read must come late enough. This is
    Jepsen's `set-full` with its default options. What matters there is the last read that shows or lacks an element,
    and the last read of all does one or the other.
    """

    model = "set-full"
    fs = ("add", "read")
    engine = "last read"
    proved = "The last read has every element that had been added or read before."

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a set, or None.

        Raises:
            HistoryError: a read did not return a list.
            NotEligible: the last read proves nothing.
        """
        first_reads = [(value, int(places[0])) for value, places in item.reads()]  # one for each distinct list
        added = {*map(name_of, item.values(item.asked[item.of("add")]))}
        for value, at in first_reads:
            if len({*map(name_of, value)}) < len(value):
                summary = f"{item.process(at)} read a set that has an element more than once"
                return item.finding("duplicate element", summary, [at])
            if finding := _never_added(item, at, value, added):
                return finding

        if not first_reads:
            raise NotEligible(_UNREAD)
        last_read = int(item.of("read", certain=True)[-1])
        final_elements = item.completion(last_read).value or ()
        finding = _lost(item, last_read, "element vanished", first_reads) or _lost(
            item, last_read, "lost element", _adds(item)
        )
        if not finding and not final_elements:
            raise NotEligible("the last read is empty, and no add had succeeded before it began")
        return finding


class FinalSet(ObjectChecker):
    """Sets that are read at the end. Only the read that ends last counts. Each key is a set, empty at first.

    Operations: as those of GrowingSet.

    Detects:

    - "lost element": an add had succeeded before that read began, and the read lacks the element;
    - "element never added": the read shows an element that nobody tried to add.

    Cannot detect: anything in other reads, duplicates, and adds that failed and took effect. FullSet finds more.

    Cost: linear.

    Why it is sound: as FullSet. These are the verdicts of Jepsen's `set`, with one exception. If the read lacks only
    elements whose adds had not ended when it began, Jepsen calls them lost. Here the verdict is unknown.
    """

    model = "set-final"
    fs = ("add", "read")
    engine = "last read"
    proved = "The last read has every element that was added, and none that nobody tried to add."

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a set, or None.

        Raises:
            HistoryError: a read did not return a list.
            NotEligible: there was no read after the adds.
        """
        reads = [(value, int(places[-1])) for value, places in item.reads()]
        final_elements, last_read = max(reads, key=lambda read: int(item.ret[read[1]]), default=((), -1))
        if last_read < 0 or item.completion(last_read).value is None:
            raise NotEligible(_UNREAD if last_read < 0 else "the last read returned nil")
        adds = _adds(item)
        shown = {*map(name_of, final_elements)}
        finding = _never_added(item, last_read, final_elements, item.tried("add")) or _lost(
            item, last_read, "lost element", adds
        )
        if not finding and (added_too_late := [element for (element,), _ in adds if name_of(element) not in shown]):
            raise NotEligible(
                f"the last read began before the add of {show(added_too_late[0])} completed, "
                "so the element may be missing without being lost"
            )
        return finding


_UNREAD = "no read of the set succeeded"

_Known = Sequence[tuple[Sequence[Any], int]]
"""Elements, and the operation that proves that they were in the set."""


def _adds(item: Object) -> _Known:
    """Return ([element], position) for each add that succeeded."""
    adds = item.of("add", certain=True)
    return [([element], at) for element, at in zip(item.values(item.asked[adds]), adds.tolist(), strict=True)]


def _never_added(item: Object, at: int, shown: Sequence[Any], added: set[Any]) -> Finding | None:
    """Return a finding if the read at position `at` shows an element that is not in `added`."""
    if added.issuperset(map(name_of, shown)):
        return None
    element = show(next(element for element in shown if name_of(element) not in added))
    return item.finding("element never added", f"{item.process(at)} read {element}, but nobody added it", [at])


def _lost(item: Object, last: int, kind: str, known: _Known) -> Finding | None:
    """Return a finding for an element that was known before the read `last` began, and that this read lacks."""
    final = {*map(name_of, item.completion(last).value or ())}
    for value, at in known:
        if item.ret[at] < item.invoke[last] and not final.issuperset(map(name_of, value)):
            element = show(next(element for element in value if name_of(element) not in final))
            did = f"{item.process(at)} {'read' if item.invocation(at).f == 'read' else 'added'} {element}"
            return item.finding(kind, f"{did}, but the last read, by {item.process(last)}, lacks it", [at, last])
    return None


__all__ = ["FinalSet", "FullSet"]
