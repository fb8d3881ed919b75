"""Points in the functions of a released etcd: beside the clock fault, and what is refused before a run."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.api.parts import Hit
from kingslayer.api.protocols import Backend, Node
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.nemesis.families.function_point import FunctionPointParams, check_servers
from tests.support.real.backends import MOSTLY_NETNS
from tests.support.real.waiting import until
from tests.wording import gives

pytestmark = pytest.mark.real

PUT = r"etcdserver\.\(\*EtcdServer\)\.Put$"
PATIENCE_S = 30
HOUR_NS = 3600 * 10**9


async def refusal(node: Node, pattern: str) -> str:
    """Return why a run with this pattern would not begin."""
    cluster: Any = SimpleNamespace(system=Etcd, nodes={node.name: node})
    with pytest.raises(UsageError) as caught:
        await check_servers(cluster, [FunctionPointParams("one", (node.name,), action="kill", pattern=pattern)])
    return caught.value.message


async def hit_of(node: Node, *, done: bool) -> Hit:
    """Wait for a hit."""

    async def has_come() -> bool:
        hit = await node.function_points.hit()
        return hit is not None and (hit.done or not done)

    await until(has_come, "the server is hit", PATIENCE_S)
    hit = await node.function_points.hit()
    assert hit
    return hit


async def held_and_killed(_: Backend, nodes: Sequence[Node]) -> None:
    (node,) = nodes
    etcd, points = Etcd(), node.function_points
    await node.start(["sleep", "600"])
    assert gives(await refusal(node, ""), "Go")
    await node.wipe()
    await etcd.install()
    await etcd.boot(nodes)
    assert gives(await refusal(node, "NoSuchName"), "no function", "etcd", "NoSuchName")
    before = await node.condition()
    register: Any = etcd.facets["register"](node, {})
    await register.open()

    await points.watch("")
    await node.clock.skew([(1000, HOUR_NS, 0)], ["realtime"])  # with thousands of breakpoints set
    await register.write("k", 1)
    assert any(name.endswith("(*EtcdServer).Put") for name in await points.sites())

    await points.watch(PUT)
    await points.arm("delay", 5000, 1, "", [], [])
    write = asyncio.create_task(register.write("k", 2))
    await hit_of(node, done=False)
    (clocks,) = await node.clock.read()  # usually while the thread is held
    assert clocks.readings["realtime"].offset_ns > HOUR_NS / 2
    await write
    await hit_of(node, done=True)
    await node.clock.restore()
    await points.disarm()
    assert (await register.read("k"), await node.condition()) == (2, before)

    await points.watch(PUT)
    await points.arm("kill", 20, 1, "", [], [])
    write = asyncio.create_task(register.write("k", 3))
    assert (await hit_of(node, done=True)).held_ms >= 20
    assert (await node.state(), await node.ends()) == ("dead", [])
    with pytest.raises(Exception):  # noqa: B017, PT011 - any: the write has no answer
        await write
    with contextlib.suppress(Exception):
        await register.close()
    await points.disarm()


@MOSTLY_NETNS
def test_a_server_is_held_and_killed_in_a_function_while_its_clock_is_wrong(on_backend: Callable[..., Any]) -> None:
    """Both faults trace the server, and it is unharmed and untraced after them."""
    paths = asyncio.run(Etcd().install())
    on_backend(held_and_killed, nodes=1, paths=paths, parts=["function_points", "file_points", "clock"])
