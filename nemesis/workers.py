"""The interface through which faults control library workers, and the breakpoints that select a worker.

A signal at a random time would nearly always come between two calls, where little can go wrong. So a fault sets a
breakpoint inside a call, and hits the first worker that gets there. A call that is refused sends fewer requests than
one that succeeds, so a late breakpoint selects the winner of a race. sites.py chooses among the sites in a library.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Annotated, Any, Final, Generic, Literal, NamedTuple, Protocol, TypeVar

import msgspec

from kingslayer.api.nodes import BasicNode
from kingslayer.api.relays import ClientLink
from kingslayer.nemesis.measure import PAUSE_S
from kingslayer.nemesis.sites import END, CallAim, Sites, parts_of, site_of
from kingslayer.nemesis.targets import Params

Side = Literal["take", "give"]
"""The kind of a call: "take" for calls such as acquire, and "give" for all others, such as release."""

RAREST: Final = "rarest"
"""A value of `Point.site` that lets the fault choose its code location at run time, rarely reached ones first."""

REACH_MIN_S: Final = 0.25
"""The shortest wait at a breakpoint, however often earlier waits have timed out."""


class Point(Params, frozen=True, omit_defaults=True):
    """The breakpoint inside a library call at which a fault hits a worker.

    Attributes:
        call: the kind of library call to stop in: "take" for calls such as acquire, or "give" for all others.
        request: the worker is hit before it sends its request of this number, from 2. 0 sets no breakpoint, and hits
            the present holder wherever it is.
        params: the underlying fault family's parameters, other than its target.
        site: a code location such as "claim at queue.py:15", or RAREST. It is tried before `call` and `request`. A
            stored schedule has the location at which the fault was injected.
    """

    call: Side
    request: Annotated[int, msgspec.Meta(ge=0)]
    params: dict[str, Any] = msgspec.field(default_factory=dict)
    site: str = ""

    def __post_init__(self) -> None:
        if self.request == 1:
            raise ValueError(
                "`request` must be 0, or at least 2: with 1, the fault would hit before the call has sent any request"
            )


class WorkerTarget(BasicNode, Protocol):
    """A worker process as a fault target. Once a fault has signalled it, nothing restarts it until `heal`."""

    async def heal(self) -> None:
        """Heal the worker's fault, and restart its process if it is dead."""


class _Arrival(NamedTuple):
    """A worker that has stopped at a breakpoint. It goes on when `was_hit` is resolved."""

    worker: str
    method: str
    location: str
    was_hit: asyncio.Future[bool]


@dataclass(slots=True)
class Breakpoint:
    """An armed breakpoint, at which workers' library calls wait so that a fault can hit them.

    Attributes:
        point: the kind of call and the request number to stop at, unless `site` or `but` is set.
        cancels: whether a call that is hit is to be cancelled. Only async calls have such a breakpoint.
        site: the only code location (site) to stop at.
        but: if set, stop at any site except these.
        is_rare: whether few calls reach the breakpoint. Workers then let leases expire, to exercise rare code paths.
        needs_winner: whether an async request stops only if it is likely to succeed.
    """

    point: Point
    cancels: bool = False
    site: str = ""
    but: tuple[str, ...] | None = None
    is_rare: bool = False
    needs_winner: bool = True
    arrivals: asyncio.Queue[_Arrival] = field(default_factory=asyncio.Queue)
    is_set: bool = True

    def aim(self, method: str, side: Side) -> CallAim:
        """Return where a worker's call of `method` must stop for this breakpoint, if anywhere.

        An empty location with request 0 means that the call never stops. A cancellation stops a call only at an await.
        """
        if self.but is not None:
            return CallAim(
                but=tuple(location for site_method, location in map(parts_of, self.but) if site_method == method),
                waits=self.cancels,
            )
        if self.site:
            site_method, location = parts_of(self.site)
            return CallAim(location=location if site_method == method else "")
        return CallAim(self.point.request if side == self.point.call else 0)

    async def reached(self, worker: str, method: str, location: str) -> bool:
        """Report that a worker has reached this breakpoint, and return whether the fault then hit that worker."""
        if not self.is_set:
            return False
        arrival = _Arrival(worker, method, location, asyncio.Future())
        self.arrivals.put_nowait(arrival)
        # The fault sets the result even if this call is cancelled, so the future must not be cancelled with it.
        return await asyncio.shield(arrival.was_hit)


W = TypeVar("W", bound=WorkerTarget)


