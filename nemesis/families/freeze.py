"""Freeze: SIGSTOP stops client processes in the middle of their operations. Later they go on, and notice nothing.

A long garbage collection or a suspended laptop does the same to a client that believes that it holds a lock.

The states of the processes verify the fault.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Literal

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import CLIENT_PROCESSES, ClientProcess, Cluster
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import until
from kingslayer.nemesis.targets import Params
from kingslayer.platforms.signals import SIGCONT, SIGSTOP

HINT = "a client process may have crashed; look for its last output in the terminal"


class FreezeParams(Params, frozen=True):
    """Client processes stop in the middle of their work, as in a long garbage collection, and continue without
    noticing.

    A run with this fault has four `--client-processes` by default.
    """

    target: Literal["one", "half", "all"]
    """How many of the client processes to stop: one, half of them (rounded up), or all."""
    first: int
    """The index of the first one, from 0. It is taken modulo their number."""


def choose(random: Random, nodes: Sequence[str]) -> FreezeParams:
    """Choose whether to freeze one, half or all of the client processes, and the index of the first one."""
    # The number of processes is not known yet. 60 is divisible by 1 to 6, so each is equally likely to be first.
    return FreezeParams(random.choice(("one", "half", "all")), random.randrange(60))


class Freeze:
    """A fault that suspends client processes with SIGSTOP until the heal."""

    def __init__(self, cluster: Cluster, params: FreezeParams) -> None:
        self._cluster = cluster
        self._params = params
        self._targets: tuple[ClientProcess, ...] = ()

    async def inject(self) -> dict[str, Any]:
        """Suspend the chosen client processes with SIGSTOP.

        Raises:
            FaultError: there are none, or one has ended.
        """
        processes = list(self._cluster.clients.values())
        if not processes:
            raise FaultError("there are no client processes to freeze", "use --client-processes")
        count = {"one": 1, "half": (len(processes) + 1) // 2, "all": len(processes)}[self._params.target]
        self._targets = tuple(processes[(self._params.first + number) % len(processes)] for number in range(count))
        if dead := [process.name for process in self._targets if process.state() != "running"]:
            raise FaultError(f"these client processes are not running: {', '.join(dead)}", HINT)
        for process in self._targets:
            process.signal(SIGSTOP)
        return {"clients": [process.name for process in self._targets]}

    async def verify(self) -> dict[str, Any]:
        return {"states": await self._wait_states({"paused"}, "the client processes were not frozen")}

    async def heal(self) -> dict[str, Any]:
        """Resume the processes. One that has died meanwhile is not frozen either, so it does not fail the heal."""
        for process in self._targets:
            process.signal(SIGCONT)
        return {
            "states": await self._wait_states({"running", "dead"}, "client processes are still frozen after the heal")
        }

    async def _wait_states(self, wanted: set[str], what: str) -> dict[str, str]:
        """Wait until each target process is in one of the `wanted` states, and return the states."""
        states: dict[str, str] = {}

        async def find_mismatches() -> list[str]:
            states.update((process.name, process.state()) for process in self._targets)
            return [f"{name} is {state}" for name, state in states.items() if state not in wanted]

        await until(find_mismatches, what, HINT)
        return states


FAMILY = Family(
    name="freeze",
    summary="stops client processes with SIGSTOP, and resumes them later",
    params=FreezeParams,
    choose=choose,
    build=Freeze,
    effects=(),
    resources=("clients",),
    cluster_wide=True,
    uses=(CLIENT_PROCESSES,),
)
