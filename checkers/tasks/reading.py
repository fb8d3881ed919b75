"""What the rules of tasks read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from kingslayer.api.features import Features
from kingslayer.checkers.tasks.claim_holds import ClaimHold
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog
from kingslayer.history.history import History
from kingslayer.promises.row import Promised


class TaskReading(NamedTuple):
    """One task.

    Attributes:
        effective: the log without the late reports about a finished task, which a queue may acknowledge and ignore.
        unknown_open_claims: in order, the start times of the claims for any task whose outcome is unknown.
    """

    log: TaskLog
    effective: TaskLog
    holds: Sequence[ClaimHold]
    promised: Promised
    unknown_open_claims: Sequence[int]


class QueueReading(NamedTuple):
    """All tasks. `timeout_s` is the usual timeout of a claim."""

    tasks: TaskHistory
    promised: Promised
    history: History
    features: Features
    timeout_s: float
