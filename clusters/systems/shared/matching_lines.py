"""Follows the lines of a node's log that match some patterns, as `tail -f | grep` on that node would."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from kingslayer.api.protocols import Node
from kingslayer.clusters.agent.log_filter import PIECE_BYTES, matching_lines
from kingslayer.text.secrets import masked


class MatchingLines:
    """Reads a log from the byte `offset` on.

    Args:
        restarts: the sizes that the log had when its server was restarted. The caller may add to them.

    Attributes:
        is_at_end: the last call of `read` has got to the end of the log.
    """

    def __init__(
        self, node: Node, log: str, patterns: Sequence[str], offset: int, restarts: Collection[int] = ()
    ) -> None:
        self.is_at_end = False
        self._node = node
        self._log = log
        self._patterns = [*patterns]
        self._offset = offset
        self._restarts = restarts

    async def read(self) -> list[str]:
        """Return the matches in the next piece of the log. A log that has become shorter is read from its start.

        Raises:
            ClusterError: the node does not answer.
        """
        restarts = [*self._restarts]
        if agent := getattr(self._node, "agent", None):
            arguments = {"path": self._log, "offset": self._offset, "patterns": self._patterns, "restarts": restarts}
            found = await agent.call("grep", **arguments)
        else:  # a simulated node
            piece = await self._node.read(self._log, offset=self._offset, size=PIECE_BYTES)
            found = matching_lines(piece, self._offset, self._patterns, restarts)
            found["size"] = await self._node.size(self._log)

        was_replaced = found["size"] < self._offset
        self.is_at_end = not was_replaced and found["size"] <= self._offset + PIECE_BYTES
        self._offset = 0 if was_replaced else found["offset"]
        return [masked(line) for line in found["lines"]]
