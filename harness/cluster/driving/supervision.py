"""Connects the servers' supervisor to a run: it records each start, and ends a case at its own crash.

If a server exits or crashes while no fault is in charge of it, the history gets the event `ended`, and the checkers
judge that end. A supervisor starts the server again at once, as systemd or Kubernetes would, and the history gets the
event `restarted`. The faults go on, so one crash does not hide the bugs behind it.

In a crash loop, the pause between two starts doubles up to 4 s, and a fault hits only its other targets.
`stopped_faults` in verdict.json counts the planned faults that could not be injected.

There is no supervisor if `survives` lists faults but not `kill`, unless the nodes are an orchestrator. A fault that
then finds its server dead makes the run an error. `kingslayer replay` and cases still end their faults at the crash
that they reproduce.
"""

from __future__ import annotations

from collections.abc import Callable

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.judging.alarms import Alarms
from kingslayer.harness.run.recorder import Recorder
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
        if name not in cluster.serving:
            return False

        ends = await cluster.nodes[name].ends()
        # A start script that succeeded during the boot has left a daemon, which a second start would kill.
        has_left_daemon = bool(ends) and ends[-1].code == 0 and ends[-1].ago_ns > recorder.now_ns()
        if has_left_daemon:
            return False

        if not own_crash:
            return True
        causes = (Alarms(cluster.system).explain(end, 0).crash.cause for end in ends)
        if own_crash not in causes:
            return True
        end_faults()
        return False

    def started(name: str) -> None:
        recorder.record(f"{RESTARTED}:{name}", "ok", RESTARTED, name, None, None)

    return Supervisor(cluster, faults.is_in_charge_of, may_start, started)
