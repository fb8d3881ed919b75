"""Data of a later release are called newer, not damaged, and what this release does not know of them survives."""

import json
import shutil
from pathlib import Path

import pytest

from kingslayer import HistoryError, UsageError, check
from kingslayer.migrations.format_version import FORMAT, is_later
from kingslayer.release import VERSION
from tests.released.record import SMALL, kingslayer
from tests.wording import gives

RELEASED = Path(__file__).parent / "c82282b"
NIGHT = "nights/night-20261226T041157.257"
CAMPAIGN = "campaign night.toml --store nights"
RUN = f"run memory {SMALL} --time-limit 5 --seed 1"


@pytest.fixture(autouse=True)
def _copies(tmp_path, monkeypatch):
    """Work in a folder with a stored night, a stored run and a schedule in TOML."""
    monkeypatch.chdir(shutil.copytree(RELEASED / "night", tmp_path / "copies"))
    shutil.copytree(RELEASED / "runs/coordinator-valid/1", "run")
    shutil.copy(RELEASED / "faults.toml", "faults.toml")
    edit(f"{NIGHT}/unfinished.json", "{", f'{{"kingslayer": "{VERSION}", "build": "",')  # so that it resumes


def edit(name, old, new):
    """Replace the first occurrence of some text in a file."""
    text = Path(name).read_text()
    assert old in text
    Path(name).write_text(text.replace(old, new, 1))


def test_each_stored_file_says_its_format():
    """The JSON files of a run and of a night, each line of the journal, cases and known.toml have `format`."""
    Path("known.toml").unlink()
    edit("night.toml", "seeds = 3", "seeds = 1")
    assert kingslayer("campaign night.toml") == 1
    assert kingslayer("triage --yes") == kingslayer("triage --yes --known known.toml --to no-cases") == 0
    files = [*Path("store").glob("[mn]*/**/*.json"), Path("store/latest-night/runs.jsonl")]
    assert {path.name for path in files} >= {"run.json", "verdict.json", "schedule.json", "results.json"}
    assert {json.loads(path.read_text())["format"] for path in files} == {FORMAT}
    for path in (Path("known.toml"), next(Path("regressions").iterdir())):
        assert f"\nformat = {FORMAT}\n" in path.read_text()


@pytest.mark.parametrize(
    ("name", "command"),
    [
        ("run/run.json", "check run"),
        ("run/run.json", "export run --to jepsen-edn"),
        ("run/verdict.json", "report run"),
        ("run/schedule.json", f"{RUN} --schedule run/schedule.json"),
        ("faults.toml", f"{RUN} --nemesis faults.toml"),
        ("night.toml", CAMPAIGN),
        ("known.toml", CAMPAIGN),
        (f"{NIGHT}/unfinished.json", CAMPAIGN),
        (f"{NIGHT}/runs.jsonl", CAMPAIGN),
        (f"{NIGHT}/results.json", f"triage --yes {NIGHT}"),
    ],
)
def test_a_later_format_is_refused_as_newer(name, command):
    """The command says that the file is newer, and leaves it as it is."""
    edit(name, *(("", "format = 99\n") if name.endswith(".toml") else ("{", '{"format": 99,')))
    before = Path(name).read_bytes()
    with pytest.raises(HistoryError) as caught:
        kingslayer(command)
    assert gives(caught.value, 99, "newer")
    assert Path(name).read_bytes() == before


def test_a_later_releases_run_is_judged_with_a_warning():
    """A run in this format that has more members is checked, and the user is told who wrote it."""
    edit("run/run.json", '"kingslayer": "0.1.0"', '"kingslayer": "99.0.0", "more": "x"')
    warned = []
    assert check(Path("run"), "", None, warned.append)[0].verdict == "valid"
    assert ["99.0.0 wrote it" in text for text in warned] == [True]


@pytest.mark.parametrize(("version", "said"), [("99.0.0", "newer"), ("0.1.0", "^run/history")])
def test_an_unknown_event_is_damage_only_in_an_earlier_release(version, said):
    """An event that cannot be read is blamed on the release if a later one wrote it."""
    edit("run/run.json", "0.1.0", version)
    edit("run/history.jsonl", '"f":', '"trace":1,"f":')
    with pytest.raises(HistoryError, match=said):
        kingslayer("check run")


def test_unknown_members_survive_triage_and_a_resumed_night(monkeypatch):
    """The journal and unfinished.json keep what this release does not know, and known.toml keeps its comments."""
    edit("known.toml", 'kind = "internal contradiction"', 'kind = "another"\n# owner = "ann"')
    for name in ("unfinished.json", "runs.jsonl"):
        edit(f"{NIGHT}/{name}", "{", '{"owner": "ann",')
    monkeypatch.setattr("kingslayer.harness.session.journal.RunJournal.finish", lambda _: None)
    assert kingslayer(f"triage --yes --known known.toml {NIGHT}") == kingslayer(CAMPAIGN) == 0
    for name in ("known.toml", f"{NIGHT}/unfinished.json", f"{NIGHT}/runs.jsonl"):
        assert '"ann"' in Path(name).read_text(), name
    assert Path("nights/latest-night").samefile(NIGHT)


@pytest.mark.parametrize("value", ["0", '"1"', "true", "1.5"])
def test_a_format_that_is_no_version_is_a_mistake(value):
    """Only a whole number from 1 on is a version."""
    edit("faults.toml", "", f"format = {value}\n")
    with pytest.raises(UsageError, match="format"):
        kingslayer(f"{RUN} --nemesis faults.toml")


@pytest.mark.parametrize(("version", "later"), [("0.9.0", False), ("0.100.0", True), ("99.0.0rc1", True), ("", False)])
def test_versions_are_compared_by_their_numbers(version, later):
    """0.10 comes after 0.9."""
    assert is_later(version) == later
