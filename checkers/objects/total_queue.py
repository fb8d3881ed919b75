"""The checker of queues that deliver at least once, which Jepsen calls total-queue."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.models.model import unreadable
from kingslayer.checkers.objects.near_linear import NotEligible, Object, ObjectChecker, name_of
from kingslayer.checkers.words import DRAIN, show
from kingslayer.history.history import NEVER_COMPLETES


class TotalQueue(ObjectChecker):
    """What goes in comes out, in any order and any number of times. Each key is a queue, empty at first.

    Operations: as those of FifoQueue.

    Detects:

    - "never enqueued": a value came out that nobody tried to enqueue;
    - "lost element": an enqueue had succeeded before the queue was last found empty, and its value never came out.

    Cannot detect: wrong orders and repeated deliveries. A value that never came out makes the verdict unknown if it may
    still be in the queue, or if a dequeue of unknown outcome may have taken it.

    Cost: linear.

    Why it is sound: a value that went in before the queue was empty has come out, so some client must have got it. For
    a queue that delivers again after a timeout, the last drain must come late enough.
    """

    model = "total-queue"
    fs = ("enqueue", "dequeue", DRAIN)
    engine = "counts"
    proved = "Each value that was enqueued came out at least once, and nothing else came out."
    _excuses_unknown_dequeues = False

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a queue, or None.

        Raises:
            HistoryError: a drain did not return a list.
            NotEligible: nobody knows what became of a value.
        """
        tried = item.tried("enqueue")
        taken = Counter[Any]()
        for value, at in _removed(item):
            if name_of(value) not in tried:
                summary = f"{item.process(at)} dequeued {show(value)}, but nobody tried to enqueue it"
                return item.finding("never enqueued", summary, [at])
            taken[name_of(value)] += 1

        missing = []
        puts = item.of("enqueue", certain=True)
        puts = puts[np.argsort(item.ret[puts])]
        for value, at in zip(item.values(item.asked[puts]), puts.tolist(), strict=True):
            taken[name_of(value)] -= 1
            missing += [at] if taken[name_of(value)] < 0 else []
        if not missing:
            return None

        takes = item.of("dequeue", certain=True)
        empty_dequeues = takes[[value is None for value in item.values(item.answered[takes])]]
        found_empty = np.append(item.of(DRAIN, certain=True), empty_dequeues)
        last_empty = int(found_empty.max(initial=-1))
        value = show(item.invocation(missing[0]).value)
        lost = [at for at in missing if last_empty >= 0 and item.ret[at] < item.invoke[last_empty]]
        if not lost:
            raise NotEligible(
                f"{value} was never dequeued, but may still be in the queue, "
                "which no client found empty afterwards; end the history with a drain"
            )
        # A dequeue of unknown outcome may have taken one value, and such a drain may have taken all.
        if len(lost) <= len(item.of("dequeue", certain=False)) or np.any(item.ret[item.of(DRAIN)] == NEVER_COMPLETES):
            if self._excuses_unknown_dequeues and not np.any(item.ret[item.of(DRAIN)] == NEVER_COMPLETES):
                return None
            raise NotEligible(
                f"{value} was never returned, but a dequeue or a drain of unknown outcome may have taken it"
            )

        summary = (
            f"{item.did(lost[0])}, and {item.process(last_empty)} found the queue empty later, but it never came out"
        )
        more = f". In all, {len(lost):,} values never came out" if len(lost) > 1 else ""
        return item.finding("lost element", f"{summary}{more}", [lost[0], last_empty])


class AtMostOnceQueue(TotalQueue):
    """A queue that hands each value out once, also if the answer never arrives.

    Detects: what TotalQueue detects, and "dequeued twice".

    Cannot detect: as many lost values as there are dequeues of unknown outcome.

    Cost: linear.

    Why it is sound: as for TotalQueue. Each value is enqueued once, so a second delivery is a repetition.
    """

    proved = "No value came out twice, and no more are missing than dequeues of unknown outcome may have taken."
    _excuses_unknown_dequeues = True

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return a value that came out twice, or else what TotalQueue finds."""
        first: dict[Any, int] = {}
        for value, at in _removed(item):
            if (before := first.get(name_of(value))) is not None:
                summary = f"{item.process(before)} dequeued {show(value)}, and so did {item.process(at)}"
                return item.finding("dequeued twice", summary, [before, at])
            first[name_of(value)] = at
        return super().decide(item, budget)


def _removed(item: Object) -> Iterator[tuple[Any, int]]:
    """Yield each value that came out, and the operation that returned it."""
    takes = item.of("dequeue", certain=True)
    drains = item.of(DRAIN, certain=True)
    for value, at in zip(item.values(item.answered[takes]), takes.tolist(), strict=True):
        if value is not None:
            yield value, at
    for values, at in zip(item.values(item.answered[drains]), drains.tolist(), strict=True):
        if not isinstance(values, list | tuple | None):
            raise unreadable(item.completion(at), "a list of values")
        yield from ((value, at) for value in values or ())
