"""Administration: what operators do to a cluster in use, such as a compaction or a move of the leader."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from random import Random
from typing import Any, Final, Literal, get_args

from kingslayer.api.errors import FaultError, OpError
from kingslayer.api.protocols import Cluster, HasAdministration
from kingslayer.history.effects import Effect
from kingslayer.nemesis import sentences
from kingslayer.nemesis.family import Family, Wording
from kingslayer.nemesis.measure import LOGS
from kingslayer.nemesis.targets import TargetParams, pick_nodes

Action = Literal["compact", "defragment", "snapshot", "move-leader", "alarm"]
ACTIONS: Final[tuple[Action, ...]] = get_args(Action)

PATIENCE_S: Final = 30.0
"""How long an action is tried. The cluster may still recover from the fault before."""
AGAIN_S: Final = 0.2


class AdminParams(TargetParams, frozen=True, kw_only=True):
    """Parameters of an admin fault. The node performs the first of `actions` that the system supports."""

    actions: tuple[Action, ...]

    def __post_init__(self) -> None:
        super().__post_init__()
        if len(self.nodes) != 1:
            raise ValueError(
                "this fault acts on one node: `target` must be 'one' or 'leader', "
                "and `nodes` must name exactly one node"
            )


def choose(random: Random, nodes: Sequence[str]) -> AdminParams:
    """Choose the node and the order of the actions."""
    target = pick_nodes(random, nodes, random.choice(("one", "leader")))
    return AdminParams(*target, actions=tuple(random.sample(ACTIONS, len(ACTIONS))))


class Admin:
    """A fault that performs one administrative action. Only an alarm needs a heal."""

    def __init__(self, cluster: Cluster, params: AdminParams) -> None:
        assert isinstance(cluster.system, HasAdministration)
        self._system, self._node = cluster.system, cluster.nodes[params.nodes[0]]
        if not (possible := [action for action in params.actions if action in self._system.actions]):
            known = ", ".join(action for action in ACTIONS if action in self._system.actions)
            raise FaultError(
                f"this system does not support the admin action {' or '.join(params.actions)}", f"choose one of {known}"
            )
        self._action = possible[0]
        self._evidence: dict[str, Any] = {}

    async def inject(self) -> dict[str, Any]:
        self._evidence = await self._do(self._system.actions[self._action])
        return {"action": self._action, "effects": [Effect.COMPACTS] if self._action == "compact" else []}

    async def verify(self) -> dict[str, Any]:
        return self._evidence

    async def heal(self) -> dict[str, Any]:
        return await self._do(self._system.actions["disarm"]) if self._action == "alarm" else {}

    async def _do(self, action: Callable[..., Awaitable[dict[str, Any]]]) -> dict[str, Any]:
        why = "the node did not answer"
        try:
            async with asyncio.timeout(PATIENCE_S):
                while True:
                    try:
                        return await action(self._system, self._node)
                    except (OSError, OpError) as error:
                        why = str(error) or why
                    await asyncio.sleep(AGAIN_S)
        except TimeoutError:
            raise FaultError(
                f"{self._node.name} did not confirm the admin action {self._action}: {why}", LOGS
            ) from None


FAMILY = Family(
    name="admin",
    summary=f"performs administrative operations: {', '.join(ACTIONS)}",
    params=AdminParams,
    choose=choose,
    build=Admin,
    effects=(Effect.COMPACTS,),
    holds=("servers", "links", "access"),  # the cluster must be able to do it
    cluster_wide=True,
    nodes_min=2,
    needs=HasAdministration,
    tables="[actions]",
    why_not_in_all="after a compaction, etcd's own checksums cannot be compared; ask for it by name",
    wording=Wording(partial(sentences.listing, but=["actions"])),
)
