"""Grow: the clients store several MiB as fast as the cluster takes them, in values of varied sizes.

The workload makes the calls, and its checkers judge them like any others; see workloads/growth.py.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import UNSET, UnsetType

from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import GROW
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.targets import Params
from kingslayer.units import MIB

MIB_MAX: Final = 64


class GrowParams(Params, frozen=True):
    """The clients of `register`, `lock`, `election` and `task-claim` store much data, in values, keys or
    `{task.payload}`.

    Batches, chunks and buffers have limits in bytes, which small integers never reach. The history leaves the padding
    out: the key `big7-value-40000` has a value of 40,000 bytes, which a read shows as 1 if it is whole, and as 2 if it
    is damaged.

    kingslayer first measures how much the server accepts, and stays below that. So a server that dies of a large value
    without any fault is not reported. All growths of a run store at most 64 MiB, and less on a slow or small server.
    Then `large-log` and `large-snapshot` end early, and other runs warn that further growths store nothing.
    """

    mib: float = 3.0
    """How many MiB the clients store, if the server accepts that in a few seconds."""
    asks: bool | UnsetType = UNSET  # unset, it stays out of the history
    """Whether clients ask about the newest large items from now on, whenever the cluster has recovered."""
    burst: int | UnsetType = UNSET
    """Instead of `mib`, send up to this many small items within 2 s, and wait only 50 ms for each answer.

    A leader without a quorum collects them in its log.
    """

    def __post_init__(self) -> None:
        if not 0 < self.mib <= MIB_MAX:
            raise ValueError(f"mib must be more than 0, and at most {MIB_MAX}")
        if self.burst is not UNSET and self.burst < 1:
            raise ValueError("burst must be at least 1")


class Grow:
    """A pseudo-fault that lets the state grow. Its injection ends when the data is stored."""

    def __init__(self, cluster: Cluster, params: GrowParams) -> None:
        self._traffic = cluster.traffic
        self._wanted_bytes = int(params.mib * MIB)
        self._burst = params.burst
        self._stored_bytes = 0

    async def inject(self) -> dict[str, Any]:
        if self._traffic.grow is None:
            return {"nodes": [], "hits": {}, "note": "this workload or this server takes no large values"}
        if self._burst and self._traffic.burst:
            sent = await self._traffic.burst(self._burst)
            return {"nodes": [], "sent": sent} if sent else {"nodes": [], "hits": {}, "note": "no item was sent"}
        self._traffic.has_grown = True
        self._stored_bytes = await self._traffic.grow(self._wanted_bytes)
        if not self._stored_bytes:
            return {"nodes": [], "hits": {}, "note": "no large value was acknowledged"}
        return {"nodes": []}

    async def verify(self) -> dict[str, Any]:
        """Return how much the cluster has acknowledged."""
        return {"bytes": self._stored_bytes}

    async def heal(self) -> dict[str, Any]:
        """Do nothing: the data stays."""
        return {"bytes": self._stored_bytes}


FAMILY = Family(
    name=GROW,
    summary="lets the clients store several MiB, in values of varied sizes",
    params=GrowParams,
    choose=lambda random, nodes: GrowParams(),
    build=Grow,
    effects=(),
    resources=("clients",),
    cluster_wide=True,
    why_not_in_all="it only helps other faults; scenarios and schedules use it",
)
