"""A rule that is broken mostly is the facet's mistake; one that is broken sometimes is the system's."""

from __future__ import annotations

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.checkers.facet_rule import TRUSTED, FacetRule, JudgedAnswer
from kingslayer.history.history import History


def rule(kept: int, broken: int) -> FacetRule:
    """Return a rule that a method kept and broke so often."""
    answers = [JudgedAnswer("watch.put", at < kept, at) for at in range(kept + broken)]
    return FacetRule("revisions grow", lambda _: answers)


@pytest.mark.parametrize(("kept", "broken"), [(0, 1), (TRUSTED - 1, 1), (50, 50)])
def test_a_method_that_may_be_wrong_ends_the_check(kept: int, broken: int, wording) -> None:
    """The message tells how often it broke the rule."""
    with wording.raises(ContractError, broken, kept + broken):
        rule(kept, broken).check(History([], ""))


@pytest.mark.parametrize(("kept", "broken"), [(0, 0), (TRUSTED, 1), (51, 50)])
def test_a_correct_method_leaves_the_rest_to_the_checkers(kept: int, broken: int) -> None:
    """What it broke is an anomaly, which another checker reports."""
    assert rule(kept, broken).check(History([], "")).status == "valid"
