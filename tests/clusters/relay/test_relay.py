"""Faults of single connections, as a real client and a real server see them through the relay."""

from __future__ import annotations

import asyncio
import os
import ssl
import subprocess
from contextlib import asynccontextmanager, closing, suppress
from random import Random
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import FaultError
from kingslayer.clusters.relay.addresses import loopback
from kingslayer.clusters.relay.forwarding import Relay
from kingslayer.clusters.relay.links import Way, linked
from kingslayer.nemesis import family
from kingslayer.nemesis.schedule.run_plan import CONNECTIONS, GROUPS, expand

WORKERS = ["w1", "w2"]


class Scene(SimpleNamespace):
    """A server that answers each line in capitals, and two links to it."""

    async def connect(self, name="w1", **options):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.relays[name].port, **options)
        self.writers.append(writer)
        return reader, writer

    async def inject(self, kind, **params):
        fault = family(kind).make(self, {"target": "one", "nodes": ["w1"], **params})
        await fault.inject()
        await fault.verify()
        return fault

    async def serve(self, reader, writer):
        self.writers.append(writer)
        with suppress(OSError, asyncio.CancelledError):
            while line := await reader.readline():
                self.heard.put_nowait(line)
                writer.write(line.upper())
            writer.close()
        self.heard.put_nowait(b"")


@asynccontextmanager
async def scene(**options):
    made = Scene(nodes={}, writers=[], heard=asyncio.Queue())
    async with (
        await asyncio.start_server(made.serve, "127.0.0.1", 0, limit=1 << 24, **options) as server,
        linked(dict.fromkeys(WORKERS, Way([server.sockets[0].getsockname()]))) as made.relays,
    ):
        yield made
    for writer in made.writers:
        if writer.get_extra_info("socket").fileno() >= 0:
            writer.transport.abort()


async def ask(connection, line):
    connection[1].write(line)
    return await connection[0].readline()


async def used(here, name="w1"):
    """Return a connection that has reached the server."""
    connection = await here.connect(name)
    assert (await ask(connection, b"a\n"), await here.heard.get()) == (b"A\n", b"a\n")
    return connection


def played(play, **options):
    async def whole():
        async with scene(**options) as here:
            await play(here)

    asyncio.run(whole())


@pytest.mark.parametrize("kind", GROUPS[CONNECTIONS])
def test_planned_faults_are_verified_and_healed(kind):
    """Whatever a seed plans takes effect, and is gone after the heal, which may come twice."""

    async def play(here):
        for seed in range(4):
            fault = await here.inject(kind, **family(kind).plan(Random(seed), WORKERS) | {"nodes": WORKERS})
            assert (await fault.heal())["connections"] == 0
            await fault.heal()
        assert [link.carried_bytes for link in here.relays.values()] == [0, 0]

    played(play)


@pytest.mark.parametrize("kind", GROUPS[CONNECTIONS])
@pytest.mark.parametrize("step", ["disturb", "heal"])
def test_a_relay_that_does_not_obey_is_noticed(kind, step, monkeypatch):
    """A fault is measured, and so is its heal."""
    monkeypatch.setattr(Relay, step, lambda *_: None)
    monkeypatch.setattr("kingslayer.nemesis.connections.POLLS_MAX", 1)
    params = {"delay-answer": {"delay_ms": 3_600_000}}.get(kind, {})

    async def play(here):
        with pytest.raises(FaultError, match=r"bytes .*w1.* \d+ "):
            await (await here.inject(kind, **params)).heal()

    played(play)


def test_a_silence_holds_back_requests_and_the_end():
    """The server learns nothing before the heal and everything after it, and the other link works meanwhile."""

    async def play(here):
        _, writer = await used(here)
        fault = await here.inject("silence")
        writer.write(b"late\n")
        writer.write_eof()
        await used(here, "w2")
        await fault.verify()
        assert here.heard.empty()
        assert (await fault.heal())["connections"] == 1
        assert [await here.heard.get(), await here.heard.get()] == [b"late\n", b""]

    played(play)


def test_a_reset_reaches_both_ends_of_an_idle_connection():
    """The client gets ECONNRESET, and the server's connection ends."""

    async def play(here):
        reader, _ = await used(here)
        await here.inject("reset")
        with pytest.raises(ConnectionResetError):
            await reader.read()
        assert await here.heard.get() == b""

    played(play)


