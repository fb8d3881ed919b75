"""What a request says about its faults, and about the values that the user left open."""

import pickle

import msgspec
import pytest

from kingslayer.harness.request import Origin, Request
from kingslayer.options.config import RunConfig


@pytest.mark.parametrize(
    ("settings", "origin", "has_scenario"),
    [
        ({}, Origin.RANDOM, False),
        ({"nemesis": ("common", "clock")}, Origin.RANDOM, False),
        ({"nemesis": ("blackout",)}, Origin.SCENARIO, True),
        ({"nemesis": ("faults.toml",)}, Origin.WRITTEN, False),
        ({"options": {"script": "kill leader"}}, Origin.WRITTEN, False),
        ({"nemesis": ("blackout",), "schedule": "schedule.json"}, Origin.STORED, True),
    ],
)
def test_the_settings_tell_where_the_faults_come_from(settings, origin, has_scenario):
    faults = Request(RunConfig(system="memory", **settings)).faults
    assert (faults.origin, faults.scenario is not None) == (origin, has_scenario)


def test_the_faults_of_an_experiment_come_from_its_test():
    assert Request(RunConfig(system="memory"), is_experiment=True).faults.origin is Origin.TEST


def test_a_request_is_plain_data_after_its_faults_are_parsed():
    request = Request(RunConfig(system="memory", nemesis=("blackout",), adapts=("rate",)))
    assert request.faults is request.faults
    assert pickle.loads(pickle.dumps(request)) == request
    assert msgspec.json.decode(msgspec.json.encode(request), type=Request) == request
    assert (request.leaves_open("rate"), request.leaves_open("time_limit")) == (True, False)
