"""What the checkers of queues and stacks of distinct values share."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories.objects import queue_findings as findings
from kingslayer.addons.histories.objects.drains import expanded
from kingslayer.api.errors import HistoryError
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import different
from kingslayer.checkers.models import Model
from kingslayer.checkers.objects.near_linear import NotEligible, Object, ObjectChecker, Rows
from kingslayer.history.columns import NULL
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.verdict import Verdict


class ContainerChecker(ObjectChecker):
    """Base of the checkers of queues and stacks. Each key is one, empty at first.

    It finds values that nobody put in, values that came out twice, and removals that found the object empty although it
    never was. A subclass decides the order in which the values came out.
    """

    puts: ClassVar[str] = "enqueue"
    takes: ClassVar[str] = "dequeue"
    general: ClassVar[Model]

    def check(self, history: History) -> Verdict:
        """Decide every object, and report the first anomaly of each. See ObjectChecker."""
        return super().check(expanded(history, self.puts, self.takes))

    @abstractmethod
    def order(
        self, item: Object, values: ValuesInside, unknown: Rows, budget: Callable[[], SearchBudget]
    ) -> Finding | None:
        """Return an anomaly in the order in which values came out, or None.

        Args:
            item: the object.
            values: the values that were certainly inside.
            unknown: invocations of the removals of unknown outcome, in order.
            budget: for the search for a smaller witness.

        Raises:
            NotEligible: the method cannot decide this object.
        """

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of an object, or None.

        Raises:
            NotEligible: a value was put in twice, or the order cannot be decided.
            HistoryError: null was put in.
        """
        enqueues = item.of(self.puts)
        answers = item.of(self.takes, certain=True)
        is_empty = item.answered[answers] == NULL
        empties = answers[is_empty]
        dequeues = answers[~is_empty]
        if np.any(item.asked[enqueues] == NULL):
            message = f"key {item.key!r}: the history has a null value in one of its {self.puts} operations"
            raise HistoryError(
                message,
                "insert only non-null values: null is reserved for the result of removing from an empty queue or stack",
            )

        # Number the values, and find the enqueue and the dequeue of each one.
        numbers, codes = different(np.concatenate([item.asked[enqueues], item.answered[dequeues]]))
        taken = codes[len(enqueues) :]
        enqueue_of, dequeue_of = np.full((2, len(numbers)), -1, np.int64)
        enqueue_of[codes[: len(enqueues)]] = enqueues
        if np.count_nonzero(enqueue_of >= 0) < len(enqueues):
            raise NotEligible("the same value was enqueued twice")

        source = enqueue_of[taken]
        unfounded = (source < 0) | (item.invoke[source] > item.ret[dequeues]) if len(taken) else np.empty(0, bool)
        if np.any(unfounded):
            at = _first(item, dequeues[unfounded])
            return findings.never_enqueued(item, self.puts, at, int(source[dequeues == at][0]))

        # If two dequeues took one value, one of them overwrites the other here.
        dequeue_of[taken] = dequeues
        repeated = np.flatnonzero(dequeue_of[taken] != dequeues)
        if len(repeated):
            return findings.dequeued_twice(
                item, self.takes, int(dequeues[repeated[0]]), int(dequeue_of[taken[repeated[0]]])
            )

        values = _values(item, enqueue_of, dequeue_of)
        unknown = item.invoke[item.of(self.takes, certain=False)]
        return self.order(item, values, unknown, budget) or _missed(item, values, unknown, empties, self, budget)


@dataclass(frozen=True, slots=True)
class ValuesInside:
    """Values that were certainly inside.

    Attributes:
        enqueue, dequeue: positions of the operations. -1 if no dequeue is known.
        ie, re, id, rd: invocation and return of these, as in FifoQueue. NEVER_COMPLETES if no dequeue is known.
    """

    enqueue: Rows
    dequeue: Rows
    ie: Rows
    re: Rows
    id: Rows
    rd: Rows

    def only(self, chosen: NDArray[Any]) -> ValuesInside:
        """Return some of the values: a mask, or their places."""
        return ValuesInside(*(getattr(self, name)[chosen] for name in self.__slots__))

    def matched(self, unknown: Rows) -> ValuesInside:
        """Return a copy in which the nth value that never came out is taken by the nth removal of unknown outcome.

        Args:
            unknown: invocations of these removals, in order.
        """
        remaining = np.flatnonzero(self.dequeue < 0)
        # Take the values in the order in which their enqueues returned. No removal begins before its enqueue.
        remaining = remaining[np.argsort(self.re[remaining])][: len(unknown)]
        removal_invoke = self.id.copy()
        removal_invoke[remaining] = np.maximum(unknown[: len(remaining)], self.ie[remaining])
        return ValuesInside(self.enqueue, self.dequeue, self.ie, self.re, removal_invoke, self.rd)

    def __len__(self) -> int:
        return len(self.enqueue)


