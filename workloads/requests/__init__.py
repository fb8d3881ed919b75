"""The requests that a test can send during a run: the operations of each workload's primitive, with their arguments."""

from __future__ import annotations

from kingslayer.api.errors import UsageError
from kingslayer.workloads.own.workload import OwnWorkload
from kingslayer.workloads.requests import data, holds, tasks
from kingslayer.workloads.requests.base import Requests
from kingslayer.workloads.requests.own import OwnRequests
from kingslayer.workloads.workload import Workload

_BY_WORKLOAD: dict[str, type[Requests]] = {
    "register": data.RegisterRequests,
    "append": data.AppendRequests,
    "set": data.SetRequests,
    "txn-append": data.TransactionRequests,
    "txn-register": data.TransactionRequests,
    "keyspace": data.KeyspaceRequests,
    "watch": data.WatchRequests,
    "queue": data.QueueRequests,
    "log": data.LogRequests,
    "membership": data.MembershipRequests,
    "lock": holds.LockRequests,
    "election": holds.ElectionRequests,
    "lease": holds.LeaseRequests,
    "task-claim": tasks.TaskRequests,
}
OPERATIONS = {"txn", *(f for requests in _BY_WORKLOAD.values() for f in dir(requests) if not f.startswith("_"))}
"""Includes the names of all operations that a test can send to a built-in primitive."""


def requests_of(workload: Workload) -> type[Requests]:
    """Return the class of a test's clients. Raise UsageError if the workload has none."""
    if isinstance(workload, OwnWorkload):
        return OwnRequests
    if workload.name not in _BY_WORKLOAD:
        hint = f"use one of {', '.join(_BY_WORKLOAD)}, or a primitive of your own"
        raise UsageError(f"a test cannot send the requests of the workload {workload.name}", hint)
    return _BY_WORKLOAD[workload.name]
