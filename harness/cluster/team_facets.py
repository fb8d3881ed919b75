"""The library for teams as facets of any system, so that the workloads test it: `--facet lock=team`.

Each object uses one node, and nothing is renewed in the background. After an unknown outcome, the library looks what
happened. So a call here can send several requests, but it has one effect at most.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

from kingslayer.clusters.systems.shared.elections import Won, changes_of_leader
from kingslayer.errors import Definite, Indefinite
from kingslayer.facets import Claim, ElectionEvent, Facet, Grant, Leadership, Task, TaskStatus
from kingslayer.protocols import Node
from kingslayer.team import belief
from kingslayer.team.calls import Calls, UnreachableError
from kingslayer.team.holds import FileHolds
from kingslayer.team.keeping import LeasedKey
from kingslayer.team.leading import Elections
from kingslayer.team.records import Records
from kingslayer.team.sure_tasks import SureTasks

POLL_S: Final = 0.05
SUFFIX: Final = "=team"

FacetFactory = Callable[[Any, Mapping[str, Any]], Facet]


class _TeamFacet:
    """The base: the library on the facets of one node.

    Attributes:
        needs: the facets of the system that it uses.
    """

    needs: Sequence[str] = ("register", "leases")

    def __init__(self, facets: Mapping[str, FacetFactory], node: Node, options: Mapping[str, Any]) -> None:
        self._calls = {name: Calls([partial(facets[name], node, options)], node.name) for name in self.needs}

    async def open(self) -> None:
        """Connect. The library connects when it needs to, so this asks for something."""
        for name, calls in self._calls.items():
            await calls.once("status" if name == "tasks" else "read", "team/nothing")

    async def close(self) -> None:
        """Disconnect."""
        for calls in self._calls.values():
            await calls.close()


class TeamLock(_TeamFacet):
    """Locks are holds of files. They have no fencing tokens."""

    def __init__(self, facets: Mapping[str, FacetFactory], node: Node, options: Mapping[str, Any]) -> None:
        super().__init__(facets, node, options)
        self._leases = self._calls["leases"]
        self._holds = FileHolds(secrets.token_hex(4), self._leases, Records(self._calls["register"]), belief.now_s)
        self._keys: dict[Any, LeasedKey] = {}

    async def acquire(self, key: str, ttl_s: float) -> Grant:
        """Wait until nobody holds the file."""
        while True:
            if (grant := await self._take(key, ttl_s)) is not None:
                return grant
            await asyncio.sleep(POLL_S)

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Hold the file if nobody else does."""
        if (grant := await self._take(key, ttl_s)) is None:
            raise Definite("somebody else holds it")
        return grant

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        """Renew the lease."""
        return await self._keys[grant.id].renew()

    async def release(self, grant: Grant) -> bool:
        """End the lease."""
        return await self._keys[grant.id].end()

    async def is_held(self, grant: Grant) -> bool:
        """Ask whether the key of the hold exists."""
        return await self._leases.once("read", grant.id) is not None

    async def _take(self, file: str, ttl_s: float) -> Grant | None:
        with _honest():
            key = await self._holds.take(file, ttl_s)
        if key is None:
            return None
        self._keys[key.name] = key
        return Grant(file, key.name, ttl_s=key.ttl_s)


class TeamElection(_TeamFacet):
    """Elections. The term is the epoch."""

    def __init__(self, facets: Mapping[str, FacetFactory], node: Node, options: Mapping[str, Any]) -> None:
        super().__init__(facets, node, options)
        self._elections = Elections(self._calls["leases"], Records(self._calls["register"]), belief.now_s)
        self._won: Won[LeasedKey] = Won()

    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Wait until nobody leads, and lead."""
        while True:
            with _honest():
                state = await self._elections.look(election)
                if state.agent is None and (won := await self._elections.take(election, candidate, ttl_s, state.epoch)):
                    state, self._won[election, won[0].epoch] = won
                    return Leadership(candidate, state.epoch)
            await asyncio.sleep(POLL_S)

    async def renew(self, election: str, leadership: Leadership) -> bool:
        """Renew the lease."""
        return await self._won[election, leadership.term].renew()

    async def resign(self, election: str, leadership: Leadership) -> bool:
        """End the lease."""
        return await self._won[election, leadership.term].end()

    async def leader(self, election: str) -> Leadership | None:
        """Return who leads."""
        with _honest():
            state = await self._elections.look(election)
        return None if state.agent is None else Leadership(state.agent, state.epoch)

    async def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield who leads now, and every change that a later look shows."""
        async for event in changes_of_leader(partial(self.leader, election), POLL_S):
            yield event


class TeamTasks(_TeamFacet):
    """Tasks. The library knows whether a task was added, and whether a result counts. It lets claims be unknown."""

    needs = ("tasks",)

    def __init__(self, facets: Mapping[str, FacetFactory], node: Node, options: Mapping[str, Any]) -> None:
        super().__init__(facets, node, options)
        self._tasks = self._calls["tasks"]
        self._sure = SureTasks(self._tasks)

    async def submit(self, task: Task) -> None:
        """Add a task."""
        with _honest():
            await self._sure.submit(task)

    async def claim(self, worker: str, capabilities: Sequence[str], task: str | None = None) -> Claim:
        """Claim a task."""
        return await self._tasks.once("claim", worker, capabilities, task)  # type: ignore[no-any-return]

    async def complete(self, claim: Claim, result: Any) -> None:
        """Report the result."""
        with _honest():
            while (status := await self._sure.end(claim, result)) is not None:
                if status.state != "claimed" or status.epoch != claim.epoch:
                    raise Definite("the claim has ended")

    async def fail(self, claim: Claim, error: str) -> None:
        """Give the task back."""
        await self._tasks.once("fail", claim, error)

    async def status(self, task: str) -> TaskStatus | None:
        """Return the status."""
        with _honest():
            return await self._sure.status(task)

    async def offer(self, claim: Claim, worker: str) -> Claim:
        """Hand a task over."""
        return await self._tasks.once("offer", claim, worker)  # type: ignore[no-any-return]

    async def steal(self, claim: Claim, worker: str, capabilities: Sequence[str]) -> Claim:
        """Take a task over."""
        return await self._tasks.once("steal", claim, worker, capabilities)  # type: ignore[no-any-return]


@contextmanager
def _honest() -> Iterator[None]:
    """Let a service that does not answer be an unknown outcome."""
    try:
        yield
    except UnreachableError as error:
        raise Indefinite(error.message) from None


KINDS: Final[Mapping[str, type[_TeamFacet]]] = {
    f"lock{SUFFIX}": TeamLock,
    f"election{SUFFIX}": TeamElection,
    f"tasks{SUFFIX}": TeamTasks,
}


def facet_factory(facets: Mapping[str, FacetFactory], name: str) -> FacetFactory | None:
    """Return what makes a facet of a system, or the library's facet on top of that system; None if there is neither.

    Args:
        facets: of the system.
        name: such as "lock" or "lock=team".
    """
    if name in KINDS and all(needed in facets for needed in KINDS[name].needs):
        return partial(KINDS[name], facets)
    return facets.get(name)
