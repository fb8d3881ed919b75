"""Shaped links: what is planned, what is refused, and how the effects are judged."""

from __future__ import annotations

import asyncio
import selectors
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.api.parts import Arrivals
from kingslayer.clusters.agent.packet_queues import PacketQueues, ShapedLink, attribute, attributes, flipped
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.nemesis import family
from kingslayer.nemesis.families.packets import PacketsParams
from kingslayer.nemesis.grudge import SHAPES
from kingslayer.nemesis.link_tests import LinkStatistics, wait_healed
from kingslayer.nemesis.packet_effects import EFFECT_FIELDS, PacketEffects

NODES = ["n1", "n2", "n3", "n4", "n5"]
ALL: dict[str, Any] = {"shape": "all", "order": NODES}


def test_plans_have_every_effect_on_every_shape() -> None:
    """Over many seeds, every effect and shape is planned, weak and strong, and all plans are valid."""
    plans = [family("packets").check(family("packets").plan(Random(seed), NODES), NODES) for seed in range(400)]
    shaped = [plan for plan in plans if isinstance(plan, PacketsParams)]
    assert {plan.shape for plan in shaped} == {*SHAPES, "all"}
    assert {name for plan in shaped for name in plan.effects()} == set(EFFECT_FIELDS)
    assert len([plan for plan in shaped if len(plan.effects()) > 3]) > 20
    delays = [plan.delay_ms for plan in shaped if plan.delay_ms]
    assert min(delays) < 20
    assert max(delays) > 300


@pytest.mark.parametrize(
    ("params", "facts"),
    [
        ({}, []),
        ({"loss": 1}, ["0.9"]),
        ({"jitter_ms": 5}, ["jitter_ms", "delay_ms"]),
        ({"reorder": 0.5}, ["reorder", "delay_ms"]),
        ({"rate_kbit": 1}, ["rate_kbit", 64]),
        ({"loss": 0.1, "order": ["n1", "n1"]}, []),
        ({"loss": 0.1, "shape": "majorities-ring", "order": ["n1", "n2"]}, ["majorities-ring"]),
    ],
)
def test_what_makes_no_sense_is_refused(params: dict[str, Any], facts, wording) -> None:
    """No effect at all, impossible values and unknown links are usage errors."""
    with wording.raises(UsageError, *facts):
        family("packets").check(ALL | params, NODES)


def test_packets_stay_in_order_unless_they_are_reordered(wording) -> None:
    """Jitter keeps the order, a reordered packet is not delayed, and a limited rate spaces packets by their size."""
    link = ShapedLink(1, {"delay_ms": 10, "jitter_ms": 10})
    due = [link.due(now, 100) or 0 for now in range(0, 1_000_000, 1000)]
    assert due == sorted(due)
    link = ShapedLink(1, {"delay_ms": 10, "reorder": 1})
    assert link.due(5, 100) == 5
    link = ShapedLink(1, {"rate_kbit": 800})
    assert [link.due(0, 1000) for _ in range(3)] == [10_000_000, 20_000_000, 30_000_000]
    assert [link.due(0, 1_000_000), link.due(0, 100)][1] is None
    with wording.raises(AgentRefusal):
        ShapedLink(1, {"colour": 1})


def test_one_bit_of_the_content_is_flipped() -> None:
    """A corrupted packet differs in one bit of its content. A packet without content is not changed."""
    udp = bytes([0x45, *[0] * 8, 17, *[0] * 10]) + bytes(8) + b"content"
    for _ in range(50):
        damaged = flipped(udp)
        assert damaged[:28] == udp[:28]
        assert sum((left ^ right).bit_count() for left, right in zip(damaged, udp, strict=True)) == 1
    tcp = bytes([0x45, *[0] * 8, 6, *[0] * 10]) + bytes(12) + b"\x50" + bytes(7)
    assert flipped(tcp) == b""


def test_attributes_survive_their_padding() -> None:
    """Netlink attributes of any length can be read back."""
    pairs = [(kind, bytes(range(kind))) for kind in range(1, 9)]
    assert list(attributes(b"".join(attribute(*pair) for pair in pairs))) == pairs


