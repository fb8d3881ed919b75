"""When the session of a client may have ended, and with it the effects of its ephemeral operations."""

from __future__ import annotations

from kingslayer.checkers.every_run.errors import disturbed_periods
from kingslayer.history.history import History, RecordedOperation


class Sessions:
    """A session lasts until something disturbs the service, or until kingslayer closes its client."""

    def __init__(self, history: History) -> None:
        self._periods = disturbed_periods(history)
        # The history does not show a close. It follows the last request of a process.
        self._last = {operation.invocation.process: operation for operation in history.operations()}

    def earliest_end_ns(self, request: RecordedOperation) -> int:
        """Return until when the session of a request has certainly lasted."""
        last = self._last[request.invocation.process]
        closed_ns = last.begin_ns if last.outcome == "info" else last.end_ns
        return min([closed_ns, *(begin_ns for begin_ns, over_ns in self._periods if over_ns >= request.begin_ns)])
