"""Follows a log of a node while its server writes it."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import Node

LINE_BYTES_MAX: Final = 1 << 20
"""The maximum number of bytes that are buffered for an unterminated line."""


class LogTail:
    """Reads a node's log incrementally from byte offset `at`, like `tail -f`.

    Args:
        ends: the sizes that the log had when its server was restarted. If one lies inside a line, the server had
            flushed only a part of that line, so the line is left out.
    """

    def __init__(self, node: Node, log: str, at: int = 0, ends: Collection[int] = ()) -> None:
        self._node = node
        self._log = log
        self._offset = at
        self._half_line = b""
        self._ends = ends

    async def read(self) -> str:
        """Return the new complete lines, with their line feeds; "" if there are none or the node does not answer.

        A log that has become shorter was replaced, and is read from its start.
        """
        try:
            size = await self._node.size(self._log)
            if size < self._offset:
                self._offset = 0
                self._half_line = b""
            data = await self._node.read(self._log, offset=self._offset) if size > self._offset else b""
        except HarnessError:
            return ""

        text = self._half_line + data
        self._offset += len(data)
        complete_bytes = text.rfind(b"\n") + 1
        self._half_line = text[complete_bytes:][-LINE_BYTES_MAX:]

        text_offset = self._offset - len(text)
        restarts = [end - text_offset for end in self._ends]
        return _without_torn_lines(text[:complete_bytes], restarts).decode(errors="replace")


def _without_torn_lines(lines: bytes, restarts: Collection[int]) -> bytes:
    """Remove each line that has the offset of a restart inside it, because two processes wrote its halves."""
    kept = []
    position = 0
    for restart in sorted(restarts):
        if position < restart < len(lines) and lines[restart - 1] != ord("\n"):
            line_start = lines.rfind(b"\n", 0, restart) + 1
            kept.append(lines[position:line_start])
            position = lines.index(b"\n", restart) + 1
    return b"".join([*kept, lines[position:]])
