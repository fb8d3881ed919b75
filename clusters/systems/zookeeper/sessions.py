"""What the locks, elections and leases of ZooKeeper share: ephemeral nodes, each held by a session of its own.

A session lives only from the requests of its holder. To renew it, the client resumes it on a new connection. The leader
then says whether the session still exists. A ping is not enough: the node answers it alone and tells the leader later,
so a session could end although its renewal was acknowledged.

The leader answers from memory, and may not know that it has lost its leadership. After it was frozen for a while, it
would renew sessions that others have ended, and not know sessions that others have begun. So the client also asks for a
transaction, to which a majority must agree.
"""

from __future__ import annotations

from typing import Any, Final

from kazoo.protocol.serialization import Create2, Exists
from kazoo.security import OPEN_ACL_UNSAFE

from kingslayer.api.errors import Definite, Indefinite, OpError
from kingslayer.clusters.systems.shared.locks import LockTaken
from kingslayer.clusters.systems.zookeeper.connection import BARRIER, SESSION_S, Connection
from kingslayer.clusters.systems.zookeeper.outcomes import NO_NODE, NODE_EXISTS
from kingslayer.clusters.systems.zookeeper.protocol import Refused, SessionExpired, ZooKeeperSession

EPHEMERAL: Final = 1
PINGS_PER_TTL: Final = 3

Id = dict[str, Any]
"""A session's number, password and time to live. It is JSON, so that any client can resume the session."""


class Sessions(Connection):
    """A client that holds ephemeral nodes. Besides its own session it has one for each node that it holds."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self._held: dict[int, ZooKeeperSession] = {}

    async def close(self) -> None:
        """Drop all connections. The sessions live on until their time is over."""
        for session in self._held.values():
            session.abort()
        self._held.clear()
        await super().close()

    async def begin(self, ttl_s: float) -> tuple[Id, ZooKeeperSession]:
        """Begin a session. Its id tells its time to live, which is longer if `ttl_s` is below the server's minimum.

        Raises:
            Definite: no session began, or ZooKeeper chose a shorter time. Nothing will ever depend on that session.
        """
        session = ZooKeeperSession()
        try:
            await session.open(self._address, ttl_s)
        except OSError as error:
            raise Definite(f"cannot create a session: {error}") from None
        number, password = session.identity
        if session.timeout_s < ttl_s - 0.001:  # the protocol rounds to milliseconds
            session.abort()
            raise Definite(
                f"ZooKeeper lets a session live for only {session.timeout_s:g} s, not the requested {ttl_s:g} s"
            )
        self._held[number] = session
        return {"session": number, "password": password.hex(), "ttl_s": session.timeout_s}, session

    async def take(self, path: str, data: bytes, ttl_s: float, *, wait: bool) -> tuple[Id, int]:
        """Create an ephemeral znode in a new session; return the session and the id of the creating transaction.

        Args:
            data: its value.
            ttl_s: time to live of the session, in seconds.
            wait: wait until the znode can be created.

        Raises:
            LockTaken: the znode exists, and `wait` is false.
        """
        id_, session = await self.begin(ttl_s)
        try:
            while True:
                try:
                    _, stat = await session.call(Create2(path, data, OPEN_ACL_UNSAFE, EPHEMERAL))
                    return id_, stat.czxid
                except Refused as refused:
                    if refused.code != NODE_EXISTS:
                        raise
                    if not wait:
                        raise LockTaken(f"another client holds the ephemeral znode {path}") from None
                await _until_removed(session, path, session.timeout_s / PINGS_PER_TTL)
        except Definite:
            await self._end_idle(id_)
            raise

    async def prolong(self, id_: Id, ttl_s: float) -> bool:
        """Resume a session, which gives it `ttl_s` from now; False: it has ended.

        After that, a majority agrees to a transaction of the session. So the present leader has either resumed the
        session itself, or has been elected meanwhile, and a new leader gives every session its whole time.

        Raises:
            Indefinite: there was no answer. The session may have been renewed.
        """
        session = await self._resume(id_, ttl_s)
        if session is None:
            return False
        try:
            reply = await session.call(BARRIER)
        except Definite as error:
            raise Indefinite(error.error) from None
        if reply != [True]:
            raise Indefinite(f"a quorum did not confirm the empty transaction that serves as a barrier: {reply}")
        return True

    async def session(self, id_: Id) -> ZooKeeperSession | None:
        """Return a session with a connection, after resuming it if needed; None: it has ended."""
        session = self._held.get(id_["session"])
        if session is None or session.lost:
            session = await self._resume(id_, id_["ttl_s"])
        return session

    async def end(self, id_: Id) -> bool:
        """End a session and remove its znodes; False: it had ended already.

        The session is resumed first. This distinguishes a session that has ended from a connection that was lost.

        Raises:
            Indefinite: the session may or may not have ended.
        """
        session = await self._resume(id_, id_["ttl_s"])
        if session is None:
            return False
        del self._held[id_["session"]]
        try:
            await session.end()
        except Definite as error:
            raise Indefinite(error.error) from None
        finally:
            session.abort()
        return True

    async def _end_idle(self, id_: Id) -> None:
        """End a session that holds nothing. Where this fails, its time to live ends it."""
        try:
            await self.end(id_)
        except OpError:
            return

    async def _resume(self, id_: Id, ttl_s: float) -> ZooKeeperSession | None:
        """Resume a session on a new connection; None: it has ended.

        If the node says that the session has ended, it is asked again after it has caught up with a majority. By then
        it knows every session that was begun before this call.

        Raises:
            Indefinite: there was no answer. The session may have been resumed.
        """
        session_id = id_["session"]
        old_connection = self._held.pop(session_id, None)
        if old_connection is not None:
            old_connection.abort()
        for attempt in range(2):
            session = ZooKeeperSession()
            try:
                await session.open(self._address, ttl_s, (session_id, bytes.fromhex(id_["password"])))
            except SessionExpired:
                is_first_attempt = not attempt
                if is_first_attempt:
                    await self._catch_up()
                continue
            except OSError as error:
                raise Indefinite(f"no answer when reconnecting to the session: {error}") from None
            self._held[session_id] = session
            return session
        return None

    async def _catch_up(self) -> None:
        """Return when the node knows everything that a majority had agreed to at the call.

        For that it begins a session and ends it.

        Raises:
            Indefinite: there was no answer.
        """
        session = ZooKeeperSession()
        try:
            await session.open(self._address, SESSION_S)
            await session.end()
        except (OSError, OpError) as error:
            raise Indefinite(f"no answer when checking whether the session has expired: {error}") from None
        finally:
            session.abort()


async def _until_removed(session: ZooKeeperSession, path: str, ping_s: float) -> None:
    """Wait until a znode may have been removed, and keep the waiting session alive.

    Raises:
        Definite: the connection was lost. Nothing that has an effect was sent.
    """
    try:
        await session.call(Exists(path, watcher=True))
    except Refused as refused:
        if refused.code == NO_NODE:
            return
        raise
    except OpError as error:
        raise Definite(f"lost the connection while waiting for {path} to be deleted: {error.error}") from None
    await session.next_event(ping_s)