def tally(sent: int, **figures: Any) -> LinkStatistics:
    """Return the tally of a good link after one look, with `effects` in place of the usual values."""
    good: dict[str, float] = {"arrived": sent, "duplicates": 0, "reordered": 0}
    good |= {"delay_ms_min": 0.1, "delay_ms_median": 0.2, "delay_ms_max": 0.3}
    found = LinkStatistics()
    found.add(sent, Arrivals(**(good | figures)))
    return found


SLOW = {"delay_ms_min": 20.0, "delay_ms_median": 25.0, "delay_ms_max": 30.0}


@pytest.mark.parametrize(
    ("figures", "seen", "facts"),
    [
        ({"loss": 0.3}, {"arrived": 28}, None),
        ({"loss": 0.3}, {"arrived": 40}, [0, 40, 12, "lost"]),
        ({"loss": 0.3}, {"arrived": 1}, [39, 40, "lost"]),
        ({"corrupt": 0.3}, {}, [0, 40, "lost"]),
        ({"duplicate": 0.5}, {"duplicates": 20}, None),
        ({"duplicate": 0.5}, {}, [0, 40, "doubled"]),
        ({"delay_ms": 20}, SLOW, None),
        ({"delay_ms": 20}, SLOW | {"delay_ms_min": 3.0}, ["3.00 ms"]),
        ({"delay_ms": 20, "jitter_ms": 10}, SLOW | {"delay_ms_min": 12.0}, None),
        ({"delay_ms": 20, "reorder": 0.5}, SLOW | {"delay_ms_min": 0.1, "reordered": 3}, None),
        ({"delay_ms": 20, "reorder": 0.5}, SLOW, []),
        ({"rate_kbit": 800}, {"delay_ms_max": 90.0, "arrived": 9}, None),
        ({"rate_kbit": 800}, {}, ["0.20", "90.00"]),
    ],
)
def test_each_effect_is_evident_or_an_objection(
    figures: dict[str, float], seen: dict[str, Any], facts, wording
) -> None:
    """The measured values must match the parameters, within what chance allows."""
    params = family("packets").check(ALL | figures, NODES)
    assert isinstance(params, PacketsParams)
    found = tally(40, **seen).shaped(params, 90.0)
    if facts is None:
        assert found == []
    else:
        wording(found, *facts)


def test_a_link_is_healed_when_nothing_happens_on_it(wording) -> None:
    """After the heal, every packet must arrive once, in order and without a delay."""
    params = family("packets").check(ALL | {"delay_ms": 20}, NODES)
    assert isinstance(params, PacketsParams)
    assert tally(40).healed(params) == []
    wording(tally(40, arrived=39).healed(params), 39, 40, 0)
    wording(tally(40, arrived=41).healed(params), 41, 40, 0)
    wording(tally(40, **SLOW).healed(params)[0], "delayed")


def test_a_queue_that_was_closed_in_the_same_round_is_no_error() -> None:
    """The agent's loop may report packets of a queue that a request has closed in the same round."""
    packets = PacketQueues(1, selectors.DefaultSelector())
    packets.take()
    assert packets.tick() is None


class LateReader:
    """The test packets of a node that reads them late, except in one look."""

    def __init__(self, quick_look):
        self.looks, self.quick_look = 0, quick_look

    async def send(self, ips, count, size):
        pass

    async def received(self):
        self.looks += 1
        return dict.fromkeys("ab", Arrivals(arrived=40, delay_ms_min=1 if self.looks == self.quick_look else 30))


def test_links_need_not_be_fast_at_the_same_moment_to_count_as_healed():
    """A busy node reads its test packets late, so they look delayed."""
    ends = {name: SimpleNamespace(ip=name, probes=LateReader(look)) for name, look in (("a", 1), ("b", 2))}

    async def no_rules():
        return []

    healing = wait_healed(ends, [("a", "b"), ("b", "a")], PacketEffects(delay_ms=16), no_rules)
    assert asyncio.run(asyncio.wait_for(healing, 30))["looks"] == 2
