"""Decides locks and counters whose operations of one kind are all equal, in one forward pass.

The pass linearizes operations only when an operation returns, and only those that this operation needs. That is enough,
see linearizability/forward.py. It has no choice which ones to take:

1. Of equal open operations, the first to return goes first (rule 3 there).
2. An operation of unknown outcome is used only if there is no other. Whatever the other one would be kept for, the one
   of unknown outcome can do later: it stays open for ever, and it need not take effect.

So there is one best step at each moment, and the pass is exact.

**Taking turns** (a mutex). The lock is free or held. If the returning operation does not fit, exactly one operation of
the other kind must take effect before it. A longer sequence (acquire, release, …) is never necessary: its other
operations can take effect later, because equal operations can be exchanged.

**Counting** (a counter whose additions are equal). The count stays as low as possible, so that every higher count can
still be reached. A read is wrong if it saw less than the count at its invocation. If it saw more than the current
count, open additions take effect. The count passes every value on its way up, so each open read of such a value has its
moment.
"""

from __future__ import annotations

import cython

FITS = 1
"""Returned if nothing is wrong."""

STUCK = 2
"""Plus the number of an operation: returned if nothing explains its completion. It is the first such operation."""

_NEVER = cython.declare(cython.longlong, 2**63 - 1)  # ret of an unknown outcome


@cython.cfunc
@cython.exceptval(-2, check=True)
def _soonest(
    opened: cython.longlong[::1], first: cython.longlong, size: cython.longlong, ret: cython.const[cython.longlong][::1]
) -> cython.longlong:
    """Return the place in `opened[first : first + size]` of the operation that returns first."""
    best: cython.longlong = first
    place: cython.longlong
    for place in range(first + 1, first + size):
        if ret[opened[place]] < ret[opened[best]]:
            best = place
    return best


def take_turns(
    kind: cython.const[cython.schar][::1],
    invoke: cython.const[cython.longlong][::1],
    ret: cython.const[cython.longlong][::1],
    by_ret: cython.const[cython.longlong][::1],
    opened: cython.longlong[::1],
    place: cython.longlong[::1],
) -> cython.longlong:
    """Decide whether the acquires and releases of a lock that starts free can have alternated.

    Args:
        kind: 0 acquire, 1 release, in the order of the invocations.
        invoke: rows of events.
        ret: rows of events, or the greatest integer for an unknown outcome.
        by_ret: numbers of the certain operations, in the order of `ret`.
        opened, place: scratch space for 2 n and for n numbers.

    Returns:
        FITS, or STUCK + the number of an operation.
    """
    n: cython.longlong = len(invoke)
    certain: cython.longlong = len(by_ret)
    if not cython.compiled:
        kind = kind.tolist()
        invoke = invoke.tolist()
        ret = ret.tolist()
        by_ret = by_ret.tolist()
        opened = opened.tolist()
        place = place.tolist()
    # For each kind, count the open operations, and the unused ones of unknown outcome.
    size = cython.declare(cython.longlong[2], [0, 0])
    spare = cython.declare(cython.longlong[2], [0, 0])
    held: cython.longlong = 0
    next_invoked: cython.longlong = 0
    completed: cython.longlong = 0
    returning: cython.longlong
    here: cython.longlong
    applied_kind: cython.longlong
    step: cython.longlong
    while completed < certain:
        if next_invoked < n and invoke[next_invoked] < ret[by_ret[completed]]:
            here = kind[next_invoked]
            if ret[next_invoked] == _NEVER:
                spare[here] += 1
            else:
                place[next_invoked] = here * n + size[here]
                opened[place[next_invoked]] = next_invoked
                size[here] += 1
            next_invoked += 1
            continue
        returning = by_ret[completed]
        completed += 1
        if place[returning] < 0:  # it has already taken effect
            continue
        for step in range(2):  # if it does not fit, one of the other kind first; then the operation itself
            if step == 0:
                if kind[returning] == held:  # an acquire of the free lock, or a release of the held one
                    continue
                applied_kind = 1 - kind[returning]
                if size[applied_kind] == 0:
                    if spare[applied_kind] == 0:
                        return STUCK + returning
                    spare[applied_kind] -= 1
                    continue
                here = _soonest(opened, applied_kind * n, size[applied_kind], ret)
            else:
                applied_kind = kind[returning]
                here = place[returning]
            # Remove the operation from `opened`, and move the last one of its kind into the hole.
            place[opened[here]] = -1
            size[applied_kind] -= 1
            if here != applied_kind * n + size[applied_kind]:
                opened[here] = opened[applied_kind * n + size[applied_kind]]
                place[opened[here]] = here
        held = 1 - kind[returning]
    return FITS


def count_up(
    target: cython.const[cython.longlong][::1],
    invoke: cython.const[cython.longlong][::1],
    ret: cython.const[cython.longlong][::1],
    by_ret: cython.const[cython.longlong][::1],
    opened: cython.longlong[::1],
    place: cython.longlong[::1],
) -> cython.longlong:
    """Decide whether the reads of a counter saw possible counts.

    Args:
        target: the count that a read saw, or -1 for an addition, in the order of the invocations.
        invoke: rows of events.
        ret: rows of events, or the greatest integer for an addition of unknown outcome.
        by_ret: numbers of the certain operations, in the order of `ret`.
        opened, place: scratch space for n numbers each.

    Returns:
        FITS, or STUCK + the number of an operation, which is a read.
    """
    n: cython.longlong = len(invoke)
    certain: cython.longlong = len(by_ret)
    if not cython.compiled:
        target = target.tolist()
        invoke = invoke.tolist()
        ret = ret.tolist()
        by_ret = by_ret.tolist()
        opened = opened.tolist()
        place = place.tolist()
    open_additions: cython.longlong = 0
    unknown_additions: cython.longlong = 0
    count: cython.longlong = 0
    next_invoked: cython.longlong = 0
    completed: cython.longlong = 0
    returning: cython.longlong
    here: cython.longlong
    while completed < certain:
        if next_invoked < n and invoke[next_invoked] < ret[by_ret[completed]]:
            if target[next_invoked] != -1:
                place[next_invoked] = count  # of a read: the count at its invocation
            elif ret[next_invoked] == _NEVER:
                unknown_additions += 1
            else:
                place[next_invoked] = open_additions
                opened[open_additions] = next_invoked
                open_additions += 1
            next_invoked += 1
            continue
        returning = by_ret[completed]
        completed += 1
        if target[returning] == -1 and place[returning] < 0:  # an addition that has already taken effect
            continue
        if target[returning] != -1 and target[returning] < place[returning]:
            return STUCK + returning
        # Apply a returning addition itself. For a read, apply additions until the count is what the read saw.
        while target[returning] == -1 or count < target[returning]:
            if target[returning] == -1:
                here = place[returning]
            elif open_additions:
                here = _soonest(opened, 0, open_additions, ret)
            elif unknown_additions:
                unknown_additions -= 1
                count += 1
                continue
            else:
                return STUCK + returning
            count += 1
            place[opened[here]] = -1
            open_additions -= 1
            if here != open_additions:
                opened[here] = opened[open_additions]
                place[opened[here]] = here
            if target[returning] == -1:
                break
    return FITS
