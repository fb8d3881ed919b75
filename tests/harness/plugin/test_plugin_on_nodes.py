"""The pytest plugin on real nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.real.backends import MOSTLY_NETNS
from tests.support.real.inner_pytest import passed

pytestmark = pytest.mark.real

TESTS = '''
import signal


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


def test_a_run(run_workload):
    assert run_workload("register", nemesis="none", rate=50, time_limit=2).summary.verdict == "valid"
'''


@MOSTLY_NETNS
def test_one_cluster_serves_the_tests_of_a_session(backend_name: str, tmp_path: Path) -> None:
    """One test controls the nodes itself and kills a server, and the next one gets a valid run on them."""
    (tmp_path / "test_it.py").write_text(TESTS)
    options = ("--cluster=3", "--cluster-system=coordinator", f"--cluster-backend={backend_name}")
    assert passed(tmp_path, tmp_path, *options) == ["test_by_hand", "test_a_run"]
