"""The checkers of unique ids: no id is given twice, and growing ids are greater than all before."""

from __future__ import annotations

from collections.abc import Callable
from typing import ClassVar

import numpy as np

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.models.model import unreadable
from kingslayer.checkers.objects.near_linear import Object, ObjectChecker, Rows
from kingslayer.checkers.words import show
from kingslayer.history.columns import NULL


class UniqueIds(ObjectChecker):
    """No id is given twice. Each key is a source of ids.

    Operations: `generate`, which returns an id (any JSON value). If its outcome is unknown, it took an id that no
    client knows, so it gives no evidence.

    Detects: "id given twice".

    Cannot detect: ids that were given to a client that did not record them.

    Cost: O(n log n), for sorting.

    Why it is sound, and exact: it compares the recorded ids, and the promise is about nothing else.
    """

    name = "unique ids"
    model = "unique-ids"
    fs = ("generate",)
    engine = "distinct ids"
    proved = "No id was given twice."
    growing: ClassVar[bool] = False

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a source, or None.

        Raises:
            HistoryError: an id is missing, or growing ids are neither all integers nor all strings.
        """
        at = item.of("generate", certain=True)
        if len(missing := at[item.answered[at] == NULL]):
            raise unreadable(item.completion(int(missing[0])), "an id")
        return _given_twice(item, at) or (_went_back(item, at) if self.growing else None)


class GrowingIds(UniqueIds):
    """Each id is greater than all ids before it. Each key is a source of ids.

    Operations: `generate`, which returns an id. The ids of a key are all integers, or all strings.

    Detects: "id given twice"; "ids went back": an id is not greater than one that had been returned before this one was
    requested.

    Cannot detect: ids that were given to a client that did not record them.

    Cost: O(n log n), for sorting.

    Why it is sound, and exact: a correct source gives the ids in the order of their values. Operations can take effect
    in a given order if and only if none of them returned before an earlier one in that order was invoked.
    """

    model = "growing-ids"
    proved = "No id was given twice, and each id is greater than those before it."
    growing = True


def _given_twice(item: Object, at: Rows) -> Finding | None:
    """Find the first operation that returned an id which another one had returned before."""
    at = at[np.argsort(item.ret[at])]
    ids = item.answered[at]
    order = np.argsort(ids, kind="stable")
    repeated = order[1:][ids[order[1:]] == ids[order[:-1]]]
    if not len(repeated):
        return None
    first_repeat = int(repeated.min())
    first = int(at[np.flatnonzero(ids == ids[first_repeat])[0]])
    second = int(at[first_repeat])
    times = item.moments(item.completion(first), item.completion(second))
    summary = f"{item.did(first)}{times[0]}, and {item.process(second)} got it again{times[1]}"
    return item.finding("id given twice", summary, [first, second])


def _went_back(item: Object, at: Rows) -> Finding | None:
    """Find an id that was returned before a smaller one was requested."""
    # Sort by id, so that `last_invoke` has the latest request for each id or a smaller one.
    at = at[np.argsort(_ranks(item, at))]
    last_invoke = np.maximum.accumulate(item.invoke[at])
    bad = np.flatnonzero(item.ret[at] < last_invoke)
    if not len(bad):
        return None

    larger = int(bad[np.argmin(item.ret[at[bad]])])
    early = int(at[larger])
    late = int(at[np.argmax(item.invoke[at[:larger]])])
    end, began = item.moments(item.completion(early), item.invocation(late))
    summary = f"{item.did(early)}{end}, but {item.process(late)}, which asked later{began}, got "
    return item.finding(
        "ids went back", f"{summary}{show(item.completion(late).value)}, which is not greater", [early, late]
    )


def _ranks(item: Object, at: Rows) -> Rows:
    """Return the rank of each id among all."""
    ids = item.values(item.answered[at])
    kinds = {type(value) for value in ids}
    if len(kinds) > 1 or not kinds <= {int, str}:
        names = ", ".join(sorted(kind.__name__ for kind in kinds))
        message = (
            f"key {item.key!r}: to check that ids increase, "
            f"they must all be integers or all be strings, but their types are {names}"
        )
        raise HistoryError(
            message, "record ids of one type, or choose --model unique-ids, which checks only that they are unique"
        )
    rank = {value: number for number, value in enumerate(sorted(ids))}
    return np.array([rank[value] for value in ids], np.int64)
