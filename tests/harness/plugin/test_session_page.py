"""What a pytest session leaves behind: its page, its last lines, and its output for GitHub Actions."""

import re
from pathlib import Path
from urllib.parse import unquote

import pytest
from msgspec.structs import replace

from kingslayer.harness.bugs import published
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.plugin.suite_tests import SuiteTests
from kingslayer.harness.session.findings import FoundBug
from kingslayer.harness.session.record import DESELECTED, UNREACHED, read_record
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.suite import scope
from kingslayer.harness.session.views import files, terminal
from kingslayer.harness.session.views.page import page_of
from kingslayer.primitives.catalog import BUILT_IN
from tests import inner
from tests.harness.session.records import night_of

pytest_plugins = ["pytester"]

MEMORY = ("--cluster=3", "--cluster-system=memory", "--cluster-seed=7", "--cluster-time-limit=3", "--cluster-rate=60")
LATEST = Path("store/latest-session")
PAGE = LATEST / "results.html"
REGISTER = ("--cluster-nemesis=pause", "-k", "test_workload[register]")
GOOD = """
import os, pytest, kingslayer
STALE = {"nemesis": "pause", "options": {"bug": "stale-reads"}, "seed": 3}
def test_good(run_workload): run_workload(nemesis="kill")
"""
MIXED = f"""{GOOD}
def test_unit(): pass
def test_stale(run_workload): run_workload(nemesis="partition"), run_workload(**STALE)
def test_stale_again(run_workload): run_workload(**STALE | {{"seed": 4}})
def test_expected(run_workload):
    with pytest.raises(kingslayer.AnomalyFound): run_workload(**STALE | {{"seed": 5}})
def test_refused(run_workload): run_workload(nemesis="power")
def test_skipped(run_workload): pytest.skip("not today")
def test_unwanted(run_workload): pass
"""


def status(page: Path = PAGE) -> tuple[str, str]:
    """Return the colour and the words of a page's result."""
    return re.search(r'class="verdict (\w+)".*?class="status">(.*?)<', page.read_text(), re.DOTALL).groups()


def links(page: Path = PAGE) -> set[Path]:
    """Return the reports to which a page links. There must be some, and each must exist."""
    found = re.findall(r'href="([^"/][^"]*report\.html)', page.read_text())
    assert found
    return {(page.parent / unquote(link)).resolve(strict=True) for link in found}


def grid(page: Path = PAGE) -> dict[str, list[str]]:
    """Return the entries of each row of the grids."""
    rows = re.findall(r'<th scope="row"[^>]*>(.*?)</th>(.*?)</tr>', page.read_text(), re.DOTALL)
    return {name: sorted(re.findall(r">(\d+ \w+) <small", cells)) for name, cells in rows}


def latest():
    return result_of(read_record(LATEST.resolve()))


def untested(kind: str) -> dict[str, str]:
    return {name.rpartition("::")[2]: gap.why for gap in latest().gaps if gap.kind == kind for name in gap.names}


@pytest.mark.parametrize("workers", ["-n0", "-n2"])
def test_each_kind_of_test_has_its_place(pytester, workers):
    """Anomalies are grouped by cause, the grid has only faults that happened, and the rest is listed as untested."""
    pytester.makepyfile(test_own=MIXED)
    result = pytester.runpytest(*MEMORY, workers, "-k", "not unwanted")
    assert status() == ("invalid", "failed")
    assert grid() == {
        "kill": ["1 valid"],
        "partition": ["1 valid"],
        "pause": ["1 expected", "2 invalid"],
        "no verified fault": ["1 error"],
    }
    overview = latest()
    assert (overview.new[0].kind, overview.new[0].hits) == ("stale read", 2)
    assert [case.id for cases in overview.failures.values() for case in cases] == ["test_own.py::test_refused"]
    assert "power" in overview.unjudged[0]
    assert untested("test") == {"test_skipped": "not today", "test_unwanted": DESELECTED}
    assert "you deselected" in page_of(LATEST, overview).untested[0].what
    markdown = (LATEST / "summary.md").read_text()
    assert "you deselected" in markdown
    assert markdown.index("- found:") < markdown.index("- next: kingslayer shrink") < markdown.index("- held:")
    assert {"power", "kill"} & untested("fault type").keys() == {"power"}
    states = {found.promise.name: found.state for found in overview.standings["memory:1"]}
    assert (states["register.linearizable"], states["lock.exclusion"]) == ("broken", "not tested")
    assert len(links()) == 5
    assert PAGE.samefile(result.outlines[-4].removeprefix("results: "))
    assert result.outlines[-2].removeprefix("next: ") in PAGE.read_text()
    assert len([*Path("store").glob("session-*")]) == 1


