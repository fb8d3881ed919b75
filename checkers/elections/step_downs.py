"""Tells whether a server's exit is that of an orchestrator's leader which another node has replaced."""

from __future__ import annotations

from typing import Final

from kingslayer.checkers.excuses import REMAINS_S
from kingslayer.checkers.imposed import imposed_on
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.leaders import statuses
from kingslayer.history.op import WORK
from kingslayer.units import SECOND_NS

SHORTLY_NS: Final = REMAINS_S * SECOND_NS


def successor_of(history: History, node: str, born_ns: int, exit_ns: int) -> str | None:
    """Return the node that has replaced a server which led, and exited during or shortly after a fault; else None.

    A successor may wait before it works, so it may show only after the exit.
    """
    faults = [fault for fault in imposed_on(history) if fault.kind not in OF_LOAD]
    if not any(fault.inject_ns < exit_ns < (fault.end_ns or NEVER_COMPLETES) + SHORTLY_NS for fault in faults):
        return None

    signs = [(op.time, op.node or "") for op in history.non_client_events if op.f == WORK]
    has_lease = bool(signs) or any(fault.has(Effect.LOSES_LEASE) for fault in faults)
    if not has_lease:
        return None

    signs += [(status.end_ns, status.node) for status in statuses(history) if status.role == "leader"]
    since_ns = max(born_ns, exit_ns - SHORTLY_NS)
    led_ns = max((at_ns for at_ns, leader in signs if leader == node and since_ns < at_ns <= exit_ns), default=None)
    if led_ns is None:
        return None
    rivals = (leader for at_ns, leader in sorted(signs) if leader != node and led_ns < at_ns < exit_ns + SHORTLY_NS)
    return next(rivals, None)
