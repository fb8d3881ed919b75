"""The base of the memory system's facets: how a client of a node behaves when the node is cut off, paused or dead."""

from __future__ import annotations

from collections.abc import Callable, Generator
from types import coroutine
from typing import ParamSpec, TypeVar

from kingslayer.api.errors import Indefinite, NotLeader, NotSent
from kingslayer.clusters.systems.memory.replicas import MemoryReplica, Replicas

T = TypeVar("T")
P = ParamSpec("P")


class MemoryFacet:
    """A client of one node. Calls to a node that is cut off hang; a dead node refuses them.

    Args:
        replicas: the replicas of all nodes.
        replica: the replica of this client's node.
    """

    def __init__(self, replicas: Replicas, replica: MemoryReplica) -> None:
        self._replicas = replicas
        self._replica = replica
        self._node = replica.node

    async def open(self) -> None:
        """Refuse if the node is dead."""
        if self._node.dead():
            raise ConnectionRefusedError(f"{self._node.name}: its server is dead")

    async def close(self) -> None:
        """Do nothing: there is no connection."""

    async def _do(self, operation: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call `operation` atomically, as soon as the node serves, and return its result.

        Other tasks run before and after it, so a fault can also hit the node between the effect and the answer.
        """
        await turn()
        if self._replica.group is None or self._refuses():
            await self._served()
        result = operation(*args, **kwargs)
        await turn()
        if not self._node.running:
            await self._answered()
        return result

    def _refuses(self) -> bool:
        """Return whether the node is a running non-leader that does not forward requests."""
        return self._replicas.followers != "forward" and self._replica.role != "leader" and self._node.running

    async def _served(self) -> None:
        """Wait until the node is in a group. Raise NotSent if it is dead, or NotLeader if it refuses as a follower."""
        while self._replica.group is None or self._refuses():
            if self._refuses():
                raise NotLeader(leader=self._replica.leader if self._replicas.followers == "redirect" else None)
            if self._node.dead():
                raise NotSent(f"connection refused: the server of {self._node.name} is dead")
            await self._node.network.change()

    async def _answered(self) -> None:
        """Wait while the node is paused. Raise Indefinite if it has died, because the answer is then lost."""
        while not self._node.running:
            if self._node.dead():
                raise Indefinite(f"connection lost: the server of {self._node.name} died")
            await self._node.network.change()


@coroutine
def turn() -> Generator[None]:
    """Let the event loop run once. This costs half as much as asyncio.sleep(0)."""
    yield
