"""Drawn partitions alternate in what they do to the store, and those of a user must choose."""

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.nemesis.schedule.zones import open_partitions, played_in_turn, require_chosen
from kingslayer.options.config import RunConfig, Schedule, Step
from tests.wording import gives


def schedule(*faults):
    """Return one fault of a second every two seconds. Each is its kind, its parameters and its episode."""
    steps = [
        Step(fault=number, kind=kind, start_s=2 * number + 1, stop_s=2 * number + 2, params=params, episode=episode)
        for number, (kind, params, episode) in enumerate(faults)
    ]
    return Schedule(tuple(steps))


def zones(played):
    return [step.params.get("zones") for step in played.steps]


OPEN = ("partition", {}, 0)


def test_a_users_partition_must_choose():
    require_chosen("faults.toml", [{"kind": "kill"}, {"kind": "partition", "params": {"zones": True}}])
    with pytest.raises(UsageError) as caught:
        require_chosen("faults.toml", [{"kind": "kill"}, {"kind": "partition"}])
    assert gives(str(caught.value), "faults.toml", "number 2", "zones = false", "zones = true")


@pytest.mark.parametrize("params", [{"zones": False}, {"zones": True}, {"group": "db"}, {"beside": ["db1"]}])
def test_a_partition_that_says_what_it_cuts_is_not_open(params):
    assert open_partitions(schedule(("partition", params, 0))) == []


def test_drawn_partitions_alternate():
    assert zones(played_in_turn(schedule(OPEN, ("kill", {}, 0), OPEN, OPEN), 10)) == [True, None, False, True]


def test_each_partition_of_an_episode_gets_both_kinds():
    episodes = schedule(*(("partition", {}, episode) for episode in (1, 1, 2, 2)))
    assert zones(played_in_turn(episodes, 10)) == [True, False, False, True]


def test_the_only_drawn_partition_comes_again():
    played = played_in_turn(schedule(OPEN, ("kill", {}, 0)), 10)
    assert zones(played) == [True, None, False]
    assert (played.steps[-1].start_s, played.steps[-1].stop_s) == (10, 11)


def test_the_replay_line_plans_the_same_two_passes():
    played = {"system": "mine", "time_limit_s": 24, "first_pass_s": 12, "nemesis": ("partition",)}
    assert RunConfig(**played).given()["time_limit"] == 12
    assert RunConfig(**played, schedule="schedule.json").given()["time_limit"] == 24
    assert RunConfig(**played | {"nemesis": ()}).given()["time_limit"] == 24  # a case has both passes as its faults
