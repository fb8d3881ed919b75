"""Requests to one API server, and what its answers mean.

Every promise that the facets rely on is in "Kubernetes API Concepts", in the documentation of Kubernetes:

- A get or a list without a resourceVersion returns the most recent data, consistently.
- An update with a resourceVersion that is not the object's is refused with 409.
- A watch from a resourceVersion delivers all changes after it, or is refused with 410.
- The resourceVersions of one resource type are integers that grow.
"""

from __future__ import annotations

import asyncio
import hashlib
import ssl
from collections.abc import AsyncGenerator, Mapping
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.shared.http import OPEN_TIMEOUT_S, HttpConnection

TOKEN: Final = "kingslayer"  # noqa: S105 (no secret: the etcd beside the server asks for none)
NAMESPACE: Final = "/api/v1/namespaces/default"
CONFIG_MAPS: Final = f"{NAMESPACE}/configmaps"

Object = dict[str, Any]
"""An object of the API, as its JSON has it."""

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]

_AUTHORIZATION: Final = f"Authorization: Bearer {TOKEN}\r\n"
_DEFINITE: Final = frozenset((400, 401, 403, 404, 405, 409, 413, 415, 422, 429))
"""The statuses of writes that were refused. After any other, such as 500 or 504, etcd may still commit the write."""

_TLS: Final = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
# Each server signs its certificate itself.
_TLS.check_hostname = False
_TLS.verify_mode = ssl.CERT_NONE

encode: Final = msgspec.json.Encoder(order="deterministic").encode


class Refused(Definite):
    """The server has answered with a Status, and has changed nothing.

    Attributes:
        code: such as 409.
        name: the name of the object that the Status is about; empty if it names none.
    """

    def __init__(self, status: Object) -> None:
        super().__init__(_describe(status))
        self.code: int = status.get("code", 0)
        self.name: str = status.get("details", {}).get("name", "")


