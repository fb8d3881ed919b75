"""Kill: SIGKILL ends servers, and the data in their memory is lost. The heal starts them again with their disks.

The fault is verified by the server's exit, and by the new process after the heal. It counts as healed even if that
process then exits: a server that never comes back is an anomaly, and not an error of the fault.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from kingslayer.api.nodes import BasicNode
from kingslayer.api.protocols import NodeGroup
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import require_running, restart_dead, signal_servers, wait_states
from kingslayer.nemesis.targets import TargetParams, pick
from kingslayer.platforms.signals import SIGKILL


class KillParams(TargetParams, frozen=True):
    """Servers die without warning, and start again with the data on their disks.

    The kernel's page cache survives, so this tests a process crash. For a machine crash, use [power](#power).
    """


def choose(random: Random, nodes: Sequence[str]) -> KillParams:
    """Choose the servers to kill."""
    return KillParams(*pick(random, nodes))


class Kill:
    """A fault that kills running servers with SIGKILL, and restarts them at the heal."""

    def __init__(self, group: NodeGroup[BasicNode], params: KillParams) -> None:
        self._group = group
        self._targets = params.nodes

    async def inject(self) -> dict[str, Any]:
        await require_running(self._group.nodes, self._targets)
        await signal_servers(self._group.nodes, self._targets, SIGKILL)
        return {"nodes": list(self._targets)}

    async def verify(self) -> dict[str, Any]:
        return {
            "states": await wait_states(
                self._group.nodes, self._targets, {"dead"}, "the servers did not all die after SIGKILL"
            )
        }

    async def heal(self) -> dict[str, Any]:
        """Restart all dead target servers, including any that had crashed before the fault."""
        return await restart_dead(self._group, self._targets)


FAMILY = Family(
    name="kill",
    summary="kills servers with SIGKILL and restarts them",
    params=KillParams,
    choose=choose,
    build=Kill,
    effects=(Effect.RESTARTS, Effect.KILLS),
    resources=("servers",),
)
