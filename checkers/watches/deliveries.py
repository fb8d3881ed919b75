"""The changes that watches delivered, as columns with one row for each delivery.

Every watch of a prefix delivers every change of it, so there may be twenty times as many deliveries as operations. So
whatever concerns each delivery is computed on columns, and tells only which watches deserve a closer look.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
from numpy.typing import NDArray

Column = NDArray[np.int64]

_CODES_MAX: Final = 1 << 62

_TABLE: Final = 4
"""Changes are grouped by a table if it has at most this many times as many entries as there are deliveries."""


@dataclass(frozen=True)
class Deliveries:
    """The changes of all watches, ordered by watch, and for each watch in the order of their arrival.

    A *change* is a key at a revision. Several watches may deliver the same change.

    Attributes:
        counts: int64[watches], how many changes each watch delivered; at least one.
        watch: int64[n], the watch of each delivery.
        revision, key, name: int64[n], the delivered change: `key` is an index into `keys`, `name` the value's number.
        keys: in their order; some of them may never have been delivered.
    """

    counts: Column
    watch: Column
    revision: Column
    key: Column
    name: Column
    keys: Sequence[str]

    @classmethod
    def of(
        cls, counts: Sequence[int], keys: Sequence[str], columns: Sequence[Column], name: Column | Sequence[int]
    ) -> Deliveries:
        """Return the deliveries of some watches.

        Args:
            counts: how many changes each watch delivered.
            keys: by their numbers.
            columns: the revision, and the number of the key, of each change.
            name: the number of each change's value.
        """
        revision, key = columns or (np.empty(0, np.int64), np.empty(0, np.int64))

        # Renumber the keys in sorted order, so that the keys of a prefix are adjacent.
        ordered = sorted(range(len(keys)), key=keys.__getitem__)
        rank = np.empty(len(keys), np.int64)
        rank[ordered] = np.arange(len(keys))
        lengths = np.array(counts, np.int64)
        watch = np.repeat(np.arange(len(lengths)), lengths)
        return cls(lengths, watch, revision, rank[key], np.asarray(name, np.int64), [keys[at] for at in ordered])

    @cached_property
    def begins(self) -> Column:
        """The first delivery of each watch."""
        return np.cumsum(self.counts) - self.counts

    def spread(self, of_watches: Column | Sequence[int]) -> Column:
        """Return for each delivery the number that is given for its watch."""
        return np.repeat(np.asarray(of_watches, np.int64), self.counts)

    def keys_of(self, prefix: str) -> tuple[int, int]:
        """Return where the keys with this prefix begin and end in `keys`."""
        begin = bisect_left(self.keys, prefix)
        first_without_prefix = bisect_left(self.keys, True, begin, key=lambda key: not key.startswith(prefix))
        return begin, first_without_prefix

    @cached_property
    def oldest(self) -> Column:
        """The least revision that each watch delivered."""
        return np.minimum.reduceat(self.revision, self.begins) if len(self.counts) else self.counts

    @cached_property
    def newest(self) -> Column:
        """The greatest revision that each watch delivered."""
        return np.maximum.reduceat(self.revision, self.begins) if len(self.counts) else self.counts

    @cached_property
    def disordered(self) -> Column:
        """The watches with a change that is not greater than the one before it, by revision and key."""
        wrong = self.code[1:] <= self.code[:-1]
        # The first delivery of a watch is not compared with the last delivery of the previous watch.
        wrong[self.begins[1:] - 1] = False
        return np.unique(self.watch[1:][wrong])

    def outside(self, begins: Column, ends: Column) -> Column:
        """Return the watches that delivered a key outside of a range of `keys`, which is given for each watch."""
        if not len(self.counts):
            return self.counts
        least, greatest = (extreme.reduceat(self.key, self.begins) for extreme in (np.minimum, np.maximum))
        return np.flatnonzero((least < begins) | (greatest >= ends))

    def count(self, chosen: NDArray[np.bool_]) -> Column:
        """Return how many deliveries of each watch are chosen."""
        prefix_sums = np.concatenate(([0], np.cumsum(chosen)))
        counts: Column = prefix_sums[self.begins + self.counts] - prefix_sums[self.begins]
        return counts

    @cached_property
    def firsts(self) -> Column:
        """The first delivery of each change; the changes are ordered by revision and key."""
        return self._grouped[0]

    @cached_property
    def change(self) -> Column:
        """The change of each delivery, as an index into `firsts`."""
        return self._grouped[1]

    @cached_property
    def code(self) -> Column:
        """A number for each delivery that orders them by revision and key; deliveries of one change have the same."""
        if not len(self.counts):
            return self.revision
        low = int(self.oldest.min())
        high = int(self.newest.max())
        if (high - low + 1) * len(self.keys) < _CODES_MAX:
            return (self.revision - low) * len(self.keys) + self.key
        # The codes could overflow, so use the ranks of the revisions.
        rank = np.unique(self.revision, return_inverse=True)[1]
        return rank * len(self.keys) + self.key

    @cached_property
    def _grouped(self) -> tuple[Column, Column]:
        """The first delivery of each change, and the change of each delivery."""
        # If the codes are dense, a table that is indexed by code saves the sorting.
        if len(self.code) and self.code.min() >= 0 and self.code.max() < _TABLE * len(self.code):
            first = np.full(self.code.max() + 1, -1)
            first[self.code[::-1]] = np.arange(len(self.code))[::-1]  # of equal codes, the last one written remains
            is_present = first >= 0
            return first[is_present], (np.cumsum(is_present) - 1)[self.code]

        order = np.argsort(self.code, kind="stable")
        code = self.code[order]
        is_new_code = np.ones(len(order), bool)
        is_new_code[1:] = code[1:] != code[:-1]
        change = np.empty(len(order), np.int64)
        change[order] = np.cumsum(is_new_code) - 1
        return order[is_new_code], change  # the order is stable, so the first of equal codes was delivered first
