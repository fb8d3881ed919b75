"""Tries a takeover among nodes over a store, and says what their description lacks to test one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from kingslayer.api.protocols import HasStatus, System
from kingslayer.api.stores import stores_of
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.batch.scratch import scratch_folder
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.driving import takeover
from kingslayer.harness.subjects.cluster.driving.scenario import unmixed
from kingslayer.harness.trial.calls import TrialCalls
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP


async def try_takeover(calls: TrialCalls, cluster: Cluster) -> None:
    """Depose the leader once, as the suite does to measure its lease."""
    system = cluster.system
    if not cluster.services or len(cluster.names) == 1:
        return
    calls.skipped += [f"takeover: {lack}" for lack in lacks(system)]
    shows_takeover = cluster.topology.is_orchestrator and cluster.has_status
    if not shows_takeover or cluster.info.failover_s or calls.mistakes.get("restart"):
        return

    with scratch_folder() as folder:
        measured = await takeover.measure(cluster, None, Path(folder.path), unmixed(system, cluster.info.not_in_all))
    if measured.waited_in_vain_s:
        raise takeover.NoTakeover(measured.waited_in_vain_s, cluster.info.lease)
    if measured.seconds:
        calls.mistakes["takeover"] = []  # marks it as tried
    if measured.advice:
        calls.skipped.append(f"takeover: {measured.advice}")


def lacks(system: System) -> Iterator[str]:
    """Yield what the suite cannot test about a takeover, each with the change that would let it."""
    info = info_of(system)
    if not (isinstance(system, HasStatus) or info.leader_lines):
        yield "not tested, because nothing says which node leads. If only one is active, add [status]"
        return
    if not topology_of(system).is_orchestrator:
        yield "not tested as one through the store, because the nodes have peers. If they keep no data, add `stateless`"
        return

    if LEADERSHIP in system.facets and not info.work_lines and info.exclusive_s is None:
        yield "two leaders would go unnoticed. Add `work_lines` to [server], with the log line of the leader's work"
    if not info.available:
        yield "an outage that ends with its fault is no anomaly. If some node must keep serving, add `available = true`"
    for store in stores_of(system).values():
        if len(store.members) == 1:
            yield f"{store.name} is a single server, so it cannot fail over. See `nodes` in [services.{store.name}]"