@dataclass
class WorkerGroup(Generic[W]):
    """The workers of a library or a job queue. Implements protocols.NodeGroup.

    Attributes:
        holder: returns the worker that most recently got a lock, a task or the leadership.
        spared: returns the worker that a fault hits only if there is no other; None if there is none.
        relays: the link of each worker to the server; empty without a server.
        reach_s: how long to wait for a worker to reach a breakpoint; 0 if breakpoints are not supported.
        pause_s: the minimum length of a pause, so that the paused worker's lease expires.
        breakpoint: None while no fault waits for a worker.
        sites: how often each location in the library's code was reached, and tested with a fault.
        loss_of: given an isolated worker, returns a predicate for whether another worker has taken over its lease.
        loss_s: how long a fault may be extended to wait for that takeover; 0 if nothing expires.
        overlap_s: how long the fault continues after the takeover, so that two simultaneous holders can be observed.
    """

    holder: Callable[[], str | None]
    nodes: dict[str, W] = field(default_factory=dict)
    spared: Callable[[], str | None] = lambda: None
    relays: Mapping[str, ClientLink] = field(default_factory=dict)
    reach_s: float = 0.0
    pause_s: float = 0.0
    breakpoint: Breakpoint | None = None
    sites: Sites = field(default_factory=Sites)
    loss_of: Callable[[str], Callable[[], bool]] = lambda name: lambda: True
    loss_s: float = 0.0
    overlap_s: float = 0.0
    _misses: int = 0

    async def leader(self) -> str | None:
        """Return the worker that most recently got a lock, a task or the leadership."""
        return self.holder()

    async def restart(self, name: str) -> None:
        """Heal a worker's fault, and restart its process if it is dead."""
        await self.nodes[name].heal()

    async def outlast(self, is_lost: Callable[[], bool]) -> None:
        """Wait until another worker has taken over an isolated worker's lock or task, as `is_lost` reports.

        If the wait times out, the timeout is halved for later faults, so that a library without takeovers does not
        prolong each of them.
        """
        loop = asyncio.get_running_loop()
        if is_lost() or not self.loss_s:
            return
        deadline_s = loop.time() + self.loss_s
        while not is_lost():
            if loop.time() > deadline_s:
                self.loss_s /= 2
                return
            await asyncio.sleep(PAUSE_S)
        await asyncio.sleep(self.overlap_s)

    async def catch_at_site(
        self, point: Point, action: str, strike: Callable[[str], Awaitable[bool]], *, cancels: bool = False
    ) -> dict[str, Any]:
        """Wait until a worker reaches the code location `point.site`, and call `strike` to inject the fault there.

        If `point.site` is RAREST, wait at the rarely reached locations first, and then at a frequent one. Return which
        worker was caught where, or {} if none was.
        """
        stages: list[tuple[Breakpoint, tuple[str, ...]]] = []  # each breakpoint, with the sites that it waits for
        if point.site == RAREST:
            rare, others, steady = self.sites.choose(action, cancels, salt=f"{point.call} {point.request}")
            if rare:
                stages.append((Breakpoint(point, cancels, but=others, is_rare=True), rare))
            if steady:
                stages.append((Breakpoint(point, cancels, steady), (steady,)))
        elif point.site:
            stop = Breakpoint(point, cancels, point.site, is_rare=not self.sites.is_steady(point.site))
            stages.append((stop, (point.site,)))

        for stop, awaited in stages:
            if caught := await self.catch(stop, strike):
                site = site_of(caught["inside"], caught["at"])
                self.sites.had_turn(action, site, is_hit=True)
                return caught | {"site": site}
            for site in awaited:
                self.sites.had_turn(action, site, is_hit=False)
        return {}

    async def catch(self, stop: Breakpoint, strike: Callable[[str], Awaitable[bool]]) -> dict[str, Any]:
        """Set a breakpoint, and try to inject the fault (`strike`) into each worker that stops there, until it works.

        Each timeout at a frequently reached breakpoint halves the next wait, so that a lock that is stuck does not
        prolong the run.

        Returns:
            Which worker was hit where; empty if none was.
        """
        self.breakpoint = stop
        timeout_s = max(REACH_MIN_S, self.reach_s * 0.5**self._misses)
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        waiting: list[_Arrival] = []
        try:
            while arrival := await _next_arrival(stop.arrivals, deadline_s):
                waiting.append(arrival)
                if stop.cancels and arrival.location == END:
                    break  # the call has ended before the breakpoint, so there is nothing to cancel
                arrival.was_hit.set_result(await strike(arrival.worker))
                if arrival.was_hit.result():
                    self._misses = 0
                    return {"nodes": [arrival.worker], "inside": arrival.method, "at": arrival.location}

            # An arrival shows that the library is not stuck. A timeout at a rare site says nothing either way.
            if arrival:
                self._misses = 0
            elif not stop.is_rare:
                self._misses += 1
            return {}
        finally:
            self.breakpoint = None
            stop.is_set = False

            # Let every worker go on that has stopped but was not hit.
            while not stop.arrivals.empty():
                waiting.append(stop.arrivals.get_nowait())
            for pending in waiting:
                if not pending.was_hit.done():
                    pending.was_hit.set_result(False)


async def _next_arrival(arrivals: asyncio.Queue[_Arrival], deadline_s: float) -> _Arrival | None:
    """Return the next worker that stops at a breakpoint; None if none does before the deadline."""
    with suppress(TimeoutError):
        async with asyncio.timeout_at(deadline_s):
            return await arrivals.get()
    return None
