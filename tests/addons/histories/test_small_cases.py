"""Small files in the formats of other tools, each with its right answer and the reason in cases/expected.json."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from msgspec import UNSET

from kingslayer.addons.histories.check import check
from kingslayer.addons.histories.detect import FormatChoices
from kingslayer.addons.histories.names import Renames
from kingslayer.api.errors import HistoryError

FOLDER = Path(__file__).with_name("cases")
CASES = json.loads((FOLDER / "expected.json").read_text())


@pytest.mark.parametrize("name", sorted(path.name for path in FOLDER.iterdir() if path.name != "expected.json"))
def test_a_case_gets_its_right_answer(name: str) -> None:
    """The verdict, and the kind of the anomaly, are those that the file deserves."""
    case = CASES[name]
    choices = FormatChoices(initial=case.get("initial", UNSET), renames=Renames.parse(case.get("rename", "").split()))
    options = {"choices": choices, "consistency": case.get("consistency", "")}
    try:
        summary, _ = check(FOLDER / name, case["model"], 60.0, lambda text: None, **options)
    except HistoryError:
        if case["expected"] == "refused":
            return
        raise
    assert summary.verdict == case["expected"], case["why"]
    assert case.get("anomaly") in (None, *(anomaly.kind for anomaly in summary.anomalies))
