"""The base of ZooKeeper's facets: a client with one session on one server, paths, and a linearizable read."""

from __future__ import annotations

import asyncio
from typing import Any, Final
from urllib.parse import quote

import msgspec
from kazoo.protocol.serialization import CheckVersion, GetData, Reconfig, Transaction
from kazoo.protocol.states import ZnodeStat

from kingslayer.api.errors import Definite, NotSent
from kingslayer.clusters.systems.zookeeper.outcomes import NO_NODE
from kingslayer.clusters.systems.zookeeper.protocol import Refused, ZooKeeperSession

SESSION_S: Final = 10.0

# ZooKeeper compares values as bytes, so each JSON value must have one encoding.
encode: Final = msgspec.json.Encoder(order="deterministic").encode
decode: Final = msgspec.json.decode

BARRIER: Final = Transaction([CheckVersion("/", -1)])
"""A transaction without any effect. Still, a majority must agree to it; so a read after it is linearizable."""


def path_of(key: Any, space: str = "") -> str:
    """Return the path of a key's znode.

    Args:
        key: any JSON.
        space: keeps the keys of different facets apart.
    """
    return f"/{space}{quote(encode(key), safe='')}"


class Connection:
    """A client of one server. A lost session is replaced before the next request, and never during one.

    Args:
        address: "ip:port" of the node's client port.
    """

    def __init__(self, address: str) -> None:
        self._address = address
        self._session = ZooKeeperSession()

    async def open(self) -> None:
        """Begin a session.

        Raises:
            OSError: no session in time.
        """
        self._session = ZooKeeperSession()
        await self._session.open(self._address, SESSION_S)

    async def close(self) -> None:
        """Drop the connection. The requests under way fail."""
        self._session.abort()

    async def connected(self) -> ZooKeeperSession:
        """Return the session, or a new one if its connection was lost.

        Raises:
            Definite: no session in time, so nothing was sent.
        """
        if self._session.lost:
            try:
                await self.open()
            except OSError as error:
                raise NotSent(f"no connection: {error}") from None
        return self._session

    async def get(self, path: str, *before: Any) -> tuple[bytes, ZnodeStat] | None:
        """Return a znode's data and stat; None if it does not exist.

        Args:
            before: requests without effect that are sent before the read, such as BARRIER.

        Raises:
            Definite: any error, because none of these requests has an effect.
        """
        session = await self.connected()
        replies = await asyncio.gather(
            *[session.send(request) for request in [*before, GetData(path, None)]], return_exceptions=True
        )
        for reply in replies[:-1]:
            # A successful barrier replies [True], and a successful sync replies with its path.
            if isinstance(reply, BaseException) or reply not in ([True], path):
                raise Definite(f"the sync or barrier request before the read failed: {reply}")

        read_reply = replies[-1]
        if isinstance(read_reply, Refused) and read_reply.code == NO_NODE:
            return None
        if isinstance(read_reply, BaseException):
            raise Definite(str(read_reply))
        return read_reply[0], read_reply[1]

    async def reconfigure(self, version: int, *, joining: str | None = None, leaving: str | None = None) -> None:
        """Add or remove a member, if the ensemble's configuration still has this version.

        Args:
            joining: the configuration line of the member to add.
            leaving: the number of the member to remove.

        Raises:
            Definite, Indefinite: see ZooKeeperSession.call.
        """
        await (await self.connected()).call(Reconfig(joining, leaving, None, version))
