"""The models: what correct objects do. Each file holds the models of one object."""

from __future__ import annotations

from typing import Final

from kingslayer.checkers.models.append import APPEND
from kingslayer.checkers.models.counter import COUNTER
from kingslayer.checkers.models.custom import model, nondeterministic
from kingslayer.checkers.models.growing_set import GROWING_SET
from kingslayer.checkers.models.kv import KV
from kingslayer.checkers.models.model import Model, ModelOp, State
from kingslayer.checkers.models.multi_register import MULTI_REGISTER
from kingslayer.checkers.models.mutex import FENCED_MUTEX, MUTEX, OWNER_MUTEX, REENTRANT_MUTEX
from kingslayer.checkers.models.priority_queue import PRIORITY_QUEUE
from kingslayer.checkers.models.queues import FIFO_QUEUE, STACK, UNORDERED_QUEUE
from kingslayer.checkers.models.register import CAS_REGISTER, COMPARING_CAS_REGISTER, REGISTER
from kingslayer.checkers.models.semaphore import semaphore
from kingslayer.checkers.models.task import TASK

_ALL: Final = (
    *(REGISTER, CAS_REGISTER, MULTI_REGISTER, KV, APPEND, GROWING_SET, COUNTER, FIFO_QUEUE, PRIORITY_QUEUE, TASK),
    *(UNORDERED_QUEUE, STACK),
    *(MUTEX, OWNER_MUTEX, FENCED_MUTEX, REENTRANT_MUTEX),
)

MODELS: Final = {model.name: model for model in _ALL}
"""The models by name. `semaphore` makes those of semaphores."""

__all__ = [
    "COMPARING_CAS_REGISTER",
    "MODELS",
    "Model",
    "ModelOp",
    "State",
    "model",
    "nondeterministic",
    "semaphore",
]
