"""Finds the lines of a log that match some patterns, so that a large log need not leave its node. No I/O."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

PIECE_BYTES = 1 << 22
"""Limits how long one search keeps the agent from its other work."""
LINE_CHARS_MAX = 1 << 14


def matching_lines(piece: bytes, offset: int, patterns: Sequence[str], restarts: Sequence[int]) -> dict[str, Any]:
    """Return the `lines` that match in a piece of a log, and the `offset` at which its last, incomplete line begins.

    Args:
        restarts: the sizes that the log had when its server was restarted. Two processes have written the halves of a
            line that has one of them inside it, so such a line is left out.
    """
    complete_bytes = piece.rfind(b"\n") + 1
    if not complete_bytes and len(piece) >= PIECE_BYTES:  # skip a line that no piece can hold
        complete_bytes = len(piece)

    text = without_torn_lines(piece[:complete_bytes], [size - offset for size in restarts])
    lines = text.decode(errors="replace").splitlines()
    matched = {line for pattern in patterns for line in filter(re.compile(pattern).search, lines)}
    return {"lines": [line[:LINE_CHARS_MAX] for line in lines if line in matched], "offset": offset + complete_bytes}


def without_torn_lines(lines: bytes, restarts: Sequence[int]) -> bytes:
    """Remove each line that has the offset of a restart inside it."""
    kept = []
    position = 0
    for restart in sorted(restarts):
        if position < restart < len(lines) and lines[restart - 1] != ord("\n"):
            line_start = lines.rfind(b"\n", 0, restart) + 1
            kept.append(lines[position:line_start])
            position = lines.find(b"\n", restart) + 1 or len(lines)
    return b"".join([*kept, lines[position:]])
