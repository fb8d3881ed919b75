"""Questions to a local coordinator."""

from __future__ import annotations

import json
from contextlib import aclosing
from http.client import HTTPConnection
from typing import Any

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.coordinator.connection import SECRET
from kingslayer.clusters.systems.coordinator.system import CLIENT_PORT
from kingslayer.clusters.systems.coordinator.watch import CoordinatorWatch
from tests.support.local.local_node import LocalNode, open_patiently


class Asking:
    """A connection to a real node. `ended` is a lease that has ended."""

    ended = 0

    def __init__(self, node: LocalNode) -> None:
        self._http = HTTPConnection(node.ip, CLIENT_PORT, timeout=20)

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Return the status and the answer to a request. A body that is no text is sent as JSON."""
        text = body if isinstance(body, str) else json.dumps(body or {})
        self._http.request(method, path, text, {"Authorization": f"Bearer {SECRET}"})
        reply = self._http.getresponse()
        return reply.status, json.loads(reply.read())

    def done(self, method: str, path: str, body: Any = None) -> Any:
        """Return the answer to a request that must succeed."""
        status, answer = self.ask(method, path, body)
        assert status == 200, answer
        return answer

    def state(self) -> Any:
        """Return a checksum of everything that was ever changed."""
        return self.done("GET", "/digest")["digest"]

    def close(self) -> None:
        self._http.close()


async def changes(node: LocalNode, key: str) -> int:
    """Return how often a key was changed, by the server's own list of changes."""
    facet = CoordinatorWatch(f"{node.ip}:{CLIENT_PORT}")
    await open_patiently(facet)
    try:
        end = await facet.put(f"{key} end", None)
        try:
            return await _count(facet, key, 1, end)
        except Definite as reason:  # the first changes were dropped
            first: Any = reason.observed
        return await _count(facet, key, first, end)
    finally:
        await facet.close()


async def _count(facet: CoordinatorWatch, key: str, start: int, end: int) -> int:
    count = 0
    async with aclosing(facet.watch(key, start)) as watching:  # type: ignore[type-var]
        async for change in watching:
            count += change.key == key
            if change.revision >= end:
                break
    return count
