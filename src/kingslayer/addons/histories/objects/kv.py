"""The checker of strings that only grow: each append adds a piece, and a get shows the order of the pieces."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise

import numpy as np
from msgspec.structs import replace

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.models import MODELS
from kingslayer.checkers.models.kv import text_of
from kingslayer.checkers.objects.append import Append
from kingslayer.checkers.objects.near_linear import NotEligible, Object, ObjectChecker, objects
from kingslayer.history.columns import FAIL
from kingslayer.history.op import Op


class KeyValue(ObjectChecker):
    """Linearizability of a key-value store of strings. Each key holds a string, empty at first.

    Operations: `put` and `append` with a string; `get`, which returns the whole string.

    Detects: every history that no such store explains. If a key has only appends of different pieces, of which none is
    the beginning of another one, then a get tells their order, and the kinds are those of Append. Any other key is
    searched.

    Cannot detect: the loss of a piece after the last get.

    Cost: that of Append, or that of Linearizable for keys that are searched.

    Why it is sound, and exact: no piece begins another one, so a string can be taken apart in one way only. What is
    left over at its end was never appended. The list of the pieces is then an object of the model `append`.
    """

    model = "kv"
    fs = ("get", "put", "append")
    engine = "list of distinct elements"
    general = MODELS["kv"]

    def decide(self, item: Object, budget: Callable[[], SearchBudget]) -> Finding | None:
        """Return the first anomaly of a key, or None.

        Raises:
            NotEligible: the key was overwritten by a put, or its pieces cannot be told apart.
            HistoryError: a value is not a string.
        """
        if len(item.of("put")):
            raise NotEligible("a put overwrote the value, so the order of the appends cannot be read from it")
        pieces = [text_of(item.invocation(at)) for at in item.of("append").tolist()]
        if not _are_distinct(pieces):
            raise NotEligible(
                "one appended string is empty or a prefix of another, so reads cannot be split into appends"
            )

        columns = item.history.columns
        rows = np.flatnonzero(columns.key == columns.key[item.rows[0]]) if len(item.rows) else item.rows
        failed = rows[columns.outcome[rows] == FAIL].tolist()  # a get may show what they appended
        failed_pieces = [
            op.value for op in map(item.history.invocation, failed) if isinstance(op.value, str) and op.value
        ]
        strings = _Strings([*pieces, *failed_pieces] if _are_distinct([*pieces, *failed_pieces]) else pieces)

        # Rewrite each get as the read of a list of pieces, and let Append decide.
        events: dict[int, Op] = {}
        for row in rows.tolist():
            for place, event in zip((columns.invoke[row], columns.complete[row]),
                                    item.history.operation(row).events, strict=False):  # fmt: skip
                is_get = event.f == "get"
                if is_get and event.type == "ok":
                    value = strings.apart(text_of(event))
                elif is_get:
                    value = None
                else:
                    value = event.value
                events[int(place)] = replace(event, f="read" if is_get else "append", value=value)
        lists = list(objects(item.history.rewritten([events[place] for place in sorted(events)]), MODELS["append"]))
        return Append().decide(lists[0], budget) if lists else None


def _are_distinct(pieces: Sequence[str]) -> bool:
    """Return whether a string of such pieces can be taken apart in one way only: none is empty or begins another."""
    return "" not in pieces and not any(after.startswith(before) for before, after in pairwise(sorted(pieces)))


class _Strings:
    """Takes strings apart into known pieces.

    Args:
        pieces: the known strings. None of them is a prefix of another.
    """

    def __init__(self, pieces: Sequence[str]) -> None:
        self._pieces = set(pieces)
        self._lengths = sorted(set(map(len, pieces)))
        self._last: tuple[str, list[str]] = "", []

    def apart(self, text: str) -> list[str]:
        """Return the pieces of a string. A rest that is not a piece is the last element."""
        # If the string extends the previous one, split only its new end.
        last_text, last_pieces = self._last
        pieces, at = (list(last_pieces), len(last_text)) if text.startswith(last_text) else ([], 0)
        while at < len(text):
            piece = next((text[at : at + size] for size in self._lengths if text[at : at + size] in self._pieces), None)
            if piece is None:
                return [*pieces, text[at:]]
            pieces.append(piece)
            at += len(piece)
        self._last = text, pieces
        return pieces
