"""A client's connection to one node. Every request is sent once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec

from kingslayer.api.errors import Definite, Indefinite, NotSent
from kingslayer.clusters.systems.shared.http import OPEN_TIMEOUT_S, REPLY_BYTES_MAX, HttpConnection
from kingslayer.coordinator.machine.outcome import DONE, NO_SUCH_KEY, UNKNOWN

SECRET: Final = "test"  # noqa: S105
"""The secret of all test clusters. It keeps nobody out: it is here to read. Their network does that."""


def authorization(secret: str) -> str:
    """Return the header line with which clients send the cluster's secret."""
    return f"Authorization: Bearer {secret}\r\n"


AUTHORIZATION: Final = authorization(SECRET)


class RefusedError(Definite):
    """The state does not allow the request. `answer` is the body of the reply."""

    def __init__(self, answer: dict[str, Any]) -> None:
        super().__init__(answer["error"])
        self.answer = answer


@lru_cache(maxsize=1024)
def path_of(key: str) -> str:
    """Return the path of a key."""
    return f"/keys/{quote(key, safe='')}"


class Connection:
    """A connection.

    Args:
        address: "ip:port" of the node's port for clients.
        secret: the shared secret of the cluster.
        bytes_max: the maximum size of a reply.
    """

    def __init__(self, address: str, secret: str = SECRET, bytes_max: int = REPLY_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._headers = authorization(secret)
        self._http = HttpConnection(address, headers=self._headers)
        self._address = address

    async def open(self) -> None:
        """Connect."""
        await self._http.open()

    async def close(self) -> None:
        """Disconnect."""
        await self._http.close()

    async def read(self, path: str) -> Any:
        """Return what a GET answers; None if there is no such key.

        Raises:
            Definite: it failed. A read has no effect.
        """
        try:
            return await self._ask("GET", path, b"")
        except Indefinite as error:
            raise Definite(error.error) from None

    async def read_at(self, path: str) -> tuple[Any, int]:
        """Read a key as `read` does, and also return the latest revision at that moment.

        Raises:
            Definite: it failed.
        """
        try:
            reply = await self._request("GET", path, b"")
        except Indefinite as error:
            raise Definite(error.error) from None
        entry = result(*reply)
        # The reply for a missing key has the revision too.
        body = msgspec.json.decode(reply[1]) if entry is None else entry
        return entry, body["at"]

    async def change(self, method: str, path: str, **fields: Any) -> Any:
        """Send a request that changes something; return its answer, or None if there is no such key or lease.

        Raises:
            Definite: it did not happen, and never will.
            Indefinite: it may have happened.
        """
        return await self._ask(method, path, msgspec.json.encode(fields))

    async def renew(self, lease: Any, **fields: Any) -> bool:
        """Let a lease live for its whole time again. Return False if it has ended."""
        return await self.change("PUT", f"/leases/{lease}", **fields) is not None

    async def revoke(self, lease: Any) -> bool:
        """End a lease. Return False if it had ended before."""
        return await self.change("DELETE", f"/leases/{lease}") is not None

    async def _ask(self, method: str, path: str, body: bytes) -> Any:
        return result(*await self._request(method, path, body))

    async def _request(self, method: str, path: str, body: bytes) -> tuple[int, bytes]:
        """Send a request, once, and return the status and the body of its answer."""
        reply = await self._http.request(method, path, body, self._bytes_max)
        return reply.status, reply.body

    async def changes(self, **fields: Any) -> AsyncIterator[Any]:
        """Yield the decoded lines of a watch. The watch has its own connection, which ends with the iteration.

        Raises:
            Definite: the watch cannot begin, or has ended.
        """
        host, _, port = self._address.rpartition(":")
        writer = None
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_S):
                reader, writer = await asyncio.open_connection(host, int(port))
            writer.write(f"GET /changes?{urlencode(fields)} HTTP/1.1\r\n{self._headers}\r\n".encode())
            status = int((await reader.readline()).split(b" ")[1])
            while (await reader.readline()).strip():
                pass  # the headers tell nothing that is needed
            while line := await reader.readline():
                yield result(status, line)
        except (OSError, ValueError, IndexError) as error:
            raise NotSent(f"no connection: {str(error) or 'no answer in time'}") from None
        finally:
            if writer is not None:
                writer.transport.abort()
        raise Definite("the server ended the watch")


class NodeClient:
    """The base of the facets: a client of one node.

    Args:
        address: "ip:port" of the node.
        connect: makes the connection.
    """

    def __init__(self, address: str, connect: Callable[[str], Connection] = Connection) -> None:
        self._connection = connect(address)

    async def open(self) -> None:
        """Connect."""
        await self._connection.open()

    async def close(self) -> None:
        """Disconnect."""
        await self._connection.close()


def result(status: int, body: bytes) -> Any:
    """Return what an answer says; None if there is no such key or lease.

    Raises:
        RefusedError: the request had no effect, and never will.
        Indefinite: it may have had one.
    """
    if status == NO_SUCH_KEY:
        return None
    answer = msgspec.json.decode(body)
    if status == DONE:
        return answer
    if status == UNKNOWN:
        raise Indefinite(answer["error"])
    raise RefusedError(answer)
