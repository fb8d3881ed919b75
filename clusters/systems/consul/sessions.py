"""What the locks and elections of Consul share: a session with a time to live, which holds a key.

The key stays when its session ends. So its LockIndex, which counts how often the key was locked, never starts again.

Consul promises that a session lives at least for its time to live, counted from its creation or its last renewal. It
ends the session after at most twice that time. The sessions here depend on nothing else. By default, Consul would also
end them when the gossip of their node fails, or when a leader that has lost its gossip state deregisters that node.
"""

from __future__ import annotations

import base64
from typing import Final

import msgspec

from kingslayer.api.errors import Definite, Indefinite, OpError
from kingslayer.clusters.systems.consul.connection import Connection, ConsulEntry, describe, encode, name_of
from kingslayer.clusters.systems.shared.http import Reply
from kingslayer.clusters.systems.shared.locks import LockTaken

TTL_MIN_S: Final = 0.5
"""The servers refuse a shorter time to live: see session_ttl_min in system.py."""
_NODE: Final = "kingslayer-clients"
"""The sessions belong to this entry of the catalog. It has no agent, so Consul never deregisters it."""


class _Session(msgspec.Struct):
    id: str = msgspec.field(name="ID")


class _Result(msgspec.Struct):
    entry: ConsulEntry = msgspec.field(name="KV")


class _Transaction(msgspec.Struct):
    results: list[_Result] = msgspec.field(name="Results")


class Sessions(Connection):
    """A client that begins sessions and holds keys with them. Sessions outlive its connection."""

    async def begin(self, ttl_s: float, *, removes: bool = False) -> str:
        """Begin a session and return its id.

        Args:
            ttl_s: its time to live, in seconds. It is raised to TTL_MIN_S.
            removes: its end removes the keys that it holds.

        Raises:
            Definite: there is no session, or its id is unknown: it will never hold anything.
        """
        wanted = {"TTL": f"{round(max(ttl_s, TTL_MIN_S) * 1000)}ms", "LockDelay": "0s", "Checks": [], "NodeChecks": []}
        wanted |= {"Behavior": "delete"} if removes else {}
        try:
            reply = await self._create(encode(wanted | {"Node": _NODE}))
        except Indefinite as error:
            raise Definite(f"cannot create a session: {error.error}") from None
        return msgspec.json.decode(reply.body, type=_Session).id

    async def _create(self, session: bytes) -> Reply:
        """Create a session. If Consul refuses because _NODE is not in its catalog yet, register _NODE first."""
        try:
            return await self.put("/v1/session/create", session)
        except OpError as error:
            if "Missing node registration" not in error.error:
                raise
        await self.put("/v1/catalog/register", encode({"Node": _NODE, "Address": "127.0.0.1"}))
        return await self.put("/v1/session/create", session)

    async def take(self, space: str, key: str, data: bytes, session: str) -> ConsulEntry:
        """Lock a key with a session, and set its value.

        Raises:
            LockTaken: another session holds the key, or this session has ended.
        """
        value = base64.b64encode(data).decode()
        lock = {"Verb": "lock", "Key": name_of(space, key), "Value": value, "Session": session}
        reply = await self.put("/v1/txn", encode([{"KV": lock}]), also=(409,))
        if reply.status == 409:
            raise LockTaken(describe(reply))
        (entry,) = self.changed(reply)
        return entry

    @staticmethod
    def changed(reply: Reply) -> list[ConsulEntry]:
        """Return the entries that a transaction has changed."""
        return [result.entry for result in msgspec.json.decode(reply.body, type=_Transaction).results]

    async def prolong(self, session: str) -> bool:
        """Renew a session; False: it has ended."""
        reply = await self.put(f"/v1/session/renew/{session}", also=(404,))
        return reply.status == 200

    async def give_back(self, space: str, key: str, session: str) -> bool:
        """Unlock a key and end the session; False: the session did not hold the key any more."""
        unlock = {"Verb": "unlock", "Key": name_of(space, key), "Value": "", "Session": session}
        reply = await self.put("/v1/txn", encode([{"KV": unlock}]), also=(409,))
        await self.end(session)
        return reply.status == 200

    async def end(self, session: str) -> None:
        """End a session that holds nothing. Where this fails, its time to live ends it."""
        try:
            await self.put(f"/v1/session/destroy/{session}")
        except OpError:
            return
