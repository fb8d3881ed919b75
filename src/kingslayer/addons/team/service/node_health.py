"""The health of the service's nodes. It can be seen without a majority."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from kingslayer.addons.team.storage.calls import FacetClients
from kingslayer.addons.team.threads.background import Background
from kingslayer.api.errors import OpError, UsageError
from kingslayer.api.facets import Member

ANSWER_S: Final = 3.0


class Health(msgspec.Struct, frozen=True):
    """The nodes of the service, as those that answer see them.

    Attributes:
        healthy: every node is up, and one leads.
        member_count, healthy_count: how many nodes there are, and how many are up.
        leader: the name of the node that leads; None if no majority has elected one.
        members: each with `id`, `name`, `healthy`, `last_seen_s` (seconds ago) and `load` (requests per second).
        refusal: why a node that counts as down does not talk to this one, if it has said so.
    """

    healthy: bool
    member_count: int
    healthy_count: int
    leader: str | None
    members: tuple[Member, ...]
    refusal: str = ""

    @property
    def has_majority(self) -> bool:
        """Whether the service can answer."""
        return self.leader is not None or 2 * self.healthy_count > self.member_count

    @property
    def summary(self) -> str:
        """One line for people."""
        down = [f"node {member.id} ({member.name}) is down" for member in self.members if not member.healthy]
        lacking = [] if self.leader else ["there is no leader yet" if self.has_majority else "there is no majority"]
        return "; ".join([f"{self.healthy_count} of {self.member_count} nodes up", *down, *lacking])

    @property
    def advice(self) -> str:
        """What to do without a majority."""
        if self.refusal:
            return (
                f"{self.refusal}. That node is running, but refuses requests. If it went on without this node, "
                "delete this node's folder, and add it again with `kingslayer team serve --join`"
            )
        return "start the nodes that are down. If they are lost for good, see `kingslayer team serve --alone`"


class Nodes:
    """The nodes of a service.

    Args:
        nodes: for each node of the address, what makes a client with `health`. A service in memory has none.
        where, background: see Calls.
    """

    def __init__(self, nodes: Sequence[Callable[[], Any]], where: str, background: Background) -> None:
        self._client_per_node = [FacetClients([node], where, background) for node in nodes]
        self._any_node = FacetClients(nodes, where, background) if nodes else None
        self._where = where

    async def health(self) -> Health:
        """Ask every node of the address at once.

        Raises:
            UnreachableError: none answers.
        """
        asked = (calls.once("health", limit_s=ANSWER_S) for calls in self._client_per_node)
        answers = await asyncio.gather(*asked, return_exceptions=True)
        views = [answer for answer in answers if isinstance(answer, tuple)]  # each is (members, leader)
        if not answers:  # a service in memory has no nodes
            views = [([Member(1, "memory", healthy=True)], "memory")]
        elif not views:
            raise self._client_per_node[0].unreachable(
                answers[0] if isinstance(answers[0], OpError) else OpError(str(answers[0]))
            )

        # Prefer the view of a node that knows a leader, and then the view with the most healthy members.
        members, leader = max(views, key=lambda view: (view[1] is not None, sum(member.healthy for member in view[0])))
        up = sum(bool(member.healthy) for member in members)
        if not any(member.healthy and member.name == leader for member in members):
            leader = None
        is_refused = any(isinstance(answer, OpError) and "secret" in answer.error for answer in answers)
        refusal = "a node has another secret" if is_refused else ""
        return Health(leader is not None and up == len(members), len(members), up, leader, tuple(members), refusal)

    async def remove(self, node: str) -> None:
        """Remove a node for good; see Team.remove_node."""
        if self._any_node is None or not self._where.startswith("coordinator"):
            raise UsageError(
                "this command can remove nodes only from a service that `kingslayer team serve` runs",
                "for etcd, use `etcdctl member remove`",
            )
        health = await self.health()
        member = next((member for member in health.members if node in (str(member.id), member.name)), None)
        if member is None:
            raise UsageError(f"the team's service has no node {node!r}", "`kingslayer team health` lists all nodes")

        healthy_left = health.healthy_count - bool(member.healthy)
        members_left = health.member_count - 1
        would_lose_majority = 2 * healthy_left <= members_left
        if would_lose_majority:
            what = (
                f"cannot remove node {member.id}: without it, the service would have no majority of nodes that are up"
            )
            raise UsageError(what, "remove a node that is down, or add another node first")
        await self._any_node.read("remove", member.id)  # ids are never used again, so it is harmless twice

    async def close(self) -> None:
        """Disconnect."""
        for calls in filter(None, [*self._client_per_node, self._any_node]):
            await calls.close()
