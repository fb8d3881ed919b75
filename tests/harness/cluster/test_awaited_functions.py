"""How a function tells `eventually` that the wait is over."""

from functools import partial

import pytest

from kingslayer.harness.cluster.experiment.conditions import Outcome, outcome_of

SEEN = {}


def asserts(key="x"):
    assert SEEN.get(key)


def asserts_and_returns():
    assert SEEN
    return SEEN.get("x")


def may_return_early():
    if SEEN:
        return True
    return None


def forgets_to_return():
    SEEN.get("x")


@pytest.mark.parametrize(
    ("function", "outcome"),
    [
        (asserts, Outcome.ASSERTIONS),
        (partial(asserts, "y"), Outcome.ASSERTIONS),
        (lambda: asserts(str(7)), Outcome.ASSERTIONS),
        (asserts_and_returns, Outcome.RESULT),
        (may_return_early, Outcome.RESULT),
        (lambda: asserts() or SEEN.get("x"), Outcome.RESULT),
        (lambda: SEEN.get("x"), Outcome.RESULT),
        (lambda: SEEN.get("x") or None, Outcome.RESULT),
        (SEEN.copy, Outcome.RESULT),
        (forgets_to_return, Outcome.NOTHING),
    ],
)
def test_only_a_function_without_any_result_is_judged_by_its_assertions(function, outcome):
    assert outcome_of(function) is outcome
