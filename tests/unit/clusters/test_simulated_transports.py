"""A simulated connection calls its protocol as a real one does. Each test runs on both."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kingslayer.clusters.backends.simulated.backend import SimulatedBackend
from kingslayer.clusters.backends.simulated.loop import SimulatedLoop
from kingslayer.harness.interrupt import run

Talk = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[object]]
Connect = Callable[["Noting", Talk], list[Any]]


class Noting(asyncio.BaseProtocol):
    """The server's end. It notes all calls."""

    def __init__(self) -> None:
        self.calls: list[Any] = []
        self.lost = asyncio.Event()

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.calls.append(data)

    def eof_received(self) -> bool:
        self.calls.append("eof")
        asyncio.get_running_loop().call_later(0.05, self.transport.close)
        return True

    def connection_lost(self, error: Exception | None) -> None:
        self.lost.set()


@pytest.fixture(params=["real", 1, 2, 3, 4])
def connect(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Connect:
    """Let a client talk to a protocol, and return its calls. A number is the seed of a simulation."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))

    async def serve(protocol: Noting, talk: Talk) -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda *_: None)
        async with await loop.create_server(lambda: protocol, "127.0.0.1", 0) as server, asyncio.timeout(10):
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            await talk(reader, writer)
            writer.close()
            await protocol.lost.wait()

    async def simulate(protocol: Noting, talk: Talk) -> None:
        backend = SimulatedBackend(f"{os.getpid():x}")
        nodes: list[Any] = await backend.up(["n1"], [])
        (program := tmp_path / "idle.py").write_text("import asyncio\nasync def simulated(*_): await asyncio.sleep(99)")
        try:
            await nodes[0].start(["python3", str(program)])
            await asyncio.create_task(serve(protocol, talk), context=nodes[0]._process.context.copy())
        finally:
            await backend.down()

    def calls(protocol: Noting, talk: Talk) -> list[Any]:
        if request.param == "real":
            asyncio.run(serve(protocol, talk))
        else:
            run(simulate(protocol, talk), SimulatedLoop(request.param))
        return protocol.calls

    return calls


def test_nothing_is_received_after_close(connect: Connect) -> None:
    """A server that refuses one command does not get the next."""

    class Refusing(Noting):
        def data_received(self, data: bytes) -> None:
            self.calls.append(self.transport.is_closing())
            self.transport.close()

    async def talk(_: object, writer: asyncio.StreamWriter) -> None:
        for _ in range(5):
            writer.write(b"command")

    assert connect(Refusing(), talk) == [False]


def test_data_come_before_the_end(connect: Connect) -> None:
    """Also if the client aborts."""

    async def talk(_: object, writer: asyncio.StreamWriter) -> None:
        writer.write(b"x")
        writer.transport.abort()

    assert connect(Noting(), talk)[:1] == [b"x"]


def test_the_end_comes_once(connect: Connect) -> None:
    """The client ends its writing first, and closes afterwards."""

    async def talk(_: object, writer: asyncio.StreamWriter) -> None:
        writer.write_eof()

    assert connect(Noting(), talk) == ["eof"]


def test_an_error_of_the_protocol_ends_the_connection(connect: Connect) -> None:
    """The client does not wait for ever."""

    class Failing(Noting):
        def data_received(self, data: bytes) -> None:
            raise ValueError(data)

    async def talk(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"x")
        with suppress(ConnectionResetError):
            assert await asyncio.wait_for(reader.read(), 5) == b""

    assert connect(Failing(), talk) == []


def test_a_buffered_protocol_gets_all_data(connect: Connect) -> None:
    """They come in pieces that fit into its buffer, and before the end."""

    class Buffered(Noting, asyncio.BufferedProtocol):
        buffer = bytearray(2)

        def get_buffer(self, sizehint: int) -> bytearray:
            return self.buffer

        def buffer_updated(self, nbytes: int) -> None:
            self.calls.append(bytes(self.buffer[:nbytes]))

    async def talk(_: object, writer: asyncio.StreamWriter) -> None:
        writer.write(b"abcde")

    assert connect(Buffered(), talk) == [b"ab", b"cd", b"e", "eof"]


def test_pausing_and_resuming_take_turns(connect: Connect) -> None:
    """The server writes more than the limit whenever it gets something."""

    class Verbose(Noting):
        def data_received(self, data: bytes) -> None:
            self.transport.write(bytes(100_000 * len(data)))

        def pause_writing(self) -> None:
            self.calls.append("pause")

        def resume_writing(self) -> None:
            self.calls.append("resume")

    async def talk(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for _ in range(30):
            writer.write(b"x")
            await asyncio.sleep(0.004)
        await reader.readexactly(3_000_000)

    *calls, _ = connect(Verbose(), talk)
    assert calls == ["pause", "resume"] * (len(calls) // 2)
