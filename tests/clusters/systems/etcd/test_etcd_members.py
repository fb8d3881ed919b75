"""etcd's members against a real etcd: changes are honest, and nothing is sent twice."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Member
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.clusters.systems.etcd.membership import EtcdMembership
from kingslayer.clusters.systems.etcd.system import CLIENT_PORT
from kingslayer.clusters.systems.etcd.wire.membership import ClusterMember
from kingslayer.harness.cluster.trial import lost_messages
from kingslayer.harness.cluster.trial.lost_messages import ClientUnderTest
from kingslayer.harness.cluster.trial.relay import Proxy
from tests.clusters.systems.etcd.test_etcd_lock import started
from tests.support.local.local_etcd import ask
from tests.support.local.local_node import LocalNode, booted

ELSEWHERE = "127.0.0.99"
"""An address without an etcd."""


@pytest.fixture
def node(etcd: LocalNode) -> LocalNode:
    """A real etcd."""
    return etcd


@asynccontextmanager
async def opened(node: LocalNode) -> AsyncIterator[EtcdMembership]:
    facet: Any = Etcd().facets["membership"](node, {})  # type: ignore[arg-type]
    await facet.open()
    try:
        yield facet
    finally:
        await facet.close()


class Prepared(EtcdMembership):
    """Knows beforehand what a change needs to read, so that the proxy can only lose the change itself."""

    found = ClusterMember(0, "", ())

    async def read(self, key: Any) -> Any:
        """Send a request without effect through the proxy."""
        return await self.members()

    async def _find(self, name: str) -> ClusterMember:
        return self.found


Act = Callable[[Any, LocalNode], Awaitable[None]]


async def join(facet: Any, node: LocalNode) -> None:
    """Add the only member again, which etcd checks and then drops."""
    await facet.join(node.name, node.ip)


async def leave(facet: Any, node: LocalNode) -> None:
    """Remove the only member, which etcd refuses."""
    await facet.leave(node.name)


@pytest.mark.parametrize(("act", "method"), [(join, "MemberAdd"), (leave, "MemberRemove")])
@pytest.mark.parametrize("check", lost_messages.CHECKS, ids=lambda check: check.__name__)
def test_one_invoke_is_at_most_one_arrival(
    node: LocalNode, check: Callable[..., Awaitable[None]], act: Act, method: str
) -> None:
    """Whatever is lost, a request arrives at most once, never later, and with an honest outcome."""

    async def main() -> None:
        async with opened(node) as direct:
            member = await direct._find(node.name)
        before = await started(node, method)
        proxy = Proxy(node.ip, CLIENT_PORT)
        await proxy.start()

        def through(address: str) -> Any:
            made = Prepared(address)
            made.found = member
            return made

        async def arrivals(_: str) -> int:
            return await started(node, method) - before

        try:
            await check(ClientUnderTest(proxy, through, arrivals), lambda facet, _: act(facet, node), "members")
        finally:
            await proxy.stop()

    asyncio.run(main())


def test_the_members_and_their_leader_are_told(node: LocalNode) -> None:
    """The members are those that etcd's own API returns."""

    async def main() -> None:
        async with opened(node) as facet:
            told = await ask(node, "/v3/cluster/member/list", {})
            expected = [(f"{int(member['ID']):x}", member["name"]) for member in told["members"]]
            assert [(member.id, member.name) for member in await facet.members()] == expected
            assert [name for _, name in expected] == ["n1"]
            assert await facet.leader() == "n1"
            (itself,) = await facet.health()
            assert (itself.id, itself.name, itself.healthy) == (*expected[0], True)
            assert itself.load is not None

    asyncio.run(main())


@pytest.mark.parametrize(
    ("act", "said"),
    [
        (lambda facet, node: facet.join("n1", node.ip), "Peer URLs already exists"),
        (lambda facet, node: facet.leave("n1"), "not enough started members"),
        (lambda facet, node: facet.leave("n2"), "n2 .*member"),
    ],
)
def test_a_change_that_is_refused_is_definite(node: LocalNode, act: Act, said: str) -> None:
    """A refused change is definite, and the members stay the same."""

    async def main() -> None:
        async with opened(node) as facet:
            with pytest.raises(Definite, match=said):
                await act(facet, node)
            assert [member.name for member in await facet.members()] == ["n1"]

    asyncio.run(main())


def test_a_learner_comes_and_goes_by_its_id_and_nobody_waits_for_it(node: LocalNode) -> None:
    """A learner is named by its address and has no known health. There is one at a time, and no id comes twice."""

    async def main() -> None:
        async with opened(node) as facet:
            added = await facet.join(ELSEWHERE, ELSEWHERE, False)
            assert {(each.id, each.name) for each in await facet.members()} >= {(added.id, ELSEWHERE)}
            assert {each.name: each.healthy for each in await facet.health()} == {"n1": True, ELSEWHERE: None}
            with pytest.raises(Definite, match="too many learner"):
                await facet.join("127.0.0.98", "127.0.0.98", False)
            assert await facet.leave(ELSEWHERE) == added.id
            assert [each.name for each in await facet.members()] == ["n1"]
            assert (await again(facet)).id != added.id
            await facet.leave(ELSEWHERE)

    asyncio.run(main())


async def again(facet: EtcdMembership) -> Member:
    """Add the learner again. Within a second of its last join, etcd would give it the same id, so it refuses."""
    async with asyncio.timeout(5):
        while True:
            try:
                return await facet.join(ELSEWHERE, ELSEWHERE, False)
            except Definite as refusal:
                if "member not found" not in refusal.error:
                    raise
                await asyncio.sleep(0.05)


@pytest.mark.parametrize("version", ["", pytest.param("3.4.23", marks=pytest.mark.soak)])
def test_without_a_majority_a_node_tells_nothing_but_what_it_knows_itself(
    tmp_path_factory: pytest.TempPathFactory, version: str
) -> None:
    """A member that has not started goes by its address; one more would be too many, and is refused.

    The server has a node of its own: two members of which one does not run have no majority any more.
    """

    async def main(node: LocalNode) -> None:
        async with opened(node) as facet:
            await facet.join("n2", ELSEWHERE)
            with pytest.raises((Definite, TimeoutError)):
                await asyncio.wait_for(facet.members(), 0.5)
            assert {each.name for each in await facet.health()} == {"n1", ELSEWHERE}
            with pytest.raises(Definite, match="not enough started members"):
                await facet.join("n3", "127.0.0.98")

    with booted(Etcd(version), tmp_path_factory.mktemp("etcd"), network=128) as local:
        asyncio.run(main(local))
