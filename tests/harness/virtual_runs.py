"""Whole runs on the system in memory, in virtual time: a run costs milliseconds, and its seed replays it exactly."""

from __future__ import annotations

from pathlib import Path

from kingslayer import workloads
from kingslayer.checkers import of_every_run
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.subject import ClusterSubject
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.request import Request
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.store import HISTORY
from kingslayer.history.history import History
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig
from tests import virtual_time
from tests.harness.silent import Silent


def run(config: RunConfig, folder: Path) -> tuple[Summary, History]:
    """Do one run and check it. Only its history and the logs are stored.

    Args:
        config: a configuration of the system memory, or of another one that takes its time from the event loop.
        folder: for them.

    Raises:
        Exception: a part of the run failed.
    """
    told = Silent()
    session = Testbed.open(config, told)
    path = folder / f"{config.options.get('bug', 'correct')}-{config.seed}.jsonl"
    workload = workloads.find(config.workload)(config.options)

    async def drive() -> None:
        cluster = Cluster(session.backend, session.system, config.node_names())
        await cluster.up(session.paths)
        subject = ClusterSubject(cluster, Draft(Request(session.fill(config)), workload, plan_run(config)))
        whole = Run(subject, folder, told, report=None, clock_ns=virtual_time.now_ns)
        await whole.record()
        (whole.folder.path / HISTORY).replace(path)
        await cluster.down()
        if whole.stop.error is not None:
            raise whole.stop.error

    virtual_time.run(drive())
    history = History.load(path)
    return judge(history, (*workload.checkers(), *of_every_run()), seed=config.seed), history
