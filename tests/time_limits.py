"""A plugin that limits simulated tests by CPU time: on a busy machine they wait for a core, and for nothing else.

Any other test has pytest-timeout's limit in wall time.
"""

from __future__ import annotations

import os
import signal
import time

import pytest
from pytest_timeout import timeout_sigalrm

from kingslayer.clusters.processes.trees import below
from tests.measuring import cpu_s, cpu_s_of
from tests.tiers import needs_nodes

BUSY_SHARE = 0.1
"""Beside the rest of the gate, a test that computes gets at least an eighth of a core. A test that gets less waits."""


@pytest.hookimpl(optionalhook=True)
def pytest_timeout_set_timer(item, settings):
    """Let a test that computes go on past its limit, until it has used that much CPU time."""
    if settings.method != "signal" or needs_nodes(item):
        return None
    started_s, cpu_before_s = time.monotonic(), cpu_s()

    def on_alarm(*_):
        __tracebackhide__ = True
        family = [os.getpid(), *below(os.getpid())]
        used_s = max(sum(map(cpu_s_of, family)) - cpu_before_s, 0)  # /proc counts whole ticks
        is_computing = used_s >= BUSY_SHARE * (time.monotonic() - started_s)
        if is_computing and used_s < settings.timeout:
            signal.setitimer(signal.ITIMER_REAL, max(settings.timeout - used_s, 0.1))
        else:
            timeout_sigalrm(item, settings)

    def cancel():
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)

    item.cancel_timeout = cancel
    signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, settings.timeout)
    return True
