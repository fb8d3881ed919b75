"""etcd's client against a real etcd: it sends nothing twice, stays on its node, and reports honest outcomes."""

from __future__ import annotations

import asyncio

import pytest

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.harness.cluster.trial import lost_messages
from tests.support.local.local_node import LocalNode, opened
from tests.support.local.registers import REGISTERS, behind_proxy


@pytest.fixture
def node(etcd: LocalNode) -> LocalNode:
    """A real etcd."""
    return etcd


def test_a_sent_request_is_never_taken_for_one_that_did_not_leave(node: LocalNode, key: str) -> None:
    """A request that was sent always has an unknown outcome, also if the next connection is refused at once."""

    async def main() -> None:
        async with behind_proxy(REGISTERS["etcd"], node, key) as subject:
            for turn in range(20):
                await lost_messages.reply_lost_then_gone(
                    subject, lambda register, key: register.write(key, 1), f"{key}-{turn}"
                )

    asyncio.run(main())


def test_a_request_that_is_too_large_is_definite(node: LocalNode, key: str) -> None:
    """etcd refuses the value before it proposes it, so the old value stays."""

    async def main() -> None:
        async with opened(Etcd(), node, "register") as (register,):
            await register.write(key, 1)
            with pytest.raises(Definite, match="too large"):
                await register.write(key, "x" * 1_900_000)
            assert await register.read(key) == 1

    asyncio.run(main())


def test_an_error_of_a_read_is_definite(node: LocalNode, key: str) -> None:
    """A read has no effect, so it certainly did not happen if the node is gone."""

    async def main() -> None:
        async with behind_proxy(REGISTERS["etcd"], node, key) as subject:
            register = await subject.open()
            await subject.proxy.stop()
            with pytest.raises(Definite):
                await register.read(key)
            await register.close()

    asyncio.run(main())
