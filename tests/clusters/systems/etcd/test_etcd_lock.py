"""etcd's locks against a real etcd: both varieties keep their promises, and send nothing twice."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Grant
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.clusters.systems.etcd.lock import EtcdLock
from kingslayer.clusters.systems.etcd.system import CLIENT_PORT
from kingslayer.clusters.systems.etcd.wire import kv
from kingslayer.harness.cluster.trial import lost_messages
from kingslayer.harness.cluster.trial.lost_messages import ClientUnderTest
from kingslayer.harness.cluster.trial.relay import Proxy
from tests.direct import DIRECT
from tests.support.local.local_node import LocalNode, booted
from tests.wording import gives

VARIETIES = ("native", "recipe")
NOBODYS = Grant(key="warm", id={"lease": 1, "key": "warm"}, token=1)


@pytest.fixture
def node(etcd: LocalNode) -> LocalNode:
    """A real etcd."""
    return etcd


class Through:
    """A lock through the proxy, with the methods that the contract needs."""

    def __init__(self, variety: str, address: str) -> None:
        self.lock = made(variety, address)
        self.open, self.close = self.lock.open, self.lock.close

    async def read(self, key: Any) -> Any:
        return await self.lock.is_held(NOBODYS)


def made(variety: str, address: str) -> Any:
    """Return an unopened lock on the server at an address."""
    lock: Any = Etcd().facets[f"lock={variety}"](LocalNode(Path()), {})  # type: ignore[arg-type]
    lock._address = address
    return lock


@asynccontextmanager
async def opened(node: LocalNode, variety: str) -> AsyncIterator[Any]:
    lock = made(variety, f"{node.ip}:{CLIENT_PORT}")
    await lock.open()
    try:
        yield lock
    finally:
        await lock.close()


async def started(node: LocalNode, method: str) -> int:
    """Return how many requests of a method have arrived, by etcd's own count."""

    def ask() -> str:
        with DIRECT.open(f"http://{node.ip}:{CLIENT_PORT}/metrics", timeout=5) as reply:
            text: str = reply.read().decode()
        return text

    found = re.search(
        rf'^grpc_server_started_total{{grpc_method="{method}",.*}} (\d+)', await asyncio.to_thread(ask), re.M
    )
    return int(found[1]) if found else 0


Act = Callable[[Any, Grant, str], Awaitable[Any]]


async def take(lock: Any, grant: Grant, key: str) -> None:
    """Take another lock with the grant's lease, so that only one request has an effect."""

    async def lease(ttl_s: float) -> tuple[int, int]:
        return grant.id["lease"], 60

    lock.lease = lease
    await lock.acquire(f"other {key}", 60)


async def release(lock: Any, grant: Grant, key: str) -> None:
    await lock.release(grant)


async def extend(lock: Any, grant: Grant, key: str) -> None:
    await lock.extend(grant, 60)


ACTS: tuple[tuple[str, Act, str], ...] = (
    ("native", take, "Lock"),
    ("native", release, "Unlock"),
    ("native", extend, "LeaseKeepAlive"),
    ("recipe", take, "Txn"),
    ("recipe", release, "Txn"),
)


@pytest.mark.parametrize(("variety", "act", "method"), ACTS, ids=lambda part: getattr(part, "__name__", part))
@pytest.mark.parametrize("check", lost_messages.CHECKS, ids=lambda check: check.__name__)
def test_one_invoke_is_at_most_one_arrival(
    node: LocalNode, key: str, check: Callable[..., Awaitable[None]], variety: str, act: Act, method: str
) -> None:
    """Whatever is lost, a request arrives at most once, never later, and with an honest outcome."""

    async def main() -> None:
        async with opened(node, variety) as direct:
            grant = await direct.acquire(key, 60)
        before = await started(node, method)
        proxy = Proxy(node.ip, CLIENT_PORT)
        await proxy.start()

        async def arrivals(_: str) -> int:
            return await started(node, method) - before

        try:
            subject = ClientUnderTest(proxy, lambda address: Through(variety, address), arrivals)
            await check(subject, lambda through, key: act(through.lock, grant, key), key)
        finally:
            await proxy.stop()

    asyncio.run(main())


