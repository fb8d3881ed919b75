"""Agents of one team, on the system in memory and in virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple
from unittest.mock import patch

from kingslayer.addons.team.service.engines import Facets, facets_at
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import Definite
from tests import virtual_time


def play(scene: Callable[[Facets], Coroutine[Any, Any, None]]) -> None:
    """Run a scene with a service of its own. It fails if the scene needs more than an hour of virtual time."""

    async def whole() -> None:
        async with asyncio.timeout(3600):
            await scene(await facets_at("memory:"))

    with patch("os.getloadavg", lambda: (0.0, 0.0, 0.0)):  # the load of this machine must not choose a leader
        virtual_time.run(whole())


def agent(facets: Facets, **options: Any) -> Team:
    """Return one more agent."""
    return Team(facets, now_s=asyncio.get_running_loop().time, **options)


def linked(facets: Facets, **options: Any) -> tuple[Team, Network]:
    """Return an agent whose machine can be cut off, and its network."""
    network = Network([Link(make()) for (make,) in facets.values()])
    through = {name: [lambda link=link: link] for name, link in zip(facets, network.links, strict=True)}
    return agent(through, **options), network


class Network(NamedTuple):
    """All links of one agent."""

    links: list[Link]

    def cut(self, is_cut: bool = True) -> None:
        """Cut them, or mend them."""
        for link in self.links:
            link.is_cut = is_cut


class Link:
    """A client whose machine can be cut off from the service."""

    def __init__(self, facet: Any) -> None:
        self._facet = facet
        self.is_cut = False

    def __getattr__(self, name: str) -> Any:
        async def call(*args: Any) -> Any:
            if self.is_cut and name != "close":
                raise Definite("no connection")
            return await getattr(self._facet, name)(*args)

        return call
