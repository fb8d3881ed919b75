"""Facet "tasks" on the coordinator."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Claim, Task, TaskStatus
from kingslayer.clusters.systems.coordinator.connection import NodeClient


def _now_us() -> int:
    """Return the clock that the clients share. They run on one machine."""
    return round(asyncio.get_running_loop().time() * 1e6)


class CoordinatorTasks(NodeClient):
    """Tasks through one node."""

    async def submit(self, task: Task) -> None:
        """Add a task."""
        fields = msgspec.to_builtins(task)
        deadline_s = fields.pop("deadline_s", None)
        if deadline_s is not None:
            fields["last"] = _now_us() + round(deadline_s * 1e6)
        await self._connection.change("POST", _path("tasks", fields.pop("id")), **fields)

    async def claim(self, worker: str, capabilities: Sequence[str], task: str | None = None) -> Claim:
        """Claim this task, or the best one."""
        path = "/claims" if task is None else _path("claims", task)
        answer = await self._connection.change("POST", path, worker=worker, capabilities=capabilities, now=_now_us())
        if answer is None:
            raise Definite("no task to claim", observed=None)
        return _claim(answer)

    async def complete(self, claim: Claim, result: Any) -> None:
        """Report the result."""
        await self._connection.change("PUT", _path("claims", claim.task), epoch=claim.epoch, result=result)

    async def fail(self, claim: Claim, error: str) -> None:
        """Give the task back."""
        await self._connection.change("DELETE", _path("claims", claim.task), epoch=claim.epoch)

    async def status(self, task: str) -> TaskStatus | None:
        """Return the status."""
        answer = await self._connection.read(f"{_path('tasks', task)}?now={_now_us()}")
        return None if answer is None else msgspec.convert(answer, TaskStatus)

    async def offer(self, claim: Claim, worker: str) -> Claim:
        """Hand a claimed task over to a worker that has what it needs."""
        return await self._pass(claim, worker=worker)

    async def steal(self, claim: Claim, worker: str, capabilities: Sequence[str]) -> Claim:
        """Take a task away from the worker with this claim."""
        return await self._pass(claim, worker=worker, capabilities=capabilities)

    async def _pass(self, claim: Claim, **fields: Any) -> Claim:
        """Transfer a claimed task to another worker, and return the new claim."""
        return _claim(await self._connection.change("PATCH", _path("claims", claim.task), epoch=claim.epoch, **fields))


def _claim(answer: Any) -> Claim:
    return Claim(answer["task"], answer["worker"], answer["epoch"])


def _path(kind: str, name: str) -> str:
    return f"/{kind}/{quote(name, safe='')}"
