"""The time limits of a System's methods: an error says whose fault it is, which method, how long, and what to do."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError, ContractError, Indefinite
from kingslayer.api.protocols import Node
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.generator import once
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.signals.hooks import END_S, LIMITS_S, call, limited
from kingslayer.harness.run.worker import CLOSE_S, CUT_AGAIN_S, CUTS_MAX, OPEN_MIN_S, TICK_S
from kingslayer.history.op import Call
from tests import virtual_time
from tests.harness.stage import TIMEOUT_S, Do, Stage


async def hang() -> None:
    """Wait for ever."""
    await asyncio.sleep(10**6)


class Hanging(Memory):
    """A system whose methods hang: all, or only those after the boot."""

    boots = False

    async def boot(self, nodes: Sequence[Node]) -> None:
        await (super().boot(nodes) if self.boots else hang())

    async def start(self, node: Node) -> None:
        await super().start(node)
        if node.starts > 1:
            await hang()

    async def remove(self, node: Node) -> None:
        await hang()

    async def add(self, node: Node) -> None:
        await hang()

    async def members(self, node: Node) -> frozenset[str]:
        await hang()
        return frozenset()


async def boot(cluster: Cluster) -> None:
    """Boot the cluster."""
    await cluster.boot()


async def restart(cluster: Cluster) -> None:
    """Start a server a second time."""
    cluster.system.boots = True  # type: ignore[attr-defined]
    await cluster.boot()
    await cluster.nodes["n1"].signal(9)
    await cluster.restart("n1")


async def remove(cluster: Cluster) -> None:
    """Let a node leave."""
    assert cluster.membership is not None
    await cluster.membership.remove(cluster.nodes["n1"])


async def add(cluster: Cluster) -> None:
    """Let a node join."""
    assert cluster.membership is not None
    await cluster.membership.add(cluster.nodes["n1"])


@pytest.mark.parametrize(
    ("act", "method", "facts"),
    [
        (boot, "boot", ["ClusterError"]),
        (restart, "start", []),
        (remove, "remove", ["ClusterError"]),
        (add, "add", ["ClusterError"]),
    ],
)
def test_a_method_that_hangs_is_an_error_of_its_author(
    act: Callable[[Cluster], Awaitable[None]], method: str, facts, wording
) -> None:
    """The message names the method, its limit, and the line where it waited."""

    async def story() -> None:
        cluster = Cluster(MemoryBackend("test"), Hanging(), ["n1"])
        await cluster.up([])
        start_s = asyncio.get_running_loop().time()
        with pytest.raises(ContractError) as caught:
            await act(cluster)
        assert asyncio.get_running_loop().time() - start_s == pytest.approx(LIMITS_S[method], abs=0.1)
        wording(caught.value.message, f"Hanging.{method}", f"{LIMITS_S[method]:g} s", "test_hooks.py")
        wording(caught.value.hint, *facts, "asyncio.sleep(10**6)")

    virtual_time.run(story())


def test_a_shipped_system_that_hangs_is_an_error_of_the_cluster(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """The user cannot correct it: the machine may be too slow."""

    async def never(self: Memory, nodes: Sequence[Node]) -> None:
        await hang()

    monkeypatch.setattr(Memory, "boot", never)

    async def story() -> None:
        with wording.raises(ClusterError, "Memory.boot", 300):
            await call(Memory(), "boot", [])

    virtual_time.run(story())


def test_code_that_ignores_its_cancellation_is_left_alone(wording) -> None:
    """Nobody waits for code that ends neither at its limit nor when its caller is cancelled."""
    release = asyncio.Event()

    async def stubborn() -> None:
        while not release.is_set():
            try:
                await release.wait()
            except asyncio.CancelledError:
                continue

    async def story() -> None:
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        with wording.raises(TimeoutError, 5, "test_hooks.py"):
            await limited(5, stubborn)
        assert loop.time() - start_s == pytest.approx(5 + END_S)
        caller = asyncio.create_task(limited(5, stubborn))
        await asyncio.sleep(1)
        caller.cancel()
        await asyncio.wait({caller})
        assert caller.cancelled()
        assert loop.time() - start_s == pytest.approx(5 + END_S + 1 + END_S)
        release.set()

    virtual_time.run(story())


def test_answers_and_errors_come_through() -> None:
    """A method that ends in time is not changed."""

    async def answer() -> str:
        await asyncio.sleep(1)
        return "answer"

    async def fail() -> None:
        raise KeyError("port")

    async def story() -> None:
        assert await limited(2, answer) == "answer"
        with pytest.raises(KeyError):
            await limited(2, fail)

    virtual_time.run(story())


@pytest.mark.parametrize("method", ["open", "invoke", "close"])
def test_a_client_that_never_lets_go_ends_the_run(tmp_path: Path, method: str, wording) -> None:
    """A client that swallows every cancellation is named in a ContractError, soon."""
    release = asyncio.Event()

    async def hang(*args: Any) -> Any:
        while not release.is_set():
            try:
                await asyncio.sleep(1000)
            except asyncio.CancelledError:
                continue

    async def unclear(call: Call) -> Any:
        raise Indefinite("?")  # after this the client is closed

    async def whole() -> None:
        client = Do(unclear)
        setattr(client, method, hang)
        stage = Stage(tmp_path, lambda node: client)
        start = asyncio.get_running_loop().time()
        with wording.raises(ContractError, "n1", 3) as caught:
            await stage.drive(once(Call("read", "k")))
        wording(caught.value.hint, "asyncio.CancelledError", method)
        took = asyncio.get_running_loop().time() - start
        more_s = {"open": OPEN_MIN_S - TIMEOUT_S, "invoke": 0.0, "close": CLOSE_S}[method]
        assert took <= TIMEOUT_S + CUTS_MAX * (CUT_AGAIN_S + TICK_S) + 2 * CLOSE_S + TICK_S + more_s
        release.set()
        await stage.close()

    virtual_time.run(whole())
