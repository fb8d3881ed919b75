"""The checker of lists to which distinct elements are appended, and which are read as a whole."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.models import MODELS
from kingslayer.checkers.objects.near_linear import NotEligible, Object, ObjectChecker, Rows, name_of
from kingslayer.checkers.words import show
from kingslayer.history.op import INITIAL


class Append(ObjectChecker):
    """Linearizability of lists that grow at their end. Each key is a list, empty at first.

    Operations: `append` with an element (any JSON value); `read`, which returns the whole list (null is the empty one).
    A read of unknown outcome gives no evidence.

    Detects: every history that no such list explains. Kinds:

    - "element never appended": nothing can have appended the element before the read returned;
    - "duplicate element": a read shows an element twice;
    - "inconsistent order": two reads show different elements at the same place, or a read shows the elements in another
      order than they were appended in;
    - "stale read": a read lacks an element that was there before it began, and other reads show that element;
    - "lost append": the same, and no read shows the element.

    Cannot detect: the loss of an element after the last read.

    Cost: O(n log n) in the operations, and linear in the total length of the different lists that were read. If an
    element was appended twice, the general search decides.

    Why it is sound, and exact: every read of a linearization shows a prefix of the final list. So all reads must be
    prefixes of the longest one, which gives the order of the appends. That order has blocks: the append of the first
    element, the reads of that element alone, the append of the second element, and so on. Appends that no read shows
    come last, and are left out if their outcome is unknown. The blocks can take effect in this order if and only if no
    operation returned before one of an earlier block was invoked. Every violation names the one or two operations that
    prove it.
    """

    model = "append"
    fs = ("append", "read")
    engine = "list of distinct elements"
    general = MODELS["append"]

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a list, or None.

        Raises:
            NotEligible: an element was appended twice.
            HistoryError: a read did not return a list.
        """
        appends = item.of("append")
        appended = list(map(name_of, item.values(item.asked[appends])))
        append_of = dict(zip(appended, appends.tolist(), strict=True))
        if len(append_of) < len(appended):
            raise NotEligible("the same element was appended twice")
        reads = [_Read(value, list(map(name_of, value)), at) for value, at in item.reads()]
        reads.sort(key=lambda read: len(read.names))
        return (
            _unfounded(item, append_of, reads)
            or _disagreement(item, reads)
            or _misplaced(item, appended, appends, reads)
        )


@dataclass(frozen=True, slots=True)
class _Read:
    """The reads that returned one list.

    Attributes:
        elements: the list.
        names: a comparison key for each element of the list.
        at: positions of the reads, the first to return first.
    """

    elements: Sequence[Any]
    names: list[Any]
    at: Rows


def _unfounded(item: Object, append_of: dict[Any, int], reads: list[_Read]) -> Finding | None:
    """Look for a read that shows an element twice, or an element whose append had not begun."""
    for read in reads:
        first_reader = int(read.at[0])
        seen = set()
        for element, name in zip(read.elements, read.names, strict=True):
            append = append_of.get(name)
            if append is not None and item.invoke[append] < item.ret[first_reader] and name not in seen:
                seen.add(name)
                continue
            return _unfounded_element(item, first_reader, element, append, twice=name in seen)
    return None


def _unfounded_element(item: Object, read: int, element: Any, append: int | None, *, twice: bool) -> Finding:
    """Return the finding of a read that shows an element that cannot be there.

    Args:
        item: the list.
        read: the position of the read.
        element: what it shows.
        append: the position of the append of that element. None: there is none.
        twice: whether the element is there, but only once.
    """
    text = show(element)
    reader = item.process(read)
    ended = item.completion(read)
    if twice:
        verb = "there" if append is not None and item.invocation(append).process == INITIAL else "appended"
        summary = f"{reader} saw {text} twice in one answer{item.moments(ended)[0]}, but it was {verb} only once"
        return item.finding("duplicate element", summary, [read])
    if append is None:
        summary = f"{reader} saw {text}{item.moments(ended)[0]}, but no append of {text} succeeded "
        summary += "or has an unknown outcome"
    else:
        end, began = item.moments(ended, item.invocation(append))
        summary = f"{reader} saw {text}{end}, but the append of {text}, by "
        summary += f"{item.process(append)}, came only later{began}"
    return item.finding("element never appended", summary, [read], [] if append is None else [append])


def _disagreement(item: Object, reads: list[_Read]) -> Finding | None:
    """Look for a read that is not a prefix of the longest one."""
    for read in reads:
        longest = reads[-1]
        if longest.names[: len(read.names)] == read.names:
            continue
        place = next(n for n, (name, other) in enumerate(zip(read.names, longest.names, strict=False)) if name != other)
        (early, early_element), (late, late_element) = sorted(
            ((int(seen.at[0]), show(seen.elements[place])) for seen in (read, longest)),
            key=lambda pair: int(item.invoke[pair[0]]),
        )
        summary = f"{item.process(early)} saw {early_element} at place {place + 1}, but {item.process(late)} saw "
        return item.finding("inconsistent order", f"{summary}{late_element} there", [early, late])
    return None


def _misplaced(item: Object, appended: list[Any], appends: Rows, reads: list[_Read]) -> Finding | None:
    """Look for an operation that returned before one was invoked that must precede it.

    The longest read gives the order, in blocks: the reads of the empty list, the first append, the reads of one
    element, and so on.
    """
    longest = reads[-1].names if reads else []
    place_of = {name: place for place, name in enumerate(longest)}
    places = np.array([place_of.get(name, len(longest)) for name in appended], np.int64)
    positions = np.concatenate([appends, *(read.at for read in reads)])
    read_blocks = [np.full(len(read.at), 2 * len(read.names)) for read in reads]
    block = np.concatenate([2 * places + 1, *read_blocks])  # odd: appends, even: reads

    # For each block, the last invocation in any earlier block.
    last_invoke = np.full(2 * len(longest) + 3, -1)
    np.maximum.at(last_invoke, block + 1, item.invoke[positions])
    last_invoke = np.maximum.accumulate(last_invoke)
    too_early = np.flatnonzero(item.ret[positions] < last_invoke[block])
    if not len(too_early):
        return None

    first_bad = int(too_early[np.argmin(item.ret[positions[too_early]])])
    predecessor = int(
        np.flatnonzero((block < block[first_bad]) & (item.invoke[positions] == last_invoke[block[first_bad]]))[0]
    )
    early = int(positions[first_bad])
    late = int(positions[predecessor])
    end, began = item.moments(item.completion(early), item.invocation(late))
    is_never_read = block[first_bad] == 2 * len(longest) + 1
    unseen = f"but {item.process(late)} did not see it in a later read{began}"

    is_early_a_read = block[first_bad] % 2 == 0
    if is_early_a_read:
        missing = show(reads[-1].elements[int(block[predecessor]) // 2])
        summary = f"{item.process(early)} saw {missing}{end}, {unseen}"
        return item.finding("stale read", summary, [early, late])

    is_late_a_read = block[predecessor] % 2 == 0
    if is_late_a_read:
        summary = f"{item.did(early)}{end}, {unseen}" + (", and no other read shows it" if is_never_read else "")
        return item.finding("lost append" if is_never_read else "stale read", summary, [early, late])

    reader = int(next(read for read in reads if len(read.names) > block[predecessor] // 2).at[0])
    early_value, late_value = (show(item.invocation(at).value) for at in (early, late))
    summary = f"{item.in_order(early, late)}, but {item.process(reader)} "
    summary += f"read {late_value} without {early_value}" + ("" if is_never_read else " before it")
    return item.finding("lost append" if is_never_read else "inconsistent order", summary, [early, reader], [late])
