"""Formats scheduled faults as TOML, so that people can read and edit them. language.py parses the result."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from kingslayer.nemesis.schedule.file import latest_s
from kingslayer.options.config import Step
from kingslayer.text.quoting import toml_string


def fault_table(step: Step) -> str:
    """Format a scheduled fault as a TOML [[fault]] table.

    A fault with `when` waits for an event between `from` and `until`. `or None` leaves out a key that has its default,
    and the rounding removes the noise of floating-point subtraction.
    """
    keys: dict[str, Any] = {"kind": step.kind}
    if when := step.when:
        keys |= {"when": when.moment, "pattern": when.pattern or None, "delay_ms": when.delay_ms or None}
        keys |= {"from": step.start_s, "until": round(latest_s(step), 6), "lasts": when.lasts_s}
        keys |= {"fixed_end": when.fixed_end or None}
    else:
        keys |= {"at": step.start_s, "lasts": round(step.stop_s - step.start_s, 6)}
    if step.write_within_s:
        keys |= {"write_within": step.write_within_s, "write_after": step.write_s, "successor": step.successor or None}
    return table("[[fault]]", keys | {"episode": step.episode or None, "params": step.params or None})


def table(head: str, keys: Mapping[str, Any]) -> str:
    """Format a TOML table with the header `head`. Keys whose value is None are left out."""
    return "".join(f"{line}\n" for line in (head, *_pairs(keys)))


def _pairs(keys: Mapping[str, Any]) -> list[str]:
    """Format each entry as `key = value`, and quote the key where TOML needs that. TOML has no None."""
    return [
        f"{key if re.fullmatch('[A-Za-z0-9_-]+', key) else toml_string(key)} = {_value(item)}"
        for key, item in keys.items()
        if item is not None
    ]


def _value(item: Any) -> str:
    """Format a value as inline TOML. True becomes `true`, and 2.0 becomes `2`."""
    if isinstance(item, str):
        return toml_string(item)
    if isinstance(item, Mapping):
        return f"{{ {', '.join(_pairs(item))} }}"
    if isinstance(item, list | tuple):
        return f"[{', '.join(map(_value, item))}]"
    return repr(item).lower().removesuffix(".0")
