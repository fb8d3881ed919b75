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
        self._at = at
        self._half_line = b""
        self._ends = ends

    async def read(self) -> str:
        """Return the new complete lines, with their line feeds; "" if there are none or the node does not answer.

        A log that has become shorter was replaced, and is read from its start.
        """
        try:
            size = await self._node.size(self._log)
            if size < self._at:
                self._at = 0
                self._half_line = b""
            data = await self._node.read(self._log, offset=self._at) if size > self._at else b""
        except HarnessError:
            return ""
        text = self._half_line + data
        self._at = self._at + len(data)
        start = self._at - len(text)
        whole = text.rfind(b"\n") + 1
        self._half_line = text[whole:][-LINE_BYTES_MAX:]
        kept = []
        at = 0
        for end in sorted(end - start for end in self._ends):
            if at < end < whole and text[end - 1] != ord("\n"):
                kept.append(text[at : text.rfind(b"\n", 0, end) + 1])
                at = text.index(b"\n", end) + 1
        return b"".join([*kept, text[at:whole]]).decode(errors="replace")
