"""The checker of stacks of distinct values."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np

from kingslayer.addons.histories.objects import queue_findings as findings
from kingslayer.addons.histories.objects.containers import ContainerChecker, ValuesInside
from kingslayer.checkers._kernels import containers
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.shrink import shrink
from kingslayer.checkers.models import MODELS
from kingslayer.checkers.objects.near_linear import NotEligible, Object, Rows
from kingslayer.history.history import NEVER_COMPLETES


class Stack(ContainerChecker):
    """Linearizability of last-in, first-out stacks. Each key is a stack, empty at first.

    Operations: `push` with a value (any JSON value but null); `pop`, which returns the value that it took, or null if
    the stack was empty. A pop of unknown outcome may have taken the last value, or none.

    Detects: every history that no stack explains. Kinds: "never pushed", "popped twice", "element missed" (a pop found
    the stack empty, but it never was) and "popped out of order".

    Cannot detect: what no client saw, such as a value that is lost after the last pop.

    Cost: O(n log n). The general search decides if a value was pushed twice, or if pops of unknown outcome are needed
    to explain the history and did not take the values in the order of their pushes.

    Why it is sound, and exact: a value is certainly inside from the return of its push to the invocation of its pop.
    Let it be possible to push a value at one moment and to pop it at a later one, with no other value certainly inside
    at either. Then every other value fits completely before the first moment, between the two, or after the second. So
    any order that explains the others can be cut into these three parts, and the value put around the middle one: it
    can be left out without changing the verdict. In every order that explains a history, the first value to be pushed
    is such a value. So the history is linearizable if and only if all values can be left out, one after the other (Lee
    and Mathur, OOPSLA 2025). An empty pop needs a moment at which no value is certainly inside, for the same reason.
    """

    model = "stack"
    fs = ("push", "pop")
    puts = "push"
    takes = "pop"
    engine = "stack of distinct values"
    general = MODELS["stack"]

    def order(
        self, item: Object, values: ValuesInside, unknown: Rows, budget: Callable[[], SearchBudget]
    ) -> Finding | None:
        """Return values that no stack gives out in this order, or None.

        Raises:
            NotEligible: pops of unknown outcome might explain it.
        """
        event_count = len(item.history.events)
        if _fits(values, event_count) or (len(unknown) and _fits(values.matched(unknown), event_count)):
            return None
        if len(unknown) and np.any(values.dequeue < 0):
            raise NotEligible("some values were never seen in a pop, but pops of unknown outcome may have removed them")
        shrink_budget = budget()

        def proves(part: Sequence[int]) -> bool:
            return not _fits(values.only(np.array(part, np.int64)), event_count)

        latest_first = np.argsort(-np.minimum(values.rd, values.re)).tolist()
        needed_values = values.only(np.array(shrink(latest_first, proves, shrink_budget.spent), np.int64))
        proof = [*needed_values.enqueue.tolist(), *needed_values.dequeue[needed_values.dequeue >= 0].tolist()]
        return findings.disordered(item, self.general, self.takes, proof, budget())


def _fits(values: ValuesInside, gaps: int) -> bool:
    """Say whether some order of pushes and pops explains the values.

    Args:
        values: the values that were certainly inside.
        gaps: the number of events of the history. A gap lies behind each of them.
    """
    is_popped = values.id != NEVER_COMPLETES
    start = np.concatenate([values.ie, values.id[is_popped]])
    end = np.concatenate([values.re, values.rd[is_popped]])
    owner = np.concatenate([np.arange(len(values)), np.flatnonzero(is_popped)])
    order = np.argsort(start, kind="stable")
    # The kernel needs zeroed binary trees, whose numbers of leaves are powers of two.
    gap_leaves = 1 << int(gaps + 1).bit_length()
    operation_leaves = 1 << int(max(len(start), 1) - 1).bit_length()
    code = containers.peel(
        start[order],
        np.minimum(end[order], gaps),
        owner[order],
        # A value is certainly inside from the return of its push to the invocation of its pop.
        np.minimum(values.re, gaps),
        np.minimum(values.id, gaps),
        1 + is_popped.astype(np.int64),  # the number of operations of each value
        np.zeros(2 * gap_leaves, np.int64),
        np.zeros(2 * gap_leaves, np.int64),
        np.zeros(2 * operation_leaves, np.int64),
    )
    return bool(code == containers.FITS)
