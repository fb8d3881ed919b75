"""Watches with revisions, and leases, against real servers: they deliver everything, and nothing is sent twice."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NamedTuple

import pytest

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Change
from kingslayer.clusters.systems.coordinator import system as coordinator_system
from kingslayer.clusters.systems.coordinator.leases import CoordinatorLeases
from kingslayer.clusters.systems.coordinator.watch import CoordinatorWatch
from kingslayer.clusters.systems.etcd import system as etcd_system
from kingslayer.clusters.systems.etcd.leases import EtcdLeases
from kingslayer.clusters.systems.etcd.watch import EtcdWatch
from kingslayer.harness.cluster.trial import lost_messages
from kingslayer.harness.cluster.trial.lost_messages import ClientUnderTest
from kingslayer.harness.cluster.trial.relay import proxied
from tests.support.local import local_coordinator, local_etcd
from tests.support.local.local_node import LocalNode

PATIENCE_S = 5.0


class Served(NamedTuple):
    """A system's watches and leases, and its real server.

    Attributes:
        watch, leases: the clients' classes.
        version: returns how often a key was written, by the server's own count.
        node: where the server runs.
    """

    watch: Callable[[str], Any]
    leases: Callable[[str], Any]
    port: int
    version: Callable[[LocalNode, str], Awaitable[int]]
    node: LocalNode

    @property
    def address(self) -> str:
        """Where clients connect."""
        return f"{self.node.ip}:{self.port}"


async def etcd_version(node: LocalNode, key: str) -> int:
    """Return etcd's own count of the writes to a key."""
    return await local_etcd.version(node, key.encode())


SYSTEMS = {
    "etcd": partial(Served, EtcdWatch, EtcdLeases, etcd_system.CLIENT_PORT, etcd_version),
    "coordinator": partial(
        Served, CoordinatorWatch, CoordinatorLeases, coordinator_system.CLIENT_PORT, local_coordinator.changes
    ),
}


@pytest.fixture(params=SYSTEMS)
def served(request: pytest.FixtureRequest) -> Served:
    """A system with a real server."""
    return SYSTEMS[request.param](request.getfixturevalue(request.param))


@asynccontextmanager
async def opened(connect: Callable[[str], Any], address: str) -> AsyncIterator[Any]:
    facet = connect(address)
    await facet.open()
    try:
        yield facet
    finally:
        await facet.close()


async def take(watching: AsyncIterator[Change], count: int) -> list[Change]:
    """Return the next changes of a watch."""
    found: list[Change] = []
    async with asyncio.timeout(PATIENCE_S):
        async for change in watching:
            found.append(change)
            if len(found) == count:
                break
    return found


def test_a_watch_from_an_old_revision_delivers_every_change_of_its_prefix(served: Served, key: str) -> None:
    """The watch delivers writes and deletions at their acknowledged revisions, in order, and no other keys."""

    async def main() -> None:
        async with opened(served.watch, served.address) as facet:
            one = await facet.put(f"{key}/1", {"a": 1})
            await facet.put(f"other {key}", 0)
            two = await facet.put(f"{key}/2", [2])
            gone = await facet.delete(f"{key}/1")
            assert gone is not None
            assert await facet.delete(f"{key}/1") is None
            assert one < two < gone <= await facet.revision()
            expected = [Change(f"{key}/1", one, {"a": 1}), Change(f"{key}/2", two, [2]), Change(f"{key}/1", gone)]
            assert await take(facet.watch(f"{key}/", one), 3) == expected
            assert await take(facet.watch(f"{key}/", one + 1), 2) == expected[1:]

    asyncio.run(main())


def test_a_watch_from_a_revision_to_come_delivers_nothing_before_it(served: Served, key: str) -> None:
    """The watch waits for that revision."""

    async def main() -> None:
        async with opened(served.watch, served.address) as facet:
            before = await facet.put(f"{key}/0", 0)
            coming = asyncio.ensure_future(take(facet.watch(f"{key}/", before + 2), 1))
            numbers = [await facet.put(f"{key}/{number}", number) for number in (1, 2, 3)]
            assert numbers == [before + 1, before + 2, before + 3]
            assert await coming == [Change(f"{key}/2", before + 2, 2)]

    asyncio.run(main())


def test_a_watch_from_now_delivers_all_that_comes_after_its_first_change(served: Served, key: str) -> None:
    """The watch delivers all writes after the first one that it delivered."""

    async def main() -> None:
        async with opened(served.watch, served.address) as facet:
            seen = asyncio.ensure_future(take(facet.watch(f"{key}/"), 3))
            written: list[Change] = []
            while not seen.done():
                written.append(Change(f"{key}/{len(written)}", await facet.put(f"{key}/{len(written)}", 1), 1))
            first = written.index(seen.result()[0])
            assert seen.result() == written[first : first + 3]

    asyncio.run(main())


