"""Each built-in system as a store of three members."""

import pytest

from tests.clusters.systems.described.test_described import write
from tests.nemesis.scenarios.test_store_failovers import SMALL, of_leader
from tests.support.real.inner_pytest import passed
from tests.support.real.judged import judged, latest, verified

pytestmark = [pytest.mark.soak, pytest.mark.netns]

SERVER = """[server]
start = ["sh", "-c", "echo {db.endpoints}; [ {index} = 1 ] && echo leads; exec sleep 600"]
leader_lines = ["^leads"]
"""


@pytest.mark.parametrize("system", ["etcd", "zookeeper", "consul", "nats", "redis"])
def test_a_store_recovers_from_the_death_of_its_leader(system, tmp_path):
    """The nodes do not use the store. Its leader is found twice, and each time all members serve again."""
    file = write(tmp_path, f'[services.db]\nsystem = "{system}"\nnodes = 3\n{SERVER}')
    judged(tmp_path, file, *SMALL, *of_leader(tmp_path, "kill", "kill", lasts_s=4), limit_s=12, shows=verified(2))

    facts = [fault.store for fault in latest(tmp_path).history().faults]
    assert [(fact["system"], fact["hits_leader"]) for fact in facts] == [(system, True)] * 2


OVERLAPS = """
import socket


def listens(run, member):
    with socket.socket() as probe:
        return probe.connect_ex((run.address(member), 2379)) == 0


def test_it(experiment):
    with experiment() as run:
        with run.partition("db1"), run.kill("db1"):
            run.leader(of="db", but="db1")
        with run.kill("db2"):
            with run.kill("db3"):
                pass
            run.eventually(lambda: listens(run, "db3"))
            assert not listens(run, "db2")
"""


def test_the_heal_of_a_fault_leaves_the_other_faults_of_its_store_alone(tmp_path):
    (tmp_path / "kingslayer.toml").write_text(f'[services.db]\nsystem = "etcd"\nnodes = 3\n{SERVER}')
    (tmp_path / "test_it.py").write_text(OVERLAPS)
    assert passed(tmp_path, tmp_path, "--cluster=2", "--cluster-backend=netns", "test_it.py") == ["test_it"]
