"""The result of a fault's wait for an acknowledged write, as the event `await` records it."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from kingslayer.history.history import History
from kingslayer.history.op import AWAIT, Op


class AwaitedWrites(msgspec.Struct, frozen=True, omit_defaults=True):
    """Whether the cluster acknowledged a write while a fault lasted.

    Attributes:
        unserved: on a shared cluster, the workloads that had no write although another one had.
    """

    served: bool
    unserved: tuple[str, ...] = ()

    def has_served(self, workload: str) -> bool:
        """Return whether this workload had a write."""
        return self.served and workload not in self.unserved


def awaited_writes_in(history: History) -> Iterator[tuple[Op, AwaitedWrites]]:
    """Yield each wait for a write that has ended. The key of its event is the number of the fault."""
    for op in history.non_client_events:
        is_ended_wait = (op.f, op.type) == (AWAIT, "ok") and isinstance(op.value, dict)
        if is_ended_wait and "served" in op.value:
            yield op, history.value(op, AwaitedWrites)
