"""The neighbours that the workload `broadcast` suggests to each node."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence


def topology(shape: str, nodes: Sequence[str]) -> dict[str, list[str]]:
    """Return the neighbours of each node in a grid, line, tree (also tree2, tree3, tree4) or total graph."""
    count = len(nodes)
    return {
        node: [nodes[other] for other in _around(shape, index, count) if 0 <= other < count and other != index]
        for index, node in enumerate(nodes)
    }


def _around(shape: str, index: int, count: int) -> Iterable[int]:
    """Return the indexes of a node's neighbours. They may be out of range, or include the node itself."""
    if shape == "total":
        return range(count)
    if shape == "line":
        return (index - 1, index + 1)
    if shape == "grid":
        side = math.ceil(math.sqrt(count))
        return (
            index + side,
            index - side,
            *(other for other in (index + 1, index - 1) if other // side == index // side),
        )
    children = int(shape.removeprefix("tree") or 2)
    parent = (index - 1) // children
    return (parent, *range(index * children + 1, (index + 1) * children + 1))
