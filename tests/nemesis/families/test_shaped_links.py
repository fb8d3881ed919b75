"""Shaped links on real machines: each effect is measured on its own links only, and is gone after its heal."""

from __future__ import annotations

import signal
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError, Definite
from kingslayer.api.protocols import Backend, Node
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis
from tests.support.real.servers import Servers
from tests.wording import gives

pytestmark = pytest.mark.real

Run = Callable[..., Any]
EFFECTS: dict[str, dict[str, float]] = {
    "delay": {"delay_ms": 30, "jitter_ms": 10},
    "loss": {"loss": 0.3},
    "duplicate": {"duplicate": 0.4},
    "reorder": {"delay_ms": 20, "reorder": 0.3},
    "corrupt": {"corrupt": 0.2},
    "rate": {"rate_kbit": 2000},
    "storm": {"delay_ms": 15, "jitter_ms": 5, "loss": 0.1, "duplicate": 0.2, "reorder": 0.2, "corrupt": 0.1},
}


async def every_effect(backend: Backend, nodes: Sequence[Node]) -> None:
    """Apply each effect to what n1 hears. The links between the other nodes stay as they are."""
    nemesis = Nemesis(Servers(nodes))
    one, two, three = nodes
    for number, (effect, effects) in enumerate(EFFECTS.items()):
        value = {"kind": "packets", "shape": "one-way", "order": ["n1", "n2", "n3"], **effects}
        injected = await nemesis.invoke(Call("inject", number, value))
        assert injected["links"] == {"n1": ["n2", "n3"]}, effect
        await two.probes.send([three.ip], count=20, size=100)
        trial = (await three.probes.received())[two.ip]
        assert (trial.arrived, trial.duplicates, trial.reordered) == (20, 0, 0)
        assert (await one.packets.shaped()).rules >= 2
        healed = await nemesis.invoke(Call("heal", number, {"kind": "packets"}))
        assert healed["evidence"]["arrived"] == healed["evidence"]["sent"]
        assert [(await node.packets.shaped()).rules for node in nodes] == [0, 0, 0]


def test_each_effect_is_measured_on_its_links_alone(on_backend: Run) -> None:
    """Every effect is measured on the links that it hits, no other link has it, and the heal ends it."""
    on_backend(every_effect, nodes=3)


async def twice_and_without_servers(backend: Backend, nodes: Sequence[Node]) -> None:
    """Heal without a fault, inject twice, and let a server die during the fault."""
    nemesis = Nemesis(Servers(nodes))
    assert await nemesis.invoke(Call("heal", 0, {"kind": "packets"})) == {"kind": "packets", "evidence": {}}
    await nodes[0].start(["sleep", "600"])
    slow = {"kind": "packets", "shape": "all", "order": ["n1", "n2"], "delay_ms": 40}
    await nemesis.invoke(Call("inject", 1, slow))
    with pytest.raises(Definite) as caught:
        await nemesis.invoke(Call("inject", 2, slow | {"delay_ms": 20, "duplicate": 0.5}))
    assert gives(caught.value, "fault 1", "packets", "active")
    await nodes[0].signal(signal.SIGKILL)
    await nodes[0].links.cut([nodes[1].ip])
    assert (await nodes[0].links.dropped()).keys() == {nodes[1].ip}
    await nodes[0].links.cut([])
    assert (await nodes[0].packets.shaped()).rules == 1
    assert await nemesis.heal_all() == []
    for node in nodes:
        await node.packets.shape({})
        assert (await node.packets.shaped()).rules == 0


def test_shaped_packets_and_whatever_else_happens(on_backend: Run) -> None:
    """A heal without a fault, a second inject, a dead server and a partition leave nothing behind."""
    on_backend(twice_and_without_servers, nodes=2)


async def impossible(backend: Backend, nodes: Sequence[RemoteNode]) -> None:
    """Ask for an effect that does not exist."""
    node = nodes[0]
    with pytest.raises(ClusterError) as caught:
        await node.packets.shape({nodes[1].ip: {"speed": 1}})
    assert gives(caught.value, "delay_ms", "effects")
    assert (await node.packets.shaped()).rules == 0


@pytest.mark.netns
def test_effects_that_nobody_knows_are_refused(on_netns: Run) -> None:
    """An unknown effect is an error, and creates no firewall rule."""
    on_netns(impossible, nodes=2)
