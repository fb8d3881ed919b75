"""An agent that does tasks: it asks for them, waits for them, and ends those that it still has when it leaves."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Sequence
from functools import partial
from math import inf
from typing import Final

from kingslayer.addons.team.leaders.leaderships import Leaderships
from kingslayer.addons.team.leases.roster import Roster
from kingslayer.addons.team.limits import require_lease
from kingslayer.addons.team.storage.calls import LOG, UnreachableError
from kingslayer.addons.team.tasks.card_index import Ticket
from kingslayer.addons.team.tasks.claiming import Claimer
from kingslayer.addons.team.tasks.claims import OUTAGE_S, ClaimedTask
from kingslayer.addons.team.tasks.work_loop import WorkLoop

POLL_S: Final = 1.0
"""How often an idle agent asks for work."""
LEFT_S: Final = 0.05


class TaskWorker:
    """This agent as one that does tasks.

    Args:
        now_s: the clock; see belief.now_s.
    """

    def __init__(self, claimer: Claimer, roster: Roster, leaderships: Leaderships, now_s: Callable[[], float]) -> None:
        self._claimer = claimer
        self._roster = roster
        self._leaderships = leaderships
        self._now_s = now_s
        self._in_hand: list[ClaimedTask] = []
        self._left: dict[ClaimedTask, BaseException] = {}
        self._settling: set[asyncio.Task[None]] = set()

    def work(self, can: Sequence[str], *, wait: bool, steal_s: float) -> WorkLoop:
        """Return the tasks of this agent; see Team.work."""
        has_answered = False

        async def claim() -> ClaimedTask | None:
            nonlocal has_answered
            last_message = ""
            give_up_s = inf
            while True:
                try:
                    task_or_ticket = await self._next(can, None)
                    if not isinstance(task_or_ticket, ClaimedTask) and steal_s < inf:
                        task_or_ticket = await self.steal("", can, steal_s, None) or task_or_ticket
                    has_answered = True
                    give_up_s = inf
                    if isinstance(task_or_ticket, ClaimedTask):
                        return task_or_ticket
                    # A ticket stands for a paused task that this agent can claim later.
                    if not (task_or_ticket or wait):
                        return None
                    message = f"{task_or_ticket.id} is paused. Waiting" if task_or_ticket else ""
                    level = logging.INFO
                except UnreachableError as error:
                    give_up_s = min(give_up_s, self._now_s() + OUTAGE_S)
                    if not (wait and has_answered) or self._now_s() >= give_up_s:
                        raise
                    message = f"{error.message}. Trying again for up to an hour"
                    level = logging.WARNING
                if message and message != last_message:
                    LOG.log(level, "%s", message)
                last_message = message
                await asyncio.sleep(POLL_S)

        return WorkLoop(claim, self.left)

    async def claim(self, name: str, can: Sequence[str], for_s: float | None) -> ClaimedTask | None:
        """Claim a task; see Team.claim."""
        if not name:
            found = await self._next(can, for_s)
            return found if isinstance(found, ClaimedTask) else None
        await self._prepare(can, for_s)
        return self._keep(await self._claimer.named(name, partial(self._abilities, can), for_s))

    async def steal(self, agent: str, can: Sequence[str], after_s: float, for_s: float | None) -> ClaimedTask | None:
        """Take over the task of another agent; see Team.steal."""
        await self._prepare(can, for_s)
        task = await self._claimer.steal(partial(self._abilities, can), agent, after_s, for_s)
        return task and self._keep(task)

    def left(self, task: ClaimedTask, reason: BaseException) -> None:
        """End a task whose loop was left early. That waits a moment, because `close` may know the reason better."""
        self._left[task] = reason

        async def settle() -> None:
            await asyncio.sleep(LEFT_S)
            if task in self._left:
                try:
                    await task.settle(self._left.pop(task))
                except UnreachableError as error:
                    LOG.warning("%s. Other agents can claim %s when its lease has ended", error.message, task.id)

        def start() -> None:
            self._settling.add(settling := asyncio.create_task(settle()))
            settling.add_done_callback(self._settling.discard)

        if not task.loop.is_closed():
            task.loop.call_soon_threadsafe(start)

    async def close(self, error: BaseException | None) -> None:
        """End the tasks that this agent still has; see Team.close."""
        left = self._left
        self._left = {}
        await self._settled()
        for task in self._in_hand:
            await task.settle(error or left.get(task) or GeneratorExit())

    async def _next(self, can: Sequence[str], for_s: float | None) -> ClaimedTask | Ticket | None:
        await self._prepare(can, for_s)
        found = await self._claimer.next(partial(self._abilities, can), for_s)
        return self._keep(found) if isinstance(found, ClaimedTask) else found

    async def _prepare(self, can: Sequence[str], for_s: float | None) -> None:
        """Get ready to claim: join the roster or check `for_s`, and end abandoned tasks."""
        if for_s is None:
            self._roster.appear(can)
        else:
            require_lease(for_s)
        while self._left:
            task, reason = self._left.popitem()
            await task.settle(reason)
        await self._settled()

    async def _settled(self) -> None:
        if self._settling:
            await asyncio.wait(self._settling)

    async def _abilities(self, can: Sequence[str], needs: Collection[str]) -> Collection[str]:
        return {*can} | await self._leaderships.abilities(needs)

    def _keep(self, task: ClaimedTask) -> ClaimedTask:
        """Remember a task, so that `close` ends it. Forget the tasks for which this process has no key."""
        self._in_hand = [held for held in (*self._in_hand, task) if held.is_kept]
        return task
