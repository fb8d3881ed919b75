"""Clock skews: what is planned, what is refused, and what nodes are told."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.nemesis import family
from kingslayer.nemesis.families.clock import OFFSET_MS, RATE, WALK_STEPS, ClockParams
from kingslayer.nemesis.schedule.run_plan import check_possible
from kingslayer.options.config import RunConfig, Schedule, Step

NODES = ["n1", "n2", "n3", "n4", "n5"]
CONFIG = RunConfig(system="memory")
ONE: dict[str, Any] = {"target": "one", "nodes": ["n1"]}


def test_plans_go_from_milliseconds_to_days_in_every_shape() -> None:
    """Over many seeds, all shapes, targets, signs and sizes are planned, but only for the realtime clock."""
    plans = [family("clock").check(family("clock").plan(Random(seed), NODES), NODES) for seed in range(400)]
    clocks = [plan for plan in plans if isinstance(plan, ClockParams)]
    assert {plan.shape for plan in clocks} == {"offset", "strobe", "drift", "walk"}
    assert {plan.target for plan in clocks} == {"one", "minority", "majority", "all", "leader", "all-but-leader"}
    assert {plan.clocks for plan in clocks} == {("realtime",)}
    offsets = [abs(plan.offset_ms) for plan in clocks if plan.offset_ms]
    assert OFFSET_MS[0] <= min(offsets) < 100
    assert 3_600_000 < max(offsets) <= OFFSET_MS[1]
    assert {plan.offset_ms > 0 for plan in clocks if plan.offset_ms} == {True, False}
    assert all(RATE[0] <= abs(plan.rate) <= RATE[1] for plan in clocks if plan.shape == "drift")
    assert all(len(plan.walk_ms) == WALK_STEPS for plan in clocks if plan.shape == "walk")


@pytest.mark.parametrize(
    ("params", "steps"),
    [
        ({"shape": "offset", "offset_ms": -1.5}, [(86_400, -1_500_000, 0)]),
        ({"shape": "strobe", "offset_ms": 200, "period_s": 0.5}, [(0.25, 200_000_000, 0), (0.25, 0, 0)]),
        ({"shape": "drift", "rate": 0.1}, [(86_400, 0, 0.1)]),
        ({"shape": "walk", "walk_ms": [1, -2], "period_s": 3}, [(3, 1_000_000, 0), (3, -2_000_000, 0)]),
    ],
)
def test_a_shape_becomes_steps_for_the_nodes(params: dict[str, Any], steps: list[tuple[float, int, float]]) -> None:
    """Each shape becomes steps of seconds, offset in ns, and drift."""
    checked = family("clock").check(ONE | params, NODES)
    assert isinstance(checked, ClockParams)
    assert checked.steps() == steps


@pytest.mark.parametrize(
    ("params", "facts"),
    [
        ({"shape": "offset"}, ["offset_ms", "non-zero"]),
        ({"shape": "offset", "offset_ms": 5, "rate": 0.1}, []),
        ({"shape": "strobe", "offset_ms": 5}, ["offset_ms", "period_s"]),
        ({"shape": "strobe", "offset_ms": 5, "period_s": 0.001}, ["period_s"]),
        ({"shape": "drift", "rate": -1}, ["rate", "-0.9", 10]),
        ({"shape": "walk", "walk_ms": [], "period_s": 1}, ["walk_ms"]),
        ({"shape": "offset", "offset_ms": 5, "clocks": []}, ["clocks"]),
        ({"shape": "offset", "offset_ms": 5, "clocks": ["tai"]}, ["tai"]),
        ({"shape": "offset", "offset_ms": 5, "nodes": []}, []),
    ],
)
def test_what_makes_no_sense_is_refused(params: dict[str, Any], facts, wording) -> None:
    """Parameters of another shape, missing ones and impossible values are usage errors."""
    with wording.raises(UsageError, *facts):
        family("clock").check(ONE | params, NODES)


def test_a_schedule_is_held_to_what_the_backend_can(wording) -> None:
    """A fault that the backend cannot have is refused before the run starts, with the reason."""
    step = Step(fault=0, kind="clock", start_s=1, stop_s=2, params=ONE | {"shape": "drift", "rate": 0.1})
    check_possible(Schedule(()), CONFIG, MemoryBackend("0"), Memory())
    with wording.raises(UsageError, "clock", "memory", "simulated"):
        check_possible(Schedule((step,)), CONFIG, MemoryBackend("0"), Memory())
    with wording.raises(UsageError, "simulated"):
        check_possible(Schedule(()), RunConfig(system="memory", client_processes=2), MemoryBackend("0"), Memory())
