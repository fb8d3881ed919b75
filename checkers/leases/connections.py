"""How long a client's connection certainly stayed open. Some services end a hold with the connection or its session."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict

from kingslayer.checkers.leases.lifetimes import QuietPeriods
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import DISCONNECT


class ClientConnections:
    """The connections of all clients.

    One may close when its client disconnects, and from the start of its client's last operation, after which the
    harness closes it. Any fault, stall or change of the leader may break it, too, and the client need not notice.
    """

    def __init__(self, history: History) -> None:
        self._quiet = QuietPeriods(history)
        self._closes: dict[str, list[int]] = defaultdict(list)
        last: dict[str, RecordedOperation] = {}
        for operation in history.operations():
            last[operation.who] = operation
            if operation.invocation.f == DISCONNECT:
                self._closes[operation.who].append(operation.begin_ns)
        for who, operation in last.items():
            self._closes[who].append(operation.begin_ns)

    def open_until_ns(self, operation: RecordedOperation) -> int:
        """Return until when the connection that carried an operation certainly stayed open."""
        closes = self._closes[operation.who]
        next_close_ns = closes[bisect_left(closes, operation.begin_ns)]
        return min(next_close_ns, self._quiet.until_ns(operation.begin_ns))
