"""If a description tells who leads, a fault for the leader hits the leader, or no node."""

import asyncio

import pytest

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis
from tests import virtual_time

NAMES = ["n1", "n2", "n3"]
WAIT_S = 10
BY_RANK = {"kind": "pause", "target": "one", "nodes": ["n1"], "episode": 1}
BY_ROLE = {"kind": "pause", "target": "leader", "nodes": ["leader"], "otherwise": "n1"}
ISOLATED = {"kind": "partition", "shape": "isolate-leader", "order": NAMES}


class LateLeader(Cluster):
    """n3 leads, but nobody knows that before `known_s`."""

    known_s = 0.0

    async def leader(self):
        return "n3" if asyncio.get_running_loop().time() >= self.known_s else None


def injected(fault, *, unknown_s, has_leases=True):
    async def inject():
        cluster = LateLeader(MemoryBackend("test"), Memory(), NAMES)
        await cluster.up([])
        await cluster.boot()
        cluster.known_s = asyncio.get_running_loop().time() + unknown_s
        nemesis = Nemesis(cluster, has_leases=has_leases, leader_wait_s=WAIT_S)
        try:
            return await nemesis.invoke(Call("inject", 0, fault))
        finally:
            await nemesis.heal_all()
            await cluster.down()

    return virtual_time.run(inject())


@pytest.mark.parametrize("fault", [BY_RANK, BY_ROLE, ISOLATED])
def test_a_fault_waits_until_the_leader_is_known(fault):
    result = injected(fault, unknown_s=WAIT_S / 2)
    assert result.get("nodes", [result.get("leader")]) == ["n3"]


@pytest.mark.parametrize("fault", [BY_RANK, BY_ROLE, ISOLATED])
def test_a_fault_is_left_out_if_no_leader_appears(fault):
    with pytest.raises(Definite):
        injected(fault, unknown_s=2 * WAIT_S)


def test_a_fault_for_all_nodes_needs_no_leader():
    assert injected(BY_RANK | {"target": "all", "nodes": NAMES}, unknown_s=2 * WAIT_S)["nodes"] == NAMES


def test_nodes_that_have_never_had_a_leader_are_not_awaited():
    assert injected(BY_ROLE, unknown_s=WAIT_S / 2, has_leases=False)["nodes"] == ["n1"]
