"""Implements [actions] of a system's TOML file: admin operations such as compaction or leader transfer."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Node
from kingslayer.clusters.systems.described.description import MEMBER_ID, OF_A_MEMBER, Description
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.members import DescribedMembers, MembershipHost
from kingslayer.clusters.systems.described.status import StatusFetcher
from kingslayer.clusters.systems.described.steps import SendStep, step_of

MOVE_LEADER: Final = "move-leader"
NAMES: Final = {
    "snapshot": "Makes the node take a snapshot.",
    "compact": "Makes the node drop old revisions.",
    "defragment": "Makes the node rewrite its database.",
    MOVE_LEADER: (
        "Makes the leader hand over to the node that the `{member.…}` placeholders describe. It needs `[status]`, "
        "because kingslayer verifies that the leader has changed. `{member.id}` comes from `[members]`, or else from "
        "`[status]`."
    ),
}
"""The entries of [actions] that `--nemesis admin` performs, each with its text for the manual."""
MOVE_S: Final = 5.0
"""How long to wait for a new leader after a leadership transfer was accepted."""
POLL_S: Final = 0.05

Action = Callable[[Any, Node], Awaitable[dict[str, Any]]]


def actions_of(
    description: Description, status: StatusFetcher | None, members: DescribedMembers | None
) -> Mapping[str, Action]:
    """Parse the entries of [actions] that the family `admin` knows into callables. faults.py reads the others.

    Raises:
        UsageError: the description is wrong.
    """
    where = description.where("actions")
    actions: dict[str, Action] = {}
    for name, raw_step in description.actions.items():
        if name not in NAMES:
            continue
        if name != MOVE_LEADER:
            actions[name] = partial(_run_action, step_of(raw_step, description, f"{where} {name}"))
        elif status is None:
            raise UsageError(
                f"{where} {name} needs to know which node is the leader",
                "add the table [status], which says how to ask a node for its role",
            )
        else:
            # The request may name the successor by the server's own id, if [members] or [status] tells that id.
            members_with_ids = members if members is not None and members.has_ids else None
            has_ids = members_with_ids is not None or status.has_ids
            placeholders = (*OF_A_MEMBER, MEMBER_ID) if has_ids else OF_A_MEMBER
            step = step_of(raw_step, description, f"{where} {name}", placeholders)
            actions[name] = partial(_move_leader, step, description, status, members_with_ids)
    return actions


async def _run_action(step: SendStep, system: MembershipHost, node: Node) -> dict[str, Any]:
    """Run an action's request or command for a node, and return a summary of the answer for the history."""
    reply = await step(system.values(node))
    return {"answer": excerpt(reply.body), "bytes": len(reply.body)}


async def _move_leader(
    step: SendStep,
    description: Description,
    status: StatusFetcher,
    members: DescribedMembers | None,
    system: MembershipHost,
    node: Node,
) -> dict[str, Any]:
    """Transfer leadership to `node`, or away from it if it is the leader, and wait for the new leader."""
    # `node` comes first, so it is the successor unless it leads.
    nodes = [node, *(other for other in system.nodes if other is not node)]
    if len(nodes) == 1:
        raise OSError("there is no other node to transfer the leadership to")
    leader = await status.leader(nodes)
    if leader is None:
        raise OSError("there is no leader to transfer the leadership from")

    living = [other for other in nodes if other is not leader and await other.state() != "dead"]
    successor = next(iter(living or (other for other in nodes if other is not leader)))
    ids = status.ids() if members is None else await members.ids(leader)
    successor_values = description.member_values(system.values(successor))
    await step({**system.values(leader), **successor_values, MEMBER_ID: ids.get(successor.name, "")})
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + MOVE_S
    while True:
        new_leader = await status.leader(nodes)
        if new_leader is not None and new_leader != leader:
            return {"from": leader.name, "to": new_leader.name}
        if loop.time() >= deadline_s:
            raise OSError(
                f"{leader.name} accepted the leadership transfer, but no other node became leader within {MOVE_S:g} s"
            )
        await asyncio.sleep(POLL_S)
