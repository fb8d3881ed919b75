"""Stacks and priority queues of distinct values: can every value be put in and taken out in some order?

Time is counted in *gaps*: gap g lies between event g and event g + 1 of the history. A value's insertion happens in one
of the gaps `ie` to `re` - 1, its removal in one of `id` to `rd` - 1 (the rows of invocations and returns). In the gaps
`re` to `id` - 1 the value is certainly inside; it *covers* them.

Both functions follow Lee and Mathur, "Efficient Decrease-and-Conquer Linearizability Monitoring" (OOPSLA 2025): they
find a value that can be left out without a change of the verdict, leave it out, and go on with the others.
"""

import cython

FITS = 1
"""What both functions return where an order exists."""

STUCK = 2
"""Plus the number of a value that has no place."""


@cython.cfunc
@cython.exceptval(check=False)
def _add(
    least: cython.longlong[::1], extra: cython.longlong[::1], size: cython.longlong, first: cython.longlong,
    end: cython.longlong, amount: cython.longlong,
) -> cython.void:  # fmt: skip
    """Add `amount` to the leaves `first` to `end` - 1 of a segment tree with `size` leaves.

    For each node, `least` has the minimum of its subtree, and `extra` what was added to the whole subtree.
    """
    left: cython.longlong = first + size
    right: cython.longlong = end + size
    low: cython.longlong = left
    high: cython.longlong = right - 1
    while left < right:
        if left & 1:
            least[left] += amount
            extra[left] += amount
            left += 1
        if right & 1:
            right -= 1
            least[right] += amount
            extra[right] += amount
        left >>= 1
        right >>= 1

    # Recompute the minima above both ends of the range.
    low >>= 1
    while low >= 1:
        least[low] = min(least[2 * low], least[2 * low + 1]) + extra[low]
        low >>= 1
    high >>= 1
    while high >= 1:
        least[high] = min(least[2 * high], least[2 * high + 1]) + extra[high]
        high >>= 1


@cython.cfunc
@cython.exceptval(check=False)
def _cover(
    least: cython.longlong[::1],
    size: cython.longlong,
    cover_first: cython.const[cython.longlong][::1],
    cover_end: cython.const[cython.longlong][::1],
) -> cython.void:
    """Fill a tree of minima with how many values cover each gap."""
    value: cython.longlong
    place: cython.longlong
    # Mark where each cover begins and ends. The running sum of these marks is the count.
    for value in range(len(cover_first)):
        if cover_first[value] < cover_end[value]:
            least[size + cover_first[value]] += 1
            if cover_end[value] < size:
                least[size + cover_end[value]] -= 1
    for place in range(size + 1, 2 * size):
        least[place] += least[place - 1]
    for place in range(size - 1, 0, -1):
        least[place] = min(least[2 * place], least[2 * place + 1])


