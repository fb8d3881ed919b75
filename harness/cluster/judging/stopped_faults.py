"""Counts the planned faults that a run could not inject because of what happened to its servers."""

from __future__ import annotations

from kingslayer.history.history import History
from kingslayer.history.op import ENDED, HEAL, NEMESIS, RUN, WAIT
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.nemesis import STILL_ACTIVE
from kingslayer.options.config import Schedule, Step


def stopped_faults(schedule: Schedule, history: History) -> int:
    """Return how many faults were left out in a run in which a server has ended, or which has given up waiting."""
    events = history.non_client_events
    has_trouble = any(op.f == ENDED or (op.process, op.f) == (RUN, WAIT) for op in events)
    if not has_trouble:
        return 0
    injected = {fault.fault for fault in history.faults if fault.active_ns is not None}
    unhindered = injected | _crowded_out(history)
    return sum(step.fault not in unhindered and not _may_miss(step) for step in schedule.steps)


def _crowded_out(history: History) -> set[int]:
    """Return the faults that met another one, as they do on a healthy cluster."""
    heals = (op for op in history.non_client_events if (op.process, op.f) == (NEMESIS, HEAL))
    if any(heal.type in ("fail", "info") for heal in heals):  # a crash may be why that fault stayed in the way
        return set()
    return {missed.fault for missed in history.missed if STILL_ACTIVE in missed.why}


def _may_miss(step: Step) -> bool:
    """Return whether a fault waits for something that even a healthy cluster may never do."""
    return bool(step.when) or (step.kind in FAMILIES and FAMILIES[step.kind].waits)
