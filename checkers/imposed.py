"""The disturbances that a system has not caused itself."""

from __future__ import annotations

from kingslayer.history.history import FaultWindow, History


def imposed_on(history: History) -> tuple[FaultWindow, ...]:
    """Return `History.faults_and_restarts` without the restarts of servers that ended by themselves.

    It is for the checkers of exits and outages. A server that keeps exiting would otherwise excuse its own next exit,
    and the outage that it causes.
    """
    return tuple(disturbance for disturbance in history.faults_and_restarts if not disturbance.is_restart)
