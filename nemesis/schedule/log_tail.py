"""Follows a log of a node while its server writes it."""

from __future__ import annotations

from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import Node

LINE_BYTES_MAX: Final = 1 << 20
"""The maximum number of bytes that are buffered for an unterminated line."""


class LogTail:
    """Reads a node's log incrementally from byte offset `at`, like `tail -f`."""

    def __init__(self, node: Node, log: str, at: int = 0) -> None:
        self._node, self._log, self._at, self._half_line = node, log, at, b""

    async def read(self) -> str:
        """Return the new complete lines, with their line feeds; "" if there are none or the node does not answer.

        A log that has become shorter was replaced, and is read from its start.
        """
        try:
            size = await self._node.size(self._log)
            if size < self._at:
                self._at, self._half_line = 0, b""
            data = await self._node.read(self._log, offset=self._at) if size > self._at else b""
        except HarnessError:
            return ""
        self._at += len(data)
        lines, feed, half_line = (self._half_line + data).rpartition(b"\n")
        self._half_line = half_line[:LINE_BYTES_MAX]
        return (lines + feed).decode(errors="replace")