def peel(
    start: cython.const[cython.longlong][::1],
    end: cython.const[cython.longlong][::1],
    owner: cython.const[cython.longlong][::1],
    cover_first: cython.const[cython.longlong][::1],
    cover_end: cython.const[cython.longlong][::1],
    wants: cython.longlong[::1],
    least: cython.longlong[::1],
    extra: cython.longlong[::1],
    latest: cython.longlong[::1],
) -> cython.longlong:
    """Leave out the values of a stack, one after the other, as long as one can be the only one inside at both ends.

    A value can be left out when some gap of its insertion and some gap of its removal are covered by no value that is
    still there.

    Args:
        start, end: int64[m], the gaps of each insertion and removal, in order of `start`.
        owner: int64[m], the value of each.
        cover_first, cover_end: int64[n], the gaps that each value covers; none where `cover_end` is not greater.
        wants: int64[n], how many of its insertion and removal have no gap yet; 0 afterwards for what was left out.
        least, extra: int64[2 s] of zeros, s a power of two above all gaps.
        latest: int64[2 t] of zeros, t a power of two, at least m.

    Returns:
        FITS, or STUCK + the number of a value.
    """
    count: cython.longlong = len(cover_first)
    operation_count: cython.longlong = len(start)
    size: cython.longlong = len(least) // 2
    leaves: cython.longlong = len(latest) // 2
    remaining: cython.longlong = count
    if not cython.compiled:
        start = start.tolist()
        end = end.tolist()
        owner = owner.tolist()
        cover_first = cover_first.tolist()
        cover_end = cover_end.tolist()
    gap: cython.longlong
    node: cython.longlong
    value: cython.longlong
    place: cython.longlong

    # Build two trees: the minima of how many values cover a gap, and the maxima of the operations' ends.
    _cover(least, size, cover_first, cover_end)
    for place in range(operation_count):
        latest[leaves + place] = end[place]
    for node in range(leaves - 1, 0, -1):
        latest[node] = max(latest[2 * node], latest[2 * node + 1])
    while remaining and least[1] == 0:
        node = 1
        while node < size:  # some gap that nothing covers
            node = 2 * node if least[2 * node] + extra[node] == least[node] else 2 * node + 1
        gap = node - size
        _add(least, extra, size, gap, gap + 1, count + 1)  # so that this gap is never found again
        while latest[1] > gap:  # an insertion or removal that can take place there
            node = 1
            while node < leaves:
                node = 2 * node if latest[2 * node] > gap else 2 * node + 1
            place = node - leaves
            if start[place] > gap:
                break
            # The operation takes place in this gap, so remove it from its tree.
            while node >= 1:
                latest[node] = 0 if node >= leaves else max(latest[2 * node], latest[2 * node + 1])
                node >>= 1
            value = owner[place]
            wants[value] -= 1
            if wants[value] == 0:
                remaining -= 1
                if cover_first[value] < cover_end[value]:
                    _add(least, extra, size, cover_first[value], cover_end[value], -1)
    for value in range(count):
        if wants[value]:
            return STUCK + value
    return FITS


@cython.cfunc
@cython.exceptval(-1, check=True)
def _open_gap(following: cython.longlong[::1], gap: cython.longlong) -> cython.longlong:
    """Return the first gap from `gap` on that is not covered yet, and shorten the way to it."""
    uncovered: cython.longlong = gap
    next_gap: cython.longlong
    while following[uncovered] != uncovered:
        uncovered = following[uncovered]
    while following[gap] != uncovered:
        next_gap = following[gap]
        following[gap] = uncovered
        gap = next_gap
    return uncovered


def climb(
    start: cython.const[cython.longlong][::1],
    end: cython.const[cython.longlong][::1],
    cover_first: cython.const[cython.longlong][::1],
    cover_end: cython.const[cython.longlong][::1],
    following: cython.longlong[::1],
) -> cython.longlong:
    """Decide whether each value of a priority queue can come out while no value that goes first is inside.

    The value that goes last can be left out when some gap of its removal is covered by no other value. So each value,
    from the first to the last, looks for a gap that none before it covers.

    Args:
        start, end: int64[n], the gaps of each removal, first value first; -1 where nothing is known of a removal.
        cover_first, cover_end: int64[n], the gaps that each value covers; none where `cover_end` is not greater.
        following: int64[s], the numbers 0 to s - 1, s above all gaps. Afterwards a gap that no value covers is its own.

    Returns:
        FITS, or STUCK + the number of the first value that has no gap.
    """
    if not cython.compiled:
        start = start.tolist()
        end = end.tolist()
        cover_first = cover_first.tolist()
        cover_end = cover_end.tolist()
    value: cython.longlong
    gap: cython.longlong
    for value in range(len(start)):
        if start[value] >= 0 and _open_gap(following, start[value]) >= end[value]:
            return STUCK + value
        # Cover the gaps of this value, so that later searches skip them.
        gap = _open_gap(following, cover_first[value]) if cover_first[value] < cover_end[value] else cover_end[value]
        while gap < cover_end[value]:
            following[gap] = gap + 1
            gap = _open_gap(following, gap + 1)
    return FITS
