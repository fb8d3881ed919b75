"""Shrinking a fault that hits many database statements."""

import pytest

from kingslayer import RunConfig
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.bugs.shrink.changes import smaller
from kingslayer.options.config import Step

STATEMENTS = ["DEL ?", "GET ?", "SET ? NX"]


@pytest.mark.parametrize("culprit", STATEMENTS)
def test_a_case_shrinks_to_one_statement(culprit):
    """Smaller cases lead to any single statement, and the description names it with the action."""
    params = {"target": "all", "nodes": ["n1"], "action": "delay", "statements": STATEMENTS}
    step = Step(fault=0, kind="statement", start_s=0, stop_s=1, params=params)
    case = Case.repeating(RunConfig(system="memory", nodes=1), [step])
    while case.steps[0].params["statements"] != [culprit]:
        candidates = (change.case for change in smaller(case) if change.case.steps)
        case = next(other for other in candidates if culprit in other.steps[0].params["statements"])
    assert culprit in case.sentence_of(case.steps[0])
    assert "delay" in case.sentence_of(case.steps[0])
