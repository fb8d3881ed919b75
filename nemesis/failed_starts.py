"""The action `start` of the fault `statement`: restarts the replicas, each time with another error of the database.

All replicas get the error, because a healthy one would hide a background job that never began. The restarts end as soon
as the replicas do less than before, because the next restart would repair them. The checkers then judge what is left.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from kingslayer.api.parts import SeenStatement
from kingslayer.api.protocols import Cluster
from kingslayer.api.topology import topology_of
from kingslayer.nemesis.measure import signal_servers, states, wait_states
from kingslayer.nemesis.statement_relays import Relays
from kingslayer.platforms.signals import SIGKILL

START: Final = "start"
POLL_S: Final = 0.1
READY_S: Final = 30.0
"""How long one round waits for the replicas: the default `timeout_s` of a boot."""
SETTLE_S: Final = 0.3
"""A server may open its port first, and start its background jobs then."""
RESUME_S: Final = 5.0
"""How long a statement may stay away after a start, besides twice its longest absence before."""
ROUNDS_S: Final = 45.0
"""No round begins after this time. A start that checks a large schema has hundreds of statements."""
_LATER_CONNECTIONS: Final = ("connection 2", "connection 3")


class FailedStarts:
    """The restarts of one fault.

    Attributes:
        is_complete: whether a start has met no new error, so that each step has failed once.
    """

    def __init__(self, cluster: Cluster, relays: Relays, names: Sequence[str]) -> None:
        self.is_complete = False
        self._cluster = cluster
        self._relays = relays
        self._names = names
        self._clock = asyncio.get_running_loop().time

    async def play(self, wanted: Sequence[str] | None) -> None:
        """Restart the replicas until each `wanted` step of their start has failed once.

        If `wanted` is None, or none of its steps occurs, let every step fail once.
        """
        routine = (await self._relays.report()).seen
        end_s = self._clock() + ROUNDS_S
        hits = 0
        while not self.is_complete and self._clock() < end_s:
            await self._restart(wanted)
            # Stay armed when the clients resume: their first request may open the first connection, or load a script.
            # Spare the routine statements, which the fault's other actions cover.
            await self._relays.arm(START, self._names, wanted, spared=[*routine, *_LATER_CONNECTIONS])
            if not await self._resumes(routine):
                break

            earlier_hits = hits
            hits = len((await self._relays.report()).hits)
            if wanted and not hits:
                wanted = None
            else:
                self.is_complete = hits == earlier_hits
        await self._relays.arm(START, (), ())  # disarm

    async def _restart(self, wanted: Sequence[str] | None) -> None:
        """Kill the replicas, and wait until they serve. The clients pause, so each statement belongs to the start."""
        cluster = self._cluster
        cluster.traffic.stops.add(START)
        try:
            await self._relays.arm(START, (), ())  # disarm
            await signal_servers(cluster.nodes, self._names, SIGKILL)
            await wait_states(cluster.nodes, self._names, {"dead"}, "the servers did not all die after SIGKILL")
            await self._relays.arm(START, (), ())  # the relay counts connections from here on
            hits = len((await self._relays.report()).hits)
            await self._relays.arm(START, self._names, wanted)

            begin_s = self._clock()
            while self._clock() < begin_s + READY_S:
                if await self._supervise() and await self._has_started(begin_s, hits):
                    break
                await asyncio.sleep(POLL_S)
            await asyncio.sleep(SETTLE_S)
        finally:
            cluster.traffic.stops.discard(START)

    async def _has_started(self, since_s: float, earlier_hits: int) -> bool:
        """Return whether an orchestrator has come as far as its store. Without `ready`, it seems to serve at once.

        Other replicas may connect only at their first request.
        """
        if not topology_of(self._cluster.system).is_orchestrator:
            return True
        waited_s = self._clock() - since_s
        report = await self._relays.report()
        return len(report.hits) > earlier_hits or any(seen.idle_s < waited_s for seen in report.seen.values())

    async def _resumes(self, usual: Mapping[str, SeenStatement]) -> bool:
        """Return whether all replicas serve, and each statement that used to recur comes again."""
        begin_s = self._clock()
        # A statement still recurs if it has been absent for less than twice its longest gap.
        recurring = [name for name, seen in usual.items() if seen.idle_s < 2 * seen.gap_s]
        end_s = begin_s + RESUME_S + 2 * max((usual[name].gap_s for name in recurring), default=0)
        while self._clock() < end_s:
            await asyncio.sleep(SETTLE_S)
            waited_s = self._clock() - begin_s
            seen = (await self._relays.report()).seen
            if await self._supervise() and all(seen[name].idle_s < waited_s for name in recurring):
                return True
        return False

    async def _supervise(self) -> bool:
        """Start the dead replicas, as a supervisor would. Return whether all of them serve."""
        cluster = self._cluster
        for name, state in (await states(cluster.nodes, self._names)).items():
            if state == "dead":
                await cluster.restart(name)
        return not any(await asyncio.gather(*map(cluster.why_silent, self._names)))
