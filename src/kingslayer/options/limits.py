"""Limits on what users give to kingslayer. Each is far above what is usual; input past it is refused at once.

The table in docs/reference/commands.md is generated from them.
"""

from __future__ import annotations

from typing import Any, Final

HISTORY_BYTES_MAX: Final = 4 << 30
"""A history file, after decompression."""

EVENT_BYTES_MAX: Final = 64 << 20
"""One event of a history file, and so one line or one value."""

SETTINGS_BYTES_MAX: Final = 32 << 20
"""Any other file that a user writes: a schedule, a night, known bugs, hosts."""

DEPTH_MAX: Final = 100
"""Levels of lists and maps inside one another."""

DIGITS_MAX: Final = 4_000
"""Digits of an integer. Python refuses to read or print a little more."""

STEPS_MAX: Final = 100_000
"""Faults of one run."""

SCRIPT_PARTS_MAX: Final = 5_000
"""Requests, waits and faults of one script. Each is checked against all earlier ones."""

ACTIVE_FAULTS_MAX: Final = 500
"""Faults of a schedule that are active at once."""

RUN_S_MAX: Final = 30 * 24 * 3600
"""The time limit of a run, and any time in its schedule."""

NODES_MAX: Final = 254
"""Nodes of one run."""

CLIENTS_MAX: Final = 10_000
"""Clients of one run."""

WAITING_BYTES_MAX: Final = 256 << 20
"""Messages that Maelstrom's programs have sent and not yet read."""

SHOWN_CHARS_MAX: Final = 200
"""A longer value is cut in messages and results."""

TOO_DEEP: Final = f"more than {DEPTH_MAX} levels of nesting"
TOO_MANY_DIGITS: Final = f"an integer has more than {DIGITS_MAX:,} digits"


def size_in_words(count: int) -> str:
    """Return a number of bytes in the largest unit that divides it, such as "64 MiB"."""
    for unit, shift in (("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if count and count % (1 << shift) == 0:
            return f"{count >> shift:,} {unit}"
    return f"{count:,} bytes"


def cut(text: str, chars_max: int = SHOWN_CHARS_MAX) -> str:
    """Return the beginning of a text, followed by … if the text is longer."""
    return text if len(text) <= chars_max else f"{text[:chars_max]}…"


def is_too_deep(value: Any) -> bool:
    """Return whether a decoded value has more than DEPTH_MAX levels of lists and maps."""
    level = [value]
    for _ in range(DEPTH_MAX + 1):
        nested = [
            container.values() if isinstance(container, dict) else container
            for container in level
            if isinstance(container, list | dict)
        ]
        if not nested:
            return False
        level = [item for container in nested for item in container]
    return True
