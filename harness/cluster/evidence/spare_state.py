"""State that a run stores before each fault and reads back after it: a canary or a kept hold."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Sequence
from typing import Final

from kingslayer.workloads.scripts.times import now_s

CALL_S: Final = 5.0
"""The timeout of a call. It is generous, because a rival's request without an answer spoils a kept hold."""
PAUSE_S: Final = 0.1
PAUSE_MAX_S: Final = 1.0
"""The pause between attempts is a tenth of the time waited so far, from PAUSE_S up to this."""
STALE_S: Final = 5.0
"""How long to keep reading missing state before it counts as lost. Some systems allow stale reads."""


class SpareState(ABC):
    """State that the usual load never touches.

    Attributes:
        what: its name in messages.
        ttl_s: the time to live of what was stored last; 0 if it never expires.
    """

    what: str
    ttl_s = 0.0
    last_error = ""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._nodes = deque(nodes)
        self._misses_s: list[float] = []

    async def renew(self, patience_s: float, first_node: str = "") -> bool:
        """Store new state, and read the previous one back. Return False if no node does both in time."""
        begin_s = now_s()
        if first_node:
            self._nodes.rotate(-self._nodes.index(first_node))
        while now_s() < begin_s + patience_s:
            if await self._visit(self._nodes[0]):
                self._misses_s.clear()
                return True
            self._nodes.rotate(-1)  # try the next node
            waited_s = now_s() - begin_s
            await asyncio.sleep(max(PAUSE_S, min(PAUSE_MAX_S, waited_s / 10)))
        return False

    def _note_miss(self) -> bool:
        """Note that a read has not found the state. Return whether stale reads can no longer explain that.

        That takes as many misses as there are nodes, over at least STALE_S.
        """
        self._misses_s.append(now_s())
        return len(self._misses_s) >= len(self._nodes) and now_s() >= self._misses_s[0] + STALE_S

    @abstractmethod
    async def _visit(self, node: str) -> bool:
        """Store new state and read the previous state back, through one node. Return whether that was conclusive."""
