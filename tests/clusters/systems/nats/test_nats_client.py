"""NATS's client against a real JetStream: it sends nothing twice, stays on its node, and reports honest outcomes."""

from __future__ import annotations

import asyncio
import signal
from typing import Any

import pytest

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.nats import Nats
from kingslayer.clusters.systems.nats.connection import Connection
from kingslayer.clusters.systems.nats.names import CLIENT_PORT, STREAM
from kingslayer.clusters.systems.nats.register import NatsRegister
from tests.support.local.local_node import LocalNode, opened
from tests.wording import gives


@pytest.fixture
def node(nats: LocalNode) -> LocalNode:
    """A real JetStream."""
    return nats


def test_a_cas_after_a_change_does_not_happen(node: LocalNode, key: str) -> None:
    """If the key is written between the read and the set, even with the same value, JetStream refuses."""

    async def main() -> None:
        async with opened(Nats(), node, "register", 2) as (register, other):
            await other.write(key, 1)
            publish = register.publish

            async def late(*words: Any) -> Any:
                await other.write(key, 1)
                return await publish(*words)

            register.publish = late
            with pytest.raises(Definite, match="wrong last sequence"):
                await register.cas(key, 1, 9)
            assert await other.read(key) == 1

    asyncio.run(main())


def test_a_subject_that_nobody_takes_is_definite(node: LocalNode) -> None:
    """The server passes the message to nobody, and says so."""

    async def main() -> None:
        connection = Connection(f"{node.ip}:{CLIENT_PORT}")
        with pytest.raises(Definite) as caught:
            await connection.publish("$KV.other.key", b"1")
        assert gives(caught.value, "subject")
        await connection.close()

    asyncio.run(main())


def test_opening_on_a_paused_server_ends_within_its_bound(node: LocalNode) -> None:
    """A paused server accepts connections, but never answers."""

    async def main() -> None:
        await node.signal(signal.SIGSTOP)
        try:
            with pytest.raises(ConnectionError) as caught:
                await NatsRegister(f"{node.ip}:{CLIENT_PORT}").open()
            assert gives(caught.value, node.ip, "time")
        finally:
            await node.signal(signal.SIGCONT)

    asyncio.run(main())


@pytest.mark.parametrize("turn", ["released", "expired"])
def test_a_lock_is_exclusive_and_its_tokens_grow(node: LocalNode, key: str, turn: str) -> None:
    """One client holds the lock until it releases it or its time is over, and tokens grow."""

    async def main() -> None:
        make: Any = Nats().facets["lock"]
        first, second = make(node, {}), make(node, {})
        await asyncio.gather(first.open(), second.open())
        ttl_s = 15.0  # on a busy machine, the next three requests take seconds
        grant = await first.try_acquire(key, ttl_s)
        with pytest.raises(Definite):
            await second.try_acquire(key, ttl_s)
        assert await first.extend(grant, ttl_s)
        assert await second.is_held(grant)
        waiting = asyncio.create_task(second.acquire(key, ttl_s))
        if turn == "released":
            assert await first.release(grant)
        after = await asyncio.wait_for(waiting, 90)
        assert after.token > grant.token
        assert not await first.is_held(grant)
        assert not await first.extend(grant, ttl_s)
        assert not await first.release(grant)
        await asyncio.gather(first.close(), second.close())

    asyncio.run(main())


def test_a_version_without_times_to_live_has_no_lock() -> None:
    """A lock needs messages with a time to live, which older versions do not have."""
    assert "lock" in Nats("2.15.1").facets
    assert not any("lock" in Nats(version).facets for version in ("2.9.10", "2.10.27"))


def test_a_log_has_only_its_own_messages(node: LocalNode, key: str) -> None:
    """A poll returns the messages of its key from an offset on, with the offsets that their sends returned."""

    async def main() -> None:
        async with opened(Nats(), node, "log") as (log,):
            first, _, last = [await log.send(name, number) for number, name in enumerate((key, f"{key}-other", key))]
            assert await log.poll(key, 1) == [(first, 0), (last, 2)]
            assert await log.poll(key, first + 1) == [(last, 2)]
            assert await log.poll(key, last + 1) == []

    asyncio.run(main())


def test_a_value_comes_until_it_is_acknowledged(node: LocalNode) -> None:
    """The first dequeue creates the consumer, which delivers a value again."""

    async def main() -> None:
        async with opened(Nats(), node, "queue") as (queue,), asyncio.timeout(60):
            await queue.enqueue(7)
            with pytest.raises(Definite) as caught:
                await queue.dequeue()
            assert gives(caught.value, "subject")
            for _ in range(2):
                while await queue.dequeue() != 7:
                    pass
            await queue.acknowledge()
            while (await queue.call(f"$JS.API.CONSUMER.INFO.{STREAM}.queue", {}))["num_ack_pending"]:
                await asyncio.sleep(0.02)

    asyncio.run(main())
