"""One key of a key-value store of strings: get, put and append. The state is the string, which is empty at first."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from itertools import compress, count
from typing import Final

from kingslayer.checkers.models.model import Model, ModelOp, State, answer, failed, unreadable
from kingslayer.history.op import Op


def _step(state: State, op: ModelOp) -> State | None:
    if op.f == "get":
        return state if state == op.value else None
    return op.value if op.f == "put" else str(state) + str(op.value)


def _interpret(invocation: Op, completion: Op | None) -> ModelOp | None:
    """Read one operation.

    Raises:
        HistoryError: a value is not a string.
    """
    if invocation.f == "get":
        answered = answer(completion)
        return None if answered is None else ModelOp("get", text_of(answered))
    return None if failed(completion) else ModelOp(invocation.f, text_of(invocation))


def text_of(op: Op) -> str:
    """Return the string of an event. A get of a missing key may return null for the empty string.

    Raises:
        HistoryError: the value is not a string.
    """
    if op.value is None and op.f == "get":
        return ""
    if not isinstance(op.value, str):
        raise unreadable(op, "a string")
    return op.value


def _alike(kinds: Sequence[ModelOp]) -> Callable[[State], State]:
    """Map all strings that are not a prefix of any read to one state: only a put can leave that state."""
    read_strings = sorted(op.value for op in kinds if op.f == "get")
    unreadable_state = " " * (1 + max(map(len, read_strings), default=0))  # too long to be a prefix of any read

    def stands_for(state: State) -> State:
        assert isinstance(state, str)
        at = bisect_left(read_strings, state)
        return (
            state
            if state == "" or (at < len(read_strings) and read_strings[at].startswith(state))
            else unreadable_state
        )

    return stands_for


def _useful_until(kinds: Sequence[ModelOp], last_returns: Sequence[int], has_unknown: Sequence[bool]) -> list[int]:
    """Return the last row at which a put or append of unknown outcome can still explain something.

    A later get shows its string, unless a put replaced it before. Then it explains nothing.
    """
    unknown_writes = [unknown and op.f != "get" for op, unknown in zip(kinds, has_unknown, strict=True)]
    reads = [(op.value, row) for op, row in zip(kinds, last_returns, strict=True) if op.f == "get"]
    rows = _last_shown({op.value for op in compress(kinds, unknown_writes)}, reads)
    return [
        rows[op.value] if is_unknown_write else -1 for op, is_unknown_write in zip(kinds, unknown_writes, strict=True)
    ]


def _last_shown(pieces: set[str], reads: Sequence[tuple[str, int]]) -> dict[str, int]:
    """Return for each piece a row after which no string that was read contains it.

    One pass over the strings finds all pieces. If a piece has another piece as a prefix, it counts as shown wherever
    that prefix is.
    """
    roots: list[str] = []  # sorted, and none is a prefix of another
    root_of = {"": ""}
    for piece in sorted(pieces - {""}):
        roots += [] if roots and piece.startswith(roots[-1]) else [piece]
        root_of[piece] = roots[-1]

    rows = dict.fromkeys(roots, -1) | {"": max((row for _, row in reads), default=-1)}
    first_characters = {root[0] for root in roots}
    longest_root = max(map(len, roots), default=0)
    for text, row in _longest(reads):
        starts = compress(count(), map(first_characters.__contains__, text))
        for at in starts:
            # Only one root can begin here: the last one that does not sort after the rest of the text.
            if text.startswith(root := roots[bisect_right(roots, text[at : at + longest_root]) - 1], at):
                rows[root] = max(rows[root], row)
    return {piece: rows[root_of[piece]] for piece in pieces}


def _longest(reads: Sequence[tuple[str, int]]) -> list[tuple[str, int]]:
    """Return the strings that are not a prefix of another. Each gets the latest row of the prefixes it replaces."""
    kept: list[tuple[str, int]] = []
    for text, row in sorted(reads):
        prefix_row = kept.pop()[1] if kept and text.startswith(kept[-1][0]) else -1
        kept.append((text, max(row, prefix_row)))
    return kept


KV: Final = Model(
    name="kv",
    initial="",
    step=_step,
    interpret=_interpret,
    fs=("get", "put", "append"),
    pure=frozenset({"get"}),
    blind=frozenset({"put"}),
    useful_until=_useful_until,
    alike=_alike,
)
