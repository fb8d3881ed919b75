"""Freeze: SIGSTOP stops client processes in the middle of their operations. Later they go on, and notice nothing.

A long garbage collection or a suspended laptop does the same to a client that believes that it holds a lock.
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
    """Parameters of a freeze.

    Attributes:
        target: how many of the client processes to stop: one, half of them (rounded up), or all.
        first: the index of the first one, from 0. It is taken modulo their number.
    """

    target: Literal["one", "half", "all"]
    first: int


def choose(random: Random, nodes: Sequence[str]) -> FreezeParams:
    """Choose whether to freeze one, half or all of the client processes, and the index of the first one."""
    return FreezeParams(random.choice(("one", "half", "all")), random.randrange(60))


class Freeze:
    """A fault that suspends client processes with SIGSTOP until the heal."""

    def __init__(self, cluster: Cluster, params: FreezeParams) -> None:
        self._cluster = cluster
        self._params = params
        self._hit: tuple[ClientProcess, ...] = ()

    async def inject(self) -> dict[str, Any]:
        """Suspend the chosen client processes with SIGSTOP.

        Raises:
            FaultError: there are none, or one has ended.
        """
        there = list(self._cluster.clients.values())
        if not there:
            raise FaultError("there are no client processes to freeze", "use --client-processes")
        count = {"one": 1, "half": (len(there) + 1) // 2, "all": len(there)}[self._params.target]
        self._hit = tuple(there[(self._params.first + number) % len(there)] for number in range(count))
        if dead := [host.name for host in self._hit if host.state() != "running"]:
            raise FaultError(f"these client processes are not running: {', '.join(dead)}", HINT)
        for host in self._hit:
            host.signal(SIGSTOP)
        return {"clients": [host.name for host in self._hit]}

    async def verify(self) -> dict[str, Any]:
        return {"states": await self._wait({"paused"}, "the client processes were not frozen")}

    async def heal(self) -> dict[str, Any]:
        for host in self._hit:
            host.signal(SIGCONT)
        return {"states": await self._wait({"running", "dead"}, "client processes are still frozen after the heal")}

    async def _wait(self, wanted: set[str], what: str) -> dict[str, str]:
        found: dict[str, str] = {}

        async def look() -> list[str]:
            found.update((host.name, host.state()) for host in self._hit)
            return [f"{name} is {state}" for name, state in found.items() if state not in wanted]

        await until(look, what, HINT)
        return found


FAMILY = Family(
    name="freeze",
    summary="stops client processes with SIGSTOP, and resumes them later",
    params=FreezeParams,
    choose=choose,
    build=Freeze,
    effects=(),
    holds=("clients",),
    cluster_wide=True,
    uses=(CLIENT_PROCESSES,),
)
