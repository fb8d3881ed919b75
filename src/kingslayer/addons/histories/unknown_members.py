"""Refuses a file in which an unknown member seems to hold the values, the keys, the times or the outcomes.

A missing member reads as null. That would let stale reads pass, merge all keys into one, order the events by their
lines, or take failures for successes. Other unknown members are harmless, and the result names them. A large file is
judged by a sample of its events.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.names import MARKS, NODE, plain_name
from kingslayer.addons.histories.records import Records
from kingslayer.api.errors import HistoryError
from kingslayer.formats.times import read_time
from kingslayer.history.columns import NEVER, NULL
from kingslayer.history.op import ANSWERS, GIVES
from kingslayer.options.limits import cut
from kingslayer.text.quoting import command_line

HARMLESS: Final = (NODE, *MARKS, "op-index", "exception")
"""Further members that kingslayer, Jepsen and Knossos write."""

_SAMPLE: Final = 100
_KEY_SAMPLE: Final = 2_000
_WORDS: Final = re.compile(r"[^\W\d_]+")
_LIKE: Final = {
    "value": ("value", "val", "v", "data", "result", "output", "input", "arg", "args", "ret", "response", "payload"),
    "key": ("key", "keys", "k", "register", "reg", "object", "obj", "path", "item", "row", "resource", "var", "lock"),
    "time": ("time", "timestamp", "ts", "t", "at", "ns", "clock", "wall", "when", "date"),
    "process": ("process", "client", "clientid", "thread", "worker", "pid", "proc", "session", "pod", "owner"),
    "type": ("type", "status", "outcome", "kind", "event", "phase", "ok", "success"),
    "f": ("op", "operation", "function", "fn", "method", "command", "cmd", "action", "role"),
}
"""By member: words that other tools use for it."""

USUAL_NAMES: Final = frozenset((NODE, "term", *(word for words in _LIKE.values() for word in words)))

_NO_KEY: Final = {
    *_LIKE["process"], *_LIKE["time"], "host", "hostname", "server", "node", "replica", "endpoint", "addr", "address",
    "region", "zone", "seq", "attempt", "retry", "retries", "term", "leader", "level", "latency", "duration", "note",
    "notes", "comment", "msg", "message", "phase", "trace", "request", "version", "revision", "consistency", "timeout",
    "elapsed", "rtt", "took", "ms", "us", "millis", "micros", "seconds", "bytes", "size", "run", "test", "batch",
    "ttl", "expires", "token", "fence",
}  # fmt: skip
"""Words in the names of members that say who asked, where and how, and not what about."""

_OUTCOME: Final = {
    "status", "outcome", "result", "ok", "success", "successful", "succeeded", "fail", "failed", "failure", "err",
    "errno", "error", "exception", "code", "rc", "ack", "acked", "applied", "committed", "aborted", "swapped",
}  # fmt: skip
"""Words in the name of a member that has outcomes."""
_NO_OUTCOME: Final = {"leader", "retry", "retried", "cached", "cache", "warmup", "local", "remote", "sampled"}
"""Words in the name of a flag that says how an operation was done. Any other flag may say whether it was."""
_NO_SUCCESS: Final = re.compile(
    r"(?:err|fail|abort|reject|refus|cancel)\w*|timed?[ _-]?out|info|unknown|indeterminate|unavailable|conflict|lost"
)

Rows = NDArray[np.int64]


def rename_hint(names: Sequence[str], member: str) -> str:
    """Return how to rename the most likely of some unknown members, or to ignore it."""
    name = _likeliest(names, member)
    rename, ignore = (command_line(["--rename", f"{name}={new}"]) for new in (member, ""))
    return f'if "{name}" is the {member}, add {rename}; if it does not matter, add {ignore}'


def others_hint(names: Sequence[str], known: Container[str], member: str, of_f: str = "") -> str:
    """Suggest --rename for the unknown fields that look like missing members; "" if only `member` needs one.

    `of_f` is an unknown field whose value is the name of an operation.
    """
    guesses = {name: other for other in _LIKE if other not in known for name in names if name in _LIKE[other]}
    guesses |= {of_f: "f"} if of_f else {}
    if not of_f and len(guesses) < 2 and any(is_like(name, member) for name in names):
        return ""
    renames = ",".join(f"{name}={other}" for name, other in guesses.items())
    return f"say what they are, perhaps with {command_line(['--rename', renames])}" if guesses else ""


def may_be_call(value: Any) -> bool:
    """Return whether the value of an unknown member may say that its record is only the beginning of an operation."""
    return plain_name(value) in ("invoke", "invocation", "call", "start", "begin", "request", "req")


def may_be_outcome(name: str, value: Any) -> bool:
    """Return whether an unknown member of an operation may say that the operation did not succeed."""
    if _is_named_as_outcome(name):
        return True
    if _has(name, ("level", "lvl", "levelname", "severity")) and plain_name(value) == "info":  # of a logger
        return False
    if type(value) is bool:
        return not _has(name, _NO_OUTCOME)
    return type(value) not in (int, float) and _NO_SUCCESS.fullmatch(plain_name(value)) is not None


@lru_cache(maxsize=256)
def _is_named_as_outcome(name: str) -> bool:
    return _has(name, _OUTCOME)


def refuse_other_times(records: Records, order: Rows) -> None:
    """Check that no unknown member has times that contradict the order of a file without times.

    Args:
        order: its rows in the order of the events.

    Raises:
        HistoryError: an unknown member has such times.
    """
    rows = order[records.process[order] >= 0]
    if not len(rows) or np.any(records.time[rows] != MISSING):
        return
    is_numbered = bool(np.all(records.number != MISSING))
    for name, value in records.members(int(rows[0])).others.items():
        first_time = read_time(value)
        if first_time is None or (is_numbered and not is_like(name, "time")):
            continue
        times = [read_time(records.members(row).others.get(name)) for row in rows.tolist()]
        valid_times = [time[0] for time in times if time is not None]
        first_decrease = next(
            (at for at, (earlier, later) in enumerate(pairwise(valid_times), 1) if later < earlier), None
        )
        if first_decrease is None or len(valid_times) < len(times):
            continue
        if is_like(name, "time") or _grows_in_each_process(records.process[rows].tolist(), valid_times):
            raise _misnamed_field_error(records, int(rows[first_decrease]), "no event has a time", [name], "time")


def _grows_in_each_process(processes: list[int], times: list[int | float]) -> bool:
    """Return whether numbers behave like times: they grow from most events of a process to its next one."""
    last: dict[int, int | float] = {}
    steps = []
    for process, time in zip(processes, times, strict=True):
        steps += [time - last[process]] if process in last else []
        last[process] = time
    return min(steps, default=0) >= 0 and 2 * sum(step > 0 for step in steps) > len(steps)


def refuse_other_values(records: Records, invoked: Rows, completed: Rows) -> None:
    """Check that no unknown member has what operations gave, or what they read.

    Args:
        invoked, completed: rows of the operations; `completed` is NEVER for an operation without a completion.

    Raises:
        HistoryError: an unknown member seems to hold the values.
    """
    ok = records.are_ok(completed)
    argument = records.value[invoked]
    answer = np.where(ok, records.value[completed], NULL)
    for code, f in enumerate(records.fs):
        if f in (*GIVES, "cas", "txn", "transfer", "send"):
            of_f = records.f[invoked] == code
            empty = (argument == NULL) & (answer == NULL)
            no_rows = invoked[:0]
            _refuse_values(records, f"the {f}", invoked[of_f & empty], invoked[of_f & ~empty], no_rows)
        if f in (*ANSWERS, "txn"):
            of_f = ok & (records.f[invoked] == code)
            empty = of_f & ((answer == NULL) | (answer == argument))
            _refuse_values(records, f"the ok {f}", completed[empty], completed[of_f & ~empty], invoked[empty])


def _refuse_values(records: Records, what: str, empty: Rows, filled: Rows, invocations: Rows) -> None:
    """Raise an error if the events without a value have an unknown field that similar events with a value lack.

    Args:
        what: the kind of the events, in words.
        empty, filled: rows of the events without a value, and with one.
        invocations: for each row in `empty` its invocation; none if these are invocations.
    """
    usual_fields: set[str] | None = None
    for at in _spread(len(empty), _SAMPLE):
        has_value, others, _ = records.members(int(empty[at]))
        if not others or (has_value and len(filled)):
            continue
        if usual_fields is None:
            usual_fields = _other_names(records, filled[_spread(len(filled), _SAMPLE)].tolist())
        names = [name for name in others if name not in usual_fields]
        if has_value:  # an explicit null may be the real value, so only a value-like or new field counts
            call_fields = records.members(int(invocations[at])).others if len(invocations) else {}
            is_new = {
                name: bool(len(invocations)) and name not in call_fields and not _has(name, _NO_KEY) for name in names
            }
            names = [name for name in names if is_like(name, "value") or is_new[name]]
        if names:
            raise _misnamed_field_error(records, int(empty[at]), f"{what} has no value", names, "value")


def refuse_other_keys(records: Records, invoked: Rows, completed: Rows, keys: NDArray[np.int32]) -> None:
    """Check that no unknown member has the keys of a file without keys.

    A key is the same in both events of an operation, differs between operations, and comes again.

    Args:
        invoked, completed, keys: the operations.

    Raises:
        HistoryError: an unknown member seems to hold the keys.
    """
    keyless = np.flatnonzero(keys == NULL)
    if not len(keyless) or "txn" in records.fs:
        return

    first = int(invoked[keyless[0]])
    candidates = [
        name for name in records.members(first).others if is_like(name, "key") or not _has(name, _NO_KEY | _NO_OUTCOME)
    ]
    if len(keyless) < len(keys) and candidates:  # a member that the operations with a key have, too, is not the key
        usual = _other_names(records, invoked[keys != NULL][:_SAMPLE].tolist())
        candidates = [name for name in candidates if name not in usual]
    if not candidates:
        return

    by_line = keyless[np.argsort(invoked[keyless])]
    sample = np.union1d(by_line[:_KEY_SAMPLE], by_line[_spread(len(by_line), _KEY_SAMPLE)])
    call_fields = [records.members(row).others for row in invoked[sample].tolist()]
    end_fields = [{} if row == NEVER else records.members(row).others for row in completed[sample].tolist()]
    for name in candidates:
        values = [others.get(name) for others in call_fields]
        if None in values or any(
            others.get(name, value) != value for others, value in zip(end_fields, values, strict=True)
        ):
            continue
        if _has(name, ("row",)) and len({*map(repr, values)}) == len(values):  # the number of the row
            continue
        distinct_count = len({repr(value) for value in values})
        # The field must tell operations apart, and must either repeat a value or be named like a key.
        if (distinct_count > 1 or len(keyless) < len(keys)) and (distinct_count < len(values) or is_like(name, "key")):
            raise _misnamed_field_error(records, first, "the operation has no key", [name], "key")


def ignored(records: Records, is_read: Callable[[str], bool]) -> list[str]:
    """Return a remark that names the unknown members at the beginning of a file, if there are any."""
    names = sorted(_other_names(records, np.flatnonzero(records.process >= 0)[:_SAMPLE].tolist()))
    names = [name for name in names if not is_read(name)]
    return [f"unknown fields were ignored: {cut(', '.join(names))}"] if names else []


def _misnamed_field_error(records: Records, row: int, reason: str, names: Sequence[str], member: str) -> HistoryError:
    reason += f', but there is an unknown field "{cut(_likeliest(names, member))}"'
    return records.place(row).error(reason, rename_hint(names, member))


def _other_names(records: Records, rows: Iterable[int]) -> set[str]:
    return {name for row in rows for name in records.members(row).others}


def _spread(count: int, most: int) -> list[int]:
    """Return up to about `most` places from 0 on, at equal distances."""
    return list(range(0, count, count // most + 1))


def _likeliest(names: Sequence[str], member: str) -> str:
    return next((name for name in names if is_like(name, member)), names[0])


def is_like(name: str, member: str) -> bool:
    """Return whether the name of a field has a word that other tools use for a member."""
    return _has(name, _LIKE.get(member, (member,)))


def _has(name: str, words: Iterable[Any]) -> bool:
    """Return whether a field's name, such as "client_id", contains one of these whole words."""
    return not set(_WORDS.findall(name)).isdisjoint(words)
