"""Finds out how much data a server accepts, so that a growth stays within its limits.

Nothing here is recorded, and the cluster is erased afterwards. So a server that refuses, shortens or dies of a large
value is not accused.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Final

from kingslayer.api.errors import Definite, ErrorReply
from kingslayer.api.protocols import Client
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.canaries import opened
from kingslayer.harness.run.signals.hooks import limited
from kingslayer.nemesis.families.grow import MIB_MAX, GrowParams
from kingslayer.options.config import Step
from kingslayer.units import MIB
from kingslayer.workloads.growth import S_PER_MIB, Capacity, drawn_bytes
from kingslayer.workloads.padding import Part, probe_name
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import Workload, traits_of

SIZES_BYTES: Final = (100, 900, 3_500, 14_000, 28_000, 56_000, 200_000)
"""The paddings to try. Each leaves room for the rest of a request below a common limit."""
CALL_S: Final = 2.0
FULL_AFTER_S: Final = 4.0
"""A cluster that stores nothing for so long is full. After an election it would have gone on."""
RETRY_S: Final = 0.05
USABLE: Final = 0.8
"""The share of what the probe has stored that a run may grow by. The usual load needs room, too."""


class CapacityProbe:
    """Sends ever larger values, and then ever more of them.

    Args:
        workload, client: a workload that no run uses, and the factory of its clients.
        boot: erases the cluster, and starts it again.
    """

    def __init__(
        self, cluster: Cluster, workload: Workload, client: Callable[[str], Client], boot: Callable[[], Awaitable[None]]
    ) -> None:
        bulk = traits_of(workload).bulk
        assert bulk is not None
        self._bulk = bulk
        is_payload_dropped = "tasks" in workload.facets and not getattr(cluster.system, "sends_payloads", True)
        self._parts = [part for part in bulk.parts if part == "key" or not is_payload_dropped]
        self._cluster = cluster
        self._client = client
        self._boot = boot
        self._numbers = itertools.count(1)

    async def capacity(self, growths: Sequence[Step]) -> Capacity | None:
        """Return how much of these growths the server accepts; None if it takes no padding at all."""
        for part, node in itertools.product(self._parts, await self._leader_first()):
            if item_bytes := await self._largest_bytes(part, node):
                return await self._with_total(Capacity(part, item_bytes), growths)
        return None

    async def _leader_first(self) -> list[str]:
        """Return the nodes to try. Perhaps only one of them serves."""
        leader = await self._cluster.leader()
        return sorted(self._cluster.serving, key=lambda name: name != leader)

    async def _largest_bytes(self, part: Part, node: str) -> int:
        largest_bytes = 0
        try:
            async with opened(self._client(node)) as client:
                for size_bytes in SIZES_BYTES:
                    name = probe_name(next(self._numbers), part, size_bytes)
                    await limited(CALL_S, client.invoke, self._bulk.store(name))
                    if self._bulk.comes_back and not await limited(CALL_S, self._bulk.comes_back, client, name):
                        break
                    largest_bytes = size_bytes
        except (Definite, ErrorReply):
            pass  # the server has answered
        except Exception:  # it may have died or hung, or the client did not expect such a value
            await self._boot()
        return largest_bytes

    async def _with_total(self, capacity: Capacity, growths: Sequence[Step]) -> Capacity:
        """Store more than the run will. If the server gets full, leave half of its room to the usual load."""
        random = Random(0)  # noqa: S311 - any sizes will do
        wanted_mib = min(MIB_MAX, sum(GrowParams(**step.params).mib for step in growths if "burst" not in step.params))
        items_max = len(growths) * self._bulk.calls_max
        end_s = now_s() + S_PER_MIB * wanted_mib
        sizes_bytes: list[int] = []
        stored_s = now_s()

        def wants_more() -> bool:
            is_short = USABLE * sum(sizes_bytes) < wanted_mib * MIB and len(sizes_bytes) < items_max
            return is_short and stored_s < end_s

        nodes = itertools.cycle(await self._leader_first())
        while now_s() < stored_s + FULL_AFTER_S:
            with suppress(Exception):
                async with opened(self._client(next(nodes))) as client:
                    while wants_more():
                        size_bytes = drawn_bytes(capacity, random)
                        name = probe_name(next(self._numbers), capacity.part, size_bytes)
                        await limited(CALL_S, client.invoke, self._bulk.store(name))
                        sizes_bytes.append(size_bytes)
                        stored_s = now_s()
                    return capacity._replace(total_bytes=USABLE * sum(sizes_bytes))
            await asyncio.sleep(RETRY_S)
        return capacity._replace(total_bytes=sum(sizes_bytes) // 2, items=len(sizes_bytes) // 2)
