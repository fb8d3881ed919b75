"""Which nodes a fault hits. The plan chooses them from the seed; the leader is looked up when the fault is injected."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any, Final, Literal, NamedTuple

import msgspec

Target = Literal["one", "minority", "majority", "all", "leader", "all-but-leader"]

LEADER: Final = "leader"
"""In a schedule, stands for the node that leads when the fault is injected."""

NO_LEADER: Final = "leader unknown"
"""The beginning of the note of a fault that could not aim at the leader."""

MOMENT: Final = "moment"
"""A placeholder in schedules for the node on which the fault's trigger event occurred."""


class Params(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base of every family's parameters."""

    def named(self) -> set[str]:
        """Return the node names that appear in these parameters, for validation against the cluster."""
        return set()


class TargetParams(Params, frozen=True, omit_defaults=True):
    """Parameters of a fault that hits some of the nodes."""

    target: Target
    """Which nodes are hit.

    `minority` is the largest number below one half, and `majority` the smallest above it. The leader is the node that
    leads when the fault begins.
    """
    nodes: tuple[str, ...]
    """The nodes to hit.

    `leader` stands for the current leader. With the target `all-but-leader`, these are all nodes, and the leader is
    left out later.
    """
    otherwise: str = ""
    """The node that takes the leader's place if no leader is known. Only for the two targets about leaders.

    If a description tells who leads, the fault waits for a leader instead, and is left out if none appears.
    """

    def __post_init__(self) -> None:
        check_target(self.target, self.nodes, self.otherwise)

    def named(self) -> set[str]:
        """Return the node names to validate. LEADER is a placeholder, and "" means that there is no fallback node."""
        return {*self.nodes, self.otherwise} - {LEADER, ""}


def check_target(target: Target, nodes: Sequence[str], otherwise: str) -> None:
    """Raise ValueError if a fault has no target node, or depends on the leader without naming a fallback node."""
    if not nodes:
        raise ValueError("`nodes` is empty, so the fault would affect no node; name at least one")
    if (LEADER in nodes or target == "all-but-leader") and not otherwise:
        raise ValueError(
            "the target depends on the leader, so `otherwise` must name the node to use if no leader is known"
        )


def sizes(count: int) -> dict[Target, int]:
    """Map each target, such as "majority", to its size in a cluster of `count` nodes. Empty targets are omitted."""
    all_sizes: dict[Target, int] = {
        "one": 1,
        "minority": (count - 1) // 2,
        "majority": count // 2 + 1,
        "all": count,
        "leader": 1,
        "all-but-leader": count - 1,
    }
    return {target: size for target, size in all_sizes.items() if size}


class Picked(NamedTuple):
    """The fields of TargetParams, in their order, so that `*pick(…)` can begin the parameters of any family."""

    target: Target
    nodes: tuple[str, ...]
    otherwise: str = ""


def pick(random: Random, nodes: Sequence[str]) -> Picked:
    """Choose a random target, such as "minority", and random nodes for it."""
    return pick_nodes(random, nodes, random.choice(list(sizes(len(nodes)))))


def pick_nodes(random: Random, nodes: Sequence[str], target: Target) -> Picked:
    """Choose random nodes for a target. If it depends on the leader, also choose who stands in for an unknown one."""
    chosen = random.sample(list(nodes), sizes(len(nodes))[target])
    if target == LEADER:
        return Picked(target, (LEADER,), otherwise=chosen[0])
    if target == "all-but-leader":
        return Picked(target, tuple(nodes), otherwise=next(node for node in nodes if node not in chosen))
    return Picked(target, tuple(sorted(chosen, key=nodes.index)))


def resolve(nodes: Sequence[str], leader: str | None, otherwise: str) -> tuple[tuple[str, ...], str]:
    """Replace "leader" by the name of a node.

    Args:
        nodes: the planned targets, which may include the placeholder "leader".
        leader: the current leader; None if it is unknown.
        otherwise: takes the place of an unknown leader.

    Returns:
        The nodes to hit, each once, and a note for people. The note is empty if the leader is known.
    """
    if LEADER not in nodes:
        return tuple(nodes), ""
    targets = dict.fromkeys((leader or otherwise) if node == LEADER else node for node in nodes)
    return tuple(targets), "" if leader else f"{NO_LEADER}, hit {otherwise}"


def placed(params: Mapping[str, Any], node: str) -> dict[str, Any]:
    """Return a fault's parameters with the placeholder "moment" replaced by `node`, where its trigger occurred."""
    resolved = dict(params)
    for key, value in params.items():
        if isinstance(value, list | tuple) and MOMENT in value:
            names = [node if name == MOMENT else name for name in value]
            resolved[key] = list(dict.fromkeys(names))  # the list may have named that node already
    return resolved


def renamed(params: Mapping[str, Any], names: Mapping[str, str]) -> dict[str, Any]:
    """Return a fault's parameters with its nodes renamed, both as targets and in partitions."""
    lists = {key: [names.get(name, name) for name in params[key]] for key in ("nodes", "order") if key in params}
    return {**params, **lists} if names else dict(params)


def depends_on_order(params: Mapping[str, Any], names: Sequence[str]) -> bool:
    """Return whether a fault treats some of these nodes differently from the others."""
    hits_only_some = "nodes" in params and {*params["nodes"]} != {*names}
    return hits_only_some or ("order" in params and params.get("shape") != "all")


async def aim(params: Mapping[str, Any], find_leader: Callable[[], Awaitable[str | None]]) -> dict[str, Any]:
    """Look up the leader if a fault's target depends on it.

    Returns:
        The parameters that change: `nodes` by name, and `note`, a remark for people. Empty if nothing changes.
    """
    nodes = params.get("nodes", ())
    otherwise = params.get("otherwise", "")
    if params.get("target") == "all-but-leader":
        leader = await find_leader()
        note = {} if leader else {"note": f"{NO_LEADER}, left out {otherwise}"}
        return {"nodes": [node for node in nodes if node != (leader or otherwise)]} | note
    if LEADER not in nodes:
        return {}
    targets, note_text = resolve(nodes, await find_leader(), otherwise)
    return {"nodes": list(targets)} | ({"note": note_text} if note_text else {})
