"""A client that goes to the leader of each key, as the clients of a run do. In a sharded system they differ."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from kingslayer.api.errors import NotLeader
from kingslayer.api.facets import Facet

STAYING: Final = ("open", "watch")
"""The methods that are only called on the present node."""


class Following:
    """A facet whose calls go on to another node after NotLeader. The call had no effect, so this is not a resend.

    Args:
        make: makes a client of the node with this name, not opened yet.
        nodes: their names. Calls begin at the first one, and then at the node that served last.
        served: gets the name of each node to which a call went on, and which did not refuse it.
    """

    def __init__(self, make: Callable[[str], Facet], nodes: Sequence[str], served: set[str]) -> None:
        self._make = make
        self._nodes = nodes
        self._served = served
        self._node = nodes[0]
        self._clients: dict[str, Any] = {self._node: make(self._node)}

    def __getattr__(self, method: str) -> Any:
        attribute = getattr(self._clients[self._node], method)
        return attribute if method in STAYING else lambda *args: self._call(method, *args)

    async def close(self) -> None:
        """Close the client of each node."""
        for client in self._clients.values():
            await client.close()

    async def _call(self, method: str, *args: Any) -> Any:
        """Call a method. After NotLeader, go on to the named leader or else the next node, trying each node once."""
        untried = [node for node in self._nodes if node != self._node]
        is_first = True
        while True:
            try:
                result = await getattr(self._clients[self._node], method)(*args)
            except NotLeader as refusal:
                if not untried:
                    raise
                untried.remove(node := refusal.leader if refusal.leader in untried else untried[0])
                await self._go_to(node)
                is_first = False
            else:
                if not is_first:
                    self._served.add(self._node)
                return result

    async def _go_to(self, node: str) -> None:
        if node not in self._clients:
            self._clients[node] = self._make(node)
            await self._clients[node].open()
        self._node = node
