"""The estimate of a session's remaining time."""

import pytest

from kingslayer.harness.session.views.forecast import RunTime, time_left_s


def test_a_waiting_run_gets_the_next_free_cluster():
    """Two clusters have 20 s and 10 s of their runs left, and three runs of 30 s wait."""
    assert time_left_s([], [RunTime(30, 10), RunTime(30, 20)], [30, 30, 30]) == 70


def test_a_long_run_that_starts_last_is_not_shared_among_the_clusters():
    running = [RunTime(60, 0)] * 4
    assert time_left_s([], running, [60, 60, 60, 60, 1200]) == 1320
    assert time_left_s([], running, [1200, 60, 60, 60, 60]) == 1260


def test_ended_runs_show_how_far_the_others_will_exceed_their_plans():
    assert time_left_s([RunTime(50, 100)], [RunTime(200, 100)], [1000]) == 2300


@pytest.mark.parametrize("ended", [[], [RunTime(30, 5)]])
def test_the_estimate_learns_from_runs_that_have_not_ended(ended):
    """Two runs have lasted for two minutes, so neither the plan nor one quick run is typical."""
    assert time_left_s(ended, [RunTime(30, 120)] * 2, [30]) > 130


def test_a_run_within_its_plan_changes_no_estimate():
    assert [time_left_s([], [RunTime(150, age_s)], [150]) for age_s in (5, 100)] == [295, 200]
