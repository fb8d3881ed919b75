"""Faults on clients' links: what is planned, what is refused, and how a cut is judged."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.api.parts import Arrivals
from kingslayer.nemesis import family
from kingslayer.nemesis.families.access import AccessParams
from kingslayer.nemesis.link_tests import LinkStatistics
from kingslayer.nemesis.packet_effects import EFFECT_FIELDS
from kingslayer.nemesis.schedule.language import FaultTable, fixed_steps
from kingslayer.nemesis.targets import sizes

NODES = ["n1", "n2", "n3", "n4", "n5"]
ONE: dict[str, Any] = {"target": "one", "nodes": ["n2"]}


def test_plans_cut_and_shape_in_every_direction() -> None:
    """Over many seeds, every target, direction and effect is planned, half are cuts, and all plans are valid."""
    plans = [family("access").check(family("access").plan(Random(seed), NODES), NODES) for seed in range(400)]
    found = [plan for plan in plans if isinstance(plan, AccessParams)]
    assert {plan.target for plan in found} == set(sizes(len(NODES)))
    assert {(plan.direction, plan.cut) for plan in found} == {
        (direction, cut) for direction in ("both", "from-clients", "to-clients") for cut in (True, False)
    }
    assert {name for plan in found for name in plan.effects()} == set(EFFECT_FIELDS)


@pytest.mark.parametrize(
    ("params", "facts"),
    [
        ({}, ["cut", "delay_ms"]),
        ({"cut": True, "loss": 0.1}, ["cut", "delay_ms"]),
        ({"loss": 1}, ["0.9"]),
        ({"cut": True, "direction": "sideways"}, ["sideways"]),
        ({"cut": True, "nodes": []}, []),
        ({"cut": True, "nodes": ["leader"]}, ["otherwise"]),
        ({"cut": True, "nodes": ["n9"]}, ["n9"]),
    ],
)
def test_what_makes_no_sense_is_refused(params: dict[str, Any], facts, wording) -> None:
    """No effect at all, a cut with effects, and unknown nodes are usage errors."""
    with wording.raises(UsageError, *facts):
        family("access").check(ONE | params, NODES)


def test_a_node_takes_the_directions_that_are_hit() -> None:
    """A cut loses all packets, effects are passed on, and other directions are not mentioned."""
    cut = AccessParams(target="one", nodes=("n1",), cut=True, direction="to-clients")
    assert cut.links() == {"to-clients": {"loss": 1.0}}
    slow = AccessParams(target="one", nodes=("n1",), delay_ms=5)
    assert slow.links() == {"from-clients": {"delay_ms": 5}, "to-clients": {"delay_ms": 5}}


def test_a_cut_is_counted_and_not_just_silent(wording) -> None:
    """It is an objection if a packet arrives, or if the firewall has not counted all of them."""
    tally = LinkStatistics()
    tally.add(40, None)
    assert tally.cut(40) == []
    wording(tally.cut(39), 39, 40)
    tally.add(40, Arrivals(1, 0, 0, 0.1, 0.1, 0.1))
    wording(tally.cut(79), 1, 80, 79)


def test_a_schedule_file_may_give_only_the_target() -> None:
    """The nodes are then chosen, as for every other family with a target."""
    table = FaultTable(kind="access", at=1, lasts=1, params={"target": "leader", "cut": True})
    (step,) = fixed_steps("faults.toml", [table], ["n1", "n2", "n3"], 10, Random(1))
    assert step.params["nodes"] == ["leader"]
