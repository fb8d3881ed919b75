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
    size = cython.declare(cython.longlong[2], [0, 0])
    spare = cython.declare(cython.longlong[2], [0, 0])
    held: cython.longlong = 0
    number: cython.longlong = 0
    done: cython.longlong = 0
    at: cython.longlong
    here: cython.longlong
    other: cython.longlong
    step: cython.longlong
    while done < certain:
        if number < n and invoke[number] < ret[by_ret[done]]:
            here = kind[number]
            if ret[number] == _NEVER:
                spare[here] += 1
            else:
                place[number] = here * n + size[here]
                opened[place[number]] = number
                size[here] += 1
            number += 1
            continue
        at = by_ret[done]
        done += 1
        if place[at] < 0:
            continue
        for step in range(2):  # if it does not fit, one of the other kind first; then the operation itself
            if step == 0:
                if kind[at] == held:
                    continue
                other = 1 - kind[at]
                if size[other] == 0:
                    if spare[other] == 0:
                        return STUCK + at
                    spare[other] -= 1
                    continue
                here = _soonest(opened, other * n, size[other], ret)
            else:
                other = kind[at]
                here = place[at]
            place[opened[here]] = -1
            size[other] -= 1
            if here != other * n + size[other]:
                opened[here] = opened[other * n + size[other]]
                place[opened[here]] = here
        held = 1 - kind[at]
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
    size: cython.longlong = 0
    spare: cython.longlong = 0
    count: cython.longlong = 0
    number: cython.longlong = 0
    done: cython.longlong = 0
    at: cython.longlong
    here: cython.longlong
    while done < certain:
        if number < n and invoke[number] < ret[by_ret[done]]:
            if target[number] != -1:
                place[number] = count  # of a read: the count at its invocation
            elif ret[number] == _NEVER:
                spare += 1
            else:
                place[number] = size
                opened[size] = number
                size += 1
            number += 1
            continue
        at = by_ret[done]
        done += 1
        if target[at] == -1 and place[at] < 0:
            continue
        if target[at] != -1 and target[at] < place[at]:
            return STUCK + at
        while target[at] == -1 or count < target[at]:
            if target[at] == -1:
                here = place[at]
            elif size:
                here = _soonest(opened, 0, size, ret)
            elif spare:
                spare -= 1
                count += 1
                continue
            else:
                return STUCK + at
            count += 1
            place[opened[here]] = -1
            size -= 1
            if here != size:
                opened[here] = opened[size]
                place[opened[here]] = here
            if target[at] == -1:
                break
    return FITS
