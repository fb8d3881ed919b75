"""Partitions, pauses and kills on real machines: each takes effect, is measured, and is gone after its heal."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Backend, Node
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis, family
from kingslayer.nemesis.grudge import SHAPES, grudge
from tests.support.real.servers import Servers, started
from tests.wording import gives

pytestmark = pytest.mark.real

Run = Callable[..., Any]


async def whole(nodes: Sequence[Node]) -> bool:
    """Return whether no link is cut and every server runs."""
    return not any([await node.links.dropped() for node in nodes]) and {await node.state() for node in nodes} == {
        "running"
    }


async def every_shape(backend: Backend, nodes: Sequence[Node]) -> None:
    """Inject and heal a partition of every shape, with both kinds of heal."""
    nemesis = Nemesis(await started(nodes))
    order = [node.name for node in reversed(nodes)]
    for number, (shape, heal) in enumerate((shape, heal) for shape in SHAPES for heal in ("quick", "natural")):
        value = {"kind": "partition", "shape": shape, "order": order, "heal": heal}
        result = await nemesis.invoke(Call("inject", number, value))
        cut = grudge(shape, order, "n1")
        assert result["unheard"] == {name: sorted(sources) for name, sources in cut.items() if sources}
        assert result["evidence"]["dropped"] == sum(map(len, cut.values()))
        healed = await nemesis.invoke(Call("heal", number, {"kind": "partition"}))
        assert healed["evidence"]["heard"] == len(nodes) * (len(nodes) - 1)
        assert await whole(nodes)


async def every_target(backend: Backend, nodes: Sequence[Node], kind: str, state: str) -> None:
    """Hit servers with many planned faults, and heal them."""
    servers = await started(nodes)
    nemesis = Nemesis(servers)
    for seed in range(12):
        params = family(kind).plan(Random(seed), list(servers.nodes))
        result = await nemesis.invoke(Call("inject", seed, {"kind": kind} | params))
        hit = {name for name, node in servers.nodes.items() if await node.state() == state}
        assert set(result["nodes"]) == hit == set(result["evidence"]["states"])
        await nemesis.invoke(Call("heal", seed, {"kind": kind}))
        assert await whole(nodes)


async def dead_servers(backend: Backend, nodes: Sequence[Node]) -> None:
    """Cut links between nodes whose servers were never started, and try to pause these servers."""
    nemesis = Nemesis(Servers(nodes))
    order = [node.name for node in nodes]
    await nemesis.invoke(Call("inject", 0, {"kind": "partition", "shape": "halves", "order": order}))
    with pytest.raises(FaultError) as caught:
        await nemesis.invoke(Call("inject", 1, {"kind": "pause", "target": "one", "nodes": ["n2"]}))
    assert gives(caught.value, "n2", "dead", "before")
    assert await nemesis.heal_all() == []
    assert not any([await node.links.dropped() for node in nodes])


def test_partitions_in_every_shape(on_backend: Run) -> None:
    """Every directed link is open or cut as the shape says, and all links are open after the heal."""
    on_backend(every_shape, nodes=5)


@pytest.mark.parametrize(("kind", "state"), [("pause", "paused"), ("kill", "dead")])
def test_servers_are_hit_and_healed(on_backend: Run, kind: str, state: str) -> None:
    """Exactly the chosen servers are paused or dead, and all servers run after the heal."""
    on_backend(every_target, kind, state, nodes=5)


def test_faults_where_no_server_runs(on_backend: Run) -> None:
    """A partition needs no server. A pause of a dead server is an error."""
    on_backend(dead_servers, nodes=3)
