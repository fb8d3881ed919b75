"""The checker of priority queues of distinct values."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from kingslayer.addons.histories.objects import queue_findings as findings
from kingslayer.addons.histories.objects.containers import ContainerChecker, ValuesInside, covering
from kingslayer.checkers._kernels import containers
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.models import MODELS
from kingslayer.checkers.models.priority_queue import priority
from kingslayer.checkers.objects.near_linear import NotEligible, Object, Rows
from kingslayer.history.history import NEVER_COMPLETES


class PriorityQueue(ContainerChecker):
    """Linearizability of queues that give out their least value first. Each key is a queue, empty at first.

    Operations: `enqueue` with a number or a list of numbers, which is its own priority; `dequeue`, which returns the
    value that it took, or null if the queue was empty; `drain`, as of FifoQueue. A dequeue of unknown outcome may have
    taken the least value, or none.

    Detects: every history that no such queue explains. Kinds: "never enqueued", "dequeued twice", "element missed" and
    "dequeued out of order" (a smaller value was inside all the time).

    Cannot detect: what no client saw, such as a value that is lost after the last dequeue.

    Cost: O(n log n), for sorting. The general search decides if a value was enqueued twice, or if dequeues of unknown
    outcome are needed to explain the history and did not take the values in the order of their enqueues.

    Why it is sound, and exact: a value is certainly inside from the return of its enqueue to the invocation of its
    dequeue. The greatest value can come out only at a moment at which no other value is inside. If there is a moment
    within its dequeue at which no other value is certainly inside, then every other value fits completely before or
    after that moment. So any order that explains the others can be cut there, and the greatest value taken out at the
    cut: it can be left out without changing the verdict (Lee and Mathur, OOPSLA 2025). The same holds for the next one.
    """

    model = "priority-queue"
    fs = ("enqueue", "dequeue", "drain")
    engine = "priority queue of distinct values"
    general = MODELS["priority-queue"]

    def order(
        self, item: Object, values: ValuesInside, unknown: Rows, budget: Callable[[], SearchBudget]
    ) -> Finding | None:
        """Return a value that came out while smaller ones were inside, or None.

        Raises:
            NotEligible: dequeues of unknown outcome might explain it.
        """
        event_count = len(item.history.events)
        ranked = sorted(range(len(values)), key=lambda at: priority(item.invocation(int(values.enqueue[at]))))
        values = values.only(np.array(ranked, np.int64))
        blocked_value = _stuck(values, event_count)
        if blocked_value < 0 or (len(unknown) and _stuck(values.matched(unknown), event_count) < 0):
            return None
        if len(unknown) and np.any(values.dequeue < 0):
            raise NotEligible(
                "some values were never seen in a dequeue, but dequeues of unknown outcome may have removed them"
            )

        # The proof has the fewest smaller values that together were inside during the whole dequeue.
        smaller = values.only(np.arange(blocked_value))
        inside = smaller.only(
            covering(smaller.re, smaller.id, int(values.id[blocked_value]), int(values.rd[blocked_value]))
        )
        proof = [*inside.enqueue.tolist(), *inside.dequeue[inside.dequeue >= 0].tolist()]
        proof += [int(values.enqueue[blocked_value]), int(values.dequeue[blocked_value])]
        return findings.disordered(item, self.general, self.takes, proof, budget())


def _stuck(values: ValuesInside, gaps: int) -> int:
    """Return the place of the first value that cannot come out when it did; -1 if there is none.

    Args:
        values: the values that were certainly inside, the least first.
        gaps: the number of events of the history. A gap lies behind each of them.
    """
    is_removed = values.id != NEVER_COMPLETES
    code = containers.climb(
        np.where(is_removed, values.id, -1),
        np.where(is_removed, np.minimum(values.rd, gaps), -1),
        np.minimum(values.re, gaps),
        np.minimum(values.id, gaps),
        np.arange(gaps + 2),
    )
    return int(code) - containers.STUCK if code != containers.FITS else -1
