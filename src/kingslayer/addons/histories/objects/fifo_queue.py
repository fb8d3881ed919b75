"""The checkers of queues of distinct values: first in, first out, and in any order."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from kingslayer.addons.histories.objects import queue_findings as findings
from kingslayer.addons.histories.objects.containers import ContainerChecker, ValuesInside
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.models import MODELS
from kingslayer.checkers.objects.near_linear import Object, Rows
from kingslayer.history.history import NEVER_COMPLETES


class FifoQueue(ContainerChecker):
    """Linearizability of first-in, first-out queues. Each key is a queue, empty at first.

    Operations: `enqueue` with a value (any JSON value but null); `dequeue`, which returns the value that it took, or
    null if the queue was empty. A dequeue of unknown outcome may have taken any value, or none. A `drain` is many
    dequeues, the last of which found the queue empty; it returns the list of the values.

    Detects: every history that no such queue explains. Kinds:

    - "never enqueued": nothing can have enqueued the value before the dequeue returned;
    - "dequeued twice";
    - "dequeued out of order": a value came out before one that had been enqueued earlier;
    - "lost element": a later value came out, and no dequeue can have taken the lost one;
    - "element missed": a dequeue found the queue empty, but it never was.

    Cannot detect: what no client saw, such as a value that is lost after the last dequeue.

    Cost: O(n log n), for sorting. If a value was enqueued twice, the general search decides.

    Why it is sound, and exact: for each value, let ie and re be the invocation and return of its enqueue, id and rd
    those of its dequeue. Replace re by min(re, rd) and id by max(id, ie), which changes no linearization. An enqueue of
    unknown outcome counts if its value came out. Let each value come out at most once, and after ie.

    1. *Order.* An order of the values explains the history if and only if all enqueues can take effect in that order,
       and all dequeues can, too. They can if and only if re_a < ie_b and rd_a < id_b never hold for an `a` after b.
       Both relations are interval orders. If the union of two interval orders has a cycle, it has one of length 2: two
       consecutive steps of one order make a single step, and of two separate steps a < b and c < d of one order, either
       a < d or c < b holds and shortens the cycle. So the whole condition is: *no pair has re_a < ie_b and rd_b < id_a*
       (the pattern of Henzinger, Sezgin and Vafeiadis 2013 and of Bouajjani, Emmi, Enea and Hamza 2015, whose proofs
       Abdulla and others, PLDI 2025, correct).
    2. *Empty dequeues.* Call (re_a, id_a) the zone of `a`: all that time it is certainly in the queue. An empty dequeue
       needs a moment t that no zone covers. That is enough: put all values with id_a < t before t, and the others,
       which have re_a > t, after it. This agrees with 1. Let `a` be after t, and a < b. Then b is after t, too, because
       t < re_a < ie_b <= id_b, or t < id_a <= rd_a < id_b. So each empty dequeue can choose its moment by itself.
    3. *Dequeues of unknown outcome.* One of these, invoked at i, may have taken a value that no other dequeue took.
       Then the value has id = max(i, ie), and no rd. It must be out by the first rd_b of a b with re_a < ie_b, and by
       the moment of each empty dequeue after re_a. A value with an earlier re_a never has the later deadline. So if any
       assignment of values to such dequeues works, then that of the first value to the first dequeue, the second to
       the second, and so on does, too (exchange). Let k such dequeues be invoked by a moment t. Some assignment leaves
       no value in the queue at t if and only if at most k of these values have re_a < t. That holds if and only if the
       zones of this assignment do not cover t. So 2 still holds with them.
    """

    model = "fifo-queue"
    fs = ("enqueue", "dequeue", "drain")
    engine = "queue of distinct values"
    general = MODELS["fifo-queue"]

    def order(
        self, item: Object, values: ValuesInside, unknown: Rows, budget: Callable[[], SearchBudget]
    ) -> Finding | None:
        """Return two values that came out in the wrong order, or values that nothing can have taken, or None."""
        removed = values.only(values.dequeue >= 0)
        remaining = values.only(values.dequeue < 0)
        remaining = remaining.only(np.argsort(remaining.re))
        # The nth value that never came out is certainly inside until the nth dequeue of unknown outcome begins.
        zone_end = np.full(len(remaining), NEVER_COMPLETES)
        matched = min(len(remaining), len(unknown))
        zone_end[:matched] = unknown[:matched]
        return _overtaken(item, removed, unknown) or _lost(item, removed, remaining, zone_end)


class UnorderedQueue(ContainerChecker):
    """Linearizability of queues that give out their values in any order. Each key is a queue, empty at first.

    Operations: those of FifoQueue.

    Detects: "never enqueued", "dequeued twice" and "element missed", as FifoQueue does. The end of a `drain` shows
    values that were lost.

    Cannot detect: what no client saw, such as a value that is lost and that no drain missed.

    Cost: O(n log n), for sorting. If a value was enqueued twice, the general search decides.

    Why it is sound, and exact: 2 and 3 of FifoQueue hold without its order, too.
    """

    model = "unordered-queue"
    fs = ("enqueue", "dequeue", "drain")
    engine = "queue of distinct values"
    general = MODELS["unordered-queue"]

    def order(
        self, item: Object, values: ValuesInside, unknown: Rows, budget: Callable[[], SearchBudget]
    ) -> Finding | None:
        """Return None: any order is right."""
        return None


def _overtaken(item: Object, removed: ValuesInside, unknown: Rows) -> Finding | None:
    """Look for a value that came out before one that was certainly enqueued earlier (point 1 of FifoQueue)."""
    by_enqueue = np.argsort(removed.re)
    enqueue_ends = removed.re[by_enqueue]
    latest_dequeue = np.maximum.accumulate(removed.id[by_enqueue])
    before = np.searchsorted(
        enqueue_ends, removed.ie
    )  # how many values were certainly enqueued before each enqueue began
    wrong = before > 0
    wrong[wrong] = latest_dequeue[before[wrong] - 1] > removed.rd[wrong]
    if not np.any(wrong):
        return None

    overtaker = int(np.flatnonzero(wrong)[np.argmin(removed.rd[wrong])])
    ahead = by_enqueue[: before[overtaker]]
    overtaken = int(ahead[np.argmax(removed.id[ahead])])
    enqueues, dequeues = (
        [int(column[at]) for at in (overtaken, overtaker)] for column in (removed.enqueue, removed.dequeue)
    )
    return findings.overtaken(item, enqueues, dequeues, unknown)


def _lost(item: Object, removed: ValuesInside, remaining: ValuesInside, inside_until: Rows) -> Finding | None:
    """Look for values that no dequeue can have taken before a later one came out (point 3 of FifoQueue)."""
    # A value must be out before the first dequeue returns a value that was enqueued after it.
    by_begin = np.argsort(removed.ie)
    deadline = np.append(np.minimum.accumulate(removed.rd[by_begin][::-1])[::-1], NEVER_COMPLETES)
    first_behind = np.searchsorted(removed.ie[by_begin], remaining.re)
    overdue = np.flatnonzero((inside_until > deadline[first_behind]) & (deadline[first_behind] < NEVER_COMPLETES))
    if not len(overdue):
        return None

    behind = by_begin[first_behind[overdue[0]] :]
    overtaker = int(behind[np.argmin(removed.rd[behind])])
    values = remaining.enqueue[: int(overdue[0]) + 1].tolist()
    return findings.lost(item, values, int(removed.enqueue[overtaker]), int(removed.dequeue[overtaker]))
