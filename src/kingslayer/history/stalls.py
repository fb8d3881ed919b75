"""The stalls of the harness and of the nodes, as the history records them.

A machine that sleeps, is overloaded or is suspended misses its deadlines through no fault of the system under test. So
checkers treat stalls like faults.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from kingslayer.history.history import History
from kingslayer.history.op import STALL


class Stall(NamedTuple):
    """A time in which a machine did not run.

    Attributes:
        begin_ns, end_ns: since the start of the history. In this time the machine did not run, or was late again and
            again.
        node: the node that stalled; None for the harness.
    """

    begin_ns: int
    end_ns: int
    node: str | None = None


class _Value(msgspec.Struct):
    begin_ns: int
    end_ns: int


def stalls(history: History) -> list[Stall]:
    """Return the stalls of the harness and of the nodes, in the order of their beginnings.

    Raises:
        HistoryError: an event is malformed.
    """
    events = [op for op in history.non_client_events if op.f == STALL]
    values = [(history.value(op, _Value), op.node) for op in events]
    return sorted((Stall(value.begin_ns, value.end_ns, node) for value, node in values), key=lambda stall: stall[:2])


__all__ = ["Stall", "stalls"]
