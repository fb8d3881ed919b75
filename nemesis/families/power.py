"""Power: nodes lose their power, and with it all data that was not flushed to their disks.

Each node's folder is an ext4 file system on a sparse loop device. Its journal is committed when a program calls fsync,
and otherwise every ten minutes, and it is mounted with noauto_da_alloc. The agent kills all processes, shuts the file
system down without writing the journal (EXT4_IOC_SHUTDOWN), and mounts it again. The servers' output is logged
elsewhere, so it survives. The file systems are flushed once after the boot, because a cluster that loses its initial
membership does not start again.

Each power cut is verified on each node: 4 KiB that the agent flushed must still be there, and 4 KiB that it did not
flush must be gone.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import msgspec

from kingslayer.api.errors import FaultError
from kingslayer.api.parts import PowerCut
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import every, require_running, restart_dead, wait_states
from kingslayer.nemesis.targets import TargetParams, pick


class PowerParams(TargetParams, frozen=True):
    """Nodes lose their power: every process dies, and all data that was written but not flushed is gone.

    This tests whether a system calls fsync before it acknowledges a write. etcd with `--option fsync=off` loses writes.
    Unflushed writes of the last 30 s or so are at risk, and a rename flushes no data. Each node's disk has 1 GB.

    The fault needs Linux 5.8. Network namespaces also need root, `/dev/loop-control` and `mkfs.ext4`. The network stays
    up, so other nodes see closed connections instead of silence. Disks that lie about fsync are not simulated. For torn
    writes, use [crash-point](#crash-point).
    """


def choose(random: Random, nodes: Sequence[str]) -> PowerParams:
    """Choose the nodes that lose their power."""
    return PowerParams(*pick(random, nodes))


class Power:
    """A fault that simulates a power failure: it kills running servers, and discards their unsynced writes."""

    def __init__(self, cluster: Cluster, params: PowerParams) -> None:
        self._cluster = cluster
        self._targets = params.nodes
        self._cuts: dict[str, PowerCut] = {}

    async def inject(self) -> dict[str, Any]:
        """Cut the power of all target nodes at once."""
        await require_running(self._cluster.nodes, self._targets)
        await self.cut()
        return {"nodes": list(self._targets)}

    async def cut(self) -> None:
        """Cut the power, whether or not the servers run."""

        async def cut(name: str) -> None:
            self._cuts[name] = await self._cluster.nodes[name].disk.cut_power()

        await every(map(cut, self._targets), "could not simulate the power failure")

    async def verify(self) -> dict[str, Any]:
        """Check that the servers are dead, that flushed test data is still there, and that unflushed data is gone."""
        # Each node writes test data just before its cut. `kept` is what is left of the flushed part, and `survived`
        # what is left of the rest.
        faulty_cuts = {name: cut for name, cut in self._cuts.items() if cut.kept < cut.flushed or cut.survived}
        if faulty_cuts:
            what = "; ".join(f"{name}: {cut}" for name, cut in faulty_cuts.items())
            raise FaultError(
                f"the simulated power failure lost flushed test data, or kept unflushed test data: {what}",
                "run again; if it happens again, report it as a bug, and include your Linux kernel version",
            )
        states = await wait_states(
            self._cluster.nodes, self._targets, {"dead"}, "the servers did not all die when the power was cut"
        )
        return {"states": states, "data": msgspec.to_builtins(self._cuts)}

    async def heal(self) -> dict[str, Any]:
        """Repair the disks, and start the servers."""
        await self.mend()
        return await restart_dead(self._cluster, self._targets)

    async def mend(self) -> None:
        """Repair the disks, in case a power cut failed half-way."""
        await every((self._cluster.nodes[name].disk.mend() for name in self._targets), "could not heal the disk")


FAMILY = Family(
    name="power",
    summary="cuts the power, so that all data that servers have not flushed is lost",
    params=PowerParams,
    choose=choose,
    build=Power,
    effects=(Effect.RESTARTS, Effect.KILLS),
    resources=("servers",),
    uses=("disk",),
)
