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


def unstalled_parts(history: History, begin_ns: int, end_ns: int) -> list[tuple[int, int]]:
    """Return the parts of a period in which no machine stalled.

    A stall excuses only what it can have delayed. So a proof that lies within one of these parts stands.
    """
    parts = []
    for stall in stalls(history):
        parts.append((begin_ns, min(stall.begin_ns, end_ns)))
        begin_ns = max(begin_ns, stall.end_ns)
    parts.append((begin_ns, end_ns))
    return [(since_ns, until_ns) for since_ns, until_ns in parts if since_ns < until_ns]


def longest_unstalled_part(history: History, begin_ns: int, end_ns: int) -> tuple[int, int]:
    """Return the longest of `unstalled_parts`; an empty period if there is none."""
    parts = unstalled_parts(history, begin_ns, end_ns)
    return max(parts, key=lambda part: part[1] - part[0], default=(begin_ns, begin_ns))


__all__ = ["Stall", "stalls"]
