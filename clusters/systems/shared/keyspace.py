"""Transactions on ordered keys, carried out on entries that were read at one moment."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Compare, Delete, Entry, Part, Put, Range


def replay(parts: Sequence[Part], before: Iterable[Entry], revision: int) -> tuple[list[Part], dict[str, Put | None]]:
    """Carry out the parts of a transaction.

    Args:
        parts: see facets.Keyspace.
        before: all keys, or at least those that the parts name.
        revision: the revision that the transaction gives to the keys that it puts.

    Returns:
        The parts with what they saw, and for each key that changes, how it was put; None: it is removed.

    Raises:
        Definite: a key has another revision than a comparison demands.
    """
    entries = {entry.key: entry for entry in before}
    for part in parts:
        if isinstance(part, Compare) and part.revision != (entries[part.key].revision if part.key in entries else 0):
            raise Definite("the transaction's comparison failed: a key has another revision than expected")

    answers = list[Part]()
    changes = dict[str, Put | None]()
    for part in parts:
        if isinstance(part, Put):
            entries[part.key] = Entry(part.key, part.value, revision)
            changes[part.key] = part
        elif isinstance(part, Range | Delete):
            in_range = [entry for _, entry in sorted(entries.items()) if part.first <= entry.key < part.end]
            part = replace(part, entries=in_range)
            if isinstance(part, Delete):
                for entry in part.entries:
                    del entries[entry.key]
                    changes[entry.key] = None
        answers.append(part)
    return answers, changes
