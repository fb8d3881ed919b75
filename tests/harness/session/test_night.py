"""Nights: their file, the order of their runs, known bugs, results, and how they resume."""

from __future__ import annotations

import json
from collections import Counter
from itertools import islice
from pathlib import Path
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.harness.bugs.known import read_known
from kingslayer.harness.cli.main import cli
from kingslayer.harness.session.night import run_night
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.sources.night_file import NightFile, read_toml, series_of
from kingslayer.harness.session.sources.rows import Series, in_order
from kingslayer.harness.session.views.markdown import _literal
from kingslayer.harness.session.views.omissions import missing_checks
from kingslayer.harness.session.views.page import page_of
from kingslayer.history import checks
from kingslayer.history.evidence import ALL, Evidence
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.options.config import RunConfig
from tests.checkers.every_run.test_server_ends import aborted, broken_disk
from tests.checkers.histories import history
from tests.source import ROOT
from tests.wording import gives

RUNS = '[[runs]]\nsystems = ["memory"]\nworkloads = ["register"]\nfaults = ["none"]\ntime_limit = 0.5\n'
LATEST = Path("store/latest-night")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty working folder."""
    monkeypatch.chdir(tmp_path)


def night(text: str):
    """Do a night."""
    Path("night.toml").write_text(text)
    return run_night(Path("night.toml"), Path("store"), print)


def answer(monkeypatch: pytest.MonkeyPatch, *results: str) -> list[int]:
    """Let runs end as "valid", "error" or a kind of anomaly; "!" adds Ctrl-C. Return the list of their seeds."""
    seeds: list[int] = []

    def one(workers: LocalExecutor, config: RunConfig) -> Outcome:
        result = results[len(seeds) % len(results)]
        seeds.append(config.seed)
        if result.endswith("!"):
            workers.stop()
        result = result.rstrip("!")
        if result in ("valid", "error"):
            return Outcome(config, Summary(verdict="valid" if result == "valid" else "error"))
        anomaly = Anomaly(checker="", kind=result, summary="<script>\x00")
        evidence = {"register.linearizable": {ALL: Evidence(1)}}
        return Outcome(config, Summary(verdict="invalid", anomalies=(anomaly,), evidence=evidence))

    monkeypatch.setattr(LocalExecutor, "run", one)
    return seeds


def junit() -> list[str]:
    """Return the results in the latest JUnit file."""
    return [each.tag for each in ElementTree.parse(LATEST / "junit.xml").findall("*/*")]


def test_a_real_run_gets_into_all_formats() -> None:
    """The page links to its report."""
    results = night(f'{RUNS}options = {{ bug = "stale-reads" }}')
    assert (results.exit_code, junit()) == (1, ["failure"])
    assert gives((LATEST / "summary.txt").read_text(), "stale read", "1 of 1")
    rows = [line for line in (LATEST / "summary.md").read_text().splitlines() if line.startswith("| ")][1:]
    assert rows[0].startswith("| invalid (new) | memory")
    assert len(rows) == 1
    report = Path(results.new[0].store, "report.html")
    assert report.exists()
    assert f'href="../{report.relative_to("store")}"' in (LATEST / "results.html").read_text()


def test_only_new_findings_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    """A finding is new, then known, then absent. Another promise is new, and so is another version."""
    answer(monkeypatch, "stale read")
    assert night(RUNS).exit_code == 1
    assert CliRunner().invoke(cli, ["triage"], input='y\nsee "7" \\ é\n').exit_code == 0
    assert [each.note for each in read_known(Path("known.toml"))] == ['see "7" \\ é']
    assert (night(RUNS).exit_code, junit()) == (0, ["skipped"])
    answer(monkeypatch, "divergence")
    results = night(RUNS)
    assert [each.kind for each in results.new + results.absent] == ["divergence", "stale read"]
    Path("known.toml").write_text('[[finding]]\nsystem = "memory"\nversion = "other"\nkind = "divergence"')
    results = night(RUNS)
    assert (results.exit_code, results.absent) == (1, [])


@pytest.mark.parametrize(
    ("ends", "colour", "gaps"),
    [
        (["valid"], "valid", []),
        (["stale read"], "invalid", []),
        (["error"], "unknown", ["combination", "run"]),
        (["valid", "valid!"], "unknown", []),
    ],
)
def test_only_a_night_that_passed_looks_green(monkeypatch, ends, colour, gaps) -> None:
    """The page names what was not judged, and an anomaly's text stays text."""
    answer(monkeypatch, *ends)
    page = page_of(LATEST, night(f"{RUNS}seeds = 3"))
    assert (page.banner.colour, [gap.kind for gap in page.gaps]) == (colour, gaps)
    assert ("&lt;script&gt;" in (LATEST / "results.html").read_text()) == bool(page.new)


