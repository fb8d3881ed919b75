"""Starts a server again after it has ended by itself, as systemd or Kubernetes would. Checkers judge its end."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.nodes import BasicNode
from kingslayer.api.protocols import NodeGroup

POLL_S: Final = 0.5
PAUSE_S_MAX: Final = 4.0
"""The pause between two starts doubles up to this, so that a crash loop takes little CPU time."""
STEADY_S: Final = 10.0
"""A server that has run for this long is in no crash loop."""


@dataclass
class _Server:
    started_s: float = -STEADY_S
    pause_s: float = 0.0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class Supervisor:
    """The supervisor of each server of a cluster.

    Args:
        is_left_to_fault: returns whether an active fault decides when a node's server runs.
        may_start: is asked after a server has ended. It may keep that server dead.
        started: gets the name of each node whose server was started.
    """

    def __init__(
        self,
        group: NodeGroup[BasicNode],
        is_left_to_fault: Callable[[str], bool],
        may_start: Callable[[str], Awaitable[bool]],
        started: Callable[[str], None],
    ) -> None:
        self._group = group
        self._is_left_to_fault = is_left_to_fault
        self._may_start = may_start
        self._started = started
        self._servers: dict[str, _Server] = defaultdict(_Server)

    async def watch(self, name: str, is_resting: Callable[[], bool]) -> None:
        """Keep one node's server running, until this is cancelled."""
        while True:
            if not is_resting():
                await self._revive(name)
            await asyncio.sleep(POLL_S)

    async def revive(self, names: Collection[str]) -> list[str]:
        """Start these servers now if that is due. Return those that have ended, and stay dead for now."""
        return [name for name in names if await self._revive(name)]

    async def _revive(self, name: str) -> bool:
        """Start a server that has ended, unless it is in a crash loop. Return whether it stays dead."""
        server = self._servers[name]
        clock = asyncio.get_running_loop().time
        # The run notices by itself if a machine is gone, and its last phase reports a server that cannot start.
        with suppress(HarnessError):
            async with server.lock:
                if not await self._has_ended(name):
                    return False
                if clock() < server.started_s + server.pause_s or not await self._may_start(name):
                    return True
                if not await self._has_ended(name):  # a fault may have begun meanwhile
                    return False

                is_looping = clock() - server.started_s < STEADY_S
                server.pause_s = min(max(2 * server.pause_s, POLL_S), PAUSE_S_MAX) if is_looping else 0.0
                server.started_s = clock()
                await self._group.restart(name)
                self._started(name)
        return False

    async def _has_ended(self, name: str) -> bool:
        """Return whether a server is dead, and no fault is in charge of it before or after that question."""
        if self._is_left_to_fault(name):
            return False
        return await self._group.nodes[name].state() == "dead" and not self._is_left_to_fault(name)
