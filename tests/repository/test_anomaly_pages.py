"""The pages about anomalies are complete and up to date, and their examples blame the right operation."""

from __future__ import annotations

import re

from benchmarks.attacks import bugs
from benchmarks.manual import anomalies
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.clusters.systems.memory import Memory
from kingslayer.history.kinds import kinds, plain_name
from tests.source import ROOT


def test_the_pages_are_up_to_date() -> None:
    """The files are what `python -m benchmarks.manual.anomalies` writes now."""
    written = anomalies.files()
    assert {path.name for path in anomalies.FOLDER.iterdir()} == {*written}
    assert [name for name, text in written.items() if (anomalies.FOLDER / name).read_text("utf-8") != text] == []


def test_the_page_of_deliberate_bugs_is_up_to_date() -> None:
    """The page shows the planned searches, and names every bug that can be switched on."""
    assert [bug for bug in (*Memory.info.bugs, *Coordinator.info.bugs) if f"`{bug}`" not in bugs.page()] == []
    assert bugs.PAGE.read_text() == bugs.page()


def test_each_kind_has_its_rule() -> None:
    """Every kind that a checker names, or that the search for deliberate bugs has seen, is explained."""
    source = "".join(path.read_text() for path in (ROOT / "checkers").rglob("*.py"))
    seen = [kind for line in bugs.measured().values() for kind in line["anomalies"]]
    named = {*re.findall(r'Finding\(\s*"(.+?)"', source), *seen}
    assert len(named) > 60
    assert {*map(plain_name, named)} <= {*kinds()}


def test_the_wrong_answer_is_blamed_even_if_it_is_not_the_last() -> None:
    """Later operations that only confirm an anomaly are not red."""
    shown = anomalies.examples()
    for kind, words in {"future read": "read 1", "denied": "had ended", "member never added": "list of"}.items():
        (wrong,) = (step for step in shown[kind].steps if step.objection)
        assert words in wrong.text
        assert wrong is not shown[kind].steps[-1]