def _first(item: Object, positions: Rows) -> int:
    """Return the position of the operation that returned first."""
    return int(positions[np.argmin(item.ret[positions])])


def _values(item: Object, enqueue_of: Rows, dequeue_of: Rows) -> ValuesInside:
    """Return the values that were certainly inside: their enqueue succeeded, or they came out."""
    inside = enqueue_of >= 0
    inside[inside] = (item.ret[enqueue_of[inside]] != NEVER_COMPLETES) | (dequeue_of[inside] >= 0)
    enqueue = enqueue_of[inside]
    dequeue = dequeue_of[inside]
    came_out = dequeue >= 0

    # A value cannot come out before it went in, so each of the two operations narrows the other's interval.
    enqueue_invoke = item.invoke[enqueue]
    enqueue_ret = item.ret[enqueue]
    dequeue_invoke = (
        np.where(came_out, np.maximum(item.invoke[dequeue], enqueue_invoke), NEVER_COMPLETES)
        if len(item.rows)
        else enqueue_invoke
    )
    dequeue_ret = np.where(came_out, item.ret[dequeue], NEVER_COMPLETES) if len(item.rows) else enqueue_invoke
    return ValuesInside(
        enqueue, dequeue, enqueue_invoke, np.minimum(enqueue_ret, dequeue_ret), dequeue_invoke, dequeue_ret
    )


def _missed(
    item: Object,
    values: ValuesInside,
    unknown: Rows,
    empties: Rows,
    checker: ContainerChecker,
    budget: Callable[[], SearchBudget],
) -> Finding | None:
    """Look for an empty removal at all of whose moments some value was certainly inside.

    Args:
        item: the object.
        values: the values that were certainly inside.
        unknown: invocations of the removals of unknown outcome, in order.
        empties: positions of the removals that found nothing.
        checker: supplies the names of the operations.
        budget: for the search for a smaller witness.
    """
    # A zone is the time in which one value was certainly inside.
    removed = values.only(values.dequeue >= 0)
    remaining = values.only(values.dequeue < 0)
    remaining = remaining.only(np.argsort(remaining.re)).matched(unknown)
    start = np.concatenate([removed.re, remaining.re])
    end = np.concatenate([removed.id, remaining.id])
    remaining_at = np.concatenate([np.full(len(removed), -1), np.arange(len(remaining))])
    zones = np.flatnonzero(start < end)
    zones = zones[np.argsort(start[zones])]
    if not len(zones) or not len(empties):
        return None

    # Join overlapping zones into stretches. An empty removal that lies within one stretch is wrong.
    reach = np.maximum.accumulate(end[zones])
    stretch_ends = np.append(np.flatnonzero(start[zones][1:] > reach[:-1]), len(zones) - 1)
    place = np.searchsorted(start[zones], item.invoke[empties]) - 1
    covered_until = reach[stretch_ends[np.searchsorted(stretch_ends, np.maximum(place, 0))]]
    bad = np.flatnonzero((place >= 0) & (covered_until > item.ret[empties]))
    if not len(bad):
        return None

    # The proof has the fewest zones that cover the removal. A value that never came out also needs all such values
    # before it, because they use up the removals of unknown outcome.
    empty = _first(item, empties[bad])
    chosen = covering(start, end, int(item.invoke[empty]), int(item.ret[empty]))
    taken = chosen[remaining_at[chosen] < 0]
    unmatched = int(remaining_at[chosen].max()) + 1
    ops = [*remaining.enqueue[:unmatched].tolist(), *removed.enqueue[taken].tolist(), *removed.dequeue[taken].tolist()]
    return findings.missed(item, checker.general, empty, ops, budget())


def covering(start: Rows, end: Rows, begin: int, until: int) -> Rows:
    """Return the fewest of some zones that cover all the time from `begin` to `until`, as their places.

    Args:
        start, end: the bounds of the zones, which together cover the whole period.
        begin, until: the time.
    """
    zones = np.flatnonzero(start < end)
    zones = zones[np.argsort(start[zones])]
    chain: list[int] = []
    reached = begin
    place = 0
    while reached < until:
        # Of the zones that have begun by then, take the one that reaches furthest.
        stop = int(np.searchsorted(start[zones], reached, side="right"))
        place = place + int(np.argmax(end[zones[place:stop]]))
        chain.append(place)
        reached = int(end[zones[place]])
    return zones[chain]
