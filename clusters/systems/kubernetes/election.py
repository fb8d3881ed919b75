"""Facet "election" on Kubernetes: a Lease object that names its holder. Its leaseTransitions is the term.

The server never ends a Lease. A candidate takes it over when it has seen no renewal for leaseDurationSeconds, by its
own clock. The holder sent its last renewal before anybody saw it, so by then its time to live is over.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from datetime import UTC, datetime
from typing import Final

from kingslayer.api.errors import Definite
from kingslayer.api.facets import ElectionEvent, Leadership
from kingslayer.clusters.systems.kubernetes.connection import Connection, Object, name_of, version_of
from kingslayer.clusters.systems.shared.elections import changes_of_leader

LEASES: Final = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
POLL_S: Final = 0.1
"""How often a campaign looks again."""

_first_seen: dict[str, tuple[int, float]] = {}
"""By the uid of a Lease, its newest resourceVersion, and when a client of this process first saw that.

The clients share it, because a campaign may be cut off, and its client replaced, in less than a time to live."""


class KubernetesElection(Connection):
    """Elections through one API server."""

    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Take the Lease as soon as it has no holder, or has run out. It lasts for whole seconds."""
        while True:
            lease = await self._lease(election)
            if lease is None or _leadership(lease) is None or _has_run_out(lease):
                term = 0 if lease is None else lease["spec"]["leaseTransitions"] + 1
                now = _now()
                spec = {"holderIdentity": candidate, "leaseTransitions": term, "acquireTime": now, "renewTime": now}
                if await self._store(election, lease, spec | {"leaseDurationSeconds": math.ceil(ttl_s)}):
                    return Leadership(candidate, term)
            await asyncio.sleep(POLL_S)

    async def renew(self, election: str, leadership: Leadership) -> bool:
        """Write a new renewTime. That also saves a Lease that has run out, if nobody has taken it over."""
        return await self._change(election, leadership, {"renewTime": _now()})

    async def resign(self, election: str, leadership: Leadership) -> bool:
        """Remove the holder from the Lease."""
        return await self._change(election, leadership, {"holderIdentity": ""})

    async def leader(self, election: str) -> Leadership | None:
        """Read the Lease consistently."""
        return _leadership(await self._lease(election))

    async def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """List the Lease, and watch it from there."""
        async with aclosing(self._holders(election)) as holders:
            pause_s = 0  # `anext` itself waits for a change
            async for event in changes_of_leader(lambda: anext(holders), pause_s):
                yield event

    async def _holders(self, election: str) -> AsyncGenerator[Leadership | None, None]:
        """Yield the current leadership, and then the leadership after each change of the Lease."""
        selector = f"metadata.name={_name(election)}"
        listed = await self.look(LEASES, fieldSelector=selector)
        yield _leadership(next(iter(listed["items"]), None))
        async with aclosing(self.events(LEASES, version_of(listed), fieldSelector=selector)) as events:
            async for _, lease in events:
                yield _leadership(lease)

    async def _lease(self, election: str) -> Object | None:
        return await self.get(f"{LEASES}/{_name(election)}")

    async def _change(self, election: str, leadership: Leadership, fields: Object) -> bool:
        """Change the Lease if it names this leadership; return whether it does."""
        lease = await self._lease(election)
        if lease is None or _leadership(lease) != leadership:
            return False
        if not await self._store(election, lease, lease["spec"] | fields):
            raise Definite("the Lease object was changed between the read and the update")
        return True

    async def _store(self, election: str, old: Object | None, spec: Object) -> bool:
        """Write the Lease if it has not changed since `old` was read, and return whether it was written."""
        return await self.replace(LEASES, old, {"metadata": {"name": _name(election)}, "spec": spec})


def _has_run_out(lease: Object) -> bool:
    """Return whether this process has seen the Lease unchanged for its whole duration.

    This records when each new resourceVersion is first seen, so the Lease must have just been read.
    """
    uid = lease["metadata"]["uid"]
    version = version_of(lease)
    now_s = asyncio.get_running_loop().time()

    known_version = _first_seen.get(uid, (0, 0.0))[0]
    if version > known_version:
        _first_seen[uid] = version, now_s

    newest_version, first_seen_s = _first_seen[uid]
    return version == newest_version and now_s - first_seen_s >= int(lease["spec"]["leaseDurationSeconds"])


def _leadership(lease: Object | None) -> Leadership | None:
    if lease is None or not (holder := lease["spec"].get("holderIdentity")):
        return None
    return Leadership(holder, lease["spec"]["leaseTransitions"])


def _name(election: str) -> str:
    return f"election-{name_of(election)}"


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