@pytest.mark.parametrize(
    ("code", "options", "expected"),
    [
        ("", (), ("valid", "passed")),
        ("def test_unit(): assert 0", (), ("invalid", "failed")),
        ("import no_such_module", (), ("invalid", "failed")),
        ("def test_end(request): request.addfinalizer(lambda: 1 / 0)", (), ("invalid", "failed")),
        ("def test_coverage(request): request.session.testsfailed += 1", (), ("invalid", "failed")),
        ("def test_exit(): pytest.exit('enough', 0)", (), ("unknown", "not finished")),
        ("def test_unit(): pass", ("-k", "test_unit"), ("unknown", "nothing tested")),
    ],
)
def test_only_a_whole_green_session_looks_green(pytester, code, options, expected):
    """A valid run does not outweigh anything else that went wrong."""
    pytester.makepyfile(test_own=GOOD + code)
    pytester.runpytest(*MEMORY, *options)
    assert status() == expected


def test_an_interrupted_test_keeps_its_runs(pytester):
    """An interrupted test is listed as not done, like the tests after it."""
    stop = "def test_stop(run_workload):\n run_workload(nemesis='pause')\n raise KeyboardInterrupt\n"
    pytester.makepyfile(test_own=f"{GOOD}{stop}def test_late(cluster): pass")
    pytester.runpytest(*MEMORY, no_reraise_ctrlc=True)
    assert (status(), len(links())) == (("unknown", "not finished"), 2)
    assert untested("test") == {"test_stop": UNREACHED, "test_late": UNREACHED}


def test_a_killed_session_replaces_an_older_green_one(pytester):
    """Its page shows its failure, also after `report`, and nothing of the older session."""
    pytester.makepyfile(test_own=GOOD + "def test_bad(run_workload): run_workload(**STALE)\ndef test_x(): os._exit(9)")
    pytester.runpytest(*MEMORY, "-k", "good")
    inner.run_pytest(pytester, *MEMORY, "-k", "not good")
    assert status() == ("invalid", "failed")
    warnings = []
    files.report([Path("store")], None, warnings.append)
    assert (status(), grid(), len(warnings)) == (("invalid", "failed"), {"pause": ["1 invalid"]}, 1)


def test_a_published_finding_is_shown_as_known(pytester, monkeypatch):
    """A published finding has its note and its link, and is neither red nor green."""
    monkeypatch.setattr(published, "published", lambda: [published.Published(system="memory", note="an old story")])
    pytester.runpytest(*MEMORY, *REGISTER, "--cluster-option=bug=stale-reads").assert_outcomes(xfailed=1)
    assert (status(), grid(), len(links())) == (("known", "passed"), {"pause": ["1 known"]}, 1)
    assert "an old story" in PAGE.read_text()


def test_both_attempts_of_a_missed_scenario_are_shown(pytester, monkeypatch):
    """Its faults are not evidence, and even an anomaly does not make it a played scenario."""
    monkeypatch.setattr("kingslayer.harness.cluster.judging.reached.Reached._complete", lambda *_: {})
    pytester.runpytest(*MEMORY, "-k", "leader-wakes-alone-register")
    assert (status(), grid()) == (("unknown", "nothing tested"), {"leader-wakes-alone": ["2 missed"]})
    assert len(links()) == 2
    pytester.runpytest(*MEMORY, "-k", "leader-wakes-alone-register", "--cluster-option=bug=stale-reads")
    assert grid() == {name: ["1 invalid"] for name in ("leader-wakes-alone", "partition", "pause")}
    assert "leader-wakes-alone" in untested("scenario")


