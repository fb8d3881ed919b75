"""A failpoint that is armed while its test goes on, so that the test's own request can reach it."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final, Self

from kingslayer.harness.cluster.experiment.source import Done
from kingslayer.nemesis.nemesis import Nemesis
from kingslayer.nemesis.points import AtPoint

POLL_S: Final = 0.01


@dataclass
class Injection:
    """The injection of a fault at a failpoint, which lasts until a server gets there.

    Attributes:
        fault: None if the injection has ended before anything was armed.
        is_called_off: the test has failed, so it is no error if no server gets there.
    """

    done: asyncio.Task[Done]
    fault: AtPoint | None
    is_called_off: bool = False

    @classmethod
    async def once_armed(cls, done: asyncio.Task[Done], nemesis: Nemesis, number: int) -> Self:
        """Wait until the fault with this number is armed on all its nodes, or its injection has ended."""
        while not done.done():
            fault = nemesis.fault(number)
            if isinstance(fault, AtPoint) and fault.is_armed:
                return cls(done, fault)
            await asyncio.sleep(POLL_S)
        return cls(done, None)

    def call_off(self) -> None:
        """Let the injection end soon, with or without a hit."""
        self.is_called_off = True
        if self.fault:
            self.fault.is_called_off = True

    async def result(self) -> Done:
        """Wait until the injection has ended."""
        return await asyncio.shield(self.done)
