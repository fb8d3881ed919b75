"""A client program with every facet: it passes each request on to the coordinator's own facets."""

from __future__ import annotations

import asyncio
import sys

import msgspec

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.clusters.systems.described.methods import methods_of
from kingslayer.harness.cluster.clients.processes.child import NodeAddress


class Bridge:
    """The facet that `open` has named, and its watch."""

    facet = stream = waiting = None

    async def perform(self, facet: str, f: str, **given):
        """Return the result of a request."""
        if f == "open":
            system = Coordinator()
            system.nodes = [NodeAddress(name, ip, "") for name, ip in given["nodes"].items()]
            self.facet = system.facets[facet](NodeAddress(given["node"], given["ip"], ""), {})
            return await self.facet.open()
        if f == "next":
            return await self._next(given["wait_s"])
        method = methods_of(facet)[f]
        arguments = [msgspec.convert(given[name], kind) for name, kind in method.arguments.items()]
        if method.is_stream:
            if self.waiting is not None:
                self.waiting.cancel()
            self.stream, self.waiting = getattr(self.facet, f)(*arguments), None
            return None
        return await getattr(self.facet, f)(*arguments)

    async def _next(self, wait_s: float) -> list:
        items = []
        while True:
            self.waiting = self.waiting or asyncio.ensure_future(anext(self.stream))
            await asyncio.wait([self.waiting], timeout=0 if items else wait_s)
            if not self.waiting.done() or (items and self.waiting.exception()):
                return items
            items.append(self.waiting.result())
            self.waiting = None


def main() -> None:
    """Answer each line."""
    bridge, loop = Bridge(), asyncio.new_event_loop()
    for line in sys.stdin:
        try:
            answer = {"type": "ok", "value": loop.run_until_complete(bridge.perform(**msgspec.json.decode(line)))}
        except Definite as reason:
            seen = {} if reason.observed is msgspec.UNSET else {"observed": reason.observed}
            answer = {"type": "fail", "error": reason.error, **seen}
        except (Indefinite, OSError) as reason:
            answer = {"type": "info", "error": str(reason)}
        print(msgspec.json.encode(answer).decode(), flush=True)


if __name__ == "__main__":
    main()
