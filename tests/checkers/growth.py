"""How a checker's work grows with the history, counted in calls. Seconds depend on the machine: see benchmarks/."""

from __future__ import annotations

import sys
from collections.abc import Callable
from itertools import count

from kingslayer.api.protocols import Checker
from kingslayer.history.history import History

SIZES = (500, 2000)
GROWTH_MAX = 5
"""Four times the events take 4 times the calls if the checker is linear, and 16 times if it is quadratic."""


def calls_to_check(checker: Checker, history: History) -> int:
    """Return how many functions the check of a valid history calls, built-in ones and steps of generators too."""
    counter, before = count(), sys.getprofile()
    sys.setprofile(lambda *_: next(counter))
    try:
        verdict = checker.check(history)
    finally:
        sys.setprofile(before)
    assert verdict.status == "valid"
    return next(counter)


def assert_linear(checker: Checker, history_of: Callable[[int], History]) -> None:
    """Assert that the calls grow no faster than the size that `history_of` gets."""
    short, long = (calls_to_check(checker, history_of(size)) for size in SIZES)
    assert long < GROWTH_MAX * short
