"""Whole runs on the system in memory, in real time."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from kingslayer import workloads
from kingslayer.api.protocols import Backend, System
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.subject import ClusterSubject
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.reporting import write_report
from kingslayer.harness.request import Request
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig
from tests.harness.silent import Silent


def config(**more: Any) -> RunConfig:
    """A second of load, as much as finds every bug."""
    usual: dict[str, Any] = {"time_limit_s": 1.0, "rate": 1500.0, "interval_s": 0.5, "op_timeout_s": 0.3}
    return RunConfig(system="memory", **(usual | more))


def run_one(each: RunConfig, store: Path, system: System | None = None, backend: Backend | None = None) -> Result:
    """Do one run; on another system or backend than the named one, where one is given."""
    told = Silent()
    opened = Testbed.open(each, told)
    session = Testbed(system or opened.system, backend or opened.backend, ())
    workload = workloads.find(each.workload)(each.options)

    async def whole() -> Result:
        stop = Stop()
        async with session.cluster(each, stop) as cluster:
            return await Run(
                ClusterSubject(cluster, Draft(Request(session.fill(each)), workload, plan_run(each))),
                store,
                told,
                stop,
                report=write_report,
            ).execute()

    return asyncio.run(whole())
