"""Snapshots travel in pieces, over real connections."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

from kingslayer.coordinator.node import peers, wire
from kingslayer.coordinator.node.messages import ForwardedWrites
from kingslayer.coordinator.node.wire import PIECE_BYTES, PeerMessage
from kingslayer.coordinator.raft.messages import Install

LARGE = 500 * PIECE_BYTES + 1


@pytest.mark.parametrize("size", [0, 2 * PIECE_BYTES, LARGE])
def test_a_snapshot_arrives_whole_in_small_frames(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The sender holds no copy of it, nothing overtakes it, and the connection serves the next one, too."""
    monkeypatch.setattr(wire, "FRAME_BYTES_MAX", PIECE_BYTES + 100)
    snapshot = Install(3, 9, 2, Random(1).randbytes(size))
    one, two = (peers.Identity("c", node, "127.0.0.1:1", "", "") for node in (1, 2))

    async def send() -> None:
        loop, got = asyncio.get_running_loop(), asyncio.Queue[PeerMessage]()
        receiver = peers.Receiver(two, lambda *_: None, lambda _, what: got.put_nowait(what), print)
        async with await loop.create_server(lambda: receiver, "127.0.0.1", 0) as server, asyncio.timeout(60):
            transport, sender = await loop.create_connection(
                lambda: peers._Sender(print), *server.sockets[0].getsockname()
            )
            transport.write(one.hello(2))
            for _ in range(2):
                assert sender.send(snapshot)
                assert transport.get_write_buffer_size() < 3 * PIECE_BYTES
                assert size < LARGE or not sender.send(ForwardedWrites(3, 1, 1, b""))
                assert await got.get() == snapshot
            transport.write_eof()
            await sender.lost.wait()

    asyncio.run(send())