class Connection:
    """The base of the facets: a connection to one API server.

    Args:
        address: "ip:port".
    """

    def __init__(self, address: str) -> None:
        self._address = address
        self._http = HttpConnection(address, _AUTHORIZATION, _TLS)
        self._spare: asyncio.Task[_Streams] | None = None

    async def open(self) -> None:
        """Connect."""
        await self._http.open()

    async def close(self) -> None:
        """Disconnect."""
        if self._spare is not None:
            self._spare.add_done_callback(_discard)
            self._spare.cancel()
            self._spare = None
        await self._http.close()

    def prepare_watch(self) -> None:
        """Open the next watch's connection in advance. On a busy machine, a TLS handshake can outlast a short watch."""
        self._spare = self._spare or asyncio.create_task(_connect(self._address))

    async def serves(self) -> bool:
        """Say whether the server is ready, and can do a consistent read in the namespace of the facets."""
        try:
            reply = await self._http.request("GET", "/readyz")
            return reply.status == HTTPStatus.OK and await self.get(NAMESPACE) is not None
        except (Definite, Indefinite):
            return False

    async def look(self, path: str, **query: object) -> Object:
        """Return an object or a list.

        Raises:
            Definite: it cannot be read.
        """
        try:
            return await self.send("GET", f"{path}?{urlencode(query)}" if query else path)
        except Indefinite as error:
            raise Definite(error.error) from None

    async def get(self, path: str, **query: object) -> Object | None:
        """Return an object; None if the server says that it does not exist.

        A 404 counts only if it names the object. A 404 for an unknown path names no object, and is raised.
        """
        try:
            return await self.look(path, **query)
        except Refused as refusal:
            if refusal.code == HTTPStatus.NOT_FOUND and path.endswith(f"/{refusal.name}"):
                return None
            raise

    async def send(self, method: str, path: str, body: Object | None = None, kind: str = "json") -> Object:
        """Send one request, once, and return the answer. The body's content type is application/`kind`.

        Raises:
            Definite: nothing was sent, or the server refused it.
            Indefinite: it may have had an effect.
        """
        data = b"" if body is None else encode(body)
        reply = await self._http.request(method, path, data, headers=f"Content-Type: application/{kind}\r\n")
        answer = _decode(reply.status, reply.body)
        if reply.status in (HTTPStatus.OK, HTTPStatus.CREATED):
            return answer
        raise Refused(answer) if reply.status in _DEFINITE else Indefinite(_describe(answer))

    async def apply(self, config_map: Object) -> Object:
        """Create a ConfigMap or replace its data, in one request, and return what is stored."""
        path = f"{CONFIG_MAPS}/{config_map['metadata']['name']}?fieldManager=kingslayer&force=true"
        return await self.send("PATCH", path, config_map, "apply-patch+yaml")

    async def replace(self, collection: str, old: Object | None, new: Object) -> bool:
        """Store `new` if the object is unchanged since `old` was read. If `old` is None, the object must not exist.

        Return whether it was stored.
        """
        try:
            if old is None:
                await self.send("POST", collection, new)
            else:
                metadata = new["metadata"] | {"resourceVersion": old["metadata"]["resourceVersion"]}
                await self.send("PUT", f"{collection}/{metadata['name']}", new | {"metadata": metadata})
        except Refused as refusal:
            if refusal.code != HTTPStatus.CONFLICT:
                raise
            return False
        return True

    async def events(self, collection: str, after: int, **query: object) -> AsyncGenerator[tuple[str, Object], None]:
        """Watch on a connection of its own. Yield the type and the object of each change after a resourceVersion.

        Raises:
            Definite: the watch was refused, or has ended.
        """
        assert after > 0, "the resourceVersion 0 would mean any"
        path = f"{collection}?{urlencode({'watch': 'true', 'resourceVersion': after, **query})}"

        # Use the connection that was opened in advance, and start opening one for the next watch.
        connecting = self._spare or _connect(self._address)
        self._spare = None
        self.prepare_watch()
        try:
            reader, writer = await connecting
            try:
                # HTTP/1.0 has no chunks, so the body is one event on each line.
                writer.write(f"GET {path} HTTP/1.0\r\n{_AUTHORIZATION}\r\n".encode())
                head = await reader.readuntil(b"\r\n\r\n")
                if (code := int(head.split()[1])) != HTTPStatus.OK:
                    raise Refused(_decode(code, await reader.read()))
                while True:
                    event = msgspec.json.decode(await reader.readuntil(b"\n"))
                    if event["type"] == "ERROR":
                        raise Refused(event["object"])
                    yield event["type"], event["object"]
            finally:
                writer.transport.abort()
        except asyncio.IncompleteReadError:
            raise Definite("the server ended the watch") from None
        except OSError as error:
            raise Definite(f"the watch has no connection: {str(error) or 'no answer in time'}") from None


async def _connect(address: str) -> _Streams:
    host, _, port = address.rpartition(":")
    async with asyncio.timeout(OPEN_TIMEOUT_S):
        return await asyncio.open_connection(host, int(port), ssl=_TLS)


def _discard(connecting: asyncio.Task[_Streams]) -> None:
    """Close an unused spare connection, if it was established."""
    if not connecting.cancelled() and connecting.exception() is None:
        writer = connecting.result()[1]
        writer.transport.abort()


def name_of(key: object) -> str:
    """Return a name that the API allows for an object or a label, and that stands for any JSON value."""
    return hashlib.sha256(encode(key)).hexdigest()[:32]


def version_of(found: Object) -> int:
    """Return the resourceVersion of an object or a list."""
    return int(found["metadata"]["resourceVersion"])


def config_map(name: str, data: Mapping[str, Any], **labels: str) -> Object:
    """Return a ConfigMap that holds JSON values. `value_of` reads them."""
    texts = {field: encode(value).decode() for field, value in data.items()}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": labels}, "data": texts}


def value_of(found: Object | None, field: str = "value") -> Any:
    """Return one value of a ConfigMap; None if there is no ConfigMap."""
    return None if found is None else msgspec.json.decode(found["data"][field])


def _decode(code: int, body: bytes) -> Object:
    """Return the object in a body. Some errors come as plain text, which becomes a Status."""
    try:
        return msgspec.json.decode(body, type=Object)
    except msgspec.DecodeError:
        status = {"code": code, "message": body[:200].decode(errors="replace").strip()}
        if code < HTTPStatus.BAD_REQUEST:
            raise Indefinite(f"the answer is not a JSON object: {_describe(status)}") from None
        return status


def _describe(status: Object) -> str:
    return f"{status.get('code')}: {status.get('message')}"
