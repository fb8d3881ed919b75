"""Connects the servers' supervisor to a run: it records each start, and ends a case at its own crash."""

from __future__ import annotations

from collections.abc import Callable

from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.judging.alarms import Alarms
from kingslayer.history.op import RESTARTED
from kingslayer.nemesis import Nemesis
from kingslayer.nemesis.supervisor import Supervisor


def supervisor_of(
    cluster: Cluster, faults: Nemesis, recorder: Recorder, own_crash: str, end_faults: Callable[[], None]
) -> Supervisor | None:
    """Return the supervisor of a run's servers; None if the system does not claim to survive a restart.

    Args:
        own_crash: the cause of the crash that the run is meant to reproduce, if any. It then calls `end_faults`.
    """
    survives = cluster.info.survives
    if survives and "kill" not in survives and not cluster.topology.is_orchestrator:
        return None

    async def may_start(name: str) -> bool:
        if not own_crash:
            return True
        causes = (Alarms(cluster.system).explain(end, 0).crash.cause for end in await cluster.nodes[name].ends())
        if own_crash not in causes:
            return True
        end_faults()
        return False

    def started(name: str) -> None:
        recorder.record(f"{RESTARTED}:{name}", "ok", RESTARTED, name, None, None)

    return Supervisor(cluster, faults.is_in_charge_of, may_start, started)
