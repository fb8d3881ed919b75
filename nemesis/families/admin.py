"""Admin: performs an administrative action on a cluster under load, such as a compaction or a leader transfer.

If no other fault may overlap it, the action must succeed. Otherwise it may fail, and is retried until it succeeds or
the fault ends.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from functools import partial
from random import Random
from typing import Any, Final, Literal, get_args

from kingslayer.api.errors import FaultError, OpError
from kingslayer.api.protocols import Cluster, HasAdministration
from kingslayer.history.effects import Effect
from kingslayer.nemesis import sentences
from kingslayer.nemesis.family import HEALTH, Family, Wording
from kingslayer.nemesis.measure import LOGS
from kingslayer.nemesis.targets import TargetParams, pick_nodes

Action = Literal["compact", "defragment", "snapshot", "move-leader", "alarm"]
ACTIONS: Final[tuple[Action, ...]] = get_args(Action)

PATIENCE_S: Final = 30.0
"""How long to retry an admin action, because the cluster may still be recovering from the previous fault."""
RETRY_S: Final = 0.2
ANSWER_S: Final = 1.0
"""How long `inject` waits for the first response, if the action overlaps other faults and so may fail."""


class AdminParams(TargetParams, frozen=True, kw_only=True):
    """One node is asked to perform an administrative operation, which is retried for up to 30 s.

    A description lists its operations in [`[actions]`](description.md#actions). The built-in systems have [their
    own](systems.md#admin-actions).
    """

    actions: tuple[Action, ...]
    """The fault performs the first of these that the system supports."""
    shares: tuple[Literal["servers", "links", "access"], ...] = ()
    """The resources that other faults may disturb meanwhile, except during `alarm`.

    A failure is then no error, and is recorded as `unconfirmed`.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        if len(self.nodes) != 1:
            raise ValueError(
                "this fault acts on one node: `target` must be 'one' or 'leader', "
                "and `nodes` must name exactly one node"
            )
        if self.shares and "alarm" in self.actions:
            raise ValueError("with `shares`, list `actions` without 'alarm': a delayed alarm could outlast its heal")


def choose(random: Random, nodes: Sequence[str]) -> AdminParams:
    """Choose the leader or a random node, and a random order of preference among the admin actions.

    A plan is made without knowing the system, so it lists all actions, and the first supported one is used.
    """
    target = pick_nodes(random, nodes, random.choice(("one", "leader")))
    return AdminParams(*target, actions=tuple(random.sample(ACTIONS, len(ACTIONS))))


class Admin:
    """A fault that performs one administrative action.

    Only `alarm`, etcd's NOSPACE alarm, must be undone by the heal.
    """

    def __init__(self, cluster: Cluster, params: AdminParams) -> None:
        assert isinstance(cluster.system, HasAdministration)
        self._system = cluster.system
        self._node = cluster.nodes[params.nodes[0]]
        supported = [action for action in params.actions if action in self._system.actions]
        if not supported:
            known = ", ".join(action for action in ACTIONS if action in self._system.actions)
            raise FaultError(
                f"this system does not support the admin action {' or '.join(params.actions)}", f"choose one of {known}"
            )

        self._action = supported[0]
        self._evidence: dict[str, Any] = {}
        self._may_fail = bool(params.shares)
        self._answered = asyncio.Event()
        self._attempts: asyncio.Task[None] | None = None

    async def inject(self) -> dict[str, Any]:
        """Perform the action. If other faults may keep it from succeeding, go on trying in the background.

        The result tells the checkers of a compaction, after which a watch from the past may rightly be refused.
        """
        if self._may_fail:
            self._attempts = asyncio.create_task(self._repeat(self._action))
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._answered.wait(), ANSWER_S)
        else:
            await self._require(self._action)
        return {"action": self._action, "effects": [Effect.COMPACTS] if self._action == "compact" else []}

    async def verify(self) -> dict[str, Any]:
        """Return the server's last response to the action."""
        return self._evidence

    async def heal(self) -> dict[str, Any]:
        """Stop the attempts in the background, or clear the alarm. Other actions leave nothing to undo."""
        if self._attempts is not None:
            self._attempts.cancel()
            await asyncio.wait([self._attempts])
            if not self._attempts.cancelled():
                self._attempts.result()  # raises an unexpected error of the attempts
        elif self._action == "alarm":
            await self._require("disarm")
        else:
            return {}
        return self._evidence

    async def _require(self, action: str) -> None:
        """Perform an action, and raise FaultError if the server does not confirm it within PATIENCE_S."""
        try:
            await asyncio.wait_for(self._repeat(action), PATIENCE_S)
        except TimeoutError:
            why = self._evidence["unconfirmed"]
            raise FaultError(f"{self._node.name} did not confirm the admin action {action}: {why}", LOGS) from None

    async def _repeat(self, action: str) -> None:
        """Retry an admin action until the server confirms it, and keep the last response as evidence."""
        self._evidence = {"unconfirmed": "the node did not answer"}
        while True:
            try:
                self._evidence = await self._system.actions[action](self._system, self._node)
                return
            except (OSError, OpError) as error:
                if str(error):  # a timeout has no text, and would hide an earlier reason
                    self._evidence = {"unconfirmed": str(error)}
            finally:
                self._answered.set()
            await asyncio.sleep(RETRY_S)


FAMILY = Family(
    name="admin",
    summary=f"performs administrative operations: {', '.join(ACTIONS)}",
    params=AdminParams,
    choose=choose,
    build=Admin,
    effects=(Effect.COMPACTS,),
    resources=HEALTH,  # the cluster must be able to do it
    cluster_wide=True,
    nodes_min=2,
    needs=HasAdministration,
    tables="[actions] with snapshot, compact, defragment or move-leader",
    why_not_in_all="after a compaction, etcd's own checksums cannot be compared; ask for it by name",
    wording=Wording(partial(sentences.listing, but=["actions", "shares"])),
)
