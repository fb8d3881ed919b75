"""What a leader does about agents that died: it writes down that their tasks are free again.

A task is free when the key of its claim is gone, whoever leads. So a leader that is late, or that is replaced
meanwhile, cannot take a task from anybody.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

from kingslayer.addons.team.leases.roster import Roster
from kingslayer.addons.team.tasks.board import TaskBoard, TaskInfo


async def clean_up(roster: Roster, board: TaskBoard) -> AsyncIterator[str]:
    """Yield a message for each dead agent, and remove it from the roster. Skip agents whose claim has not lapsed.

    Raises:
        UnreachableError: the service does not answer.
    """
    _, gone = await roster.look()
    _, claimed = await board.busy() if gone else ({}, [])
    gone = [name for name in gone if not any(task.agent == name for task in claimed)]
    tasks = await board.all() if gone else []
    for name in gone:
        left = [task for task in tasks if _was_left(task, name)]
        if name.isprintable():  # otherwise it is the entry of a process in an agent's command
            yield f"{name} is gone" + (f", and left {', '.join(task.id for task in left)}" if left else "")
        await roster.forget(name)


def _was_left(task: TaskInfo, name: str) -> bool:
    """Return whether an agent had a task, and gave neither a result nor the task back."""
    last = next((event.what for event in reversed(task.events) if event.by == name), None)
    return last in ("claimed", "silent", "set aside")
