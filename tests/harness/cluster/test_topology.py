"""What follows from a system's stores, peers and leader."""

from types import SimpleNamespace

import pytest

from kingslayer.api.leader_lease import LeaderLease
from kingslayer.api.system_info import SystemInfo
from kingslayer.api.topology import topology_of

LEADS = {"leader_lines": ("leading",)}


@pytest.mark.parametrize(
    ("facts", "has_peers", "refers_to_leader", "shape"),
    [
        ({}, True, False, set()),
        (LEADS, True, False, set()),
        ({}, False, False, {"has_plain_replicas"}),
        (LEADS, False, False, {"is_orchestrator"}),
        ({}, False, True, {"is_orchestrator"}),
        ({"stateless": True}, True, False, {"is_stateless", "has_plain_replicas"}),
        ({"stateless": True} | LEADS, True, False, {"is_stateless", "is_orchestrator"}),
    ],
)
def test_the_shape_of_nodes_with_and_without_a_store(facts, has_peers, refers_to_leader, shape):
    def shape_of(services):
        system = SimpleNamespace(info=SystemInfo(**facts), has_peers=has_peers, refers_to_leader=refers_to_leader)
        system.shared_services = lambda: services
        topology = topology_of(system)
        return {name for name in ("is_stateless", "has_plain_replicas", "is_orchestrator") if getattr(topology, name)}

    assert shape_of({"db": ()}) == shape
    assert shape_of({}) == set()


@pytest.mark.parametrize("has_peers", [True, False])
def test_a_stated_lease_makes_an_orchestrator_whatever_peers_or_data_it_has(has_peers):
    system = SimpleNamespace(info=SystemInfo(lease=LeaderLease(key="leader", ttl_s=3)), has_peers=has_peers)
    system.shared_services = lambda: {"db": ()}
    topology = topology_of(system)
    assert (topology.is_orchestrator, topology.has_plain_replicas, topology.needs_majority) == (True, False, True)
