"""Translates how other tools say what an operation returned, and that it is special."""

from __future__ import annotations

import re
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories.names import FINAL_MARK, SEEK_MARK, plain
from kingslayer.addons.histories.records import Records
from kingslayer.history.columns import NEVER
from kingslayer.history.op import FINAL_READ

CONVERGENT: Final = ("broadcast", "g-set", "g-counter", "pn-counter")
"""The models in which only the final reads must be right."""

TOKENS: Final = ("fencing-token", "fencing_token", "fencingtoken", "fence", "token")

Rows = NDArray[np.int64]


def take_marks(records: Records, invoked: Rows, completed: Rows, model: str) -> None:
    """Rename the operations that have a mark. For example, a read with `:final? true` becomes FINAL_READ."""
    renamings = [("assign", SEEK_MARK, "seek-to-beginning")]
    if model in CONVERGENT:
        renamings.append(("read", FINAL_MARK, FINAL_READ))
    for f, mark, new_f in renamings:
        has_f = records.named(invoked, f)
        for pair in zip(invoked[has_f].tolist(), completed[has_f].tolist(), strict=True):
            rows = [row for row in pair if row != NEVER]
            if any(mark in records.members(row).marks for row in rows):
                records.fs = [*dict.fromkeys([*records.fs, new_f])]
                records.f[rows] = records.fs.index(new_f)


def take_tokens(records: Records, invoked: Rows, completed: Rows, model: str) -> None:
    """Replace the value of an ok acquire by its fencing token, if that is in a map, in a field of its own, or text."""
    items = records.values.items
    tokens = {}
    is_grant = records.are_ok(completed) & records.named(invoked, "acquire", "lock")
    for row in completed[is_grant].tolist():
        answer = items[records.value[row]]
        candidates = [token_in(answer)]
        if model == "fenced-mutex":  # beside a field `token`, a bare number is something else, such as the lock's
            candidates += [token_in(records.members(row).others), None if type(answer) is int else integer(answer)]
        if (token := next((candidate for candidate in candidates if candidate is not None), None)) is not None:
            tokens[row] = token
    if not tokens:
        return
    number_of = records.values.numbers_of(tokens.values())
    records.value[[*tokens]] = [number_of[token] for token in tokens.values()]


def token_in(item: Any) -> int | None:
    """Return the fencing token in a map; None if there is none."""
    fields = {plain(name): value for name, value in item.items()} if isinstance(item, dict) else {}
    return next((token for name in TOKENS if (token := integer(fields.get(name))) is not None), None)


def integer(value: Any) -> int | None:
    """Return the integer that is written as 42, 42.0 or "00042"; None for any other value."""
    if type(value) is str:
        return int(value) if re.fullmatch(r" *[+-]?[0-9]{1,64} *", value) else None
    return int(value) if type(value) is int or (type(value) is float and value.is_integer()) else None
