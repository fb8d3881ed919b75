"""Requests to the facet "tasks", where release 0.1 keeps its tasks. After an error, a read shows what happened."""

from __future__ import annotations

from typing import Any, Final

from kingslayer.addons.team.storage.calls import FacetClients
from kingslayer.api.errors import OpError
from kingslayer.api.facets import Claim, Task, TaskStatus

GIVE_BACK: Final = object()
"""In the place of a result: others can try the task again."""


class VerifiedTasks:
    """Changes tasks by their ids, and reads back each change whose outcome is unknown.

    Args:
        tasks: calls of the facet "tasks".
    """

    def __init__(self, tasks: FacetClients) -> None:
        self._tasks = tasks

    async def submit(self, task: Task) -> None:
        """Add a task. If there is one with this id, nothing happens.

        Raises:
            UnreachableError: the service does not answer. The task may have been added.
        """

        async def attempt() -> None:
            if await self.status(task.id) is None:
                await self._tasks.once("submit", task)

        await self._tasks.repeat(attempt)

    async def status(self, task: str) -> TaskStatus | None:
        """Return the status of a task; None if there is none.

        Raises:
            UnreachableError: the service does not answer.
        """
        found: TaskStatus | None = await self._tasks.read("status", task)
        return found

    async def end(self, claim: Claim, result: Any) -> TaskStatus | None:
        """End a claim with a result, or with GIVE_BACK.

        Returns:
            None if that has happened; otherwise the status that the task has now. If the claim is still valid, the
            request was lost, and can be repeated.

        Raises:
            UnreachableError: the service does not answer. The claim may have ended.
        """
        is_given_back = result is GIVE_BACK
        try:
            if is_given_back:
                await self._tasks.once("fail", claim, "")
            else:
                await self._tasks.once("complete", claim, result)
            return None
        except OpError:
            status = await self.status(claim.task) or TaskStatus("failed")
        is_own = (status.worker, status.epoch) == (claim.worker, claim.epoch)
        return None if is_own and status.state == ("submitted" if is_given_back else "completed") else status
