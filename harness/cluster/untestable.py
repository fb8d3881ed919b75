"""Says what no run can test about nodes over a store, and which change to their description would help."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from kingslayer.api.protocols import HasStatus, System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.cluster.driving.scenario import NO_LEASE, unmixed, why_no_episode
from kingslayer.nemesis import scenarios
from kingslayer.reports.results import Untested
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

_ADD_LEASE: Final = "add [lease] with its `key` and `ttl_s`"


def lacks(system: System, nodes: int) -> Iterator[Untested]:
    """Yield what the suite cannot test about a takeover, each with the change to the description that would let it."""
    info = info_of(system)
    topology = topology_of(system)
    if not topology.stores or nodes == 1:
        return
    if not (isinstance(system, HasStatus) or info.leader_lines):
        yield Untested("a takeover", f"if only one node is active, say which in [status], and {_ADD_LEASE}")
        return

    if left_out := _scenarios_that_need_lease(system, nodes):
        yield Untested(", ".join(left_out), f"if the leader has a lease in the store, {_ADD_LEASE}")
    if not topology.is_orchestrator:
        return

    if LEADERSHIP in system.facets and not info.work_lines and info.exclusive_s is None:
        yield Untested("two leaders at once", "add `work_lines` to [server], with the log line of the leader's work")
    if info.work_lines and not (info.lease and info.lease.has_record):
        missing = "`record` to [lease]" if info.fencing else "`fencing = true`, and `record` to [lease]"
        yield Untested("fencing", f"if the store must refuse a former leader's writes, add {missing}")
    if not info.available:
        yield Untested("an outage that ends with its fault", "if some node must keep serving, add `available = true`")
    for store in topology.stores:
        if len(store.members) == 1:
            change = f"it is a single server; see `nodes` in [services.{store.name}]"
            yield Untested(f"a failover of {store.name}", change)


def _scenarios_that_need_lease(system: System, nodes: int) -> list[str]:
    omitted = unmixed(system, info_of(system).not_in_all)
    reasons = {name: why_no_episode(scenarios.shipped(name), system, nodes, omitted) for name in scenarios.FILES}
    return [name for name, why in reasons.items() if why == NO_LEASE]
