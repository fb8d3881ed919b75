"""The primitive `tasks`: one worker at a time claims a task, until one completes it."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Tasks
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises import tasks

TASKS: Final = BuiltIn(
    "tasks",
    {
        "submit": Operation("task"),
        "claim": Operation("worker", "capabilities", "task", role=Role.TAKE),
        "complete": Operation("claim", "result", role=Role.END),
        "fail": Operation("claim", "error", role=Role.END),
        "status": Operation("task", role=Role.READ),
        "offer": Operation("claim", "worker", role=Role.TAKE),
        "steal": Operation("claim", "worker", "capabilities", role=Role.TAKE),
        "heartbeat": Operation("claim", role=Role.RENEW),
    },
    protocol=Tasks,
    promises=tasks.ROWS,
    workloads=["task-claim"],
    traits=[Trait.CORE, Trait.SCRIPTED, Trait.EXPIRING],
)