def test_deleted_runs_of_further_seeds_count(pytester, monkeypatch):
    """They have no links, and no lines in the terminal."""
    looks = iter([False] * 9)
    monkeypatch.setattr(SuiteTests, "is_late", lambda _, **__: next(looks, True))
    monkeypatch.setattr(terminal, "RUN_LINES_MAX", 2)
    result = pytester.runpytest(*MEMORY, *REGISTER, "--cluster-budget=1h")
    count = len(latest().runs)
    assert count > 2
    assert (grid(), len(links())) == ({"pause": [f"{count} valid"]}, 1)
    assert not any(line.startswith("VALID") for line in result.outlines)


def test_text_stays_text_under_github_actions(pytester, monkeypatch, snapshot):
    """The runner sees one annotation for the failure and no other command, and no markup gets through."""
    for name, value in {"ACTIONS": "true", "STEP_SUMMARY": "step.md", "WORKSPACE": str(pytester.path)}.items():
        monkeypatch.setenv(f"GITHUB_{name}", value)
    pytester.makepyfile(
        test_own=r"""
        import pytest
        from kingslayer.harness.plugin.log import PytestLog
        SAID = "<img src=x> [a](b) | %0A ##[error]one\n::warning::two\r::notice::three"
        def test_skip(cluster): pytest.skip(SAID)
        def test_fail(cluster): PytestLog().warn(SAID), print(SAID), pytest.fail(SAID)
        """
    )
    printed = pytester.runpytest(*MEMORY, "-vv", "--log-cli-level=WARNING").stdout.str()
    obeyed = re.sub(r"(?ms)^::stop-commands::(\w+)$.*^::\1::$", "", printed).splitlines()
    assert [line for line in obeyed if line.lstrip().startswith("::") or "##[" in line] == snapshot
    assert [line for line in Path("step.md").read_text().splitlines() if "img" in line] == snapshot
    assert "<img" not in PAGE.read_text()


def test_the_suggested_lines_work(tmp_path):
    """A description accepts each suggestion, and then no longer gets it."""
    start = '[server]\nstart = "true"\njoin = "true"\nready = 7000\n[client]\nport = 7000\n'
    added = [BUILT_IN["tasks"].suggestion]
    while True:
        keys = [addition.lines for addition in added if addition is scope.CHANGING_ADDRESSES]
        tables = [addition.lines for addition in added if addition is not scope.CHANGING_ADDRESSES]
        (file := tmp_path / f"{len(added)}.toml").write_text("\n".join([*keys, start, *tables]))
        if not (suggested := scope.scope_of(find_system(str(file))("", {}), {}).additions):
            break
        assert suggested[0] not in added
        added.append(suggested[0])
    assert len(added) == sum(bool(primitive.suggestion) for primitive in BUILT_IN.values()) + len(scope.OF_REPLICAS) + 2


def test_a_single_queue_gets_no_suggestion_for_replicas(tmp_path):
    """What its own operations lack comes first."""
    start = '[server]\nstart = "true"\nready = 7000\n[client]\nport = 7000\n'
    (file := tmp_path / "queue.toml").write_text(start + BUILT_IN["tasks"].suggestion.lines)
    suggested = scope.scope_of(find_system(str(file))("", {}), {}, nodes=1).additions
    assert suggested == (scope.TASK_STATUS, BUILT_IN["register"].suggestion, BUILT_IN["lock"].suggestion)


def test_a_finding_has_the_name_that_the_description_gives():
    """The name of its file is the same for most systems."""
    finding = FoundBug("kingslayer.toml", "dev", "double grant", runs=1, name="my-locks")
    result = replace(night_of(), new=[finding])
    assert [row.system for row in page_of(Path(), result).new] == ["my-locks dev"]
