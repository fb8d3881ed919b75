"""Tries a takeover among nodes over a store, and says what their description lacks to test one."""

from __future__ import annotations

from pathlib import Path

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving import takeover
from kingslayer.harness.cluster.driving.scenario import unmixed
from kingslayer.harness.cluster.trial.calls import TrialCalls
from kingslayer.harness.cluster.untestable import lacks
from kingslayer.platforms.scratch import scratch_folder


async def try_takeover(calls: TrialCalls, cluster: Cluster) -> None:
    """Depose the leader once, as the suite does to measure its lease."""
    system = cluster.system
    if not cluster.services or len(cluster.names) == 1:
        return
    calls.skipped += [f"takeover: not tested: {what}: {change}" for what, change in lacks(system, len(cluster.names))]
    shows_takeover = cluster.topology.is_orchestrator and cluster.has_status
    if not shows_takeover or cluster.info.failover_s or calls.mistakes.get("restart"):
        return

    with scratch_folder() as folder:
        measured = await takeover.measure(cluster, None, Path(folder.path), unmixed(system, cluster.info.not_in_all))
    if measured.waited_in_vain_s:
        raise takeover.NoTakeover(measured.waited_in_vain_s, cluster.info.lease)
    if measured.seconds:
        calls.mistakes["takeover"] = []  # marks it as tried
        calls.proved.append(measured.sentence(cluster.info.lease))
    if measured.advice:
        calls.skipped.append(f"takeover: {measured.advice}")
