"""Facet "election" on Consul: a key that the leader's session holds.

The key's value is the candidate, and its LockIndex is the term.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import ElectionEvent, Leadership
from kingslayer.clusters.systems.consul.connection import ConsulEntry, encode, path_of
from kingslayer.clusters.systems.consul.sessions import Sessions
from kingslayer.clusters.systems.shared.elections import Won, changes_of_leader
from kingslayer.clusters.systems.shared.locks import LockTaken

RENEWALS_PER_TTL: Final = 3
WATCH_S: Final = 1.0
POLL_S: Final = 0.05
_SPACE: Final = "election"


class ConsulElection(Sessions):
    """Elections through one server."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self._won: Won[str] = Won()

    async def campaign(self, election: str, candidate: str, ttl_s: float) -> Leadership:
        """Lock the key as soon as it is free. The session is renewed while the campaign waits."""
        session = await self.begin(ttl_s)
        entry = None
        try:
            while True:
                try:
                    won = await self.take(_SPACE, election, encode(candidate), session)
                    break
                except LockTaken:
                    entry = await self._look(election, entry, ttl_s / RENEWALS_PER_TTL)
                    if not await self._prolong_idle(session):
                        session = await self.begin(ttl_s)
        except Definite:
            await self.end(session)
            raise
        self._won[election, won.lock_index] = session
        return Leadership(candidate, won.lock_index)

    async def renew(self, election: str, leadership: Leadership) -> bool:
        """Renew the session."""
        return await self.prolong(self._won[election, leadership.term])

    async def resign(self, election: str, leadership: Leadership) -> bool:
        """Unlock the key and end the session."""
        return await self.give_back(_SPACE, election, self._won[election, leadership.term])

    async def leader(self, election: str) -> Leadership | None:
        """Read consistently whose session holds the key."""
        return _leadership(await self.get_entry(path_of(_SPACE, election)))

    def watch(self, election: str) -> AsyncIterator[ElectionEvent]:
        """Yield who leads now, and every change that a blocking query returns."""
        entry: ConsulEntry | None = None

        async def look() -> Leadership | None:
            nonlocal entry
            entry = await self._look(election, entry, WATCH_S)
            return _leadership(entry)

        pause_s = 0  # `look` itself waits for a change
        return changes_of_leader(look, pause_s)

    async def _look(self, election: str, before: ConsulEntry | None, wait_s: float) -> ConsulEntry | None:
        """Read the key consistently, waiting up to `wait_s` for its entry to differ from `before`."""
        mode = "consistent"
        if before is not None:
            mode = f"consistent&index={before.modify_index}&wait={round(wait_s * 1000)}ms"
        entry = await self.get_entry(path_of(_SPACE, election), mode)
        if entry is None:  # nobody has led yet, and Consul does not wait for a key that does not exist
            await asyncio.sleep(POLL_S)
        return entry

    async def _prolong_idle(self, session: str) -> bool:
        """Renew a session that holds nothing. Any error is definite, because nothing depends on the session."""
        try:
            return await self.prolong(session)
        except Indefinite as error:
            raise Definite(f"lost the connection while waiting to be elected: {error.error}") from None


def _leadership(entry: ConsulEntry | None) -> Leadership | None:
    return Leadership(entry.value, entry.lock_index) if entry is not None and entry.session else None
