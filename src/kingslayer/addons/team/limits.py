"""What a team accepts: names, times and sizes."""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from kingslayer.api.errors import UsageError

LEASE_S: Final = 15.0
"""How long an agent may be silent before others can have what it held, unless somebody chose another time."""
LEASE_MAX_S: Final = 86_400.0
TIME_MAX_S: Final = 1e10
NAME_CHARS_MAX: Final = 60
NAMES_MAX: Final = 100
"""In one list, such as the tasks that a task waits for."""
PAYLOAD_BYTES_MAX: Final = 100_000
"""Linux takes no longer argument of a command than 128 KiB."""
RESULT_BYTES_MAX: Final = 1_000_000
"""A request to the coordinator has at most 1 MiB."""
LEVELS_MAX: Final = 96
"""The coordinator takes 100 levels of JSON, and a request needs the others."""
ID: Final = re.compile(rf"\w[\w.:-]{{0,{NAME_CHARS_MAX - 1}}}")
"""The id of a task or of a project."""


def require_lease(lease_s: float) -> None:
    """Check a time to live.

    Raises:
        UsageError: it is not valid.
    """
    if not 0 < lease_s <= LEASE_MAX_S:  # this also refuses nan
        raise UsageError(
            f"a lease of {lease_s:g} s is not valid",
            f"choose a time above 0 s and up to {LEASE_MAX_S:,.0f} s (one day)",
        )


def require_time(what: str, time_s: float | None) -> None:
    """Check a number of seconds, if there is one.

    Raises:
        UsageError: it is negative, or no finite number.
    """
    if time_s is not None and not 0 <= time_s < TIME_MAX_S:
        raise UsageError(
            f"{what} of {time_s:g} s is not valid", f"choose a time of at least 0 s and less than {TIME_MAX_S:g} s"
        )


def require_names(*names: str) -> None:
    """Check names of agents, elections and capabilities.

    Raises:
        UsageError: one is empty, too long, or has signs that cannot be printed; or they are too many.
    """
    if len(names) > NAMES_MAX:
        raise UsageError(
            f"a list of agents, elections or capabilities has {len(names)} names, which is too many",
            f"give at most {NAMES_MAX} names",
        )
    for name in names:
        if not name.strip() or not name.isprintable() or len(name) > NAME_CHARS_MAX:
            raise UsageError(
                f"{name!r} is not a valid name", f"use 1 to {NAME_CHARS_MAX} printable characters on a single line"
            )


def require_id(what: str, text: str) -> None:
    """Check the id of a task or of a project.

    Raises:
        UsageError: it is not valid.
    """
    if not ID.fullmatch(text):
        raise UsageError(
            f"{text!r} is not a valid {what}", f"use up to {NAME_CHARS_MAX} letters, digits and the characters _ . : -"
        )


def as_json(what: str, value: Any, bytes_max: int) -> Any:
    """Return a value as plain JSON.

    Raises:
        UsageError: it is not JSON, too large or too deep.
    """
    try:
        text = msgspec.json.encode(value)
    except (TypeError, ValueError, RecursionError) as error:
        raise UsageError(f"{what} is not valid JSON: {error}", "use strings, numbers, lists and dicts") from None
    if len(text) > bytes_max:
        raise UsageError(
            f"{what} is limited to {bytes_max:,} bytes",
            "put the long content into a file, and give the file's path instead",
        )
    plain = msgspec.json.decode(text)

    # Descend one level of nesting at a time, until no values are left.
    level = [plain]
    for _ in range(LEVELS_MAX + 1):
        parts = (
            container.values() if isinstance(container, dict) else container
            for container in level
            if isinstance(container, dict | list)
        )
        if not (level := [item for part in parts for item in part]):
            return plain
    raise UsageError(
        f"{what} is nested more than {LEVELS_MAX} levels deep",
        "put the data into a file, and give the file's path instead",
    )
