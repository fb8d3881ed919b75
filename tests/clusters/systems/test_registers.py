"""Every system's register against a real server: it sends nothing twice, and reports honest outcomes."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Register
from kingslayer.harness.cluster.trial import lost_messages
from tests.support.local.local_node import LocalNode, opened
from tests.support.local.registers import REGISTERS, Contract, behind_proxy

VALUES: tuple[Any, ...] = (0, -1, 2**53, 1.5, True, "", "ü", [], [1, [2]], {"b": 1, "a": None}, "x" * 100_000)


async def write(register: Register, key: str) -> None:
    """Write 1."""
    await register.write(key, 1)


async def cas(register: Register, key: str) -> None:
    """Set 1 if there is no value."""
    await register.cas(key, None, 1)


INVOKES = [
    pytest.param(name, invoke, id=f"{name}-{invoke.__name__}")
    for name, contract in REGISTERS.items()
    for invoke in ((write,) if contract.spare_of_cas is None else (write, cas))
]
READS = [
    pytest.param(name, reads, id=f"{name}-{reads}")
    for name, contract in REGISTERS.items()
    for reads in contract.reads or ("",)
]


@pytest.fixture(params=REGISTERS)
def name(request: pytest.FixtureRequest) -> str:
    """A system's name."""
    return str(request.param)


@pytest.fixture
def contract(name: str) -> Contract:
    """What differs for this system's register."""
    return REGISTERS[name]


@pytest.fixture
def node(name: str, request: pytest.FixtureRequest) -> LocalNode:
    """Its real server."""
    node: LocalNode = request.getfixturevalue(name)
    return node


@pytest.mark.parametrize(("name", "invoke"), INVOKES, indirect=["name"])
@pytest.mark.parametrize("check", lost_messages.CHECKS, ids=lambda check: check.__name__)
def test_one_invoke_is_at_most_one_arrival(
    node: LocalNode,
    contract: Contract,
    key: str,
    check: Callable[..., Awaitable[None]],
    invoke: lost_messages.Invoke,
) -> None:
    """Whatever is lost, a change arrives at most once, never later, and with an honest outcome."""

    async def main() -> None:
        spare = (contract.spare_of_cas or 0) if invoke is cas else 0
        async with behind_proxy(contract, node, key, spare=spare) as subject:
            await check(subject, invoke, key)

    asyncio.run(main())


def test_the_contract_finds_a_client_that_resends(node: LocalNode, contract: Contract, key: str) -> None:
    """The checks work: a client that sends a write again fails them."""

    async def main() -> None:
        async with behind_proxy(contract, node, key, resend=True) as subject:
            with pytest.raises(lost_messages.RuleBroken, match="sent its request 2 times"):
                await lost_messages.reply_lost_then_cut(subject, write, key)

    asyncio.run(main())


def test_a_refused_connection_is_definite(node: LocalNode, contract: Contract, key: str) -> None:
    """Once a client knows that nobody listens, a write certainly does not happen."""

    async def main() -> None:
        async with behind_proxy(contract, node, key) as subject:
            register = await subject.open()
            await subject.proxy.stop()
            for _ in range(20):  # at first, the client may not have noticed that its connection is gone
                with suppress(Indefinite, Definite):
                    await register.write(key, 1)
            with pytest.raises(Definite):
                await register.write(key, 1)
            await register.close()

    asyncio.run(main())


@pytest.mark.parametrize(("name", "reads"), READS, indirect=["name"])
@pytest.mark.parametrize("value", VALUES)
def test_any_json_is_read_back_as_it_was_written(
    node: LocalNode, contract: Contract, key: str, value: Any, reads: str
) -> None:
    """Values keep their types, and keys with different JSON are different."""

    async def main() -> None:
        options: dict[str, Any] = {"reads": reads} if reads else {}
        async with opened(contract.system(), node, "register", **options) as (register,):
            for name in (key, [key, 1], {"k": key}, f"{key}.*.>/../é?a=%20b "):
                assert await register.read(name) is None
                await register.write(name, value)
                seen = await register.read(name)
                assert (seen, type(seen)) == (value, type(value))

    asyncio.run(main())


@pytest.mark.parametrize(("name", "reads"), READS, indirect=["name"])
def test_a_cas_sets_where_the_value_is_the_old_one(node: LocalNode, contract: Contract, key: str, reads: str) -> None:
    """A compare-and-set works from a missing key, from a value, and to and from None. It compares JSON, not text."""

    async def main() -> None:
        options: dict[str, Any] = {"reads": reads} if reads else {}
        async with opened(contract.system(), node, "register", **options) as (register,):
            await register.cas(key, None, {"a": 1, "b": 2})
            await register.cas(key, {"b": 2, "a": 1}, 7)
            assert await register.read(key) == 7
            await register.cas(key, 7, None)
            assert await register.read(key) is None
            await register.cas(key, None, 8)
            assert await register.read(key) == 8

    asyncio.run(main())


@pytest.mark.parametrize(("before", "old"), [(3, 4), (3, None), (None, 4), (1, True), ("1", 1)])
def test_a_failed_cas_is_definite_and_tells_what_it_surely_saw(
    node: LocalNode, contract: Contract, key: str, before: Any, old: Any
) -> None:
    """A failed compare-and-set observes the true value, or none, and leaves it unchanged."""

    async def main() -> None:
        async with opened(contract.system(), node, "register") as (register,):
            await register.write(key, before)
            with pytest.raises(Definite) as caught:
                await register.cas(key, old, 9)
            if contract.observes:
                assert (caught.value.observed, type(caught.value.observed)) == (before, type(before))
            else:
                assert not isinstance(caught.value.observed, int | str | None)
            assert await register.read(key) == before

    asyncio.run(main())


def test_opening_on_a_dead_node_fails_in_bounded_time_and_can_be_closed(contract: Contract) -> None:
    """Without a connection, `open` fails in time. `close` works after that, also twice."""

    async def main() -> None:
        register = contract.unreachable()
        with pytest.raises(OSError):  # noqa: PT011 - the message is the system's
            await asyncio.wait_for(register.open(), 5)
        await register.close()
        await register.close()

    asyncio.run(main())


def test_a_paused_server_costs_bounded_time(node: LocalNode, contract: Contract, key: str) -> None:
    """A read on a paused server waits until it is cancelled. Its late reply is not taken for that of the next read."""

    async def main() -> None:
        async with opened(contract.system(), node, "register") as (register,):
            await register.write(key, 1)
            await node.signal(signal.SIGSTOP)
            try:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(register.read(key), 0.2)
            finally:
                await node.signal(signal.SIGCONT)
            assert await register.read(f"{key}-never-written") is None
            assert await register.read(key) == 1

    asyncio.run(main())


def test_close_in_the_middle_of_an_invoke_ends_it(node: LocalNode, contract: Contract, key: str) -> None:
    """Closing a client ends its waiting call."""

    async def main() -> None:
        async with behind_proxy(contract, node, key) as subject:
            register = await subject.open()
            subject.proxy.lose(replies=True)
            pending = asyncio.ensure_future(register.write(key, 1))
            await asyncio.wait_for(subject.proxy.requests.wait(), 5)
            await register.close()
            done, _ = await asyncio.wait([pending], timeout=5)
            assert done
            with pytest.raises((Indefinite, asyncio.CancelledError)):
                pending.result()

    asyncio.run(main())
