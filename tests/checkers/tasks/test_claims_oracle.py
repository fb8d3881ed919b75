"""The checker of tasks against a search through all orders and times, on small histories of one task."""

from __future__ import annotations

from random import Random

import pytest

from kingslayer.checkers.tasks.checker import Claims
from tests.checkers.task_oracle import explained, random_history, tries

SIZE = 1_500


@pytest.mark.parametrize("seed", range(4))
def test_the_checker_agrees_with_the_search(seed: int) -> None:
    """No history that can be explained has an anomaly, and nine in ten of the others have one."""
    random = Random(seed)
    broken = found = 0
    for _ in range(SIZE):
        timeout, retries = random.randint(2, 9), random.randint(0, 3)
        history = random_history(random, timeout, retries)
        valid = explained(tries(history), timeout, retries)
        accused = Claims().check(history)
        assert not (valid and accused.anomalies), (accused.anomalies, history.events)
        broken += not valid
        found += not valid and accused.status == "invalid"
    assert SIZE / 10 < broken < SIZE * 0.9
    assert found > 0.9 * broken, (found, broken)
