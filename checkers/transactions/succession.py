"""Which of many periods certainly came before which."""

from __future__ import annotations

import numpy as np

from kingslayer.checkers.transactions.records import Numbers


def distinct(numbers: Numbers) -> Numbers:
    """Return the different numbers, sorted. For many numbers this is faster than np.unique."""
    ordered = np.sort(numbers)
    different: Numbers = ordered[np.diff(ordered, prepend=ordered[:1] - 1) != 0]
    return different


def spans(start: Numbers, count: Numbers) -> tuple[Numbers, Numbers]:
    """Return the numbers in several spans, such as 3, 4, 5, 8 for the starts 3 and 8 and the counts 3 and 1.

    Returns:
        For each number the span that it is in, and the number itself.
    """
    which = np.repeat(np.arange(len(count)), count)
    # Within a span, a number differs by a constant from its position in the result.
    span_shift = np.cumsum(count) - count - start
    return which, np.arange(len(which)) - span_shift[which]


def successions(group: Numbers, begin: Numbers, end: Numbers) -> tuple[Numbers, Numbers]:
    """Return the pairs of periods of which the first one had ended before the second one began.

    Pairs that follow from other pairs are left out.

    Args:
        group: int64[n]. Only periods of the same group are compared.
        begin, end: int64[n].

    Returns:
        Two int64[pairs]: the places of the first periods, and of the second ones.
    """
    if not len(group):
        return group, group

    # Replace times by their ranks, and give each group a range of its own, so that one sort serves all groups.
    moments = np.sort(np.concatenate([begin, end]))
    size = len(moments) + 1
    begins, ends = (group * size + np.searchsorted(moments, times) for times in (begin, end))
    order = np.argsort(begins)
    begins = begins[order]

    earliest_end = np.minimum.accumulate(ends[order][::-1])[::-1]  # among each period and those that begin later
    first = np.searchsorted(begins, ends[order], "right")  # the first period that begins after each one's end
    # A later period is a direct successor if it begins before any of the later periods has ended.
    until = np.append(earliest_end, 0)[first]
    until = np.minimum(until, (group[order] + 1) * size)  # not in the next group
    count = np.maximum(np.searchsorted(begins, until) - first, 0)
    before, after = spans(first, count)
    return order[before], order[after]


__all__ = ["distinct", "spans", "successions"]