@pytest.mark.parametrize("variety", VARIETIES)
def test_without_a_lease_the_lock_is_certainly_not_taken(node: LocalNode, key: str, variety: str) -> None:
    """If the reply with the lease is lost, nothing was asked of the lock: the call fails, and the lock stays free."""

    async def main() -> None:
        before = await started(node, "LeaseGrant")
        proxy = Proxy(node.ip, CLIENT_PORT)
        await proxy.start()
        through = made(variety, proxy.address)
        await through.open()
        assert await through.is_held(NOBODYS) is False
        proxy.lose(replies=True)
        pending = asyncio.ensure_future(through.acquire(key, 2))
        while await started(node, "LeaseGrant") == before:
            await asyncio.sleep(0.01)
        await proxy.stop()
        with pytest.raises(Definite):
            await pending
        await through.close()
        async with opened(node, variety) as lock:
            await lock.try_acquire(key, 2)

    asyncio.run(main())


@pytest.mark.parametrize("variety", VARIETIES)
def test_a_lock_is_one_holders_until_it_gives_it_back(node: LocalNode, key: str, variety: str) -> None:
    """A second client is refused and sees the holder's token. A waiting one is next, with a greater token."""

    async def main() -> None:
        async with opened(node, variety) as one, opened(node, variety) as two:
            first = await one.try_acquire(key, 60)
            assert (first.key, first.ttl_s, await one.is_held(first)) == (key, 60, True)
            with pytest.raises(Definite) as refused:
                await two.try_acquire(key, 60)
            assert refused.value.observed == {"token": first.token}
            waiting = asyncio.ensure_future(two.acquire(key, 60))
            assert await one.extend(first, 60)
            assert not waiting.done()
            assert await one.release(first)
            second = await asyncio.wait_for(waiting, 5)
            assert first.token is not None
            assert second.token is not None
            assert first.token < second.token
            assert (await one.is_held(first), await two.is_held(second)) == (False, True)
            with pytest.raises(Definite) as caught:
                await two.extend(second, 61)
            assert gives(caught.value, f"{second.ttl_s:g} s", "lease")

    asyncio.run(main())


@pytest.mark.parametrize("variety", VARIETIES)
def test_a_lock_ends_with_its_lease(node: LocalNode, key: str, variety: str) -> None:
    """The TTL is in whole seconds and has a minimum. After it, every client sees that the lock has ended."""

    async def main() -> None:
        async with opened(node, variety) as one, opened(node, variety) as two:
            first = await one.acquire(key, 0.5)
            assert first.ttl_s == 2
            second = await asyncio.wait_for(two.acquire(key, 60), 10)
            assert (await one.extend(first, 2), await one.is_held(first)) == (False, False)
            if variety == "recipe":
                assert not await one.release(first)
            assert await two.is_held(second)
            with pytest.raises((Definite, Indefinite)):
                await asyncio.wait_for(take(one, first, key), 5)

    asyncio.run(main())


@pytest.mark.soak
def test_a_grant_that_had_ended_when_it_was_made_says_so(tmp_path: Path, key: str) -> None:
    """An old lock service grants a lock to a client that waited for longer than its TTL, when its key was gone."""

    async def main(node: LocalNode) -> None:
        async with opened(node, "native") as one, opened(node, "native") as two:
            first = await one.acquire(key, 60)
            waiting = asyncio.ensure_future(two.acquire(key, 2))
            while await keys_of(one, key) < 2:
                await asyncio.sleep(0.01)
            while await keys_of(one, key) == 2:
                await asyncio.sleep(0.05)
            assert not waiting.done()
            assert await one.release(first)
            grant = await asyncio.wait_for(waiting, 5)
            assert (grant.ended, grant.token) == (True, None)
            assert not await two.is_held(grant)

    with booted(Etcd("3.4.23"), tmp_path, network=128) as node:
        asyncio.run(main(node))


async def keys_of(lock: EtcdLock, key: str) -> int:
    """Return how many clients are in the queue of a lock, including the holder."""
    return len(kv.found(await lock.look(kv.RANGE, kv.prefix_request(f"lock {key}/".encode()))))
