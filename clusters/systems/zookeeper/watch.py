"""Facet "watch" on ZooKeeper 3.9 and later: persistent recursive watches. A revision is the id of a transaction.

From the moment at which a watch is set until its connection is lost, ZooKeeper reports every change below the node,
once, in the order of the transactions, and with the transaction's id (ZOOKEEPER-4655). It promises no more than that:

- It keeps no changes. So a watch always begins now; a watch from an older revision is refused.
- A watch ends with its connection, and another one cannot continue where it ended.
- An event says that a node was set, but not to what. So a change has no value.

A key is stored at a node below the nodes of its prefixes, which are divided by slashes. Those nodes are not keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final
from urllib.parse import quote, unquote

from kazoo.protocol.serialization import Create, Create2, Delete, SetData
from kazoo.security import OPEN_ACL_UNSAFE
from msgspec import UNSET

from kingslayer.api.errors import Definite, NotSent, OpError
from kingslayer.api.facets import FROM_NOW, Change
from kingslayer.clusters.systems.zookeeper.connection import BARRIER, SESSION_S, Connection, encode
from kingslayer.clusters.systems.zookeeper.outcomes import NO_NODE, NODE_EXISTS
from kingslayer.clusters.systems.zookeeper.protocol import (
    CHANGED,
    CREATED,
    DELETED,
    AddWatch,
    Refused,
    RemoveWatches,
    ZooKeeperSession,
)

ROOT: Final = "/watched"
WRITE_TRIES_MAX: Final = 4
PING_S: Final = SESSION_S / 3

_KEY: Final = "key-"
_FOLDER: Final = "in-"


class ZooKeeperWatch(Connection):
    """Writes, and one watch at a time through one server. The watch has a session of its own."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self._watching = ZooKeeperSession()
        self._watched = ""

    async def close(self) -> None:
        """Drop both connections."""
        self._watching.abort()
        await super().close()

    async def put(self, key: str, value: Any) -> int:
        """Set the key's node, or create it if it does not exist. At most one of these requests changes the key."""
        session = await self.connected()
        path = key_path(key)
        data = encode(value)
        for _ in range(WRITE_TRIES_MAX):
            try:
                stat = await session.call(SetData(path, data, -1))
                return int(stat.mzxid)
            except Refused as refused:
                if refused.code != NO_NODE:
                    raise
            try:
                _, stat = await session.call(Create2(path, data, OPEN_ACL_UNSAFE, 0))
                return int(stat.czxid)
            except Refused as refused:
                if refused.code == NO_NODE:
                    await _make_folders(session, path)
                elif refused.code != NODE_EXISTS:
                    raise
        raise Definite(
            f"the write failed {WRITE_TRIES_MAX} times, because other clients kept creating and deleting the key"
        )

    async def delete(self, key: str) -> int | None:
        """Remove the key's node. The reply contains the id of the transaction."""
        session = await self.connected()
        try:
            _, zxid = await session.stamped(Delete(key_path(key), -1))
        except Refused as refused:
            if refused.code != NO_NODE:
                raise
            return None
        return zxid

    async def revision(self) -> int:
        """Return the id of a new transaction without effect. It is greater than the ids of all changes before."""
        session = await self.connected()
        try:
            reply, zxid = await session.stamped(BARRIER)
        except OpError as error:
            raise Definite(error.error) from None
        if reply != [True]:
            raise Definite(f"a quorum did not confirm the empty transaction that serves as a barrier: {reply}")
        return zxid

    async def compact(self, revision: int) -> None:
        """Refuse: there is nothing to drop."""
        raise Definite("ZooKeeper keeps no history of changes, so there is nothing to compact")

    async def watch(self, prefix: str, start: int | None = None) -> AsyncIterator[Change]:
        """Yield every change from now on, without its value.

        Raises:
            Definite: `start` is not None, the connection was lost, or this ZooKeeper is older than 3.9.
        """
        if start is not None:
            raise Definite(
                "ZooKeeper keeps no history of changes, so a watch cannot start at a given revision", observed=FROM_NOW
            )
        folder = _folder(prefix.rpartition("/")[0].split("/") if "/" in prefix else [])
        session = await self._begin(folder)
        while True:
            event = await session.next_event(PING_S)
            if event.kind not in (CREATED, DELETED, CHANGED):
                continue
            if event.zxid <= 0:
                raise Definite(
                    "the watch event has no transaction id (zxid), which ZooKeeper sends only from version 3.9 on"
                )
            key = _key(event.path)
            # An event from outside the watched folder is passed on, whatever its key.
            if key is not None and (key.startswith(prefix) or not event.path.startswith(f"{folder}/")):
                yield Change(key, event.zxid, None if event.kind == DELETED else UNSET)

    async def cancel(self) -> Sequence[Change]:
        """Remove the watch, and return the events that arrive after the server has confirmed it.

        The answer to a ping tells when none can follow any more.
        """
        session = self._watching
        folder = self._watched
        self._watched = ""
        if session.lost or not folder:
            return []
        late_changes = []
        try:
            _, removal_zxid = await session.stamped(RemoveWatches(folder))
            await session.ping()
            while not session.events.empty():
                event = session.events.get_nowait()
                if event is not None and event.zxid > removal_zxid:
                    late_changes.append(Change(_key(event.path) or event.path, event.zxid, UNSET))
        except BaseException:
            session.abort()
            raise
        return late_changes

    async def _begin(self, folder: str) -> ZooKeeperSession:
        """Watch a folder. The session of the last watch is used again if that watch was cancelled."""
        if self._watching.lost or self._watched:  # `cancel` clears `_watched`
            self._watching.abort()
            self._watching = ZooKeeperSession()
            try:
                await self._watching.open(self._address, SESSION_S)
            except OSError as error:
                raise NotSent(f"no connection: {error}") from None
        self._watched = folder
        try:
            await self._watching.call(AddWatch(folder))
        except OpError as error:
            raise Definite(error.error) from None
        return self._watching


async def _make_folders(session: ZooKeeperSession, path: str) -> None:
    """Create the folders of a key's node, all at once. This changes no key, so any error is definite."""
    parts = path.split("/")[1:-1]
    folders = ["/" + "/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    pending_replies = [session.send(Create(folder, b"", OPEN_ACL_UNSAFE, 0)) for folder in folders]
    for reply in await asyncio.gather(*pending_replies, return_exceptions=True):
        if isinstance(reply, BaseException) and getattr(reply, "code", None) != NODE_EXISTS:
            raise Definite(f"the parent znodes of the key could not be created: {reply}")


def _folder(names: Sequence[str]) -> str:
    """Return the path of nested folders: ["a", "b"] gives "/watched/in-a/in-b"."""
    return "/".join([ROOT, *(f"{_FOLDER}{quote(name, safe='')}" for name in names)])


def key_path(key: str) -> str:
    """Return the path of a key's node."""
    *names, last = key.split("/")
    return f"{_folder(names)}/{_KEY}{quote(last, safe='')}"


def _key(path: str) -> str | None:
    """Return the key of a znode: "/watched/in-a/key-b" gives "a/b".

    A folder gives None. A znode outside ROOT gets its path as the key.
    """
    if path != ROOT and not path.startswith(f"{ROOT}/"):
        return path
    *folders, last = path.removeprefix(ROOT).split("/")
    if not last.startswith(_KEY):
        return None
    names = [name.removeprefix(_FOLDER) for name in folders[1:]]
    return "/".join(unquote(name) for name in (*names, last.removeprefix(_KEY)))
