"""The workload `leadership`, for servers that only elect a leader: clients keep looking for the node that leads."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final, Protocol

from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Checker
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.generator import Generator, calls
from kingslayer.history.op import FIND_LEADER, Call
from kingslayer.workloads.workload import LAST, STUCK_S, FacetClient, Traits, until_changed

NAME: Final = "leadership"
FIND: Final = FIND_LEADER


class _Roles(Facet, Protocol):
    async def require_leader(self) -> int | None:
        """Return the node's term if it says that it leads, or else raise NotLeader."""


class LeadershipClient(FacetClient):
    """The client of the leadership workload. It changes nothing."""

    _facet: _Roles

    async def invoke(self, call: Call) -> Any:
        """Ask the client's node whether it leads."""
        return {"term": await self._facet.require_leader()}


class LeadershipWorkload:
    """Clients change nothing. Their operations pace the faults, and the checkers read the nodes' statuses and logs.

    It is the only workload of [a server that only elects a leader](description.md#servers-that-only-elect-a-leader).
    """

    name = NAME
    summary = "clients look for the node that leads; a successor must come, and a term has one leader"
    facets: Sequence[str] = (NAME,)
    options: Mapping[str, Sequence[str]] = MappingProxyType({})
    # Faults wait until an operation in `stores` has succeeded. Here that means that a leader was found.
    traits = Traits(stores=(FIND,), only_probes=True)
    client = LeadershipClient

    def __init__(self, options: Mapping[str, Any]) -> None:
        pass

    def generator(self) -> Generator:
        """Return an infinite series of searches for the leader."""
        return calls(_find)

    def final(self) -> Generator:
        """Return tries until one finds a leader.

        `until_changed` is used only for its retries by one client. The key LAST has no meaning here.
        """
        return until_changed(LAST, _find)

    def checkers(self) -> Sequence[Checker]:
        """Return the checker that a leader is found after the last heal."""
        return [Liveness([FIND], STUCK_S)]


def _find(_: Random) -> Call:
    return Call(FIND)
