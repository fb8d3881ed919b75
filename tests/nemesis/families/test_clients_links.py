"""Faults on links between clients and nodes: each hits only its own links, and is gone after its heal."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError, Definite
from kingslayer.api.protocols import Backend, Node
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis
from tests.support.real.outside import as_root
from tests.support.real.servers import Servers
from tests.support.real.waiting import until
from tests.wording import gives

pytestmark = pytest.mark.real

Run = Callable[..., Any]
EFFECTS: dict[str, dict[str, Any]] = {
    "cut": {"cut": True},
    "delay": {"delay_ms": 30, "jitter_ms": 10},
    "loss": {"loss": 0.3},
    "duplicate": {"duplicate": 0.4},
    "reorder": {"delay_ms": 20, "reorder": 0.3},
    "corrupt": {"corrupt": 0.2},
    "rate": {"rate_kbit": 2000},
}
DIRECTIONS = ("both", "from-clients", "to-clients")


async def every_effect(backend: Backend, nodes: Sequence[Node]) -> None:
    """Inject and heal each effect in each direction."""
    nemesis = Nemesis(Servers(nodes, harness=backend.harness))
    cases = [(direction, effects) for effects in EFFECTS.values() for direction in DIRECTIONS]
    for number, (direction, effects) in enumerate(cases):
        value = {"kind": "access", "target": "leader", "nodes": ["leader"], "otherwise": "n2", "direction": direction}
        injected = await nemesis.invoke(Call("inject", number, value | effects))
        links = 2 if direction == "both" else 1
        assert injected["nodes"] == ["n1"]
        assert (injected["evidence"]["links"], injected["evidence"]["open"]) == (links, 2 - links)
        assert set((await nodes[0].packets.shaped_clients()).links) == (
            {*DIRECTIONS[1:]} if links == 2 else {direction}
        )
        healed = await nemesis.invoke(Call("heal", number, {"kind": "access"}))
        assert healed["evidence"]["arrived"] == healed["evidence"]["sent"]
        assert [(await node.packets.shaped_clients()).rules for node in nodes] == [0, 0]


def test_each_effect_is_measured_in_each_direction(on_backend: Run) -> None:
    """Each effect is measured on the links that it hits, no other link has it, and the heal ends it."""
    on_backend(every_effect, nodes=2)


async def asks(node: Node) -> bool:
    """Return whether a server on the node answers a client within half a second."""
    try:
        async with asyncio.timeout(0.5):
            reader, writer = await asyncio.open_connection(node.ip, 8000)
            try:
                writer.write(b"GET / HTTP/1.0\r\n\r\n")
                return bool(await reader.read())
            finally:
                writer.close()
    except (OSError, TimeoutError):
        return False


async def felt_by_clients(backend: Backend, nodes: Sequence[Node]) -> None:
    """Cut a server's links in each direction, and check which of its partners can still reach it."""
    nemesis = Nemesis(Servers(nodes, harness=backend.harness))
    server, other = nodes
    await server.start(["python3", "-m", "http.server", "8000", "--bind", server.ip])
    fetch = ["python3", "-c", f"import socket; socket.create_connection(('{server.ip}', 8000), timeout=20)"]
    await until(lambda: asks(server), "the server serves")
    for number, direction in enumerate(DIRECTIONS):
        value = {"kind": "access", "target": "one", "nodes": ["n1"], "cut": True, "direction": direction}
        await nemesis.invoke(Call("inject", number, value))
        assert not await asks(server)
        assert await server.links.dropped() == {}
        assert (await other.run(fetch))[0] == 0
        await server.links.cut([other.ip])
        assert (await server.links.dropped()).keys() == {other.ip}
        await server.links.cut([])
        assert not await asks(server), "the heal of a partition leaves clients cut off"
        await nemesis.invoke(Call("heal", number, {"kind": "access"}))
        await until(lambda: asks(server), "the server serves again")


def test_clients_are_cut_off_and_nodes_are_not(on_backend: Run) -> None:
    """While a client's link is cut in either direction, the client gets no answer, but other nodes do."""
    on_backend(felt_by_clients, nodes=2)


async def odd_moments(backend: Backend, nodes: Sequence[RemoteNode]) -> None:
    """Heal without a fault, inject twice, inject a second fault, wipe a node, and use a wrong direction."""
    nemesis = Nemesis(Servers(nodes, harness=backend.harness))
    assert await nemesis.invoke(Call("heal", 0, {"kind": "access"})) == {"kind": "access", "evidence": {}}
    value = {"kind": "access", "target": "one", "nodes": ["n1"]}
    await nemesis.invoke(Call("inject", 1, value | {"cut": True}))
    with pytest.raises(Definite) as caught:
        await nemesis.invoke(Call("inject", 2, value | {"delay_ms": 20}))
    assert gives(caught.value, "fault 1", "access", "n1", "active")
    other = value | {"nodes": ["n2"], "delay_ms": 20, "duplicate": 0.5, "direction": "to-clients"}
    await nemesis.invoke(Call("inject", 3, other))
    await nemesis.invoke(Call("heal", 3, {"kind": "access"}))
    assert [(await node.packets.shaped_clients()).rules for node in nodes] == [3, 0], (
        "one heal leaves the other fault on"
    )
    await nodes[0].wipe()
    assert (await nodes[0].packets.shaped_clients()).rules == 0
    assert "KINGSLAYER" not in await as_root(backend, nodes[0], "iptables", "-S")
    assert await nemesis.heal_all() == []
    with pytest.raises(ClusterError, match=r"from-clients.*to-clients"):
        await nodes[0].packets.shape_clients("10.0.0.1", {"up": {"loss": 1}})


def test_odd_moments_of_the_clients_links(on_backend: Run) -> None:
    """A heal without a fault, a second inject, a wipe and a wrong direction leave no firewall rule behind."""
    on_backend(odd_moments, nodes=2)
