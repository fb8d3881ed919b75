"""How the times of a leader's queries split into rounds."""

import pytest

from kingslayer.harness.cluster.driving.rounds import round_in


def times(offsets_s, rounds=5):
    return [0.5 * number + offset_s for number in range(rounds) for offset_s in offsets_s]


@pytest.mark.parametrize("offsets_s", [[0], [0, 0.001, 0.002], [0, 0.001, 0.1, 0.101]])
def test_a_round_has_all_queries_between_two_long_pauses(offsets_s):
    assert round_in(times(offsets_s), 0.5).queries == len(offsets_s)


def test_a_query_that_joins_one_round_by_chance_does_not_count():
    assert round_in(sorted([*times([0, 0.001]), 1.002]), 0.5).queries == 2


@pytest.mark.parametrize("times_s", [[], [1.0], times([0, 0.001], rounds=2)])
def test_too_few_queries_form_no_round(times_s):
    assert round_in(times_s, 0.5) is None
