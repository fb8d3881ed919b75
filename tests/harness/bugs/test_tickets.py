"""A run's report names the known bugs that its session, its command or a later export has recognized."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from kingslayer.harness.bugs import published
from kingslayer.harness.bugs.published import Published
from kingslayer.harness.cli.main import cli
from kingslayer.harness.run.store import KNOWN, REPORT
from kingslayer.harness.stored_runs import report_text
from kingslayer.reports import html  # noqa: F401 (inner sessions must find numpy loaded)
from tests.reports import stage

pytest_plugins = ["pytester"]

CLUSTER = ("--cluster=3", "--cluster-system=memory", "--cluster-backend=simulated", "--cluster-seed=7")
MARK = '[[finding]]\nsystem = "memory"\nversion = "*"\nbug = { kinds = ["stale read"] }\nnote = "ticket 4711"\n'


@pytest.fixture
def with_published_bug(monkeypatch):
    monkeypatch.setattr(published, "published", lambda: [Published(system="memory", note="upstream issue 12")])


def test_a_marked_bug_is_known_in_the_report_of_a_session(pytester):
    """A report that is made again, as for an export, still has the ticket."""
    pytester.makeini("[pytest]")
    pytester.makepyfile("def test_register(run_workload): run_workload()")
    Path("known.toml").write_text(MARK)
    pytester.runpytest(*CLUSTER, "--cluster-time-limit=0.5", "--cluster-option=bug=stale-reads")

    (report,) = Path("store").glob(f"memory*/*/{REPORT}")
    assert "Known bug: ticket 4711. See known.toml." in report.read_text()
    assert "ticket 4711" in report_text(report.parent, print)


def test_a_published_bug_is_known_in_the_report_of_a_single_run(tmp_path, with_published_bug):
    """The verdict stays INVALID."""
    words = ["run", "memory", "--backend=simulated", "--option=bug=stale-reads", "--time-limit=0.5", "--seed=7"]
    assert CliRunner().invoke(cli, [*words, f"--store={tmp_path}"], standalone_mode=False).return_value == 1
    assert "Known bug: upstream issue 12" in (tmp_path / "latest" / REPORT).read_text()


def test_a_published_bug_is_known_in_the_terminal(tmp_path, with_published_bug):
    """The output of --json stays one object."""
    words = ["run", "memory", "--backend=simulated", "--option=bug=stale-reads", "--time-limit=0.5", "--seed=7"]
    plain = CliRunner().invoke(cli, [*words, f"--store={tmp_path}"], standalone_mode=False)
    assert "Known bug: upstream issue 12" in plain.stdout

    as_json = CliRunner().invoke(cli, [*words, f"--store={tmp_path}", "--json"], standalone_mode=False)
    assert json.loads(as_json.stdout)["verdict"] == "invalid"
    assert "Known bug: upstream issue 12" in as_json.stderr


def test_a_report_says_to_shrink_only_a_new_bug(tmp_path, request):
    """A known bug has its case or its ticket already."""
    folder = stage.simulated(tmp_path, "stale-reads", nemesis=(), time_limit_s=0.5, seed=7)
    assert f"kingslayer shrink {folder.path} --anomaly 1" in report_text(folder.path, print)
    request.getfixturevalue("with_published_bug")
    assert "kingslayer shrink" not in report_text(folder.path, print)


def test_a_new_report_of_a_moved_run_names_its_new_folder(tmp_path):
    folder = stage.simulated(tmp_path, "stale-reads", nemesis=(), time_limit_s=0.5, seed=7)
    moved = folder.path.rename(tmp_path / "artifact")
    assert f"kingslayer shrink {moved} --anomaly 1" in report_text(moved, print)


@pytest.mark.parametrize("content", [None, "{not json"])
def test_a_run_without_readable_tickets_gets_those_of_published_bugs(tmp_path, with_published_bug, content):
    """Earlier releases stored none."""
    folder = stage.simulated(tmp_path, "stale-reads", nemesis=(), time_limit_s=0.5, seed=7)
    if content:
        folder.write(KNOWN, content)
    assert "Known bug: upstream issue 12" in report_text(folder.path, print)
