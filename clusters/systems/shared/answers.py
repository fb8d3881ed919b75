"""Asks all nodes a question while some of them may be dead, paused or cut off."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

from kingslayer.api.errors import OpError
from kingslayer.api.nodes import Node

ANSWER_S: Final = 1.0

T = TypeVar("T")


async def answers(ask: Callable[[Node], Awaitable[T]], nodes: Sequence[Node]) -> dict[str, T]:
    """Return the answers that come in time, by the name of the node."""
    by_node: dict[str, T] = {}

    async def collect(node: Node) -> None:
        with contextlib.suppress(OSError, OpError):
            by_node[node.name] = await asyncio.wait_for(ask(node), ANSWER_S)

    await asyncio.gather(*map(collect, nodes))
    return by_node
