"""Reads and writes of a transaction, carried out on values that were read at one moment."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any


def replay(parts: Sequence[Any], before: Mapping[Any, Any]) -> tuple[list[Any], dict[Any, Any]]:
    """Carry out the parts of a transaction.

    Args:
        parts: see facets.Transactions.
        before: the value of each key that they name.

    Returns:
        The parts with what the reads saw, and the new values of the keys that were written.
    """
    answers = []
    changes = dict[Any, Any]()
    for f, key, value in parts:
        current = changes.get(key, before[key])
        if f == "r":
            answers.append([f, key, current])
            continue
        changes[key] = [*(current or ()), value] if f == "append" else value
        answers.append([f, key, value])
    return answers, changes
