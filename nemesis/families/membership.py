"""Membership: a node leaves the cluster while it is in use, and comes back as a new member with an empty disk.

Only one node leaves at a time, and only if two others stay. So a majority of the original cluster always stays.

A change may overlap with a network fault. That is sound, because a node's data are deleted only after the cluster has
confirmed its removal. The change and its verification then wait for the other fault's heal, or fail.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Any, Final, Literal

from kingslayer.api.errors import ClusterError, FaultError
from kingslayer.api.protocols import Cluster, HasMembership
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import HEALTH, Family
from kingslayer.nemesis.measure import LOGS, POLLS_MAX, until, wait_states
from kingslayer.nemesis.targets import LEADER, TargetParams

SHARED_POLLS_MAX: Final = 1500
"""The number of polls (30 s) for members to agree on a change while a network fault may overlap it."""


class MembershipParams(TargetParams, frozen=True):
    """Parameters of a change of members: the nodes that leave, one after the other.

    Attributes:
        shares: "links" allows network faults during the change, and "servers" allows kills, pauses and restarts of
            other nodes. Random plans never set it.
        runs_on: a removed server keeps running with its data until the heal, and clients may still ask it.
    """

    shares: tuple[Literal["links", "servers"], ...] = ()
    runs_on: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.target == "all":
            raise ValueError("some members must stay, so `target` cannot be 'all'")


def choose(random: Random, nodes: Sequence[str]) -> MembershipParams:
    """Choose the node that leaves: any node, or the leader.

    The leader is looked up at the injection. The random node takes its place if none is known then.
    """
    chosen = random.choice(nodes)
    return random.choice((MembershipParams("one", (chosen,)), MembershipParams("leader", (LEADER,), chosen)))


class MembershipFault:
    """A fault that removes a node from the cluster. The heal adds it again as a new member with an empty disk."""

    def __init__(self, cluster: Cluster, params: MembershipParams) -> None:
        self._cluster = cluster
        self._targets = params.nodes
        self._is_refused = False
        self._may_meet_election = bool(params.shares)
        self._polls_max = SHARED_POLLS_MAX if params.shares else POLLS_MAX

    async def inject(self) -> dict[str, Any]:
        """Remove the node from the cluster.

        Raises:
            FaultError: the system cannot do that.
            ClusterError: the removal timed out.
        """
        system = self._system()
        (name,) = self._targets
        try:
            await system.remove(self._cluster.nodes[name])
        except ClusterError:
            # Many servers refuse to remove their leader, and a follower may win an election while it is being removed.
            if not self._may_meet_election or await self._cluster.leader() != name:
                raise
            self._is_refused = True
            return {"nodes": [name], "hits": {}, "note": f"{name} has become the leader, and was not removed"}
        return {"nodes": [name]}

    async def verify(self) -> dict[str, Any]:
        """Wait until the server is dead, and until the node is in no other member's list of members."""
        if self._is_refused:
            return {"members": await self._wait_for_members(set(self._cluster.nodes))}

        states = await wait_states(
            self._cluster.nodes, self._targets, {"dead"}, "the server of the removed member did not stop"
        )
        return {
            "states": states,
            "members": await self._wait_for_members(set(self._cluster.nodes) - set(self._targets)),
        }

    async def heal(self) -> dict[str, Any]:
        """Add the node again, and wait until it runs and is in every node's list of members."""
        system = self._system()
        for name in self._targets:
            await system.add(self._cluster.nodes[name])
        states = await wait_states(self._cluster.nodes, self._targets, {"running"}, "the new member is not running")
        return {"states": states, "members": await self._wait_for_members(set(self._cluster.nodes))}

    def _system(self) -> HasMembership:
        system = self._cluster.membership
        if system is None:
            raise FaultError("this system does not support membership changes", "remove membership from --nemesis")
        return system

    async def _wait_for_members(self, wanted: set[str]) -> list[str]:
        """Poll the nodes in `wanted` until each lists exactly `wanted` as the members. Return their names."""
        system = self._system()
        nodes = self._cluster.nodes
        names = [name for name in nodes if name in wanted]

        async def find_mismatches() -> list[str]:
            answers = await asyncio.gather(*(system.members(nodes[name]) for name in names), return_exceptions=True)
            mismatches = [mismatch_of(name, answer) for name, answer in zip(names, answers, strict=True)]
            return [mismatch for mismatch in mismatches if mismatch]

        def mismatch_of(name: str, members: frozenset[str] | BaseException) -> str:
            if isinstance(members, BaseException):
                return f"{name} does not report its members: {str(members) or type(members).__name__}"
            known = members & nodes.keys()  # clients may add members that are not nodes
            return "" if known == wanted else f"{name} reports the members {', '.join(sorted(known))}"

        await until(
            find_mismatches,
            f"the nodes do not all report the expected members {', '.join(names)}",
            LOGS,
            polls_max=self._polls_max,
        )
        return names


FAMILY = Family(
    name="membership",
    summary="takes a node out of the cluster and adds it again with an empty disk",
    params=MembershipParams,
    choose=choose,
    build=MembershipFault,
    effects=(Effect.RESTARTS, Effect.REPLACES_NODE),
    resources=HEALTH,  # the other nodes must run, and must hear each other and the harness
    cluster_wide=True,
    nodes_min=3,
    needs=HasMembership,
    tables="[members]",
)
