"""Facet "register" on ZooKeeper: one node each, compared by its version.

A key's node is never removed, so a version identifies one value. None is stored as JSON's null. A key without a node
reads as None, too.
"""

from __future__ import annotations

from typing import Any, Final

from kazoo.protocol.serialization import CheckVersion, Create, GetData, SetData, Sync, Transaction
from kazoo.security import OPEN_ACL_UNSAFE

from kingslayer.api.errors import Definite, OpError
from kingslayer.clusters.systems.zookeeper.connection import BARRIER, Connection, decode, encode, path_of
from kingslayer.clusters.systems.zookeeper.outcomes import NO_NODE, NODE_EXISTS
from kingslayer.clusters.systems.zookeeper.protocol import Refused

WRITE_TRIES_MAX: Final = 3


class ZooKeeperRegister(Connection):
    """Registers through one server.

    Args:
        address: "ip:port" of the node's client port.
        reads: "quorum": a transaction without effect, then the read, in one session. A session sees its own
            transactions, so the read sees everything that a majority had agreed to: it is linearizable.
            "sync": ZooKeeper's own sync, then the read. Sync asks only the leader (ZOOKEEPER-1675), so the read may be
            stale around a change of leader.
            "plain": what the node has, which may be stale, as ZooKeeper documents.
    """

    def __init__(self, address: str, *, reads: str = "quorum") -> None:
        super().__init__(address)
        self._reads = reads

    async def read(self, key: Any) -> Any:
        """Return the value."""
        path = path_of(key)
        requests_before_read = {"quorum": [BARRIER], "sync": [Sync(path)], "plain": []}[self._reads]
        data_and_stat = await self.get(path, *requests_before_read)
        return None if data_and_stat is None else decode(data_and_stat[0])

    async def write(self, key: Any, value: Any) -> None:
        """Set the key's node, or create it if it does not exist.

        A refused request changes nothing, so at most one of these requests has an effect.
        """
        session = await self.connected()
        path = path_of(key)
        data = encode(value)
        for _ in range(WRITE_TRIES_MAX):
            try:
                await session.call(SetData(path, data, -1))
                return
            except Refused as refused:
                if refused.code != NO_NODE:
                    raise
            try:
                await session.call(Create(path, data, OPEN_ACL_UNSAFE, 0))
                return
            except Refused as refused:
                if refused.code != NODE_EXISTS:
                    raise
        raise Definite(
            "the write kept racing with other clients: the key's znode was missing for the update, "
            "but existed for the create"
        )

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        """Set `new` where the value is `old`, by the version of a read.

        ZooKeeper sets the value only if the version is still the one that was read, and that version belongs to `old`.
        So comparing and setting is one step. If the read shows another value, that value may be stale. It counts as
        observed only if a transaction then confirms its version.
        """
        session = await self.connected()
        path = path_of(key)
        new_data = encode(new)
        try:
            data, stat = await session.call(GetData(path, None))
        except Refused as refused:
            if refused.code != NO_NODE or old is not None:
                raise
            await session.call(Create(path, new_data, OPEN_ACL_UNSAFE, 0))
            return
        except OpError as error:
            raise Definite(f"the read failed: {error.error}") from None

        if data == encode(old):
            await session.call(SetData(path, new_data, stat.version))
            return
        try:
            (confirmed,) = await session.call(Transaction([CheckVersion(path, stat.version)]))
        except (OpError, ValueError):
            confirmed = False
        if confirmed is True:
            raise Definite("the value differs from the expected one", observed=decode(data))
        raise Definite("the value differs from the expected one, according to a read that may be stale")
