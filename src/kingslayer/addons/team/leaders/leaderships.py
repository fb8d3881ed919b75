"""The elections for whose leaders an agent acts, and what follows from that: fencing, and the leader's tasks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Final

from kingslayer.addons.team.leaders.elections import TeamElections, replaced
from kingslayer.addons.team.storage.store import Store, Transaction

LEADER: Final = "leader:"
"""With the name of an election: what only its leader can do."""
SUBTREE: Final = "subtree:"
"""With a path such as backend/api/auth: what the leader of the nearest election at or above that path can do."""


class Leaderships:
    """The leaderships of one agent.

    Args:
        inherited: by election, the epoch of the leader whose command this process is.
    """

    def __init__(self, elections: TeamElections, store: Store, inherited: Mapping[str, int] = {}) -> None:
        self._elections = elections
        self._store = store
        self._epochs = dict(inherited)

    @asynccontextmanager
    async def leading(self, name: str, epoch: int) -> AsyncIterator[None]:
        """Act for a leader that was just elected. Transactions that its predecessors have begun fail from here on."""
        await self._store.put(f"fence/{name}", epoch)
        self._epochs[name] = epoch
        try:
            yield
        finally:
            self._epochs.pop(name, None)

    async def fence(self, transaction: Transaction) -> None:
        """Raise LeaseLostError if a leadership of this agent has a successor; see Fence."""
        for name, epoch in [*self._epochs.items()]:
            await transaction.read(f"fence/{name}")  # first: a successor writes it after the record
            if (state := await self._elections.stored(name)).epoch != epoch:
                raise replaced(state, epoch)

    async def abilities(self, needs: Collection[str]) -> set[str]:
        """Return the needs that this agent meets because it leads, such as "leader:main" or "subtree:backend/api"."""
        met_needs = set()
        for need in needs if self._epochs else ():
            path_parts = need.partition(":")[2].split("/")
            if need.startswith(SUBTREE):
                nearest_first = ["/".join(path_parts[:length]) for length in range(len(path_parts), 0, -1)]
            else:
                nearest_first = [need.removeprefix(LEADER)] if need.startswith(LEADER) else []

            # The nearest election that has a leader decides.
            for name in nearest_first if self._epochs.keys() & nearest_first else ():
                if (state := await self._elections.look(name)).agent:
                    met_needs |= {need} if state.epoch == self._epochs.get(name) else set()
                    break
        return met_needs
