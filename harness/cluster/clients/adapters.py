"""Finds the client that a name such as "lock" or "lock=team" stands for."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Protocol

from kingslayer.api.protocols import FacetFactory
from kingslayer.border import ByName


class FacetAdapter(Protocol):
    """Builds a facet from other facets of a system, with compare-and-set on its registers."""

    def factory(self, facets: Mapping[str, FacetFactory]) -> FacetFactory | None:
        """Return the factory of the facet; None if the system lacks what it needs."""


ADAPTERS: Final = ByName[FacetAdapter](
    {
        "lock=team": "kingslayer.addons.team.facets:TeamLock",
        "election=team": "kingslayer.addons.team.facets:TeamElection",
        "tasks=team": "kingslayer.addons.team.facets:TeamTasks",
    }
)


def facet_factory(facets: Mapping[str, FacetFactory], name: str) -> FacetFactory | None:
    """Return the factory for the client called `name`: an adapter's, or the system's own; None if there is none."""
    adapted = ADAPTERS[name].factory(facets) if name in ADAPTERS else None
    return adapted or facets.get(name)
