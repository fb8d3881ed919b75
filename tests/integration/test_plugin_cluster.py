"""The pytest plugin on real etcd nodes."""

from __future__ import annotations

import re
from pathlib import Path

from tests.integration.conftest import MOSTLY_NETNS
from tests.integration.inner_pytest import run_pytest

TESTS = '''
import signal
from contextlib import suppress

from kingslayer import Inconclusive


def test_reads_that_may_be_stale(run_workload):
    """etcd's serializable reads are not linearizable."""
    for _ in range(8):  # one run may have no stale read
        with suppress(Inconclusive):
            run_workload("register", nemesis="partition", options={"reads": "serializable"}, time_limit=8)


def test_by_hand(cluster):
    """The leader has a write that a follower acknowledged before it was killed."""
    cluster.boot()
    leader = cluster.leader()
    follower = next(name for name in cluster.nodes if name != leader)
    writer, reader = cluster.facet("register", follower), cluster.facet("register", leader)
    cluster.wait(writer.open())
    cluster.wait(reader.open())
    cluster.wait(writer.write("k", 1))
    cluster.wait(cluster.nodes[follower].signal(signal.SIGKILL))
    while cluster.wait(cluster.nodes[follower].state()) != "dead":
        pass
    assert cluster.wait(reader.read("k")) == 1
    cluster.wait(writer.close())
    cluster.wait(reader.close())


def test_promises(run_workload, each_workload, each_nemesis):
    for time_limit in (3, 6):  # on a busy machine, too little succeeds
        with suppress(Inconclusive):
            run_workload(each_workload, nemesis=each_nemesis, time_limit=time_limit)
            return
    run_workload(each_workload, nemesis=each_nemesis, time_limit=12)
'''


@MOSTLY_NETNS
def test_plugin(backend_name: str, tmp_path: Path) -> None:
    """In one session a run is valid, stale reads are found in another one, and a test controls the nodes itself."""
    (tmp_path / "test_etcd.py").write_text(TESTS)
    options = ("--cluster=3", f"--cluster-backend={backend_name}", "--cluster-time-limit=3")
    done = run_pytest(tmp_path, *options, "--cluster-nemesis=partition,kill", "-k", "stale or hand or promises and set")
    assert done.returncode == 1, done.stdout
    assert "1 failed, 2 passed" in done.stdout
    assert re.search(r"AnomalyFound: .* on key .*\nE +INVALID: ", done.stdout)
    assert re.search(r"(\d)/\1 faults verified \(", done.stdout)
