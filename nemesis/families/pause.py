"""Pause: SIGSTOP stops servers in the middle of their work. After SIGCONT they go on, and do not notice the gap.

The server's children get the signals, too. The state of every thread verifies the fault.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from kingslayer.api.nodes import BasicNode
from kingslayer.api.protocols import NodeGroup
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import require_running, signal_servers, wait_states
from kingslayer.nemesis.targets import TargetParams, pick
from kingslayer.platforms.signals import SIGCONT, SIGSTOP


class PauseParams(TargetParams, frozen=True):
    """Servers stop in the middle of their work, and continue later without noticing the gap."""


def choose(random: Random, nodes: Sequence[str]) -> PauseParams:
    """Choose the servers to pause."""
    return PauseParams(*pick(random, nodes))


class Pause:
    """A fault that suspends running servers with SIGSTOP until the heal."""

    def __init__(self, group: NodeGroup[BasicNode], params: PauseParams) -> None:
        self._nodes = group.nodes
        self._targets = params.nodes

    async def inject(self) -> dict[str, Any]:
        await require_running(self._nodes, self._targets)
        await signal_servers(self._nodes, self._targets, SIGSTOP)
        return {"nodes": list(self._targets)}

    async def verify(self) -> dict[str, Any]:
        return {
            "states": await wait_states(
                self._nodes, self._targets, {"paused"}, "the servers were not all paused by SIGSTOP"
            )
        }

    async def heal(self) -> dict[str, Any]:
        """Resume the servers with SIGCONT. A server that has died in the meantime is not restarted."""
        await signal_servers(self._nodes, self._targets, SIGCONT)
        return {
            "states": await wait_states(
                self._nodes, self._targets, {"running", "dead"}, "servers are still paused after the heal"
            )
        }


FAMILY = Family(
    name="pause",
    summary="stops servers with SIGSTOP, and resumes them later",
    params=PauseParams,
    choose=choose,
    build=Pause,
    effects=(Effect.PAUSES,),
    resources=("servers",),
)