def test_a_compacted_start_is_refused_and_tells_the_first_that_is_kept(served: Served, key: str) -> None:
    """A watch can start at the first revision that is stored, also after a compaction at a deletion."""

    async def main() -> None:
        async with opened(served.watch, served.address) as facet:
            old = await facet.put(f"{key}/1", 1)
            await facet.put(f"{key}/1", 2)
            gone = await facet.delete(f"{key}/1")
            assert gone is not None
            await facet.compact(gone)
            with pytest.raises(Definite) as caught:
                await take(facet.watch(f"{key}/", old), 1)
            assert caught.value.observed == gone
            assert await take(facet.watch(f"{key}/", gone), 1) == [Change(f"{key}/1", gone)]

    asyncio.run(main())


def test_after_a_cancel_nothing_comes_and_the_client_goes_on(served: Served, key: str) -> None:
    """The server confirms the end. A client without a watch can cancel, and so can one whose watch has ended."""

    async def main() -> None:
        async with opened(served.watch, served.address) as facet:
            assert not await facet.cancel()
            start = await facet.put(f"{key}/1", 1)
            for _ in range(2):
                assert await take(facet.watch(f"{key}/", start), 1) == [Change(f"{key}/1", start, 1)]
                for _ in range(2):
                    assert not await asyncio.wait_for(facet.cancel(), PATIENCE_S)

    asyncio.run(main())


def test_a_watch_of_a_server_that_is_gone_is_definite(served: Served, key: str) -> None:
    """A watch whose connection breaks fails definitely."""

    async def main() -> None:
        async with proxied(served.node.ip, served.port) as proxy, opened(served.watch, proxy.address) as facet:
            await take(facet.watch(f"{key}/", await facet.put(f"{key}/1", 1)), 1)
            proxy.requests.clear()
            broken = asyncio.ensure_future(take(facet.watch(f"{key}/"), 1))
            await asyncio.wait_for(proxy.requests.wait(), PATIENCE_S)
            await proxy.stop()
            with pytest.raises(Definite):
                await broken

    asyncio.run(main())


def test_a_cancel_on_a_paused_etcd_can_be_given_up(etcd: LocalNode, key: str) -> None:
    """etcd confirms the end of a watch, so a cancel waits for it."""

    async def main() -> None:
        async with opened(EtcdWatch, f"{etcd.ip}:{etcd_system.CLIENT_PORT}") as facet:
            await take(facet.watch(f"{key}/", await facet.put(f"{key}/1", 1)), 1)
            await etcd.signal(signal.SIGSTOP)
            try:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(facet.cancel(), 0.2)
            finally:
                await etcd.signal(signal.SIGCONT)

    asyncio.run(main())


def test_a_key_is_there_as_long_as_its_lease(served: Served, key: str) -> None:
    """A revoke removes the key. A lease that has ended cannot be renewed, revoked or given a key."""

    async def main() -> None:
        async with opened(served.leases, served.address) as facet:
            lease = await facet.grant(1.5)
            assert lease.ttl_s >= 1.5
            assert await facet.read(key) is None
            await facet.attach(key, [1], lease.id)
            assert await facet.read(key) == [1]
            assert await facet.keep_alive(lease.id) is True
            assert await facet.revoke(lease.id) is True
            assert await facet.read(key) is None
            assert await facet.keep_alive(lease.id) is False
            assert await facet.revoke(lease.id) is False
            with pytest.raises(Definite, match=r"lease not found|\bended\b"):
                await facet.attach(key, 2, lease.id)

    asyncio.run(main())


class Through:
    """A facet through the proxy, with the methods that the contract needs."""

    def __init__(self, facet: Any, lease: Any) -> None:
        self.facet = facet
        self.lease = lease
        self.open, self.close = facet.open, facet.close

    async def read(self, key: Any) -> Any:
        return await (self.facet.read("warm") if hasattr(self.facet, "read") else self.facet.revision())


async def put(through: Any, key: str) -> None:
    await through.facet.put(key, 1)


async def attach(through: Any, key: str) -> None:
    await through.facet.attach(key, 1, through.lease)


@pytest.mark.parametrize("invoke", [put, attach])
@pytest.mark.parametrize("check", lost_messages.CHECKS, ids=lambda check: check.__name__)
def test_one_invoke_is_at_most_one_arrival(
    served: Served, key: str, check: Callable[..., Awaitable[None]], invoke: lost_messages.Invoke
) -> None:
    """Whatever is lost, a write arrives at most once, never later, and with an honest outcome."""

    async def main() -> None:
        async with opened(served.leases, served.address) as own:
            lease = (await own.grant(60)).id

        connect = served.watch if invoke is put else served.leases
        async with proxied(served.node.ip, served.port) as proxy:
            subject = ClientUnderTest(
                proxy, lambda address: Through(connect(address), lease), lambda key: served.version(served.node, key)
            )
            await check(subject, invoke, key)

    asyncio.run(main())
