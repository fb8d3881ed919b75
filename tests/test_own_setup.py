"""What the suite does for its own tests: it keeps the runs of those that fail, and repeats only what proved nothing."""

from __future__ import annotations

from pathlib import Path

import pytest

from kingslayer import AnomalyFound, Inconclusive
from tests.integration.inner_pytest import passed, run_pytest
from tests.repeats import conclusive, finds
from tests.source import ROOT

pytestmark = pytest.mark.slow

WITH_A_RUN = """
import pytest
@pytest.mark.parametrize("passes", [True, False])
def test_it(tmp_path, passes):
    (tmp_path / "store/first").mkdir(parents=True)
    (tmp_path / "store/first/history.jsonl").write_text(str(passes))
    assert passes
"""
FAILS_ONCE = """
from pathlib import Path
import kingslayer
def test_other(): ...
def test_it():
    if not Path("tried").exists():
        Path("tried").touch()
        raise kingslayer.{}("the first time")
"""


def test_the_run_of_a_failed_test_is_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its copy is outside of pytest's folders, and the report names it."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    (tmp_path / "test_it.py").write_text(WITH_A_RUN)
    done = run_pytest(tmp_path, "-p", "tests.failed_runs")
    (kept,) = tmp_path.glob("build/failed/*/*/history.jsonl")
    assert kept.read_text() == "False"
    assert str(kept.parent) in done.stdout


def test_an_inconclusive_test_is_repeated(tmp_path: Path) -> None:
    """A run that proved nothing gets a second try, and a warning says so."""
    (tmp_path / "test_it.py").write_text(FAILS_ONCE.format("Inconclusive"))
    with pytest.warns(UserWarning, match="a run is repeated"):
        assert sorted(passed(tmp_path, tmp_path)) == ["test_it", "test_other"]


def test_a_search_for_a_bug_ends_and_hides_no_anomaly() -> None:
    """It fails if the bug never shows, and at the first anomaly of another kind."""
    stretches = []
    with pytest.raises(Inconclusive, match="did not show"), pytest.warns(UserWarning, match="a run is repeated"):
        finds("stale read", stretches.append)
    assert stretches == [1, 2, 4]

    def accuse(stretch: int) -> None:
        raise AnomalyFound("lost update" if stretch == 1 else "stale read")

    with pytest.raises(AssertionError, match="lost update"):
        finds("stale read", accuse)
    with pytest.raises(AnomalyFound, match="lost update"):
        conclusive(accuse)


def test_an_anomaly_is_not_repeated(tmp_path: Path) -> None:
    """An accusation fails the test, although a second try would pass."""
    (tmp_path / "test_it.py").write_text(FAILS_ONCE.format("AnomalyFound"))
    with pytest.raises(AssertionError, match="the first time"):
        passed(tmp_path, tmp_path)
