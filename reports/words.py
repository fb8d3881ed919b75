"""Words for operations, values and times, as the HTML report and the terminal show them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import msgspec

from kingslayer.history.op import (
    CANARY,
    CATCH_UP,
    CONDITION,
    DIGEST,
    ELECTED,
    ENDED,
    INITIAL,
    LOG,
    READY,
    STALL,
    STATUS,
    WORK,
    Op,
    freeze,
)
from kingslayer.primitives.signatures import NUMBER
from kingslayer.text.long_values import Excerpts
from kingslayer.text.short_forms import TEXT_CHARS_MAX
from kingslayer.text.short_forms import cut as cut
from kingslayer.text.short_forms import cut_middle as cut_middle
from kingslayer.text.short_forms import offset as offset
from kingslayer.text.short_forms import one_line as one_line
from kingslayer.text.short_forms import plain as plain
from kingslayer.text.time_format import TimeUnit
from kingslayer.units import SECOND_NS

_ALONE: Final = Excerpts()

Show = Callable[[Any], str]
"""Writes a value."""


def value_text(value: Any, beside: Excerpts = _ALONE, chars_max: int = TEXT_CHARS_MAX) -> str:
    """Return a value as compact JSON; an object as `token=1, held=true`.

    Args:
        value: any JSON value.
        beside: the values of the operations that are shown with it.
        chars_max: the longest text. A longer one is shortened where it is equal to the other values.
    """
    return one_line(beside.cut(full_text(value), chars_max))


def full_text(value: Any) -> str:
    """Return a value as value_text does, but in full."""
    if isinstance(value, Mapping) and value:
        return ", ".join(_field_text(name, item) for name, item in value.items())
    return _json(value)


def _field_text(name: object, value: Any) -> str:
    return f"grant {_json(value)}" if name == NUMBER else f"{name}={_json(value)}"


def _json(value: Any) -> str:
    return msgspec.json.encode(value).decode()


def key_text(key: Any) -> str:
    """Return a key: text without quotes, anything else as JSON."""
    return cut(key) if isinstance(key, str) else value_text(key)


def moment(time_ns: int | None, clock: TimeUnit) -> str:
    """Return a time, such as `4.125 s`; a dash for None, and in a history without times."""
    return "—" if time_ns is None or not clock.unit else f"{time_ns / clock.unit_ns:.3f} {clock.unit}"


def period(clock: TimeUnit, begin_ns: int, end_ns: int | None) -> str:
    """Return " (4.10 s to 5.20 s)"; " (4.10 s to the end)" for None; nothing in a history without times."""
    begin, end = clock.texts(begin_ns, begin_ns if end_ns is None else end_ns)
    return f" ({begin} to {'the end' if end_ns is None else end})" if begin else ""


def duration(length_ns: int) -> str:
    """Return a duration in a suitable unit: `1.1 s`, `2.3 ms`, `48 µs`."""
    for unit_ns, unit in ((SECOND_NS, "s"), (10**6, "ms"), (10**3, "µs")):
        if length_ns >= unit_ns:
            digits = 1 if length_ns < 100 * unit_ns else 0
            return f"{length_ns / unit_ns:.{digits}f} {unit}"
    return f"{length_ns} ns"


def age(seconds: float) -> str:
    """Return how long ago something was: `3 min ago`."""
    for unit, size_s in (("d", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= size_s:
            return f"{seconds // size_s:.0f} {unit} ago"
    return "just now"


def amount(number: int, noun: str, plural: str = "") -> str:
    """Return "1 operation" or "12,345 operations"."""
    return f"{number:,} {noun if number == 1 else plural or noun + 's'}"


def sentence(text: str) -> str:
    """Return `text` with a capital and a full stop. A name such as n1 at its beginning stays as it is."""
    text = text[:1].upper() + text[1:] if text.partition(" ")[0].isalpha() else text
    return text if text.endswith((".", "…", "?", "!")) or not text else f"{text}."


def listed(words: Iterable[str]) -> str:
    """Return "a, b and c"."""
    items = list(words)
    return " and ".join([", ".join(items[:-1]), items[-1]]) if len(items) > 1 else "".join(items)


def process_text(process: int | str) -> str:
    """Return the name of a process: `process 3` for a client, or what another process does, such as `status`."""
    if isinstance(process, int):
        return "initial value" if process == INITIAL else f"process {process}"
    kind = process.partition(":")[0]
    return (
        kind
        if kind in (STATUS, DIGEST, LOG, CONDITION, READY, ENDED, STALL, CANARY, CATCH_UP, ELECTED)
        else cut(process)
    )


def op_text(invoke: Op, complete: Op | None, show: Show = value_text) -> str:
    """Return an operation and its outcome in short: `write 4`, `read → 9`, `cas 4→9 failed, saw 7`."""
    asked = asked_text(invoke, show)
    if complete is None or complete.type == "info":
        return f"{asked} → ?"
    if complete.type == "fail":
        return f"{asked} failed" + _saw(complete, show)
    return asked + _answered(invoke, complete, show)


def asked_text(invoke: Op, show: Show = value_text) -> str:
    """Return an operation without its outcome: `write 4`, `cas 4→9`, `read`."""
    value = invoke.value
    if invoke.f == "cas" and isinstance(value, list | tuple) and len(value) == 2:
        return f"cas {show(value[0])}→{show(value[1])}"
    return invoke.f if value is None else f"{invoke.f} {show(value)}"


def outcome_text(invoke: Op, complete: Op | None, show: Show = value_text) -> str:
    """Return the outcome of an operation, with its error if there was one."""
    if complete is None:
        return "info, it may have happened: the history has no completion"
    reason = f": {cut(complete.error, 160)}" if complete.error else ""
    if complete.type == "info":
        return f"info, it may have happened{reason}"
    if complete.type == "fail":
        return f"fail{_saw(complete, show)}{reason}"
    return f"ok{_answered(invoke, complete, show)}"


def _saw(complete: Op, show: Show) -> str:
    """Return ", saw 7" for a failure that observed a value, or else ""."""
    is_sign_of_life = complete.f == "run" and isinstance(complete.observed, dict) and "alive_ns" in complete.observed
    return "" if complete.observed is msgspec.UNSET or is_sign_of_life else f", saw {show(complete.observed)}"


def _answered(invoke: Op, complete: Op, show: Show) -> str:
    """Return the answer as " → 9". Except for a read, return "" if the answer is None or repeats the argument."""
    value = complete.value
    if invoke.f == STATUS and isinstance(value, Mapping) and not isinstance(invoke.process, int):
        parts = [str(value.get("role", "?"))]
        parts += [f"{name} {value[name]}" for name in ("term", "leader") if value.get(name) is not None]
        return " → " + cut(", ".join(parts))
    if invoke.f == WORK and isinstance(value, Mapping) and "line" in value and not isinstance(invoke.process, int):
        return f" → {show(value['line'])}"
    if invoke.f != "read" and (value is None or freeze(value) == freeze(invoke.value)):
        return ""
    return f" → {show(value)}"
