"""`triage` adds no mark for a bug that earlier marks cover."""

import re
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from kingslayer.harness.cli.findings import triage
from tests.source import ROOT

SESSION = ROOT / "tests/data/narrow_marks"
"""A session of release 0.6.0 whose marks name life cycles, both in bugs.toml and as cases."""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(SESSION, tmp_path / "project"))


def newly_excused(*words):
    """Return the promises for which `triage` writes a mark."""
    (session,) = Path("failed").glob("session-*")
    done = CliRunner().invoke(triage, ["--yes", *words, str(session)], catch_exceptions=False)
    assert done.exit_code == 0
    return re.findall(r"it excuses .* breaks (\S+)", done.output)


@pytest.mark.parametrize("has_runs", [True, False])
@pytest.mark.parametrize("words", [(), ("--known=known.toml",)])
@pytest.mark.parametrize("form", ["cases", "entries"])
def test_a_bug_that_narrow_marks_cover_gets_no_wider_one(form, words, has_runs):
    if form == "entries":
        shutil.rmtree("regressions")
        Path("bugs.toml").rename("known.toml")
    if not has_runs:
        shutil.rmtree("failed/my-locks-dev-lock")
    assert newly_excused(*words) == ["lock.lasts"]  # the marks name only the double grants
    assert newly_excused(*words) == []


def test_an_anomaly_that_no_mark_covers_gets_one():
    shutil.rmtree("regressions")
    Path("bugs.toml").write_text(Path("bugs.toml").read_text().rpartition("[[finding]]")[0])
    assert "lock.exclusion" in newly_excused("--known=bugs.toml")
