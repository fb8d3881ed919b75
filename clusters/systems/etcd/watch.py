"""Facet "watch" on etcd. The revisions of changes are etcd's own."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

import grpc.aio
import msgspec

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Change
from kingslayer.clusters.systems.etcd.connection import CHANNEL_OPTIONS, Connection, describe
from kingslayer.clusters.systems.etcd.wire import kv
from kingslayer.clusters.systems.etcd.wire import watch as wire
from kingslayer.clusters.systems.etcd.wire.protobuf import WireError

_NEVER: Final = 1 << 62
"""A revision that is never reached."""
READ_AHEAD: Final = 16
"""This many replies wait for a slow consumer. Further ones stay in the server."""


class EtcdWatch(Connection):
    """Writes, and one watch at a time, through one node."""

    # By default grpc widens its window to megabytes, and the server would not notice a slow consumer.
    _options = (*CHANNEL_OPTIONS, ("grpc.http2.bdp_probe", 0))
    _watching: _Watching | None = None

    async def put(self, key: str, value: Any) -> int:
        """Set the value."""
        return kv.revision_of(await self.effect(kv.PUT, kv.put_request(key.encode(), msgspec.json.encode(value))))

    async def delete(self, key: str) -> int | None:
        """Remove the key."""
        reply = await self.effect(kv.DELETE, kv.delete_request(key.encode()))
        return kv.revision_of(reply) if kv.deleted(reply) else None

    async def revision(self) -> int:
        """Read any key linearizably, and return the store's revision from the reply."""
        return kv.revision_of(await self.look(kv.RANGE, kv.range_request(b"revision")))

    async def compact(self, revision: int) -> None:
        """Drop the changes before `revision`."""
        await self.effect(kv.COMPACT, kv.compact_request(revision))

    async def watch(self, prefix: str, start: int | None = None) -> AsyncIterator[Change]:
        """Watch on a new stream."""
        async for item in self._watch(prefix, start, asks_progress=False):
            if isinstance(item, Change):
                yield item

    async def _watch(self, prefix: str, start: int | None, *, asks_progress: bool) -> AsyncIterator[Change | int]:
        """End the previous watch, and yield the changes of a new one. An int is a progress notification's revision."""
        self._drop_stream()
        metadata = await self.metadata()
        watching = _Watching(self.channel.stream_stream(wire.WATCH)(metadata=metadata), prefix, start)
        self._watching = watching
        try:
            async for item in watching.changes(asks_progress):
                yield item
        except Definite as error:
            self.forget_stale_token(str(error))
            raise

    async def cancel(self) -> Sequence[Change]:
        """Cancel the last watch."""
        return [] if self._watching is None else await self._watching.cancel()

    async def close(self) -> None:
        """Disconnect, and end the watch."""
        self._drop_stream()
        await super().close()

    def _drop_stream(self) -> None:
        if self._watching is not None:
            self._watching.end()


class _Watching:
    """One watch, on a stream of its own.

    A task reads the stream all the time. The consumer of the changes cannot do that: grpc ends a stream when a read is
    cancelled.

    Args:
        call: the stream.
        start: the first revision to deliver; None: the next one.
    """

    def __init__(self, call: Any, prefix: str, start: int | None) -> None:
        self._call = call
        self._request = wire.create_request(prefix.encode(), start)
        self._replies: asyncio.Queue[wire.WatchReply | Definite] = asyncio.Queue(READ_AHEAD)
        self._reader = asyncio.create_task(self._read())
        self._id = 0

    async def changes(self, asks_progress: bool) -> AsyncIterator[Change | int]:
        """Yield changes and progress notifications as they arrive.

        With `asks_progress`, request a notification after each reply that is not a notification itself.
        """
        await self._write(self._request)
        while True:
            reply = await self._next()
            if reply.created:
                self._id = reply.watch
            for change in _changes(reply):
                yield change
            if reply.canceled:
                self.end()
                if reply.compacted:
                    message = f"compacted: revisions before {reply.compacted} no longer exist"
                    raise Definite(message, observed=reply.compacted)
                raise Definite(f"the server ended the watch: {reply.reason}")
            if reply.progress:
                yield reply.progress
            elif asks_progress:
                await self._write(wire.progress_request())

    async def cancel(self) -> Sequence[Change]:
        """Cancel the watch, and return the changes that arrive after the server confirmed it.

        To know when none can follow any more, it sends another request on the same stream and waits for the answer.
        """
        late_changes: list[Change] = []
        if self._call.done():
            return late_changes
        try:
            await self._write(wire.cancel_request(self._id))
            while not (await self._next()).canceled:
                pass

            # This dummy watch delivers nothing. Its confirmation marks the end of the late changes.
            await self._write(wire.create_request(b"none", _NEVER))
            while not (reply := await self._next()).created:
                late_changes += _changes(reply)
        finally:
            self.end()
        return late_changes

    async def _write(self, request: bytes) -> None:
        try:
            await self._call.write(request)
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            raise Definite(f"cannot send on the watch stream: {error}") from None

    async def _next(self) -> wire.WatchReply:
        """Return the next reply. If the stream has ended, raise the reason as Definite."""
        reply = await self._replies.get()
        if isinstance(reply, Definite):
            self.end()
            raise reply
        return reply

    async def _read(self) -> None:
        """Queue every reply, and finally the reason why the stream ended."""
        try:
            while (data := await self._call.read()) is not grpc.aio.EOF:
                await self._replies.put(wire.watch_reply(data))
            await self._replies.put(Definite("the server ended the stream"))
        except grpc.aio.AioRpcError as error:
            await self._replies.put(Definite(describe(error)))
        except WireError as error:
            await self._replies.put(Definite(f"the server sent a malformed reply: {error}"))

    def end(self) -> None:
        """Drop the stream."""
        self._call.cancel()
        self._reader.cancel()


def _changes(reply: wire.WatchReply) -> list[Change]:
    return [
        Change(event.key.decode(), event.revision, None if event.value is None else msgspec.json.decode(event.value))
        for event in reply.events
    ]
