"""The changes of ordered keys: which revision a key had at some time, and how many keys a range had."""

from __future__ import annotations

import numpy as np

from kingslayer.checkers._kernels.transactions import count_keys
from kingslayer.checkers.transactions.records import Numbers


class KeyChanges:
    """All changes of keys, sorted by key and time.

    Args:
        key: int64[n], of each change.
        when: int64[n], its time, less than `size`.
        left: int64[n], the revision that it left; 0: it removed the key.

    Attributes:
        left: the same, with a 0 at the end.
    """

    def __init__(self, key: Numbers, when: Numbers, left: Numbers, size: int) -> None:
        self.left = np.append(left, 0)
        self._size = size
        # `key * size + when` is one integer that sorts by key, and then by time.
        self._order = np.argsort(key * size + when, kind="stable")
        self._sorted = (key * size + when)[self._order]
        self._key = key[self._order]
        self._when = when[self._order]

    def before(self, key: Numbers, when: Numbers) -> Numbers:
        """Return for each key the index of its last change before the time in `when`; -1 if there was none."""
        last = np.searchsorted(self._sorted, key * self._size + when) - 1
        # `last` may be -1. That index hits the appended entry, which exists even if there are no changes.
        is_same_key = (last >= 0) & (np.append(self._key, -1)[last] == key)
        change: Numbers = np.where(is_same_key, np.append(self._order, -1)[last], -1)
        return change

    def count(self, when: Numbers, first: Numbers, end: Numbers, keys: int) -> Numbers:
        """Return how many keys existed in some ranges at some times.

        Args:
            when: int64[n], the time of each query.
            first, end: int64[n], the bounds of each range, as indexes among the sorted keys.
            keys: the total number of keys.
        """
        exists = (self.left[self._order] > 0).astype(np.int64)
        is_first = np.diff(self._key, prepend=-1) != 0
        # +1 where a change creates its key, and -1 where it removes the key.
        delta = exists - np.where(is_first, 0, np.append(0, exists)[:-1])
        order = np.flatnonzero(delta)
        order = order[np.argsort(self._when[order])]

        # The kernel needs both the changes and the queries in the order of time.
        by_time = np.argsort(when)
        count_by_time = np.empty(len(when), np.int64)
        count_keys(
            self._when[order], self._key[order], delta[order], when[by_time], first[by_time], end[by_time],
            np.zeros(keys + 1, np.int64), count_by_time,
        )  # fmt: skip
        count = np.empty(len(when), np.int64)
        count[by_time] = count_by_time
        return count


__all__ = ["KeyChanges"]
