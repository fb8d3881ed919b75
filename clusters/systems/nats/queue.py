"""Facet "queue" on NATS: a durable pull consumer with explicit acknowledgements, replicated like its stream."""

from __future__ import annotations

import secrets
from typing import Final

import nats.errors

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.nats.connection import Connection, encode, subject_of
from kingslayer.clusters.systems.nats.names import STREAM

NAME: Final = "queue"
SUBJECT: Final = subject_of("queue", NAME)
CONSUMER: Final = {
    "durable_name": NAME,
    "filter_subject": f"{SUBJECT}.*",
    "deliver_policy": "all",
    "ack_policy": "explicit",
    "max_ack_pending": -1,
}
PULL: Final = encode({"batch": 1, "expires": 100_000_000})
NO_MESSAGE: Final = ("404", "408")


class NatsQueue(Connection):
    """The queue through one server. Each value has a subject of its own, since the stream keeps one of each subject.

    Attributes:
        ack_wait_ms: the consumer delivers a value again that is not acknowledged in this time.
    """

    ack_wait_ms = 1000
    _receipt = ""

    async def enqueue(self, value: int) -> None:
        """Put a value in."""
        await self.publish(f"{SUBJECT}.{secrets.token_hex(8)}", encode(value))

    async def dequeue(self) -> int | None:
        """Pull one message. If nobody serves the consumer, create it: that changes nothing where it exists."""
        try:
            message = await self.request(f"$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{NAME}", PULL, own_inbox=True)
        except Definite:
            creation = {"stream_name": STREAM, "config": CONSUMER | {"ack_wait": self.ack_wait_ms * 1_000_000}}
            await self.call(f"$JS.API.CONSUMER.DURABLE.CREATE.{STREAM}.{NAME}", creation)
            raise

        # A delivered message has a reply subject, for its acknowledgement. Any other reply is only a status.
        if message.reply:
            self._receipt = message.reply
            return int(message.data)
        headers = message.headers or {}
        if headers.get("Status") not in NO_MESSAGE:
            raise Definite(f"{headers.get('Status')} {headers.get('Description')}")
        return None

    async def acknowledge(self) -> None:
        """Send the acknowledgement of the last message."""
        try:
            await self._client.publish(self._receipt, b"+ACK")
        except nats.errors.Error as error:
            raise Indefinite(str(error)) from None
