"""The tasks by which a queue grows. Their client pads the payload, or else the id."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import Definite
from kingslayer.api.features import Features
from kingslayer.api.protocols import Client
from kingslayer.history.op import Call
from kingslayer.workloads.padding import Bulk
from kingslayer.workloads.scripts.times import TICK_S
from kingslayer.workloads.tasks.client import Board, plain_task, report

TASKS_MAX: Final = 150
"""The most tasks of one growth. Workers must finish them all before the run ends."""
CLAIMS_MAX: Final = 25
WORKER: Final = "probe"


@dataclass(frozen=True)
class BigTasks:
    """Submits large tasks, and tests whether a queue can work with them."""

    board: Board
    features: Features
    timeout_s: float

    def bulk(self) -> Bulk:
        """Return the workload's trait."""
        return Bulk(("value", "key"), self._submit, TASKS_MAX, self._can_be_completed)

    def _submit(self, name: str) -> Call:
        task = plain_task(name, self.timeout_s)
        if "retries" in self.features and not self.board.ledger.keeps_dead_tasks:  # a dead task would look lost
            task = replace(task, retries_max=self.board.retries.choose())
        return Call("submit", name, msgspec.to_builtins(task))

    async def _can_be_completed(self, client: Client, name: str) -> bool:
        """Take a task through its life. An id that fits into a submit may be too long for the path of a report."""
        if "status" in self.features and await client.invoke(Call("status", name)) is None:
            return False

        for _ in range(CLAIMS_MAX):
            try:
                await client.invoke(Call("claim", None, {"worker": WORKER, "capabilities": []}))
            except Definite:
                await asyncio.sleep(TICK_S)
                continue

            claim = self.board.held[WORKER].pop()
            if "heartbeat" in self.features:
                await client.invoke(report(claim, "heartbeat", None))
            await client.invoke(report(claim, "complete", 0))
            if claim.task == name:
                return True
        return False
