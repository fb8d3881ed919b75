"""Adds the initial values of keys to a history, as operations of the process INITIAL before all others."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.records import INVOKE, Records
from kingslayer.api.errors import UsageError
from kingslayer.history.columns import ABSENT, OK
from kingslayer.history.op import freeze

_ANY: Final = (str, int, float, bool, list, dict, type(None))
CREATED: Final[dict[str, tuple[str, tuple[type, ...]]]] = {
    **dict.fromkeys(("register", "cas-register"), ("write", _ANY)),
    "multi-register": ("write", (dict,)),
    "kv": ("put", (str,)),
    **dict.fromkeys(("counter", "counter-bounds", "g-counter", "pn-counter"), ("add", (int, float))),
    **dict.fromkeys(("set", "set-full", "set-final", "g-set"), ("add", (list,))),
    "append": ("append", (list,)),
    **dict.fromkeys(("fifo-queue", "unordered-queue", "priority-queue", "total-queue"), ("enqueue", (list,))),
    "stack": ("push", (list,)),
}
"""By model: the operation that creates an object, and the types of its value. A list is created element by element."""

WITH_INITIAL: Final = ("list-append", "rw-register", "long-fork")
"""The checkers of these models take the initial value themselves."""

_HINT: Final = (
    "give any value for registers, an object for multi-register, a number for counters, a string for kv, "
    "and a list for sets, lists, queues and stacks"
)

Rows = NDArray[np.int64]
Keys = NDArray[np.int32]


def begin_with(
    initial: Any, model: str, records: Records, invoked: Rows, completed: Rows, keys: Keys
) -> tuple[Rows, Rows, Keys]:
    """Return the operations of a history, and those that give each key its initial value.

    Args:
        initial: the value, as JSON; a list of elements for sets, lists, queues and stacks.
        model: its name.
        records: the file's events, to which the new events are appended.
        invoked, completed, keys: the operations of the file.

    Raises:
        UsageError: an object of this model cannot have such a value.
    """
    f, allowed_types = CREATED.get(model, ("", ()))
    if type(initial) not in allowed_types:
        raise UsageError(
            f"--initial {json.dumps(initial)} is not a valid initial value for the model {model or '(none)'}", _HINT
        )

    if allowed_types != (str,) and _texts(initial):
        initial = _spelled(initial, _texts(records.values.items))
    parts = initial if allowed_types == (list,) else [initial]
    if f not in records.fs:
        records.fs = [*records.fs, f]

    # Each key gets one operation for each part, and each operation has two events.
    numbers = _numbers(records, parts)
    distinct_keys = np.unique(keys)
    value = np.tile(np.array(numbers, np.int64), len(distinct_keys))
    key = np.repeat(distinct_keys, len(parts))
    start = len(records)
    count = len(key)
    f_by_event = np.full(2 * count, records.fs.index(f))
    value_by_event = np.repeat(value, 2)
    _add(records, f_by_event, value_by_event)
    new_calls = np.arange(start, start + 2 * count, 2)
    return np.append(invoked, new_calls), np.append(completed, new_calls + 1), np.append(keys, key).astype(np.int32)


def _texts(value: Any) -> set[str]:
    """Return all texts in a value, such as names of registers."""
    if isinstance(value, str):
        return {value}
    if isinstance(value, dict):
        parts = [*value, *value.values()]
    elif isinstance(value, list):
        parts = value
    else:
        parts = []
    return {text for part in parts if isinstance(part, str | list | dict) for text in _texts(part)}


def _spelled(value: Any, known: Collection[str]) -> Any:
    """Return a value with texts spelled as in the file. There, the keyword :x is the text ":x", and users write "x"."""
    if isinstance(value, str):
        return f":{value}" if value not in known and f":{value}" in known else value
    if isinstance(value, list):
        return [_spelled(part, known) for part in value]
    if isinstance(value, dict):
        return {_spelled(name, known): _spelled(part, known) for name, part in value.items()}
    return value


def _numbers(records: Records, values: Sequence[Any]) -> list[int]:
    """Return the numbers of some values, which are the same for equal values."""
    number_of = {freeze(known): number for number, known in enumerate(records.values.items)}
    for value in values:
        if freeze(value) not in number_of:
            number_of[freeze(value)] = int(records.values.add([value])[0])
    return [number_of[freeze(value)] for value in values]


def _add(records: Records, f_by_event: NDArray[Any], value_by_event: NDArray[Any]) -> None:
    """Append the events for the initial values, as pairs of an invocation and an ok.

    Their process is 0 here, because a negative process would not be a client. Decoding changes it to INITIAL.
    """
    event_count = len(f_by_event)
    records.initial = event_count
    first_time = int(records.time.min()) if np.all(records.time != MISSING) else MISSING
    records.process = np.append(records.process, np.zeros(event_count, np.int64))
    records.type = np.append(records.type, np.tile([INVOKE, OK], event_count // 2)).astype(np.int8)
    records.f = np.append(records.f, f_by_event).astype(np.int32)
    records.value = np.append(records.value, value_by_event).astype(np.int32)
    for name in ("key", "observed", "error"):
        setattr(records, name, np.append(getattr(records, name), np.full(event_count, ABSENT)).astype(np.int32))

    # Negative indexes and the earliest time put these events before those of the file.
    records.number = np.append(records.number, np.arange(-event_count, 0))
    records.time = np.append(records.time, np.full(event_count, first_time))
