"""Facet "register" on NATS: one subject each, compared by its last revision.

A key is never removed, so a revision identifies one value. None is stored as JSON's null. A key without a message reads
as None, too.
"""

from __future__ import annotations

from typing import Any

import msgspec

from kingslayer.api.errors import Definite, OpError
from kingslayer.clusters.systems.nats.connection import EXPECTED, Connection, encode, subject_of
from kingslayer.clusters.systems.nats.names import STREAM


class NatsRegister(Connection):
    """Registers through one server.

    Args:
        address: "ip:port" of the node's client port.
        reads: "leader": the stream's leader answers alone, so its answer is stale if another leader has been elected.
            "direct": any replica answers.

    Attributes:
        padding_bytes: spaces fill each stored value up to this size. JSON ignores them.
    """

    padding_bytes = 0

    def __init__(self, address: str, *, reads: str = "leader") -> None:
        super().__init__(address)
        self._reads = reads

    async def read(self, key: Any) -> Any:
        """Return the value."""
        return (await self._read(key))[0]

    async def write(self, key: Any, value: Any) -> None:
        """Set the value."""
        await self.publish(subject_of("register", key), encode(value).ljust(self.padding_bytes))

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        """Set `new` where the value is `old`, by the revision of a read.

        JetStream stores `new` only if the last revision is still the one that was read, and that revision belongs to
        `old`. So comparing and setting is one step. A read that shows another value observes nothing, because JetStream
        does not promise that any read is linearizable.
        """
        value, revision = await self._read(key)
        if encode(value) != encode(old):
            raise Definite("the value differs from the expected one, according to a read that may be stale")
        await self.publish(
            subject_of("register", key), encode(new).ljust(self.padding_bytes), {EXPECTED: str(revision)}
        )

    async def _read(self, key: Any) -> tuple[Any, int]:
        """Return a key's value and revision; any error is definite, because a read has no effect."""
        subject = subject_of("register", key)
        try:
            data, revision = await (self._direct(subject) if self._reads == "direct" else self.last_message(subject))
        except OpError as error:
            raise Definite(f"the read failed: {error.error}") from None
        return None if data is None else msgspec.json.decode(data), revision

    async def _direct(self, subject: str) -> tuple[bytes | None, int]:
        """Ask any replica for the data and revision of a subject's last message; None and 0 if there is none."""
        message = await self.request(f"$JS.API.DIRECT.GET.{STREAM}.{subject}", b"")
        headers = message.headers or {}
        if headers.get("Status") == "404":
            return None, 0
        if "Nats-Sequence" not in headers:
            raise Definite(f"{headers.get('Status')} {headers.get('Description')}")
        return message.data, int(headers["Nats-Sequence"])
