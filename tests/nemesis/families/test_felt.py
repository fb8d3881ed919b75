"""The heal of a disk fault or a partition says if no server has felt the fault."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kingslayer.api.parts import WriteTest
from kingslayer.clusters.systems.memory import Memory
from kingslayer.nemesis.families.disk import ERRORS, DiskFault, DiskParams
from kingslayer.nemesis.families.partition import Cut
from tests.nemesis.test_faults_in_memory import on_cluster

HOLD_MS = 50


class Machine:
    """A node whose disk has the trouble that it is given."""

    name = "n1"
    starts = 1

    def __init__(self):
        self.log = b"no space left, before the fault\n"
        self.delayed_flushes = 0
        self.state = AsyncMock(return_value="running")
        self.disk = SimpleNamespace(fail=AsyncMock(), test_write=AsyncMock())
        self.flush_delay = SimpleNamespace(set=AsyncMock(), count=AsyncMock(side_effect=lambda: self.delayed_flushes))

    async def size(self, path):
        return len(self.log)

    async def read(self, path, tail_bytes):
        return self.log[-tail_bytes:]


@pytest.mark.parametrize(
    ("trouble", "reaction", "is_felt"),
    [
        ("slow", {}, False),
        ("slow", {"flushes": 1}, True),
        ("full", {}, False),
        ("full", {"line": b"served a request"}, False),
        ("full", {"line": b"write: No space left on device"}, True),
        ("read-only", {"state": "dead"}, True),
    ],
    ids=str,
)
def test_a_disk_fault_is_felt_only_if_the_server_has_reacted(trouble, reaction, is_felt, monkeypatch):
    """Neither the fault's own test write counts, nor an older line of the log."""
    monkeypatch.setattr(DiskFault, "_repair", AsyncMock(return_value={}))
    node = Machine()
    node.disk.test_write.return_value = WriteTest(error=ERRORS[trouble], fsync_ms=HOLD_MS)
    params = DiskParams("one", ("n1",), trouble=trouble, hold_ms=HOLD_MS if trouble == "slow" else 0)
    system = SimpleNamespace(logs=["server.log"], info=Memory.info)
    fault = DiskFault(SimpleNamespace(nodes={"n1": node}, system=system), params)

    async def story():
        await fault.inject()
        node.delayed_flushes += 1
        await fault.verify()

        node.delayed_flushes += reaction.get("flushes", 0)
        node.log += reaction.get("line", b"")
        node.state.return_value = reaction.get("state", "running")
        return await fault.heal()

    assert asyncio.run(story()) == ({} if is_felt else {"is_unfelt": True})


@pytest.mark.parametrize("is_felt", [False, True])
def test_a_cut_between_nodes_over_a_store_is_felt_only_if_it_has_dropped_their_packets(is_felt):
    """The fault's own test packets do not count."""

    async def story(cluster, _):
        first, second, store, *_ = cluster.nodes.values()
        group = SimpleNamespace(nodes={"n1": first, "n2": second}, services={"db": store}, system=cluster.system)
        cut = Cut(group)
        await cut.make({"n1": frozenset({"n2"})})
        await cut.verify()
        if is_felt:
            await second.probes.send([first.ip])
        assert ("is_unfelt" not in await cut.heal()) is is_felt

    on_cluster(story)
