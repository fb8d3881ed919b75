"""Facet "transactions" on the coordinator: one request, which the replicated state carries out at once."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kingslayer.clusters.systems.coordinator.connection import NodeClient


class CoordinatorTransactions(NodeClient):
    """Transactions through one node."""

    async def transact(self, parts: Sequence[Any]) -> Sequence[Any]:
        """Apply all parts atomically, as one entry of the Raft log."""
        prefixed_parts = [[f, f"transactions/{key}", value] for f, key, value in parts]
        reply = await self._connection.change("POST", "/transactions", parts=prefixed_parts)
        return [[f, key, answer] for (f, key, _), answer in zip(parts, reply["values"], strict=True)]
