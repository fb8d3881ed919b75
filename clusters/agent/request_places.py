"""Finds the *places* of a request: the tables or the Redis keys that it changes, or else those that it reads. No I/O.

They tell a leader's work from the renewal of its lease, if both contain the lease's key.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

_TABLE = r'(?:ONLY )?(?:(?:"[^"]*"|\w+)\.)?("[^"]*"|\w+\b)'
_WRITTEN_TABLE = re.compile(
    rf"\b(?:INSERT INTO|MERGE INTO|DELETE FROM|(?<!DO )(?<!FOR )(?<!KEY )(?<!THEN )UPDATE) {_TABLE}", re.IGNORECASE
)
_READ_TABLE = re.compile(rf"\b(?:FROM|JOIN|LOCK TABLE) {_TABLE}(?![.(])", re.IGNORECASE)

_SCRIPT_CALL = re.compile(
    rb"""call\(\s*['"](?P<command>\w+)['"]\s*,\s*(?:KEYS\[(?P<number>\d{1,4})\]|['"](?P<key>[^'"]*)['"])?"""
)
_READING_COMMAND = re.compile(rb"H?M?GET(ALL)?|H?EXISTS|P?TTL|TYPE|ZSCORE|SISMEMBER", re.IGNORECASE)


def tables_of(outline: str) -> list[str]:
    """Return the places of SQL that has neither comments nor values."""
    tables = _WRITTEN_TABLE.findall(outline) or _READ_TABLE.findall(outline)
    return [table.strip('"').lower() for table in tables]


def keys_of(words: Sequence[bytes], script: bytes) -> list[str]:
    """Return the places of a Redis command; none if they are unknown. `script` is the source that it runs."""
    keys = words[1:2]
    if words[0].upper().startswith((b"EVAL", b"FCALL")):
        count = b"".join(words[2:3])
        declared = words[3 : 3 + int(count)] if re.fullmatch(rb"\d{1,8}", count) else []
        keys = _keys_of_script(script, declared)
    return [key.decode(errors="replace") for key in keys]


def _keys_of_script(script: bytes, declared: Sequence[bytes]) -> Sequence[bytes]:
    written: list[bytes] = []
    read: list[bytes] = []
    for call in _SCRIPT_CALL.finditer(script):
        if call["number"]:
            number = int(call["number"])
            keys = declared[number - 1 : number]
        elif call["key"]:
            keys = [call["key"]]
        elif declared:  # a variable may hold any of the script's keys
            keys = declared
        else:
            return []

        if _READING_COMMAND.fullmatch(call["command"]):
            read += keys
        else:
            written += keys
    return written or read or declared
