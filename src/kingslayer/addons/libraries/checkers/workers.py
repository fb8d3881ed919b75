"""What a history says of a library's workers: their names, which of them are gone, and when their server served."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import msgspec

from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import GONE, SERVES

CANCEL: Final = "cancel"
"""The family of faults that cancels a call."""
PAUSE: Final = "pause-worker"
KILL: Final = "kill-worker"
KILL_SERVER: Final = "kill-server"
CANCELLED: Final = "cancelled at"
"""How the error of a call begins that a fault has cancelled."""
AGAIN: Final = "again"
"""The value of a release that the same object tries again, after one of unknown outcome."""
REFUSED: Final = "refused"
"""How the error of a call begins to which the library has said no."""


def served_ns(history: History) -> int:
    """Return since when the server's cluster was seen to serve, until the end of the run; 0 if it had no outage."""
    last_report = next((op for op in reversed(history.non_client_events) if op.f == SERVES), None)
    if last_report is None:
        return 0
    is_serving = last_report.value
    if is_serving:
        return last_report.time
    return NEVER_COMPLETES


def name_of(operation: RecordedOperation) -> str:
    """Return who called an operation, for messages: "worker w3"."""
    return f"worker {operation.invocation.node}" if operation.invocation.node else operation.who


def was_cancelled(operation: RecordedOperation) -> bool:
    """Return whether a fault has cancelled an operation."""
    return bool(operation.completion and str(operation.completion.error).startswith(CANCELLED))


class Life(msgspec.Struct, frozen=True):
    """A worker that can do nothing any more.

    Attributes:
        born_ns: when its object was made.
        alive_ns: until when it certainly lived.
        gone_ns: when it was known to be closed or dead.
        is_unheard: the server has refused all its connections, so none of its calls did anything.
        undelivered_ns: when it sent the requests of which the relay has delivered no byte.
    """

    born_ns: int
    alive_ns: int
    gone_ns: int = 0
    is_unheard: bool = False
    undelivered_ns: tuple[int, ...] = ()


class Lives:
    """The workers of a history that are gone."""

    def __init__(self, history: History) -> None:
        self._by_slot: dict[str | None, list[Life]] = defaultdict(list)
        for event in history.non_client_events:
            if event.f == GONE:
                life = history.value(event, Life)
                self._by_slot[event.node].append(msgspec.structs.replace(life, gone_ns=event.time))

    def of(self, operation: RecordedOperation) -> Life | None:
        """Return the life of the worker that called an operation; None if that worker may still run."""
        lives = self._by_slot.get(operation.invocation.node, ())
        return next((life for life in lives if life.born_ns <= operation.begin_ns <= life.gone_ns), None)

    def is_in_doubt(self, operation: RecordedOperation) -> bool:
        """Return whether an operation has an unknown outcome, and may have reached the server."""
        if operation.outcome != "info" or (life := self.of(operation)) is None:
            return operation.outcome == "info"
        return not (life.is_unheard or self.is_undelivered(operation))

    def is_undelivered(self, operation: RecordedOperation) -> bool:
        """Return whether an operation has an unknown outcome only to its worker: the relay has dropped its request."""
        life = self.of(operation) if operation.outcome == "info" else None
        end_ns = operation.events[-1].time
        return life is not None and any(operation.begin_ns <= sent_ns <= end_ns for sent_ns in life.undelivered_ns)
