"""Each node may have a port of its own."""

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.described.ports import Port
from tests.clusters.systems.described.described import NODES, described


@pytest.mark.parametrize("port", ['"700{index}"', "[7001, 7002, 7003]"])
def test_a_built_in_client_uses_the_port_of_its_node(port, tmp_path):
    """Both spellings give the same ports."""
    system = described(tmp_path, f'[server]\nstart = "true"\nready = {port}\n[client]\nspeaks = "etcd"\nport = {port}')
    system.nodes = NODES
    assert system._clients.spoken.address(NODES[1]) == f"{NODES[1].ip}:7002"


@pytest.mark.parametrize("port", ["70{name}", "7000{index}", "", [], [7001], [7001, 0]])
def test_a_node_without_a_valid_port_is_refused(port):
    """The message names the key."""
    with pytest.raises(UsageError, match="the key"):
        Port(port, "the key").at(1)