@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize(("kind", "heard"), [("lose-request", []), ("lose-answer", [b"lost\n"])])
def test_nothing_follows_a_lost_message(kind, heard, hangs):
    """The connection is reset, so a client never takes a later answer for the lost one."""

    async def play(here):
        connection = await used(here)
        fault = await here.inject(kind, after=1, hangs=hangs)
        assert (await ask(connection, b"b\n"), await here.heard.get()) == (b"B\n", b"b\n")
        asking = asyncio.create_task(ask(connection, b"lost\n"))
        if hangs:
            while here.relays["w1"].carried_bytes < 8 + 5 * (1 + len(heard)):
                await asyncio.sleep(0.01)
            connection[1].write(b"next\n")
            await fault.verify()
            assert not asking.done()
            await fault.heal()
        with pytest.raises(ConnectionResetError):
            await asking
        assert [await here.heard.get() for _ in range(len(heard) + 1)] == [*heard, b""]

    played(play)


def test_a_delayed_answer_comes_with_the_heal_at_the_latest():
    """The server has the request at once, and the client waits."""

    async def play(here):
        connection = await used(here)
        fault = await here.inject("delay-answer", delay_ms=3_600_000)
        asking = asyncio.create_task(ask(connection, b"slow\n"))
        assert await here.heard.get() == b"slow\n"
        await fault.verify()
        assert not asking.done()
        await fault.heal()
        assert await asking == b"SLOW\n"

    played(play)


@pytest.mark.parametrize(
    ("direction", "heard", "answer"), [("requests", b"hal", b""), ("answers", b"half of it\n", b"HAL")]
)
def test_a_cut_leaves_half_a_message(direction, heard, answer):
    """Exactly the given number of bytes passes, and then the connection ends."""

    async def play(here):
        connection = await used(here)
        await here.inject("cut", direction=direction, after_bytes=3)
        assert (await ask(connection, b"half of it\n"), await here.heard.get()) == (answer, heard)

    played(play)


def test_a_large_answer_outlives_the_end_of_the_requests():
    """A client that has closed its sending side still gets every byte."""

    async def play(here):
        reader, writer = await here.connect()
        writer.write(b"x" * 5_000_000 + b"\n")
        writer.write_eof()
        assert await reader.read() == b"X" * 5_000_000 + b"\n"

    played(play)


def test_tls_passes_through(tmp_path):
    """A client verifies the server's own certificate through the relay, and its session outlives a silence."""
    both = tmp_path / "localhost.pem"
    words = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=localhost"
    subprocess.run(["openssl", *words.split(), "-keyout", both, "-out", both], check=True, capture_output=True)
    of_server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    of_server.load_cert_chain(both)

    async def play(here):
        connection = await here.connect(ssl=ssl.create_default_context(cafile=both), server_hostname="localhost")
        fault = await here.inject("silence")
        asking = asyncio.create_task(ask(connection, b"secret\n"))
        await fault.heal()
        assert await asking == b"SECRET\n"

    played(play, ssl=of_server)


def test_only_their_own_group_names_these_families():
    """`all` plans for a cluster what it planned before there were faults of connections."""
    missing = GROUPS[CONNECTIONS]
    assert all(family(name).why_not_in_all for name in missing)
    assert expand([CONNECTIONS], missing) == ["cut", "delay-answer", "lose-answer", "lose-request", "reset", "silence"]


def test_a_client_that_is_sent_to_another_node_gets_the_relay_s_address():
    """The relay listens there on the node's port. A longer address that begins alike stays as it is."""
    host, alias = "127.0.0.1", loopback(len("127.0.0.1"), os.getpid())

    async def redirect(reader, writer):
        writer.write(f"{host}:1 {host}0\n".encode())
        writer.close()

    async def ask():
        async with await asyncio.start_server(redirect, host, 0) as server:
            port = server.sockets[0].getsockname()[1]
            async with linked({"w1": Way([(host, port)], aliases={host: alias})}):
                reader, writer = await asyncio.open_connection(alias, port)
                with closing(writer):
                    return await reader.readline()

    assert asyncio.run(ask()).decode().split() == [f"{alias}:1", f"{host}0"]


@pytest.mark.parametrize("kind", ["lose-request", "lose-answer", "silence"])
def test_a_link_knows_whether_a_request_can_have_arrived(kind):
    """One that is held back still can."""

    async def play():
        async with scene() as here:
            connection, link = await used(here), here.relays["w1"]
            fault, delivered, carried = await here.inject(kind), link.delivered, link.carried_bytes
            connection[1].write(b"b\n")
            while not (link.carried_bytes > carried if kind == "silence" else link.broken):
                await asyncio.sleep(0.001)
            await link.probe(1)  # the relay's thread has finished that step
            assert link.is_silent_since(delivered) == (kind == "lose-request")
            await fault.heal()

    asyncio.run(play())
