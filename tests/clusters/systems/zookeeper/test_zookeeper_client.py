"""ZooKeeper's client against a real ZooKeeper: it sends nothing twice, and reports honest outcomes."""

from __future__ import annotations

import asyncio
import signal
from typing import Any

import pytest
from kazoo.protocol.serialization import Exists, GetData

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.clusters.systems.zookeeper import ZooKeeper
from kingslayer.clusters.systems.zookeeper.protocol import ZooKeeperSession
from kingslayer.clusters.systems.zookeeper.register import ZooKeeperRegister
from kingslayer.clusters.systems.zookeeper.system import CLIENT_PORT
from tests.support.local.local_node import LocalNode, opened
from tests.support.local.registers import REGISTERS, behind_proxy, zookeeper_arrivals
from tests.wording import gives


@pytest.fixture
def node(zookeeper: LocalNode) -> LocalNode:
    """A real ZooKeeper."""
    return zookeeper


def test_a_creation_whose_reply_is_lost_is_indefinite(node: LocalNode, key: str) -> None:
    """The first write of a key is sent as a creation. If that reply is lost, the outcome is unknown."""

    async def main() -> None:
        async with behind_proxy(REGISTERS["zookeeper"], node, "other", spare=1) as subject:
            register = await subject.open()
            subject.proxy.lose(replies=True)
            pending = asyncio.ensure_future(register.write(key, 1))
            async with asyncio.timeout(5), opened(ZooKeeper(), node, "register") as (observer,):
                while await observer.read(key) is None:
                    await asyncio.sleep(0.005)
            await subject.proxy.cut()
            with pytest.raises(Indefinite):
                await pending
            await register.close()
            assert await zookeeper_arrivals(node, key) == 0, "created once, and not set after that"

    asyncio.run(main())


def test_a_cas_on_a_stale_read_neither_happens_nor_observes(node: LocalNode, key: str) -> None:
    """If the value changes after the read, the compare-and-set fails and observes no value."""

    async def main() -> None:
        async with opened(ZooKeeper(), node, "register", 2) as (register, other):
            await register.write(key, 1)
            session = register._session
            call = session.call

            async def late(request: Any) -> Any:
                reply = await call(request)
                if isinstance(request, GetData):
                    await other.write(key, 2)
                return reply

            session.call = late
            for old in (1, 5):
                await other.write(key, 1)
                with pytest.raises(Definite) as caught:
                    await register.cas(key, old, 9)
                assert not isinstance(caught.value.observed, int)
                assert await other.read(key) == 2

    asyncio.run(main())


def test_a_digest_is_of_one_transaction(node: LocalNode, key: str) -> None:
    """The digest after one transaction never changes, and that after another one differs."""

    async def main() -> None:
        system: Any = ZooKeeper()
        async with opened(ZooKeeper(), node, "register") as (register,):

            async def write_on() -> None:
                for value in range(130):  # a digest is noted after each 128th transaction
                    await register.write(key, value)

            await write_on()
            first = await system.digest(node, None)
            await write_on()
            second = await system.digest(node, None)
            assert await system.digest(node, first.at) == first
            assert (first.at != second.at, first.digest != second.digest) == (True, True)
            with pytest.raises(OSError, match="7f00000080") as caught:
                await system.digest(node, {"zxid": "7f00000080"})
            assert gives(caught.value, node.name, "digest")

    asyncio.run(main())


def test_opening_on_a_paused_server_ends_within_its_bound(node: LocalNode) -> None:
    """A paused server accepts connections, but never answers."""

    async def main() -> None:
        await node.signal(signal.SIGSTOP)
        try:
            with pytest.raises(ConnectionError) as caught:
                await ZooKeeperRegister(f"{node.ip}:{CLIENT_PORT}").open()
            assert gives(caught.value, node.ip, "session")
        finally:
            await node.signal(signal.SIGCONT)

    asyncio.run(main())


def test_a_session_answers_in_order_and_ends(node: LocalNode, key: str) -> None:
    """Pings and requests can wait at the same time. After the end, nothing can be sent."""

    async def main() -> None:
        session = ZooKeeperSession()
        await session.open(f"{node.ip}:{CLIENT_PORT}", 5)
        await asyncio.gather(session.ping(), session.ping(), session.call(Exists("/", None)))
        await session.end()
        session.abort()
        with pytest.raises(Definite) as caught:
            await session.ping()
        assert gives(caught.value, "sent")

    asyncio.run(main())
