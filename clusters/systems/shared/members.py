"""The base class of the systems whose nodes can leave the cluster and join it again as new members."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final, TypeVar

from kingslayer.api.errors import ClusterError, OpError
from kingslayer.api.protocols import HasStatus, Node
from kingslayer.clusters.systems.shared.server import ServerSystem
from kingslayer.platforms.signals import SIGKILL

T = TypeVar("T")

DATA: Final = "data"
"""The folder with a server's data, in the node's folder."""

CHANGE_TIMEOUT_S: Final = 30.0
"""A cluster may refuse changes for a while: etcd waits until all members have been connected for five seconds."""

ANSWER_TIMEOUT_S: Final = 5.0
STATUS_TIMEOUT_S: Final = 0.5
END_TIMEOUT_S: Final = 3.0
POLL_S: Final = 0.1
STATE_POLL_S: Final = 0.02


class MemberSystem(ServerSystem):
    """A ServerSystem with a part of the capability HasMembership. It needs the facet "membership"."""

    async def remove(self, node: Node) -> None:
        """See HasMembership.

        A removed member ends by itself when it learns of its removal. Until then, its answers count like any other.
        """
        await self.dismiss_member(node)
        await erase(node)

    async def dismiss_member(self, node: Node) -> None:
        """See CanDismiss."""

        async def leave(facet: Any) -> None:
            if names := await names_of(facet, node):
                await facet.leave(names[0])

        await self.ask(await self._leader_first(self.others(node)), leave, f"{node.name} could not be removed")

    async def _leader_first(self, nodes: Sequence[Node]) -> list[Node]:
        """Put the leaders first, so that a leader that is cut off is asked before it steps down."""

        async def leads(node: Node) -> bool:
            with suppress(ClusterError, OpError, OSError):
                async with asyncio.timeout(STATUS_TIMEOUT_S):
                    return isinstance(self, HasStatus) and (await self.status(node)).role == "leader"
            return False

        are_leaders = await asyncio.gather(*map(leads, nodes))
        return [node for _, node in sorted(zip(are_leaders, nodes, strict=True), key=lambda pair: not pair[0])]

    async def is_member(self, node: Node) -> bool:
        """Ask the other nodes whether this one is a member.

        Raises:
            ClusterError: nobody tells.
        """

        async def look(facet: Any) -> bool:
            return bool(await names_of(facet, node))

        return await self.ask(self.others(node), look, f"no other node said whether {node.name} is a member")

    def others(self, node: Node) -> list[Node]:
        """Return all nodes but this one."""
        return [peer for peer in self.nodes if peer.name != node.name]

    async def ask(self, others: Sequence[Node], question: Callable[[Any], Awaitable[T]], what: str) -> T:
        """Put a question to the facet "membership" of one node after the other, until one answers.

        A change may be asked for several times. No node is added twice, and a removed id is never used again. So a
        request of unknown outcome does no harm if it takes effect late.

        Raises:
            ClusterError: no answer within CHANGE_TIMEOUT_S.
        """
        reason = "there is no other node"
        end_s = time.monotonic() + CHANGE_TIMEOUT_S
        while others and time.monotonic() < end_s:
            for other in others:
                facet: Any = self.facets["membership"](other, {})
                try:
                    async with asyncio.timeout(ANSWER_TIMEOUT_S):
                        await facet.open()
                        return await question(facet)
                except (OpError, OSError) as error:  # a TimeoutError is an OSError
                    reason = f"{other.name}: {str(error) or 'no answer in time'}"
                finally:
                    await facet.close()
            await asyncio.sleep(POLL_S)
        hint = f"{self.title} changes members only while a majority is connected: see the nodes' logs"
        raise ClusterError(f"{what} within {CHANGE_TIMEOUT_S:g} s: {reason}", hint)


async def names_of(facet: Any, node: Node) -> list[str]:
    """Return the name by which the cluster knows a node, if any. Before a member has started, that is its address."""
    return [member.name for member in await facet.members() if member.name in (node.name, node.ip)]


async def erase(node: Node, command: Sequence[str] = ()) -> None:
    """Wait until a removed server ends, kill it if it does not, and delete its data.

    By default the folder DATA is deleted. `command` replaces that step.
    """
    if not await _dies(node):
        await node.signal(SIGKILL)
        if not await _dies(node):
            raise ClusterError(
                f"{node.name}: its server survived SIGKILL",
                "check whether the process is stuck in the kernel, for example on disk I/O",
            )
    code, output = await node.run(command or ["rm", "-rf", f"{node.folder}/{DATA}"])
    if code:
        raise ClusterError(
            f"{node.name}: cannot delete its data: {output.strip()}", f"check the permissions of {node.folder}"
        )


async def _dies(node: Node) -> bool:
    """Wait up to END_TIMEOUT_S for a node's server to end, and return whether it did."""
    try:
        async with asyncio.timeout(END_TIMEOUT_S):
            while await node.state() != "dead":
                await asyncio.sleep(STATE_POLL_S)
    except TimeoutError:
        return False
    return True
