"""Measure the CPU time that the checks of replicas add to a run of etcd.

    python -m benchmarks.replicas

Runs with and without the checks take turns. The CPU time is that of the harness, its agents and the servers.
"""

from __future__ import annotations

import os
import statistics
import tempfile
from contextlib import ExitStack
from unittest.mock import patch

from benchmarks.run import in_own_process, show
from kingslayer.checkers.every_run.availability import Availability
from kingslayer.harness.subjects.cluster import session
from kingslayer.harness.subjects.cluster.evidence.replicas.watch import ReplicaWatch
from kingslayer.history.verdict import Verdict
from kingslayer.options.config import RunConfig

REAL = True
TINY = {"nodes": 2, "rounds": 1, "seconds": 1.0}


def cpu_s(config: RunConfig, has_checks: bool) -> float:
    """Do one run, and return its CPU time."""
    with ExitStack() as stack:
        if not has_checks:
            stack.enter_context(patch.object(ReplicaWatch, "jobs", return_value=[]))
            stack.enter_context(patch.object(ReplicaWatch, "close"))
            stack.enter_context(patch.object(Availability, "check", return_value=Verdict(status="valid")))
        before_s = sum(os.times()[:4])
        session.run(config, stack.enter_context(tempfile.TemporaryDirectory()))
        return sum(os.times()[:4]) - before_s


def main(nodes: int = 5, rounds: int = 3, seconds: float = 10.0) -> None:
    """Measure and print."""
    config = RunConfig(system="etcd", backend="netns", nodes=nodes, nemesis=(), time_limit_s=seconds, seed=1)
    pairs = [[in_own_process(cpu_s, config, has_checks) for has_checks in (True, False)] for _ in range(rounds)]
    show("with the checks", [checked for checked, _ in pairs], "s")
    show("without them", [plain for _, plain in pairs], "s")
    print(f"  their share: {statistics.median(1 - plain / checked for checked, plain in pairs):.1%}")


if __name__ == "__main__":
    main()
