"""Connections to servers of Redis, over redis-py. Every command is sent once."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from redis.asyncio.connection import Connection as RedisConnection
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import RedisError, ResponseError

from kingslayer.api.errors import Definite, Indefinite, NotSent, OpError
from kingslayer.clusters.systems.redis.outcomes import is_definite
from kingslayer.clusters.systems.redis.system import MASTER

OPEN_TIMEOUT_S: Final = 0.5


class Connection:
    """A connection to one server. A lost connection is replaced before the next command, and never during one."""

    def __init__(self, host: str, port: int) -> None:
        self._where = (host, port)
        self._connection: RedisConnection | None = None

    async def open(self) -> None:
        """Connect.

        Raises:
            OSError: no connection within OPEN_TIMEOUT_S.
        """
        await self.close()
        host, port = self._where
        connection = RedisConnection(
            host=host,
            port=port,
            protocol=2,
            socket_timeout=None,
            socket_connect_timeout=OPEN_TIMEOUT_S,
            retry=Retry(NoBackoff(), 0),
            retry_on_error=[],
        )
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_S):
                await connection.connect()  # type: ignore[no-untyped-call]
        except (RedisError, TimeoutError) as error:
            await connection.disconnect(nowait=True)
            raise ConnectionError(f"{host}:{port}: no connection: {str(error) or 'no answer in time'}") from None
        except BaseException:
            await connection.disconnect(nowait=True)
            raise
        self._connection = connection

    async def close(self) -> None:
        """Disconnect. The commands under way fail."""
        connection = self._connection
        self._connection = None
        if connection is not None:
            await connection.disconnect(nowait=True)

    async def command(self, *words: str | bytes | int) -> Any:
        """Send one command, once, and return the reply.

        Raises:
            Definite: there is no connection, or Redis refused to run the command.
            Indefinite: the connection ended before the reply, or Redis returned another error.
        """
        if self._connection is None:
            try:
                await self.open()
            except OSError as error:
                raise Definite(str(error)) from None
        connection = self._connection
        assert connection is not None
        answered = False
        try:
            await connection.send_command(*words, check_health=False)
            reply = await connection.read_response()
            answered = True
        except (RedisError, OSError) as error:
            answered = isinstance(error, ResponseError) or is_definite(error)
            what = f"{type(error).__name__}: {error}" if answered else f"the connection ended: {error}"
            raise (Definite if is_definite(error) else Indefinite)(what) from None
        finally:
            if not answered:  # a late reply would be mistaken for that of the next command
                await self.close()
        return reply


class MasterConnection:
    """The base of Redis's facets: a connection to the master that a node's Sentinel names.

    Args:
        address: "ip:port" of the node's Sentinel. A server there that knows no Sentinel is used itself.
    """

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self._address = host, int(port)
        self._sentinel = Connection(*self._address)
        self._master: Connection | None = None

    async def open(self) -> None:
        """Ask the Sentinel for the master, and connect to it.

        Raises:
            OSError: no connection in time, or the Sentinel knows no master.
        """
        await self.close()
        await self._sentinel.open()
        try:
            master_address = await self._sentinel.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER)
        except OpError as error:
            if "unknown command" not in error.error.lower():
                raise ConnectionError(f"the Sentinel does not answer: {error.error}") from None
            master_address = self._address  # a plain Redis, without a Sentinel
        finally:
            await self._sentinel.close()

        if not master_address:
            raise ConnectionError("Redis Sentinel does not know a master")
        host, port = (part.decode() if isinstance(part, bytes) else str(part) for part in master_address)
        master = Connection(host, int(port))
        await master.open()
        self._master = master

    async def close(self) -> None:
        """Disconnect. The commands under way fail."""
        await self._sentinel.close()
        master = self._master
        self._master = None
        if master is not None:
            await master.close()

    async def command(self, *words: str | bytes | int) -> Any:
        """Send one command to the master, once. After any error, the next command asks for the master again.

        Raises:
            Definite, Indefinite: see Connection.command.
        """
        if self._master is None:
            try:
                await self.open()
            except OSError as error:
                raise NotSent(f"no connection: {str(error) or 'no answer in time'}") from None
        assert self._master is not None
        done = False
        try:
            reply = await self._master.command(*words)
            done = True
        finally:
            if not done:
                await self.close()
        return reply

    async def look(self, *words: str | bytes | int) -> Any:
        """Send a command that has no effect.

        Raises:
            Definite: any error.
        """
        try:
            return await self.command(*words)
        except Indefinite as error:
            raise Definite(error.error) from None
