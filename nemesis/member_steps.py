"""One node leaves the cluster, or joins it, for good. Other faults may strike meanwhile, also on that node.

The roster calls the node's membership unknown before the first request is sent, and until the members that run agree
on the result. So a request that takes effect late makes no checker expect anything of that node.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kingslayer.api.capabilities import HasStatus
from kingslayer.api.errors import ClusterError
from kingslayer.api.member_changes import CanDismiss
from kingslayer.api.protocols import Cluster
from kingslayer.nemesis.measure import STATUS_TIMEOUT_S, wait_states
from kingslayer.nemesis.member_lists import membership_of, wait_for_lists

POLL_S: Final = 0.1
PROMOTION_S: Final = 15.0
"""Several elections may pass before a leader promotes a learner. Some servers leave that to their operator."""
LIST_POLLS_MAX: Final = 250
"""The number of polls (5 s) for the members to agree, after which the change is asked for again."""


class MemberSteps:
    """Removes and adds single nodes. Each step goes on until it is done or cancelled.

    Args:
        held: returns the nodes whose servers other faults have killed or stopped.
        isolated: returns the nodes that other faults may keep from hearing of a change.

    Attributes:
        last_error: why the latest attempt has failed.
    """

    def __init__(
        self, cluster: Cluster, held: Callable[[], Collection[str]], isolated: Callable[[], Collection[str]]
    ) -> None:
        self.last_error = "the cluster has not confirmed the change"
        self._cluster = cluster
        self._system = membership_of(cluster)
        self._held = held
        self._isolated = isolated
        self._joining: dict[str, asyncio.Task[None]] = {}

    async def remove(self, name: str, *, runs_on: bool) -> None:
        """Remove a member, dead or alive. Its data stays until it is added again, where the system allows that."""
        cluster = self._cluster
        system = cluster.system
        request = system.dismiss_member if isinstance(system, CanDismiss) else self._system.remove

        cluster.set_roster(cluster.roster.changed([name], is_member=None))
        while not await self._succeeds(request(cluster.nodes[name])):
            await asyncio.sleep(POLL_S)

        if not runs_on:
            cluster.set_roster(cluster.roster.changed([name], is_up=False))
            await cluster.stop(name)
            await wait_states(cluster.nodes, [name], {"dead"}, "the server of the removed member did not stop")
        while not await self._succeeds(self._agree(name, is_member=False)):
            await self._succeeds(request(cluster.nodes[name]))  # a new leader may have dropped the change
        cluster.set_roster(cluster.roster.changed([name], is_member=False))

    async def add(self, name: str) -> None:
        """Make a node a new member with an empty disk, or go on with a change whose outcome is unknown."""
        cluster = self._cluster
        if cluster.roster.nodes[name].is_member is False:
            await cluster.stop(name)  # a removed server may have run on
            await wait_states(cluster.nodes, [name], {"dead"}, "the server of the removed member did not stop")

        cluster.set_roster(cluster.roster.changed([name], is_up=True, is_member=None))
        while not (await self._joins(name) and await self._succeeds(self._agree(name, is_member=True))):
            await asyncio.sleep(POLL_S)

        # A learner is no part of any majority, so the roster cannot count on one that is never promoted.
        if await self._is_promoted(name):
            cluster.set_roster(cluster.roster.changed([name], is_member=True))

    async def note_if_gone(self, names: Sequence[str]) -> None:
        """Note that some dead nodes are no members any more, if the rest was forced to form a cluster without them."""
        cluster = self._cluster
        before = cluster.roster
        has_majority = 2 * len(before.serving) > len(before.members)
        if has_majority or any(before.nodes[name].is_up for name in names):
            return

        # A description distrusts a list that lacks several members, so it must expect the short one.
        cluster.set_roster(before.changed(names, is_member=False))
        for name in names:
            if not await self._succeeds(self._agree(name, is_member=False)):
                cluster.set_roster(before)
                return

    async def interrupt(self, names: Collection[str]) -> None:
        """Leave these nodes to another fault.

        A system's `add` would erase a joining node that was killed, although that may have acknowledged writes.
        """
        for name in names:
            if joining := self._joining.get(name):
                joining.cancel()
                await asyncio.wait([joining])

    async def _joins(self, name: str) -> bool:
        """Let the system add a node, unless another fault holds it. Return whether it serves as a member."""
        if name in self._held():
            self.last_error = f"another fault is active on {name}"
            return False

        joining = asyncio.create_task(self._system.add(self._cluster.nodes[name]))
        self._joining[name] = joining
        try:
            await asyncio.wait([joining])
        finally:
            del self._joining[name]
            joining.cancel()
            await asyncio.wait([joining])
        return not joining.cancelled() and await self._succeeds(asyncio.wait_for(joining, timeout=None))

    async def _is_promoted(self, name: str) -> bool:
        """Wait until a new member calls itself no learner. Return False if it still does after PROMOTION_S."""
        system = self._cluster.system
        if not isinstance(system, HasStatus):
            return True

        clock = asyncio.get_running_loop().time
        learner_since_s = math.inf
        while clock() < learner_since_s + PROMOTION_S:
            with suppress(Exception):  # a node under faults may answer with anything, or not at all
                async with asyncio.timeout(STATUS_TIMEOUT_S):
                    status = await system.status(self._cluster.nodes[name])
                if status.role != "learner":
                    return True
                learner_since_s = min(learner_since_s, clock())
            await asyncio.sleep(POLL_S)
        return False

    async def _agree(self, name: str, *, is_member: bool) -> None:
        """Wait until the members that can know of a change list the node, or no longer do."""
        roster = self._cluster.roster
        # The cluster may have dropped a member that is down.
        unsure = [other for other in roster.members if other not in (*roster.serving, name)]
        wanted = [other for other in roster.members if other not in unsure and (is_member or other != name)]
        asked = partial(self._informed, wanted)
        await wait_for_lists(self._cluster, asked, wanted, ignored=unsure, polls_max=LIST_POLLS_MAX)

    def _informed(self, members: Collection[str]) -> list[str]:
        away = {*self._held(), *self._isolated()}
        return [name for name in members if self._cluster.roster.nodes[name].is_up and name not in away]

    async def _succeeds(self, attempt: Coroutine[Any, Any, None]) -> bool:
        try:
            await attempt
        except ClusterError as error:
            self.last_error = error.message
            return False
        return True
