"""Keys, their values, and the changes that are kept for watches."""

from __future__ import annotations

import json
from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from operator import attrgetter
from typing import Any, Final, NamedTuple

CHANGES_KEPT: Final = 10_000
"""This many of the latest changes are kept at least."""


class StoredValue(NamedTuple):
    """The value of a key.

    Attributes:
        text: JSON in its shortest form, with sorted names. So equal values have equal texts.
        revision: the revision of the change that set it.
        lease: the lease that the key hangs on; 0 if there is none.
    """

    text: str
    revision: int
    lease: int


class KeyChange(NamedTuple):
    """A change of a key. `text` is the new value; None if the key was removed."""

    revision: int
    key: str
    text: str | None


def as_json(found: Iterable[tuple[str, StoredValue]]) -> str:
    """Return keys as a JSON list of [key, value, revision]."""
    return f"[{', '.join(f'[{json.dumps(key)}, {value.text}, {value.revision}]' for key, value in found)}]"


class KeyTable:
    """All keys.

    Attributes:
        revision: the revision of the newest change. Only the changes of one transaction share theirs.
        first: the changes from this revision on are kept.
    """

    def __init__(self) -> None:
        self.revision = 0
        self.first = 1
        self._values: dict[str, StoredValue] = {}
        self._sorted: list[str] | None = None  # the sorted keys; built for the first range query
        self._changes: list[KeyChange] = []
        self._new: list[KeyChange] = []
        self._revision_before_block: int | None = None

    def dump(self) -> Any:
        """Return everything as JSON."""
        return [self.revision, self.first, self._values, self._changes]

    def load(self, dumped: Any) -> None:
        """Take over what `dump` returned."""
        self.revision, self.first, values, changes = dumped
        self._values.update((key, StoredValue(*value)) for key, value in values.items())
        self._sorted = None
        self._changes = [KeyChange(*change) for change in changes]

    def get(self, key: str) -> StoredValue | None:
        """Return a key's value; None if there is no such key."""
        return self._values.get(key)

    def between(self, first: str, end: str, limit: int | None = None) -> list[tuple[str, StoredValue]]:
        """Return the keys from `first` on and before `end`, sorted, with their values; at most `limit`."""
        if self._sorted is None:
            self._sorted = sorted(self._values)
        start = bisect_left(self._sorted, first)
        stop = bisect_left(self._sorted, end)
        stop = stop if limit is None else min(stop, start + limit)
        return [(key, self._values[key]) for key in self._sorted[start:stop]]

    @contextmanager
    def together(self) -> Iterator[None]:
        """Give all changes in the block the same revision."""
        self._revision_before_block = self.revision
        yield
        self._revision_before_block = None

    def set(self, key: str, text: str, lease: int = 0) -> KeyChange:
        """Set a value."""
        change = self._change(key, text)
        if self._sorted is not None and key not in self._values:
            insort(self._sorted, key)
        self._values[key] = StoredValue(text, change.revision, lease)
        return change

    def remove(self, key: str) -> KeyChange:
        """Remove a key that exists."""
        del self._values[key]
        if self._sorted is not None:
            del self._sorted[bisect_left(self._sorted, key)]
        return self._change(key, None)

    def changes(self, start: int, prefix: str = "") -> list[KeyChange]:
        """Return the changes from a revision on, of the keys with this prefix."""
        begin = bisect_left(self._changes, start, key=attrgetter("revision"))
        return [change for change in self._changes[begin:] if change.key.startswith(prefix)]

    def has_expired(self) -> bool:
        """Return whether all changes before `first` are old enough to be dropped without a compaction."""
        # While `first` is 1, no change has been dropped at all.
        return 1 < self.first <= self.revision - CHANGES_KEPT

    def take_new(self) -> list[KeyChange]:
        """Return the changes since the last call."""
        new = self._new
        self._new = []
        return new

    def drop_before(self, revision: int) -> None:
        """Forget the changes before a revision."""
        del self._changes[: bisect_left(self._changes, revision, key=attrgetter("revision"))]
        self.first = revision

    def _change(self, key: str, text: str | None) -> KeyChange:
        """Record a change for the watches. Within `together`, only the first change starts a new revision."""
        starts_revision = self._revision_before_block in (None, self.revision)
        self.revision += starts_revision
        change = KeyChange(self.revision, key, text)
        self._changes.append(change)
        self._new.append(change)
        if len(self._changes) > 2 * CHANGES_KEPT:
            self.drop_before(self.revision - CHANGES_KEPT)
        return change
