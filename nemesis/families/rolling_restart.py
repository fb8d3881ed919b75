"""Rolling restart: servers restart in an order that lets a follower lead right after it has caught up.

A node that has caught up holds state that took another path than usual: a snapshot, or a part of the leader's log. That
state matters only when the node leads and passes it on. Random kills rarely get there, because a restart drops it, and
any other node may win the election.

So a minority stays down and falls behind. The *successor* restarts and catches up. Then the other nodes end, and the
minority returns. In a cluster of odd size, the successor is now the only running node with all writes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import sentences
from kingslayer.nemesis.family import HEALTH, Family, Wording, log_uniform
from kingslayer.nemesis.measure import require_running, restart_dead, signal_servers, wait_states
from kingslayer.nemesis.targets import Params
from kingslayer.platforms.signals import SIGKILL
from kingslayer.text.short_forms import plain

NODES_MIN: Final = 3
GAP_S_MAX: Final = 60.0
PATIENCE_S: Final = 20.0
"""How long a step waits for servers to serve. The recovery checker judges a server that never does."""
POLL_S: Final = 0.05


class RollingRestartParams(Params, frozen=True):
    """The nodes restart in an order that makes a freshly restarted follower the only possible leader.

    If that follower missed something while it caught up, the other nodes inherit the loss. The report says which node
    became the leader.

        kingslayer run zookeeper:3.9.3 --nodes 5 --nemesis rolling-restart --rate 100 --interval 8
    """

    order: tuple[str, ...]
    """The intended next leader, the minority that falls behind, and then the others. The leader is moved to the end."""
    gap_s: float = 0.5
    """How long clients work between two steps."""

    def __post_init__(self) -> None:
        if len(set(self.order)) != len(self.order) or len(self.order) < NODES_MIN:
            raise ValueError(f"`order` must name at least {NODES_MIN} nodes, and must not repeat a node")
        if not 0 <= self.gap_s <= GAP_S_MAX:
            raise ValueError(f"gap_s must be between 0 and {GAP_S_MAX:g}")

    def named(self) -> set[str]:
        return set(self.order)


def choose(random: Random, nodes: Sequence[str]) -> RollingRestartParams:
    """Choose a random restart order, and the pause between two steps."""
    return RollingRestartParams(tuple(random.sample(list(nodes), len(nodes))), log_uniform(random, 0.2, 1, 2))


class RollingRestart:
    """A fault that restarts servers in turn. A minority that includes the old leader stays down until the heal."""

    def __init__(self, cluster: Cluster, params: RollingRestartParams) -> None:
        self._cluster = cluster
        self._params = params
        self._killed: list[str] = []
        self._killed_last: Sequence[str] = ()
        self._not_serving: dict[str, None] = {}

    async def inject(self) -> dict[str, Any]:
        """Perform the whole restart sequence, and verify each kill and each start immediately.

        Raises:
            FaultError: a server does not run before, does not end, or cannot be started.
        """
        await require_running(self._cluster.nodes, self._params.order)
        await self._let_serve(self._params.order)
        leader = await self._cluster.leader()
        # The present leader goes last, so that it leads the catch-up and is among the nodes that end afterwards.
        order = sorted(self._params.order, key=lambda name: name == leader)
        minority_size = (len(order) - 1) // 2
        successor = order[0]
        behind = order[1 : 1 + minority_size]
        self._killed_last = order[-minority_size:]

        # Only one of the minority goes first, so that a larger cluster commits writes while the successor is down.
        for name in (behind[0], successor):
            await self._kill([name])
            await asyncio.sleep(self._params.gap_s)

        await restart_dead(self._cluster, [successor])
        await self._let_serve([successor])
        if behind[1:]:
            await self._kill(behind[1:])
            await asyncio.sleep(self._params.gap_s)

        # Swap the old leader's minority for the lagging one, so that the successor has to lead.
        await self._kill(self._killed_last)
        await restart_dead(self._cluster, behind)
        await self._let_serve(order[:-minority_size])

        details = {
            "nodes": self._killed,
            "successor": successor,
            "behind": behind,
            "leader": await self._cluster.leader(),
        }
        if self._not_serving:
            details["note"] = f"{' '.join(self._not_serving)} did not serve within {PATIENCE_S:g} s"
        return details

    async def verify(self) -> dict[str, Any]:
        """Check that the last servers to be killed, which stay down until the heal, are dead."""
        return {
            "states": await wait_states(
                self._cluster.nodes,
                self._killed_last,
                {"dead"},
                "a server did not die when it was killed for its restart",
            )
        }

    async def heal(self) -> dict[str, Any]:
        return await restart_dead(self._cluster, self._killed)

    async def _kill(self, names: Sequence[str]) -> None:
        """Kill servers, wait until they are dead, and remember them for the heal."""
        self._killed += names
        await signal_servers(self._cluster.nodes, names, SIGKILL)
        await wait_states(
            self._cluster.nodes, names, {"dead"}, "a server did not die when it was killed for its restart"
        )

    async def _let_serve(self, names: Sequence[str]) -> None:
        """Wait up to PATIENCE_S until these nodes are ready, and then let the clients work for `gap_s`.

        `why_silent` is empty once a node serves. A node that is late is only noted, and the sequence goes on.
        """
        waiting = list(names)
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                while waiting := [name for name in waiting if await self._cluster.why_silent(name)]:
                    await asyncio.sleep(POLL_S)
        self._not_serving |= dict.fromkeys(waiting)
        await asyncio.sleep(self._params.gap_s)


def _describe(fault: FaultWindow) -> str:
    """Describe each node's role: `n2 restarted while n1 stayed behind, then n2 led`."""
    params = fault.params
    if "successor" not in params:  # the injection has failed
        return sentences.listing(fault)
    return sentences.joined(
        f"{plain(params.get('successor'))} restarted while {plain(params.get('behind'))} stayed behind",
        f"then {plain(params['leader'])} led" if params.get("leader") else "",
        sentences.moment(params),
        plain(params.get("note")),
    )


FAMILY = Family(
    name="rolling-restart",
    summary="restarts servers in turn, so that a follower that has just caught up must become the leader",
    params=RollingRestartParams,
    choose=choose,
    build=RollingRestart,
    effects=(Effect.RESTARTS,),
    resources=HEALTH,  # the servers must be able to catch up, and to say so
    cluster_wide=True,
    nodes_min=NODES_MIN,
    why_not_in_all="one fault takes several starts and elections; ask for it by name",
    wording=Wording(_describe),
)
