"""Facet "log" on NATS: the messages of a stream. An offset is a sequence number, which all logs share."""

from __future__ import annotations

import base64
import secrets
from typing import Final

from kingslayer.clusters.systems.nats.connection import Answered, Connection, encode, subject_of
from kingslayer.clusters.systems.nats.names import STREAM
from kingslayer.clusters.systems.nats.outcomes import NOT_FOUND

POLL_MAX: Final = 20


class NatsLog(Connection):
    """Logs through one server. Each message has a subject of its own, since the stream keeps one of each subject."""

    async def send(self, key: str, message: int) -> int:
        """Append a message, and return its offset."""
        return await self.publish(f"{subject_of('log', key)}.{secrets.token_hex(8)}", encode(message))

    async def poll(self, key: str, offset: int) -> list[tuple[int, int]]:
        """Ask the stream's leader for the next messages, one by one. A deposed leader only stops early."""
        entries: list[tuple[int, int]] = []
        while len(entries) < POLL_MAX:
            next_offset = entries[-1][0] + 1 if entries else offset
            question = {"seq": next_offset, "next_by_subj": f"{subject_of('log', key)}.*"}
            try:
                message = (await self.call(f"$JS.API.STREAM.MSG.GET.{STREAM}", question))["message"]
            except Answered as error:
                if error.code != NOT_FOUND:
                    raise
                break
            entries.append((int(message["seq"]), int(base64.b64decode(message["data"]))))
        return entries
