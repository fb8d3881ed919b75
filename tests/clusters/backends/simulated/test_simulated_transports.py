"""Simulated connections, servers and threads behave as those of asyncio do. Each test runs on both."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kingslayer.clusters.backends.simulated.backend import SimulatedBackend
from kingslayer.clusters.backends.simulated.loop import SimulatedLoop
from kingslayer.harness.run.signals.interrupt import run

pytestmark = pytest.mark.usefixtures("one_collection")

Talk = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[object]]
InProgram = Callable[[Coroutine[Any, Any, Any]], Any]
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
def in_program(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> InProgram:
    """Run a coroutine as a part of a user's program. A number is the seed of a simulation."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))

    async def simulate(work: Coroutine[Any, Any, Any]) -> Any:
        backend = SimulatedBackend(f"{os.getpid():x}")
        nodes: list[Any] = await backend.up(["n1"], [])
        (program := tmp_path / "idle.py").write_text("import asyncio\nasync def simulated(*_): await asyncio.sleep(99)")
        try:
            await nodes[0].start(["python3", str(program)])
            return await asyncio.create_task(work, context=nodes[0]._process.context.copy())
        finally:
            await backend.down()

    return asyncio.run if request.param == "real" else lambda work: run(simulate(work), SimulatedLoop(request.param))


@pytest.fixture
def connect(in_program: InProgram) -> Connect:
    """Let a client talk to a protocol, and return its calls."""

    async def serve(protocol: Noting, talk: Talk) -> list[Any]:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda *_: None)
        async with await loop.create_server(lambda: protocol, "127.0.0.1", 0) as server, asyncio.timeout(10):
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            await talk(reader, writer)
            writer.close()
            await protocol.lost.wait()
        return protocol.calls

    return lambda protocol, talk: in_program(serve(protocol, talk))


def test_a_server_takes_connections_from_its_start_to_its_end(in_program: InProgram) -> None:
    """A program may take its port first, recover its data, and serve only then."""

    async def work() -> None:
        server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, start_serving=False)
        ip, port = server.sockets[0].getsockname()
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(ip, port)
        serving = asyncio.create_task(server.serve_forever())
        await asyncio.sleep(0.01)
        reader, writer = await asyncio.open_connection(ip, str(port))
        assert writer.get_extra_info("socket").getpeername() == (ip, port)
        await reader.read()
        writer.close()
        assert not serving.done()
        server.close()
        assert not (await asyncio.wait([serving], timeout=10))[1]

    in_program(work())


def test_one_thread_does_its_work_in_order(in_program: InProgram) -> None:
    """Programs append to their logs in this way."""

    async def work() -> list[int]:
        done: list[int] = []
        with ThreadPoolExecutor(1) as thread:
            loop = asyncio.get_running_loop()
            await asyncio.gather(*(loop.run_in_executor(thread, done.append, number) for number in range(50)))
        return done

    assert in_program(work()) == [*range(50)]


def test_the_loop_has_the_monotonic_clock(in_program: InProgram) -> None:
    """A deadline from one clock holds for the other."""

    async def work() -> None:
        loop = asyncio.get_running_loop()
        assert abs(loop.call_later(0, int).when() - time.monotonic()) < 5
        read = loop.create_future()
        await asyncio.to_thread(loop.call_soon_threadsafe, lambda: read.set_result(loop.time()))
        assert abs(await read - time.monotonic()) < 5
        deadline_s = time.monotonic() + 0.01
        with pytest.raises(TimeoutError):
            async with asyncio.timeout_at(deadline_s):
                await asyncio.sleep(9)
        assert time.monotonic() > deadline_s - 1e-6

    in_program(work())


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
    """This also holds if the client aborts."""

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
