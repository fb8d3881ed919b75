"""Crash point: a server is held in a system call on a data file, and then killed, or its call is torn, failed or late.

Each action stays within what a machine may do to a correct server:

- kill, power: as in the families of these names. The held call never happens.
- tear: the power fails when all earlier writes, and the first sectors of this one, have reached the disk.
- fail: the call returns EIO and does nothing. The server may end or give up, so the heal starts it again.
- delay: the disk is slow.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Sequence
from random import Random
from typing import Any, Final, Literal

from kingslayer.effects import Effect
from kingslayer.errors import Definite, OpError
from kingslayer.nemesis.families.power import Power, PowerParams
from kingslayer.nemesis.family import Family, log_uniform
from kingslayer.nemesis.measure import every, signal_servers, wait_states
from kingslayer.nemesis.points import INTERVAL_S, WHY_NOT_IN_ALL, AtPoint, PointParams, Stage, choose_hold_ms
from kingslayer.nemesis.targets import pick
from kingslayer.protocols import Cluster, HasAdministration

Action = Literal["kill", "power", "tear", "fail", "delay"]
During = Literal["work", "start", "compact", "defragment", "snapshot"]
ACTIONS: Final[tuple[Action, ...]] = ("kill", "kill", "power", "power", "tear", "fail", "delay")
DURING: Final[dict[During, int]] = {"work": 15, "start": 2, "compact": 1, "defragment": 1, "snapshot": 1}
"""With their weights in a plan."""


class CrashPointParams(PointParams, frozen=True, kw_only=True):
    """Parameters of a crash point.

    Attributes:
        action: what happens after the hold. Where nodes have no disk of their own, "power" only kills.
        nth: which call at the site is held, counted from the start of the wait.
        during: "start" kills the servers first, and starts them. An action of the family admin is asked of them, if the
            system has it. Without a site, such a fault takes the nth site of this work.
    """

    action: Action
    nth: int = 1
    during: During = "work"

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.nth < 1:
            raise ValueError("nth is 1 or more")


def choose(random: Random, nodes: Sequence[str]) -> CrashPointParams:
    """Choose the servers, the action and the call."""
    target, action = pick(random, nodes), random.choice(ACTIONS)
    hold_ms = choose_hold_ms(random, action)
    (during,) = random.choices(list(DURING), list(DURING.values()))
    return CrashPointParams(
        *target, action=action, hold_ms=hold_ms, nth=int(log_uniform(random, 1, 12, 2)), during=during
    )


class CrashPoint(AtPoint):
    """Servers that are hit in a system call."""

    def __init__(self, cluster: Cluster, params: CrashPointParams) -> None:
        has_disks = all(hasattr(node, "disk") for node in cluster.nodes.values())
        action = "kill" if params.action == "power" and not has_disks else params.action
        super().__init__(cluster, params, lambda node: node.file_points, action, params.nth)
        self._during = params.during
        self._notes = {} if action == params.action else {"note": "no disk of its own, so the power stayed on"}
        self._work: list[asyncio.Task[None]] = []
        self._power: Power | None = None
        if self._during not in ("work", "start", *getattr(cluster.system, "actions", ())):
            self._during = "work"

    async def inject(self) -> dict[str, Any]:
        """See AtPoint. What was asked of the servers is a fault even if no point comes."""
        logs = await self._log_sizes()
        try:
            decided = await super().inject() | self._notes | {"nth": next(iter(self.hits.values())).nth}
        except Definite as missed:
            if self._during == "work":
                raise
            decided = {"hits": {}, "note": str(missed)}
        finally:
            await self._end_work()
        if self._action == "power" and self.hits:
            self._power = Power(self._cluster, PowerParams("one", tuple(self.hits)))
            await self._power.cut()
        asked = {} if self._during == "work" else {"nodes": self._params.nodes}
        return decided | logs | asked | {"during": self._during}

    async def verify(self) -> dict[str, Any]:
        return (await self._power.verify() if self._power else {}) | await super().verify()

    async def heal(self) -> dict[str, Any]:
        """Start the dead servers. One whose call failed may have given up without dying, so it is killed first."""
        await self._disarm()
        await self._kill([name for name, hit in self.hits.items() if hit.action == "fail"])
        if self._power:
            await self._power.mend()
        return await self._log_sizes() | await super().heal()

    async def _kill(self, names: Sequence[str]) -> None:
        await signal_servers(self._cluster.nodes, names, signal.SIGKILL)
        await wait_states(self._cluster.nodes, names, {"dead"}, "not dead")

    async def _log_sizes(self) -> dict[str, Any]:
        """Return how long the logs are. What a server logs between a failed call and the heal is no anomaly."""
        if self._action != "fail":
            return {}
        nodes, logs = self._cluster.nodes, self._cluster.system.logs
        return {"logs": {f"{name}/{log}": await nodes[name].size(log) for name in self._params.nodes for log in logs}}

    def _may_hit(self, site: str) -> bool:
        return super()._may_hit(site) and (self._action != "tear" or site.startswith("write "))

    async def _look(self) -> list[Stage]:
        planned = await super()._look()
        if self._during == "start":
            await self._kill(self._params.nodes)
        if self._during != "work" and not self._params.site:
            but = () if self._during == "start" else planned[0].but  # in a start, steady sites do other work
            planned[0] = planned[0]._replace(nth=self._nth, but=but)
        return planned

    async def _begin(self) -> None:
        if not self._work and self._during != "work":
            work = self._cluster.restart if self._during == "start" else self._administer
            self._work = [asyncio.create_task(work(name)) for name in self._params.nodes]

    async def _administer(self, name: str) -> None:
        system = self._cluster.system
        assert isinstance(system, HasAdministration)
        with contextlib.suppress(OSError, OpError):  # its server may die meanwhile
            await system.actions[self._during](system, self._cluster.nodes[name])

    async def _end_work(self) -> None:
        """Stop waiting for servers that may never answer. A start without a hit goes on: it may be half-way."""
        for name, task in zip(self._params.nodes, self._work, strict=False):
            if self._during != "start" or name in self.hits:
                task.cancel()
        if self._work:
            await asyncio.wait(self._work)
        await every((task for task in self._work if not task.cancelled()), self._during)


FAMILY = Family(
    name="crash-point",
    summary="holds a call on a data file, then: kill, power, tear, fail, delay; targets as pause",
    params=CrashPointParams,
    choose=choose,
    build=CrashPoint,
    effects=(Effect.RESTARTS, Effect.COMPACTS, Effect.FAILS_CALLS),
    holds=("servers",),
    why_not_in_all=WHY_NOT_IN_ALL,
    uses=("file_points",),
    may_use=("disk",),
    interval_s=INTERVAL_S,
    decides=("site", "nth"),
)
