"""Counted implies found. Controls on real nodes are in tests/promises/test_real_controls.py."""

import pytest

from benchmarks.generated.controls import CONTROLS, SIMULATED, Score, by_run, play, score_of
from kingslayer.promises import member_situations, restart_situations, situations, store_situations

SEED = 3
FIRST = {control.situation: control for control in reversed(CONTROLS)}


@pytest.mark.parametrize(
    "situation",
    [*situations.ROWS, *member_situations.ROWS, *restart_situations.ROWS, *store_situations.ROWS],
    ids=lambda row: row.name,
)
def test_each_situation_has_a_control(situation):
    assert situation in FIRST, "add a server with its typical mistake to benchmarks/generated/controls.py"


@pytest.mark.timeout(900)  # a simulated run waits only for the CPU, which it may share with many real clusters
@pytest.mark.parametrize(
    "controls",
    [
        pytest.param(controls, id=run, marks=() if controls[0] in FIRST.values() else pytest.mark.soak)
        for run, controls in by_run(CONTROLS).items()
        if controls[0].backend == SIMULATED
    ],
)
def test_the_suite_reaches_the_situation_and_finds_its_mistake(controls, tmp_path):
    summary = play(controls[0], SEED, tmp_path)
    assert [score_of(control, summary) for control in controls] == [Score.FOUND] * len(controls), summary.reasons