def test_a_green_night_shows_what_it_excused_and_left_unchecked(monkeypatch) -> None:
    """A run without a verdict is named beside the result."""
    used = (
        checks.excused("server ends", "the disk was full", [0]),
        checks.gap("durability", "no canary"),
        checks.passed("linearizable", reads_after_a_write=7),
    )
    summaries = iter([Summary(verdict="valid", checks=used)] * 2 + [Summary(verdict="error", error="n1 is down")])
    monkeypatch.setattr(LocalExecutor, "run", lambda _, config: Outcome(config, next(summaries)))
    assert night(f"{RUNS}seeds = 3").exit_code == 0
    assert gives((LATEST / "summary.txt").read_text(), "a server exited (2 times)")
    banner, _, rest = (LATEST / "results.html").read_text().partition('<h1 id="verdict">')[2].partition("</section>")
    assert gives(banner, "a server exited (2 times)", "1 held", "n1 is down")
    assert gives(rest, "the disk was full", "durability", "no canary", "14 times")


def test_the_page_lists_each_excused_crash_with_its_excuse(monkeypatch) -> None:
    """One fault has excused two different crashes of one node."""
    events = history([broken_disk("full"), aborted("no log"), aborted("no cache")])
    summary = Summary(verdict="valid", checks=ServerEnds().check(events).checks)
    monkeypatch.setattr(LocalExecutor, "run", lambda _, config: Outcome(config, summary))
    assert night(f"{RUNS}seeds = 1").exit_code == 0

    section = (LATEST / "results.html").read_text().partition('id="excused"')[2].partition("</section>")[0]
    rows = section.split("<tr>")
    for crash in summary.excused_crashes:
        assert any(crash.what in row and "fault 0 (disk)" in row for row in rows)
    assert len(summary.excused_crashes) == 2


def test_a_check_that_is_left_out_counts_once_for_each_run() -> None:
    """A gap that a valid run may have does not hide one that it may not have."""
    optional = replace(checks.not_checked("delivery", "harmless"), required=False)
    needed = checks.not_checked("delivery", "serious")
    runs = [(optional,), (optional, optional), (optional, needed, needed)]
    outcomes = [Outcome(RunConfig(system="memory"), Summary(verdict="valid", checks=each)) for each in runs]
    lesser, graver = (why for _, why, _ in missing_checks(outcomes))
    assert gives(lesser, 3, "harmless")
    assert gives(graver, 1, "serious")


def test_a_row_without_evidence_is_no_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    """One error among valid runs does not fail a night."""
    answer(monkeypatch, "error", "error", "valid")
    assert (night(RUNS).exit_code, junit()) == (4, ["error"])
    assert (night(f"{RUNS}seeds = 2").exit_code, junit()) == (0, [])
    assert night(f"{RUNS}seeds = 3").exit_code == 4


