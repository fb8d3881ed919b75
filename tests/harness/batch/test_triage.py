"""`triage` adds no mark for a bug that earlier marks cover."""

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


def marks():
    return {path: path.read_text() for path in Path().rglob("*.toml")}


def changes_marks(*words):
    before = marks()
    (session,) = Path("failed").glob("session-*")
    assert CliRunner().invoke(triage, ["--yes", *words, str(session)], catch_exceptions=False).exit_code == 0
    return marks() != before


@pytest.mark.parametrize("has_runs", [True, False])
@pytest.mark.parametrize("words", [(), ("--known=known.toml",)])
@pytest.mark.parametrize("form", ["cases", "entries"])
def test_narrow_marks_that_cover_a_session_get_no_wider_one(form, words, has_runs):
    if form == "entries":
        shutil.rmtree("regressions")
        Path("bugs.toml").rename("known.toml")
    if not has_runs:
        shutil.rmtree("failed/my-locks-dev-lock")
    assert not changes_marks(*words)


def test_an_anomaly_that_no_mark_covers_gets_one():
    shutil.rmtree("regressions")
    Path("bugs.toml").write_text(Path("bugs.toml").read_text().rpartition("[[finding]]")[0])
    assert changes_marks("--known=bugs.toml")
