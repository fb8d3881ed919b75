"""A run goes on while it lacks evidence, and ends when its scenario can test nothing more."""

import pytest

from kingslayer.checkers.every_run.stats import OK_MIN
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.driving.spent_growth import SpentGrowth
from kingslayer.harness.cluster.planning.planner import growth_episodes
from kingslayer.harness.request import Request
from kingslayer.options.config import RunConfig, Step
from kingslayer.workloads.growth import Capacity, Growth

STEPS = [
    Step(fault=number, kind=kind, start_s=number, stop_s=number + 1, episode=number // 2 + 1)
    for number, kind in enumerate(["grow", "kill"] * 3)
]


def tiny_run(folder, rate, seed):
    values = {"nodes": 1, "nemesis": (), "time_limit": 3.0, "rate": rate, "concurrency": 2, "seed": seed}
    return testbeds.run(configure("memory", values), folder, has_report=False).summary


@pytest.mark.parametrize("seed", range(4))
def test_a_tiny_load_goes_on_until_it_has_enough_successes(tmp_path, seed):
    summary = tiny_run(tmp_path, 3.4, seed)
    assert (summary.verdict, summary.ops.ok >= OK_MIN) == ("valid", True)


def test_a_time_limit_that_cannot_suffice_is_kept(tmp_path):
    assert tiny_run(tmp_path, 0.5, 1).cause == "too-few-operations"


@pytest.mark.parametrize(
    ("fields", "room_bytes", "ends", "warnings"),
    [
        ({}, 0.4, True, 1),
        ({}, 1, False, 0),
        ({"backend": "simulated"}, 0.4, True, 1),
        ({"schedule": "schedule.json"}, 0, False, 1),
        ({"nemesis": ("disk-recovers",)}, 0, False, 1),
    ],
)
def test_a_scenario_of_growth_ends_with_its_room(fields, room_bytes, ends, warnings):
    """It ends between two episodes. A replay, or a run that tests more than growth, only warns."""
    one_episode = {"conditions": "follower+large+killed"}
    config = RunConfig(
        **{"system": "etcd", "backend": "netns", "nemesis": ("large-log",), "options": one_episode} | fields
    )
    said = []
    spent = SpentGrowth(
        Growth(None, Capacity("value", 100, room_bytes), seed=1), growth_episodes(Request(config)), said.append
    )
    assert [spent.ends_run(STEPS, done) for done in range(4)] == [False, False, ends, False]
    assert len(said) == warnings
