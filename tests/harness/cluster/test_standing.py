"""Machines that stand for many runs have the parts that each run needs."""

from __future__ import annotations

from contextlib import closing
from itertools import pairwise
from pathlib import Path

from msgspec.structs import replace

from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.nemesis import parts_for
from kingslayer.options.config import RunConfig
from tests.harness.silent import Silent


def test_only_a_run_whose_faults_need_further_parts_has_them(tmp_path: Path) -> None:
    """The machines are replaced for it, and again after it."""
    config = RunConfig(system="memory", nodes=3, time_limit_s=1.0, interval_s=0.5, seed=1)
    session = Testbed.open(config, Silent())
    with closing(StandingCluster(session, config, tmp_path, Silent(), parts_for(["kill"]))) as cluster:
        cluster.up()
        machines = [cluster.nodes["n1"]]
        for name in ("kill", "partition", "partition", "kill"):
            result = cluster.run(replace(config, nemesis=(name,)))
            assert (result.summary.verdict, {each.kind for each in result.history.faults}) == ("valid", {name})
            machines.append(cluster.nodes["n1"])
    assert [old is new for old, new in pairwise(machines)] == [True, False, True, False]


def test_without_usual_parts_the_machines_follow_the_runs(tmp_path):
    """The first run starts them, and one with another number of nodes replaces them."""
    config = RunConfig(system="memory", nodes=3, nemesis=("kill",), time_limit_s=1.0, interval_s=0.5, seed=1)
    with closing(StandingCluster(Testbed.open(config, Silent()), config, tmp_path, Silent(), None)) as cluster:
        machines = []
        for nodes in (3, 3, 5):
            result = cluster.run(replace(config, nodes=nodes), erases=True)
            assert (result.summary.verdict, len(result.record.nodes)) == ("valid", nodes)
            machines.append(cluster.nodes["n1"])
    assert [old is new for old, new in pairwise(machines)] == [True, False]