def test_a_table_is_no_evidence_for_another_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds although both have the same system, workload and faults."""
    answer(monkeypatch, "error", "valid")
    assert (night(f"{RUNS}{RUNS}nodes = 3").exit_code, junit()) == (4, ["error"])


def test_ctrl_c_loses_no_finding(monkeypatch: pytest.MonkeyPatch) -> None:
    """A night keeps a bug that it found before Ctrl-C, because the bug may never come again."""
    answer(monkeypatch, "stale read!")
    assert night(RUNS).exit_code == 1


def test_a_night_resumes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A night repeats only the stopped run, also if its journal is cut off. After its end, a new night begins."""
    before = answer(monkeypatch, "valid", "valid", "valid!")
    assert night(f"{RUNS}seeds = 4").exit_code == 130
    with (LATEST / "runs.jsonl").open("a") as file:
        file.write('{"elapsed')
    after = answer(monkeypatch, "valid")
    assert night(f"{RUNS}seeds = 4").verdicts == {"valid": 4}
    assert after == [before[2], before[2] + 1]
    night(f"{RUNS}seeds = 4")
    assert len(after) == 6


def test_the_time_ends_a_night(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its seeds have no limit then."""
    answer(monkeypatch, "valid")
    assert night(f"minutes = 0.005\n{RUNS}").is_finished


def test_weights_hold_at_any_time() -> None:
    """Each series runs once before any runs twice."""
    series = [Series(RunConfig(system="a"), None, 3), Series(RunConfig(system="b"), None, 1)]
    names = [each.config.system for each in islice(in_order(series, 0), 42)]
    assert (set(names[:2]), Counter(names)) == ({"a", "b"}, {"a": 31, "b": 11})


@pytest.mark.parametrize(
    ("text", "facts"),
    [
        (f"minuts = 1\n{RUNS}", ["minuts"]),
        (f"{RUNS}node = 1", [1, "node"]),
        (f"{RUNS}weight = 0", ["weight"]),
        (RUNS.replace("memory", "etcd:9"), ["etcd", 9]),
        (RUNS.replace("none", "upgrade"), ["upgrade", "memory"]),
        (f'known = "night.toml"\n{RUNS}', []),
        (RUNS * 2, []),
        ("[[runs", ["night.toml", "TOML"]),
    ],
)
def test_a_mistake_is_told_before_the_first_run(text: str, facts, wording) -> None:
    """Nothing is stored."""
    with wording.raises(UsageError, *facts):
        night(text)
    assert not Path("store").exists()


def test_the_example_is_read() -> None:
    path = ROOT / "examples/night/night.toml"
    versions = {(each.config.system, each.config.version) for each in series_of(read_toml(path, NightFile), path)}
    assert {(entry.system, entry.version) for entry in read_known(path.with_name("known.toml"))} <= versions


@pytest.mark.parametrize(
    ("entry", "is_known"),
    [
        ('after = ["partition", "cuts-links"]', True),
        ('after = ["partition", "pause"]', False),
        ('workloads = ["register"]\noptions = { bug = "split.*" }', True),
        ('options = { bug = "lost.*" }', False),
        ('logged = "panic"', False),
    ],
)
def test_a_known_finding_can_be_narrowed_to_its_cause(entry: str, is_known: bool) -> None:
    """If an entry does not fit, the finding is new. The entry is absent only if the run could have shown it."""
    Path("known.toml").write_text(f'[[finding]]\nsystem = "memory"\nversion = "1"\nkind = "stale read"\n{entry}')
    runs = '[[runs]]\nsystems = ["memory"]\nworkloads = ["register"]\nfaults = ["partition"]\ntime_limit = 4\n'
    results = night(f'seed = 1\n{runs}rate = 50\ninterval = 2\noptions = {{ bug = "split-brain" }}')
    assert (len(results.known), len(results.absent)) == (is_known, entry.startswith("logged"))
    assert ("stale read" in {each.kind for each in results.new}) != is_known


def test_a_wrong_pattern_of_a_known_finding_is_told_before_the_first_run(wording) -> None:
    """The message names the entry."""
    Path("known.toml").write_text('[[finding]]\nsystem = "memory"\nversion = "1"\nkind = "panic"\nlogged = "f("')
    with wording.raises(UsageError, "known.toml", "f("):
        night(RUNS)


@pytest.mark.parametrize("damage", ["link", "store"])
def test_a_journal_leads_to_no_file_outside_its_store(monkeypatch, damage):
    """The journal may be a link itself, or name a folder elsewhere as a run."""
    answer(monkeypatch, "valid", "valid!")
    night(text := f"jobs = 1\n{RUNS}seeds = 5")
    (notes := Path("notes.txt").resolve()).write_text("mine")
    line = json.loads((journal := LATEST / "runs.jsonl").read_text())
    line["outcome"]["summary"]["store"] = "store/../elsewhere"
    journal.write_text(json.dumps(line) + "\n")
    if damage == "link":
        journal.unlink()
        journal.symlink_to(notes)
    with pytest.raises(HarnessError):
        night(text)
    assert notes.read_text() == "mine"


def test_triage_writes_only_into_a_file_of_known_findings(monkeypatch):
    """Results cannot make it write a shell's profile. The user can name any file."""
    answer(monkeypatch, "stale read")
    night(RUNS)
    results = json.loads((LATEST / "results.json").read_text())
    (LATEST / "results.json").write_text(json.dumps(results | {"known_file": "../../.profile"}))
    assert isinstance(CliRunner().invoke(cli, ["triage", "--yes"]).exception, UsageError)
    assert not Path(".profile").exists()
    assert CliRunner().invoke(cli, ["triage", "--yes", "--known", "mine.txt"]).exit_code == 0
    assert len(read_known(Path("mine.txt"))) == 1


@pytest.mark.parametrize("name", ["../known.toml", "../other.toml", "ruff.toml", "commented.sh"])
def test_results_cannot_steer_triage_to_another_file(name, monkeypatch):
    """`triage` changes no findings of another project, and creates no settings of another tool."""
    Path("other.toml").write_text('[[finding]]\nsystem = "a"\nversion = "1"\nkind = "b"')
    Path("project").mkdir()
    monkeypatch.chdir("project")
    Path("commented.sh").write_text("# [[finding]]")
    answer(monkeypatch, "stale read")
    night(RUNS)
    results = json.loads((LATEST / "results.json").read_text())
    (LATEST / "results.json").write_text(json.dumps(results | {"known_file": f"../../{name}"}))
    assert isinstance(CliRunner().invoke(cli, ["triage", "--yes"]).exception, UsageError)
    assert not Path(name).exists() or "stale read" not in Path(name).read_text()


def test_triage_adds_to_the_findings_that_a_night_names(monkeypatch):
    """A file with findings may have any name."""
    Path("mine.toml").write_text('[[finding]]\nsystem = "a"\nversion = "1"\nkind = "b"')
    answer(monkeypatch, "stale read")
    night(f'known = "mine.toml"\n{RUNS}')
    assert CliRunner().invoke(cli, ["triage", "--yes"]).exit_code == 0
    assert len(read_known(Path("mine.toml"))) == 2


def test_a_new_finding_beside_a_known_one_fails_in_junit(monkeypatch):
    """One test may do several runs, and any of them may have the new bug."""
    old, new = (
        Summary(verdict="invalid", anomalies=(Anomaly(checker="", kind=kind, summary=""),), store=f"store/a/{kind}")
        for kind in ("old", "new")
    )
    Path("known.toml").write_text('[[finding]]\nsystem = "memory"\nversion = "1"\nbug = { kinds = ["old"] }')
    monkeypatch.setattr(LocalExecutor, "run", lambda _, config: Outcome(config, old, others=(new,)))
    assert (night(RUNS).exit_code, junit()) == (1, ["failure"])


def test_a_servers_text_is_no_link_and_no_mention_in_markdown() -> None:
    """GitHub would link a bare URL or address, and a user's name."""
    escaped = _literal("ask @team at https://a.example or www.b.example")
    assert escaped == r"ask @&#8203;team at https\://a.example or www\.b.example"
