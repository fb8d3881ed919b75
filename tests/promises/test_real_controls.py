"""Counted implies found, for the controls of benchmarks/generated/controls.py that need real nodes."""

import pytest

from benchmarks.generated.controls import CONTROLS, REAL, Score, play, score_of
from tests.chance import Unlucky

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.netns]


@pytest.mark.parametrize("control", [control for control in CONTROLS if control.backend == REAL], ids=str)
def test_the_suite_reaches_the_situation_and_finds_its_mistake(control, tmp_path):
    """A run may miss its situation by bad luck. One that counts it must be red."""
    summary = play(control, 1, tmp_path)
    score = score_of(control, summary)
    assert score is not Score.FALSE_PASS, summary.store
    if score is not Score.FOUND:
        raise Unlucky(f"{score}: {summary.store}")
