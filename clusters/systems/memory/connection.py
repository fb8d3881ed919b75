"""A connection to a node in memory. It lets the coordinator's facets work on the machine, without a socket."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from msgspec.json import decode

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.coordinator.connection import Connection
from kingslayer.clusters.systems.memory.facet import MemoryFacet
from kingslayer.clusters.systems.memory.machine import Query
from kingslayer.coordinator.machine.outcome import RequestOutcome
from kingslayer.coordinator.node.api import handle
from kingslayer.coordinator.node.requests import BadRequestError

POLL_S: Final = 0.01
"""How often a client that waits for a key, or watches an election, looks again."""


class MemoryConnection(MemoryFacet, Connection):
    """The coordinator's API translates each request to a command or a query. This class carries it out."""

    async def _request(self, method: str, path: str, body: bytes) -> tuple[int, bytes]:
        """Let the coordinator's API translate a request to a command or a query, and carry that out."""
        # `handle` takes this object for the coordinator's replica, and leaves the command or the query in it.
        meaning = _Meaning()
        try:
            handle(cast(Any, meaning), None, method, path, decode(body) if body else {})
        except BadRequestError as error:
            raise Definite(str(error)) from None
        if meaning.query is None:
            return await self._command(lambda: meaning.command)
        status, text = await self._do(self._answer, path, meaning.query)
        return status, text.encode()

    def _answer(self, path: str, query: Query) -> RequestOutcome:
        """Bring the state machine to the current time, and let it answer a read."""
        return self._replicas.apply(self._replica).answer(path, query)

    async def _command(self, make_command: Callable[[], Sequence[Any]]) -> tuple[int, bytes]:
        """Build a command once the node serves, apply it, and wait for its outcome. Return the status and the body."""
        replicas = self._replicas
        replica = self._replica
        request_number = next(replicas.numbers)
        replicas.outcomes[request_number] = None
        try:
            await self._do(lambda: replicas.apply(replica, (request_number, *make_command())))
            # A command that waits for a key, such as a lock's, gets its outcome only later.
            while (outcome := replicas.outcomes[request_number]) is None:
                await asyncio.sleep(POLL_S)
                while replica.group is None:  # a node that is cut off learns no outcome
                    await self._answered()  # raises if the node has died
                    await asyncio.sleep(POLL_S)
                replicas.apply(replica)  # advances the machine's time
            return outcome.status, outcome.body.encode()
        finally:
            del replicas.outcomes[request_number]


class _Meaning:
    """Takes the place of the coordinator's replica, and records what the API asks of it."""

    command: Sequence[Any] = ()
    query: Query | None = None

    def write(self, client: None, command: Sequence[Any]) -> None:
        self.command = command

    def read(self, client: None, query: Query) -> None:
        self.query = query
