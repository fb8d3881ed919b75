"""The outages of a library's server.

A cluster on a busy machine may lose its leader although no fault is active. Then even a correct library grants nothing,
so the checkers of progress count only the time after the last outage.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from kingslayer.addons.libraries.library.board import ScriptBoard
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import RUN, SERVES

LOOK_S: Final = 0.25
"""The time between two looks at the server."""


@dataclass(slots=True)
class Outages:
    """Tells the history and the workers when the server does not serve.

    Attributes:
        serves: returns whether it does now.
        board: shared with the workers.
    """

    serves: Callable[[], Awaitable[bool]]
    board: ScriptBoard
    recorder: Recorder
    _has_served: bool = True
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def watch(self) -> None:
        """Poll the server until this is cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(LOOK_S)

    async def look(self) -> None:
        """Poll the server once, and record a change. An outage lasts until the first poll that succeeds."""
        async with self._turn:
            serves = await self.serves()
            if not (serves and self._has_served):
                self.board.outage_s = self.recorder.now_ns() / 1e9
            if serves != self._has_served:
                self.recorder.record(RUN, "info", SERVES, None, None, serves)
            self._has_served = serves
