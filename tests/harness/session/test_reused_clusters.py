"""The runs of a hunt share machines, and nothing else."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.options.config import RunConfig
from tests.support.real.judged import COMMAND, scheduled
from tests.support.real.own_cache import environment
from tests.support.real.remains import servers_on_host
from tests.support.real.waiting import until_now

pytestmark = [pytest.mark.real, pytest.mark.netns]


def machines(folder):
    """Return the folders of the clusters that exist."""
    return {*folder.glob("kingslayer/runs/*/")}


def test_runs_share_machines_but_no_data(tmp_path, monkeypatch):
    """A checker would see the elements of the first run in the second. Between runs no server is left."""
    monkeypatch.setenv("XDG_CACHE_HOME", environment(tmp_path)["XDG_CACHE_HOME"])
    kill = {"kind": "kill", "start_s": 0.5, "stop_s": 0.8, "params": {"target": "one", "nodes": ["n1"]}}
    config = RunConfig(system="coordinator", nodes=1, workload="set", backend="netns", rate=200, time_limit_s=3)
    config, seen = replace(config, nemesis=(), schedule=scheduled(tmp_path, kill)[1]), []
    with ExecutorConfig(1).pool(tmp_path / "store", print, reuses=True) as pool:
        for outcome in pool.in_order([replace(config, seed=1), replace(config, seed=2)]):
            assert (outcome.summary.verdict, outcome.summary.faults[0].verified) == ("valid", True), outcome.why()
            assert RunFolder(Path(outcome.summary.store)).record().config.seed == outcome.config.seed
            assert outcome.processor_s > 0
            assert not servers_on_host(tmp_path)
            seen.append(machines(tmp_path))
    assert len(seen[0]) == 1
    assert seen == [seen[0]] * 2
    assert not machines(tmp_path)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda number: number.name)
def test_a_stopped_hunt_removes_its_clusters(tmp_path, number):
    """This also holds after kill -9, the process that has a cluster lives long enough for that."""
    words = "hunt coordinator --backend netns --nodes 1 --workload set --nemesis kill --rate 50 --jobs 1 --for 10m"
    streams = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen([COMMAND, *words.split()], cwd=tmp_path, env=environment(tmp_path), **streams) as hunt:
        try:
            until_now(lambda: servers_on_host(tmp_path), "a server runs", 120)
        finally:
            os.kill(hunt.pid, number)
    until_now(lambda: not (machines(tmp_path) or servers_on_host(tmp_path)), "the cluster is gone", 60)
