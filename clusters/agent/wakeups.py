"""Lets a server wake less often. Much of a Go server's CPU time goes into waking threads that find nothing to do."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from kingslayer.clusters.agent.processes import LIBC

PR_SET_TIMERSLACK = 29
SLACK_NS = 2_000_000
"""A timer may fire this much later, so that several share one wake-up."""


@contextmanager
def lazy_children() -> Iterator[None]:
    """Give the children that start in this block slack in their timers. Their threads preempt nobody when they wake."""
    policy = os.sched_getscheduler(0)
    priority = os.sched_getparam(0)
    LIBC.prctl(PR_SET_TIMERSLACK, SLACK_NS, 0, 0, 0)
    with suppress(OSError):  # it only saves time
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    try:
        yield
    finally:
        LIBC.prctl(PR_SET_TIMERSLACK, 0, 0, 0, 0)  # 0 restores the default
        with suppress(OSError):
            os.sched_setscheduler(0, policy, priority)
