"""The fourth law: change one counted answer to its opposite, and the row of its promise no longer holds."""

from itertools import cycle

import pytest

from tests.seeds import is_gate, seed_count
from tests.support.flips.forms import FORMS
from tests.support.flips.opposites import result_of_flip, sample
from tests.support.flips.runs import PLAYS, Recorded

IN_THE_GATE = set(zip(FORMS, cycle(PLAYS), strict=False))


@pytest.mark.parametrize(
    ("form", "play"),
    [
        pytest.param(form, play, marks=() if (form, play) in IN_THE_GATE else pytest.mark.soak)
        for form in FORMS
        for play in PLAYS
    ],
)
def test_no_row_holds_after_one_of_its_answers_is_flipped(form, play, tmp_path):
    """The correct run is valid. After a flip, the row is broken or unknown, or it counts one more excuse."""
    run = Recorded(FORMS[form], play, 1, tmp_path)
    assert run.summary.verdict == "valid"

    criteria = run.criteria()
    flips = sample(run, criteria, per_kind=seed_count(soak=12, gate=1), seed=1 if is_gate() else 2)
    assert flips
    assert [flip for flip in flips if result_of_flip(run, criteria, flip) == "held"] == []
