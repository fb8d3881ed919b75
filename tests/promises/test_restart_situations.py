"""The short suite of a single server crashes it after a clean stop."""

import pytest

from benchmarks.generated.controls import CONTROLS, Score, play, score_of
from kingslayer.promises.restart_situations import BY_ENDINGS, KILL, STOP

pytestmark = [pytest.mark.real, pytest.mark.netns]


def test_a_dump_that_is_loaded_again_after_a_crash_is_found(tmp_path):
    (control,) = (control for control in CONTROLS if control.situation is BY_ENDINGS[STOP, KILL])
    summary = play(control, 1, tmp_path)
    assert score_of(control, summary) is Score.FOUND, summary.reasons
