"""Lag: a server is paused until it is far behind, and then hits a file I/O failpoint while it catches up.

A catch-up runs code that nothing else reaches, such as the installation of a snapshot. To hit that code, the fault
waits for a file operation that the healthy servers did not perform during the pause, and counts `nth` from there. If no
such operation occurs, any file operation triggers it. The heal always restarts the server, to reveal what it has on
disk.

The base classes call `_plan_stages`, arm the failpoints, and then run `_do_work` in the background. `during` names an
admin action to request meanwhile; "work" requests none.

The fault is verified like a pause and like a crash-point. If the server reaches no failpoint, the verdict has a note.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.capabilities import actions_of
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.families.crash_point import Action, CrashPoint, CrashPointParams
from kingslayer.nemesis.families.pause import Pause, PauseParams
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import PAUSE_S
from kingslayer.nemesis.points import (
    WHY_NOT_IN_ALL,
    WORDING,
    WaitPhase,
    administer,
    choose_during,
    choose_hold_ms,
    summed,
)
from kingslayer.nemesis.targets import pick_nodes

ACTIONS: Final[tuple[Action, ...]] = ("kill", "kill", "power", "fail", "delay", "delay", "delay")
"""The actions of random plans. Repeats make an action more likely."""
FILL_LOG: Final = "fill-log"
BEHIND_S_MAX: Final = 600
PATIENCE_S: Final = 30.0
"""The timeout for filling the log, and for the catch-up. The checkers judge a server that never catches up."""
WORKS_AT_ONCE: Final = 3
"""The number of concurrent admin requests during the catch-up, so that one is almost always in progress."""
CATCH_UP_STAGE_END: Final = 0.75
"""For this fraction of the wait, only the file operations of a catch-up trigger the fault. Later, any does."""
WITHIN_S_MIN: Final = 3.0
"""The shortest wait for the failpoint, however short the scheduled fault is."""
AFTERWARDS_S: Final = 0.3
"""How long clients may use a server after it has caught up, before the heal restarts it."""


class LagParams(CrashPointParams, frozen=True, kw_only=True):
    """One server is paused until it is far behind, and resumes with a [crash-point](#crash-point) armed.

    This tests the code that runs only while a server catches up, such as the installation of a snapshot. The admin
    operation in `during` is repeated until the server is ready.

        kingslayer run etcd:3.5.1 --nodes 3 --nemesis lag --option settings=small --workload watch --option watches=long
    """

    behind_s: float = 1.0
    """The minimum length of the pause.

    On etcd, kingslayer meanwhile commits up to about 7,000 entries that change no data. With `settings=small`, the
    leader must then send a snapshot.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        if len(self.nodes) != 1:
            raise ValueError(
                "only one node can lag: `target` must be 'one' or 'leader', and `nodes` must name exactly one node"
            )
        if self.during == "start":
            raise ValueError("`during` cannot be 'start', because this fault pauses the server and does not restart it")
        if not 0 <= self.behind_s <= BEHIND_S_MAX:
            raise ValueError(f"behind_s must be between 0 and {BEHIND_S_MAX}")


def choose(random: Random, nodes: Sequence[str]) -> LagParams:
    """Choose a random node to pause, a failpoint action, and which system call of the catch-up triggers it.

    Half of the faults request no admin action. `nth` spreads the hits over the steps of a catch-up.
    """
    target = pick_nodes(random, nodes, "one")
    action = random.choice(ACTIONS)
    during = choose_during(random, {"work": 3, "compact": 1, "defragment": 1, "snapshot": 1})
    hold_ms = choose_hold_ms(random, action)
    nth = random.randint(1, 16)
    return LagParams(*target, action=action, hold_ms=hold_ms, nth=nth, during=during)


class LagFault(CrashPoint):
    """A fault that pauses a server until it lags, resumes it, and triggers a failpoint while it catches up."""

    def __init__(self, cluster: Cluster, params: LagParams) -> None:
        super().__init__(cluster, replace(params, within_s=max(params.within_s, WITHIN_S_MIN)))
        (self._name,) = params.nodes
        self._behind_s = params.behind_s
        self._pause = Pause(cluster, PauseParams("one", params.nodes))
        self._evidence: dict[str, Any] = {}

    async def verify(self) -> dict[str, Any]:
        """Verify the failpoint's action, and add how long the server was paused and how its log was filled."""
        return self._evidence | await super().verify()

    async def heal(self) -> dict[str, Any]:
        """Kill and restart the server even if it has survived, to reveal what the catch-up left on its disk."""
        await self._disarm()
        await self._kill([self._name])
        return await super().heal()

    def _effects(self) -> list[Effect]:
        """Return the failpoint's effects, and the pause and the restart that every lag has."""
        return [*dict.fromkeys((Effect.PAUSES, Effect.RESTARTS, *super()._effects()))]

    def _provokes(self) -> bool:
        """Return True: `_do_work` must always run, because it resumes the paused server."""
        return True

    def _must_finish(self, name: str) -> bool:
        """Return whether to wait for the end of the catch-up, which may never come after a crash or an I/O error."""
        return name not in self.hits or self.hits[name].action == "delay"

    async def _plan_stages(self) -> list[WaitPhase]:
        """Pause the server until it lags, and return a plan for arming failpoints in the file I/O of its catch-up.

        The system calls that the other servers make during the pause count as routine, and not as part of a catch-up.
        """
        params = self._params
        loop = asyncio.get_running_loop()
        await self._until_it_serves()  # otherwise its start-up I/O would be mistaken for the catch-up
        await self._points[self._name].watch(params.watched())
        sites_before = summed(await asyncio.gather(*(points.sites() for points in self._other_points)))

        await self._pause.inject()
        await self._pause.verify()
        start_s = loop.time()
        await asyncio.gather(asyncio.sleep(self._behind_s), self._fill_log())
        self._evidence["paused_s"] = round(loop.time() - start_s, 1)

        sites_after = summed(await asyncio.gather(*(points.sites() for points in self._other_points)))
        routine_sites = tuple(
            name
            for name, site in sites_after.items()
            if name not in sites_before or site.visits > sites_before[name].visits
        )
        # With `after`, counting starts at the first site that is not routine. The second stage lasts for the rest of
        # the wait.
        return [
            WaitPhase(CATCH_UP_STAGE_END, params.nth, params.site, after=routine_sites),
            WaitPhase(1.0, site=params.site),
        ]

    async def _fill_log(self) -> None:
        """Grow the log through another node, if the system can, so that the paused server falls far behind."""
        system = self._cluster.system
        if fill := actions_of(system).get(FILL_LOG):
            other = next(node for name, node in self._cluster.nodes.items() if name != self._name)
            with contextlib.suppress(OSError):  # also a timeout: another fault may keep the cluster from working
                self._evidence |= await asyncio.wait_for(fill(system, other), PATIENCE_S)

    async def _do_work(self, name: str) -> None:
        """Resume the server, and keep requesting the admin action named in `during` until the server is ready."""

        async def repeat() -> None:
            while self._during != "work":
                await administer(self._cluster, name, self._during)
                await asyncio.sleep(PAUSE_S)

        await self._pause.heal()
        repeating = [asyncio.create_task(repeat()) for _ in range(WORKS_AT_ONCE)]
        try:
            await self._until_it_serves()
        finally:
            for task in repeating:
                task.cancel()
        await asyncio.sleep(AFTERWARDS_S)

    async def _until_it_serves(self) -> None:
        """Wait until the target server is ready or dead, for at most PATIENCE_S."""
        node = self._cluster.nodes[self._name]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                while await node.state() != "dead":
                    with contextlib.suppress(Exception):  # an error in `ready` means "not yet"
                        if await self._cluster.system.ready(node):
                            return
                    await asyncio.sleep(PAUSE_S)


FAMILY = Family(
    name="lag",
    summary="pauses one server until it is far behind; a failpoint hits it while it catches up",
    params=LagParams,
    choose=choose,
    build=LagFault,
    effects=(Effect.PAUSES, Effect.RESTARTS, Effect.COMPACTS, Effect.FAILS_CALLS),
    resources=("servers", "flushes"),
    cluster_wide=True,  # the others must go on
    nodes_min=3,
    why_not_in_all=WHY_NOT_IN_ALL,
    uses=("file_points",),
    may_use=("disk",),
    decides=("site", "nth"),
    wording=WORDING,
)
