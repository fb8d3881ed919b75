"""ZooKeeper's changes of members without a cluster: its settings, its lists of members, and their numbers."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.zookeeper import ZooKeeper, system
from kingslayer.clusters.systems.zookeeper.member_changes import ensemble_in

NODES = [SimpleNamespace(name=f"n{number}", ip=f"10.0.0.{number}", folder="/n") for number in (1, 2, 3)]


def test_the_members_are_read_with_their_version():
    """A server that does not serve names none, which is no empty list."""
    servers = "".join(f"server.{number}=10.0.0.{at}:2888:3888:participant;x\n" for number, at in ((2, 2), (14, 1)))
    told = ensemble_in(f"serverId=2\nmembership: \n{servers}version=10000002a")
    assert told == ({"10.0.0.2": 2, "10.0.0.1": 14}, 0x10000002A)
    with pytest.raises(OSError, match="not currently serving"):
        ensemble_in("This ZooKeeper instance is not currently serving requests\n")


@pytest.mark.parametrize("is_on", [False, True])
def test_reconfiguration_is_on_only_if_nodes_are_replaced(monkeypatch, is_on):
    """Other runs test the default."""
    written = {}

    async def write_files(node, files):
        written.update(files)

    monkeypatch.setattr(system, "write_files", write_files)
    made = ZooKeeper()
    made.replaces_nodes = is_on
    asyncio.run(made.configure(NODES[0], {"10.0.0.1": 7}))
    assert written["data/myid"] == "7"
    assert {word in written["zoo.cfg"] for word in ("reconfigEnabled=true", "skipACL", ",conf", ":3888;")} == {is_on}


def test_a_change_without_reconfiguration_is_refused_at_once(wording):
    """The change is refused at once, and not after half a minute of tries."""
    with wording.raises(UsageError, "n1", "reconfigEnabled"):
        asyncio.run(ZooKeeper().remove(NODES[0]))


def test_a_new_member_gets_a_new_number():
    """The numbers fit into one byte, and skip those in use when they begin again."""
    made = ZooKeeper()
    made.nodes = NODES
    assert [made._new_number({"a": 1, "b": 2}) for _ in range(253)] == [*range(4, 256), 3]
