"""The requests that follow a test's block, so that its run can have a verdict."""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

from kingslayer.workloads.holds.holding import HoldingWorkload
from kingslayer.workloads.requests import requests_of
from kingslayer.workloads.requests.base import Answer, Memory, Requests, UntilAnswered
from kingslayer.workloads.requests.data import read_library_keys
from kingslayer.workloads.requests.holds import (
    HoldRequests,
    LeaseRequests,
    ask_about_holds,
    ask_about_leases,
    compete,
    end_open_holds,
)
from kingslayer.workloads.requests.tasks import TaskRequests, finish_tasks

Start = Callable[[Callable[[], Answer]], Callable[[], Answer]]
"""Sends a request, gives it time to arrive, and returns the function that waits for its answer."""


def finish(memory: Memory, new_client: Callable[[], Requests], start: Start, until: UntilAnswered) -> None:
    """Ask about what the test has made, end what the run cannot wait for, and let two clients compete for a hold once.

    The light load may not compete, and without that the run has no verdict. But if there is only one key, the load
    competes for it, and needs it back.
    """
    workload = memory.workload
    read_library_keys(memory, until)
    if memory.tasks:
        finish_tasks(memory, cast(TaskRequests, new_client()))
    if memory.grants and requests_of(workload) is LeaseRequests:
        ask_about_leases(memory, cast(LeaseRequests, new_client()), until)
    if not isinstance(workload, HoldingWorkload):
        return

    ask_about_holds(memory, cast(Callable[[], HoldRequests], new_client), workload.ttl_s, until)
    if memory.has_one_key:
        end_open_holds(memory, cast(type[HoldRequests], requests_of(workload)))
    else:
        compete(cast(HoldRequests, new_client()), cast(HoldRequests, new_client()), workload.ttl_s, start)
