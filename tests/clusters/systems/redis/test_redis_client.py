"""Redis's clients against a real Redis: they send nothing twice, and follow only their Sentinel."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.redis import Redis
from kingslayer.clusters.systems.redis import system as redis_system
from kingslayer.clusters.systems.redis.connection import Connection
from kingslayer.clusters.systems.redis.lock import RELEASE
from kingslayer.clusters.systems.redis.register import RedisRegister
from kingslayer.clusters.systems.redis.system import PORT, SENTINEL_PORT
from kingslayer.clusters.systems.redlock.lock import RedlockLock
from kingslayer.harness.cluster.trial.relay import Proxy, proxied
from tests.support.local.local_node import LocalNode, opened
from tests.support.local.registers import DirectRedis
from tests.wording import gives


@pytest.fixture
def node(redis: LocalNode) -> LocalNode:
    """A real Redis."""
    return redis


@pytest.mark.parametrize("invoke", ["write", "cas"])
def test_an_effect_whose_reply_is_lost_is_indefinite(node: LocalNode, key: str, invoke: str) -> None:
    """The value was written, but the client cannot know that."""

    async def main() -> None:
        async with proxied(node.ip, PORT) as proxy, opened(Redis(), node, "register") as (observer,):
            register = DirectRedis(proxy.address)
            await register.open()
            proxy.lose(replies=True)
            call = register.write(key, 1) if invoke == "write" else register.cas(key, None, 1)
            pending = asyncio.ensure_future(call)
            async with asyncio.timeout(5):
                while await observer.read(key) is None:
                    await asyncio.sleep(0.005)
            await proxy.cut()
            with pytest.raises(Indefinite):
                await pending
            await register.close()

    asyncio.run(main())


def test_a_replica_refuses_definitely(node: LocalNode, key: str) -> None:
    """Redis refuses with READONLY before it runs a command or a script, and the client asks its Sentinel again."""

    async def main() -> None:
        admin = Connection(node.ip, PORT)
        async with opened(Redis(), node, "register") as (register,):
            await admin.command("REPLICAOF", "127.0.0.1", 1)
            try:
                for call in (register.write(key, 1), register.cas(key, None, 1)):
                    with pytest.raises(Definite):
                        await call
            finally:
                await admin.command("REPLICAOF", "NO", "ONE")
            assert await register.read(key) is None
        await admin.close()

    asyncio.run(main())


def test_a_lock_is_exclusive(node: LocalNode, key: str) -> None:
    """One client holds the lock until it releases it, and a request with another id has no effect."""

    async def main() -> None:
        async with opened(Redis(), node, "lock", 2) as (first, second):
            grant = await first.try_acquire(key, 5.0)
            assert grant.token is None
            with pytest.raises(Definite):
                await second.try_acquire(key, 5.0)
            assert (await second.is_held(grant), await first.extend(grant, 5.0)) == (True, True)
            waiting = asyncio.create_task(second.acquire(key, 5.0))
            assert await first.release(grant)
            after = await asyncio.wait_for(waiting, 5)
            assert (await first.is_held(grant), await second.is_held(after)) == (False, True)
            assert (await first.release(grant), await first.extend(grant, 5.0)) == (False, False)
            assert await second.release(after)

    asyncio.run(main())


class Redlocks:
    """Redlock on five proxies in front of one Redis. Each proxy uses a database of its own."""

    def __init__(self, proxies: list[Proxy]) -> None:
        self.proxies = proxies

    async def lock(self) -> RedlockLock:
        lock = RedlockLock(",".join(proxy.address for proxy in self.proxies))
        await lock.open()
        for number, connection in enumerate(lock._connections):
            await connection.command("SELECT", number)
        return lock


@asynccontextmanager
async def redlocks(node: LocalNode) -> AsyncIterator[Redlocks]:
    async with AsyncExitStack() as stack:
        yield Redlocks([await stack.enter_async_context(proxied(node.ip, PORT)) for _ in range(5)])


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let Redlock wait longer than its usual 0.1 s, after which every server of a busy machine seems silent."""
    monkeypatch.setattr("kingslayer.clusters.systems.redlock.lock.SERVER_TIMEOUT_S", 1.5)


@pytest.mark.usefixtures("patient")
def test_redlock_is_granted_by_a_majority(node: LocalNode, key: str) -> None:
    """With two silent servers of five, the lock is granted. With three, nobody knows whether a majority has it."""

    async def main() -> None:
        async with redlocks(node) as servers:
            first, second = await servers.lock(), await servers.lock()
            for proxy in servers.proxies[:2]:
                proxy.lose(requests=True)
            grant = await first.try_acquire(key, 100.0)
            with pytest.raises(Definite) as caught:
                await second.try_acquire(key, 100.0)
            assert gives(caught.value, 0, 5)
            assert await second.is_held(grant)
            assert await first.release(grant)
            assert not await second.is_held(grant)
            servers.proxies[2].lose(requests=True)
            with pytest.raises(Indefinite) as caught:
                await second.try_acquire(key, 100.0)
            assert gives(caught.value, 2, 5, 3)
            for question in (first.release, first.extend):
                with pytest.raises(Indefinite):
                    await (question(grant) if question == first.release else question(grant, 100.0))  # type: ignore[call-arg]
            await first.close()
            await second.close()

    asyncio.run(main())


@pytest.mark.usefixtures("patient")
def test_redlock_is_granted_twice_when_a_server_forgets(node: LocalNode, key: str) -> None:
    """Three of five servers grant the lock, one of them forgets it, and it is granted again."""

    async def main() -> None:
        async with redlocks(node) as servers:
            first, second = await servers.lock(), await servers.lock()
            for proxy in servers.proxies[:2]:
                proxy.lose(requests=True)
            grant = await first.try_acquire(key, 100.0)
            for proxy in servers.proxies[:2]:
                proxy.lose()
                await proxy.cut()
            await second._connections[2].command("EVAL", RELEASE, 1, f"lock:{key}", grant.id)
            await second.close()
            second = await servers.lock()
            assert (await second.try_acquire(key, 100.0)).id != grant.id
            await first.close()
            await second.close()

    asyncio.run(main())


def test_where_sentinel_is_silent_nothing_is_sent(node: LocalNode, key: str) -> None:
    """Opening fails in bounded time, and a command fails definitely."""

    async def main() -> None:
        assert redis_system.SENTINEL_PORT == SENTINEL_PORT
        register = RedisRegister("127.0.0.1:1")
        with pytest.raises(ConnectionError):
            await register.open()
        with pytest.raises(Definite) as caught:
            await register.write(key, secrets.token_hex(2))
        assert gives(caught.value, "connection")
        await register.close()

    asyncio.run(main())
