"""A connection to one server of Consul, over its HTTP API. Every request is sent once."""

from __future__ import annotations

import base64
from typing import Any, Final
from urllib.parse import quote

import msgspec

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.consul.outcomes import is_definite
from kingslayer.clusters.systems.shared.http import HttpConnection, Reply

encode: Final = msgspec.json.Encoder(order="deterministic").encode


class ConsulEntry(msgspec.Struct):
    """A key of Consul's key-value store (only the fields that are used here).

    Attributes:
        name: under which Consul keeps the key.
        modify_index: index of the last change. It never comes again, so it identifies one value of the key.
        lock_index: how often the key was locked.
        session: the session that holds the key; "" if there is none.
    """

    name: str = msgspec.field(name="Key")
    modify_index: int = msgspec.field(name="ModifyIndex")
    lock_index: int = msgspec.field(name="LockIndex")
    value_base64: str | None = msgspec.field(name="Value", default=None)
    session: str = msgspec.field(name="Session", default="")

    @property
    def value(self) -> Any:
        return msgspec.json.decode(base64.b64decode(self.value_base64 or ""))


def name_of(space: str, key: Any) -> str:
    """Return the name under which Consul keeps a key.

    Args:
        space: keeps the keys of different facets apart.
        key: any JSON. It is quoted, because Consul would resolve a "/../" in it.
    """
    return f"{space}/{quote(encode(key), safe='')}"


def path_of(space: str, key: Any) -> str:
    """Return the path of a key in the HTTP API; see `name_of`."""
    return f"/v1/kv/{quote(name_of(space, key), safe='')}"


class Connection(HttpConnection):
    """The base of Consul's facets.

    Args:
        address: "ip:port" of the node's HTTP port.
    """

    async def get_entry(self, path: str, mode: str = "consistent") -> ConsulEntry | None:
        """Return a key's entry; None where there is none.

        Args:
            path: the path of the key, see `path_of`.
            mode: "consistent", "stale", or "default", where the leader answers without asking a majority.

        Raises:
            Definite: the read failed. A read has no effect.
        """
        entries = await self.get_entries(path if mode == "default" else f"{path}?{mode}")
        return entries[0] if entries else None

    async def get_entries(self, path: str) -> list[ConsulEntry]:
        """Return the entries that a path names.

        Raises:
            Definite: the read failed.
        """
        try:
            reply = await self.request("GET", path)
        except Indefinite as error:
            raise Definite(error.error) from None
        if reply.status == 404:
            return []
        if reply.status != 200:
            raise Definite(describe(reply))
        return msgspec.json.decode(reply.body, type=list[ConsulEntry])

    async def put(self, path: str, body: bytes = b"", *, also: tuple[int, ...] = ()) -> Reply:
        """Send a PUT, once.

        Args:
            path: in the HTTP API.
            body: what to send.
            also: statuses besides 200 that are not errors.

        Raises:
            Definite: the request certainly had no effect.
            Indefinite: it may have had one.
        """
        reply = await self.request("PUT", path, body)
        if reply.status == 200 or reply.status in also:
            return reply
        raise (Definite if is_definite(reply.status) else Indefinite)(describe(reply))


def describe(reply: Reply) -> str:
    """Return an error reply as text."""
    return f"{reply.status} {reply.reason}: {reply.body[:200].decode(errors='replace').strip()}"
