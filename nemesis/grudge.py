"""Computes which links a partition of each shape cuts. As in Jepsen, such a map is called a "grudge"."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Literal, get_args

Shape = Literal["halves", "one", "majority", "majorities-ring", "bridge", "isolate-leader", "one-way"]
SHAPES: tuple[Shape, ...] = get_args(Shape)

NODES_MIN: Mapping[str, int] = {"majority": 3, "bridge": 3, "majorities-ring": 4}
"""The minimum cluster size for each partition shape. Unlisted shapes need 2 nodes."""

Grudge = dict[str, frozenset[str]]
"""Maps each node to the nodes whose packets it drops."""


def possible_shapes(count: int) -> list[Shape]:
    """Return the partition shapes that are possible in a cluster of `count` nodes, in the order of SHAPES."""
    return [shape for shape in SHAPES if count >= NODES_MIN.get(shape, 2)]


def check_order(shape: Shape | Literal["all"], order: Sequence[str]) -> None:
    """Raise ValueError if `order` repeats a node, or has too few nodes for the partition shape."""
    if twice := [name for name in order if order.count(name) > 1]:
        raise ValueError(f"`order` names {twice[0]} more than once")
    nodes_min = NODES_MIN.get(shape, 2)
    if len(order) < nodes_min:
        raise ValueError(f'shape = "{shape}" needs at least {nodes_min} nodes in `order`, which has {len(order)}')


def grudge(shape: Shape, order: Sequence[str], leader: str | None = None) -> Grudge:
    """Return a partition of the given shape, as a map from each node to the nodes whose packets it drops.

    - halves: the first n // 2 nodes are cut off from the rest. If n is odd, the rest is a majority.
    - one: the first node is cut off from all others.
    - majority: the first n // 2 + 1 nodes stay together. Every other node is alone.
    - majorities-ring: the nodes form a ring. Each keeps its links to the nearest nodes on both sides, so that it sees a
      majority. No two nodes see the same majority.
    - bridge: the first node hears all others. The others are two halves that do not hear each other.
    - isolate-leader: the leader is cut off from all others. If it is unknown, the first node takes its place.
    - one-way: the first n // 2 nodes do not hear the rest, and the rest hears everybody.

    Args:
        shape: one of SHAPES.
        order: the nodes in random order, at least as many as the shape needs.
        leader: the current leader, if it is known.
    """
    nodes = list(order)
    return _SHAPES[shape](nodes, leader if leader in nodes else None)


def best_connected(cut: Grudge, first: str) -> str:
    """Return a node that hears the most others. Of two equal sides, it is not on that of `first`."""
    return min(sorted(cut), key=lambda node: (len(cut[node]), cut[node] == cut[first]))


def with_zones(cut: Grudge, stands_with: Mapping[str, str]) -> Grudge:
    """Add further machines to a partition. Each has the links of the node with which it stands."""
    zones = {node: node for node in cut} | dict(stands_with)
    return {
        receiver: frozenset(sender for sender in zones if zones[sender] in cut[zones[receiver]]) for receiver in zones
    }


def _sides(*sides: Iterable[str]) -> Grudge:
    """Return a partition in which each given group of nodes is cut off from all other groups, in both directions."""
    groups = [frozenset(side) for side in sides]
    everyone = frozenset().union(*groups)
    return {node: everyone - side for side in groups for node in sorted(side)}  # nodes are cut in this order


def _halves(nodes: list[str], leader: str | None) -> Grudge:
    middle = len(nodes) // 2
    return _sides(nodes[:middle], nodes[middle:])


def _one(nodes: list[str], leader: str | None) -> Grudge:
    return _sides(nodes[:1], nodes[1:])


def _majority(nodes: list[str], leader: str | None) -> Grudge:
    size = len(nodes) // 2 + 1
    return _sides(nodes[:size], *([node] for node in nodes[size:]))


def _majorities_ring(nodes: list[str], leader: str | None) -> Grudge:
    count = len(nodes)
    reach = (count // 2 + 1) // 2  # neighbours on each side; with the node itself this makes at least count // 2 + 1
    return {
        node: frozenset(nodes) - {nodes[(position + step) % count] for step in range(-reach, reach + 1)}
        for position, node in enumerate(nodes)
    }


def _bridge(nodes: list[str], leader: str | None) -> Grudge:
    bridge, *others = nodes
    return _halves(others, leader) | {bridge: frozenset()}


def _isolate_leader(nodes: list[str], leader: str | None) -> Grudge:
    alone = leader or nodes[0]
    return _sides([alone], [node for node in nodes if node != alone])


def _one_way(nodes: list[str], leader: str | None) -> Grudge:
    middle = len(nodes) // 2
    deaf = nodes[:middle]
    rest = nodes[middle:]
    return dict.fromkeys(deaf, frozenset(rest)) | dict.fromkeys(rest, frozenset())


_SHAPES: Mapping[Shape, Callable[[list[str], str | None], Grudge]] = {
    "halves": _halves,
    "one": _one,
    "majority": _majority,
    "majorities-ring": _majorities_ring,
    "bridge": _bridge,
    "isolate-leader": _isolate_leader,
    "one-way": _one_way,
}
