"""The guide to experiments and its example with Hypothesis do what they say."""

from __future__ import annotations

import shutil

import pytest

from tests import inner
from tests.repository.test_docs import blocks
from tests.source import ROOT

pytest_plugins = ["pytester"]


@pytest.mark.parametrize(("guide", "count"), [("experiment", 4), ("operate", 2)])
def test_the_tests_of_the_guide_pass_on_the_simulated_coordinator(pytester, guide, count):
    pytester.makepyfile(test_guide="\n\n".join(blocks(ROOT / f"docs/guides/{guide}.md", "python")))
    options = ("--cluster=3", "--cluster-system=coordinator", "--cluster-backend=simulated", "--cluster-seed=1")
    outcomes = inner.run_pytest(pytester, *options).parseoutcomes()
    assert outcomes.keys() == {"passed"}
    assert outcomes["passed"] >= count


def test_hypothesis_finds_the_deliberate_bug_and_shrinks_it(pytester):
    shutil.copy(ROOT / "examples/experiments/test_state_machine.py", pytester.path)
    result = inner.run_pytest(pytester)
    result.assert_outcomes(failed=1)

    steps = [line for line in result.outlines if line.startswith("E") and " state." in line and "teardown" not in line]
    assert "lock.exclusion" in result.stdout.str()
    assert 1 <= len(steps) <= 3
    assert any("set_clock" in step for step in steps)
