"""Facet "revisions" on etcd: transactions that also read at old revisions, and compactions."""

from __future__ import annotations

from collections.abc import Sequence

from kingslayer.api.facet_values import Committed, OldRange, Part
from kingslayer.clusters.systems.etcd.keyspace import EtcdKeyspace
from kingslayer.clusters.systems.etcd.wire import kv


class EtcdRevisions(EtcdKeyspace):
    """Ordered keys and their past, through one node."""

    async def commit_with(self, parts: Sequence[Part], old: Sequence[OldRange]) -> tuple[Committed, Sequence[OldRange]]:
        """Commit the parts and read the ranges at old revisions, all in one request."""
        return await self._transact(parts, old)

    async def compact(self, revision: int) -> None:
        """Drop the revisions before this one."""
        await self.effect(kv.COMPACT, kv.compact_request(revision))
