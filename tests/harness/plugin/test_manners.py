"""A session always tests something, keeps its budget, and works with the habits of pytest's users."""

import json
import signal
import subprocess
import sys
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest

from kingslayer.harness.cluster.judging import reached
from kingslayer.harness.plugin import handed_in
from kingslayer.harness.plugin.suite_tests import SuiteTests
from kingslayer.harness.session.suite.mixes import CORE_FAMILIES
from kingslayer.harness.session.suite.selection import BEST_FIRST
from kingslayer.harness.session.views.junit import properties
from kingslayer.nemesis import scenarios
from kingslayer.workloads import WORKLOADS
from tests.core_workloads import CORE_WORKLOADS
from tests.harness.plugin.test_plugin_sessions import LIGHT, eventually
from tests.source import ROOT

pytest_plugins = ["pytester"]

UNSEEDED = ("--cluster=3", "--cluster-system=memory", "--cluster-time-limit=1", "--cluster-rate=100")
MEMORY = (*UNSEEDED, "--cluster-seed=7")
BUG = "--cluster-option=bug=stale-reads"
SUITE = "kingslayer.workloads.suite"
REGISTER = f"{SUITE}::test_workload[register]"
UNIT = "def test_unit(): pass"


def runs(result):
    """Return the runs of a session that ran in this process."""
    reports = result.reprec.getreports("pytest_runtest_logreport")
    found = (run for report in reports if report.when == "call" for run in handed_in.of_report(report).runs)
    return [SimpleNamespace(**{name.partition(".")[2]: value for name, value in properties(run)}) for run in found]


def collected(pytester, *options):
    return [item.nodeid for item in pytester.inline_genitems(*options)[0]]


def test_pytest_counts_as_selected_only_the_tests_that_run(pytester):
    """If the user chooses the faults, the suite has no scenarios and no life cycles."""
    result = pytester.runpytest(*MEMORY, "--cluster-nemesis=kill", "--collect-only")
    (line,) = (line for line in result.outlines if line.startswith("collected "))
    selected = [word for word in line.split() if word.isdigit()][-1]
    assert int(selected) == len(result.reprec.getcall("pytest_collection_finish").session.items)


def test_the_suite_runs_beside_unit_tests(pytester):
    """The suite stays away if a test uses the cluster, or if only the ini file asks for one."""
    pytester.makepyfile(test_unit=UNIT)
    pytester.runpytest(*MEMORY, BUG, "-x").assert_outcomes(passed=1, failed=1)
    pytester.runpytest("-ocluster=3", *MEMORY[1:]).assert_outcomes(passed=1)
    pytester.makepyfile(test_own="def test_own(cluster): pass")
    assert len(collected(pytester, *MEMORY)) == 2


@pytest.mark.parametrize("workers", [(), ("-n1", *LIGHT)])
@pytest.mark.parametrize(
    ("test", "code"),
    [
        (UNIT, 1),
        ("def test_it(run_workload): pass", 1),
        ("import pytest\ndef test_it(cluster): pytest.skip()", 1),
        ("def test_it(request): request.getfixturevalue('cluster').boot()", 0),
    ],
)
def test_a_session_that_tested_no_cluster_fails(pytester, workers, test, code):
    """The failure says what to type."""
    result = pytester.runpytest(*MEMORY, *workers, pytester.makepyfile(test))
    assert (result.ret, f"--pyargs {SUITE}" in result.stdout.str()) == (code, bool(code))


@pytest.mark.parametrize("own", ["@pytest.fixture\ndef cluster(): pass", "@pytest.mark.parametrize('cluster', [1])"])
def test_a_projects_own_cluster_does_not_count(pytester, own):
    """The suite is added, and the project's test alone does not pass the session."""
    path = pytester.makepyfile(f"import pytest\n{own}\ndef test_own(cluster): pass")
    assert REGISTER in collected(pytester, *MEMORY)
    assert pytester.runpytest(*MEMORY, path).ret == 1


@pytest.mark.parametrize(("argument", "outcome"), [("", "passed"), ("cluster", "errors")])
def test_the_suite_calls_a_fixture_named_cluster_only_if_it_wraps_ours(pytester, argument, outcome):
    """This one fails when it is called."""
    pytester.makeconftest(f"import pytest\n@pytest.fixture\ndef cluster({argument}): assert False")
    pytester.runpytest(*MEMORY, "-k", "[register]").assert_outcomes(**{outcome: 1})


def test_unit_tests_run_alone_with_the_option_in_addopts(pytester):
    """The session still fails if the option is typed, or if its tests of the cluster are all skipped."""
    pytester.makeini(f"[pytest]\naddopts = {' '.join(MEMORY)}")
    path = pytester.makepyfile(f"import pytest\n{UNIT}\ndef test_it(cluster): pytest.skip()")
    sessions = ([f"{path}::test_unit"], [f"{path}::test_unit", "--cluster=3"], [path])
    assert [pytester.runpytest(*words).ret for words in sessions] == [0, 1, 1]


def test_the_core_workloads_meet_the_core_faults(pytester):
    """They are really injected, and so is a family that `all` leaves out."""
    chosen = " or ".join(f"test_workload[{name}]" for name in (*CORE_WORKLOADS, "rolling-restart"))
    options = ("--cluster-system=coordinator", "--cluster-backend=simulated", "--cluster-rate=30", "--cluster-seed=1")
    result = pytester.runpytest("--cluster=3", *options, "-k", chosen)
    assert result.ret == 0
    assert [{*run.injected.split(",")} for run in runs(result)] == [{*CORE_FAMILIES}] * 4 + [{"rolling-restart"}]


@pytest.mark.parametrize(("strict", "outcome"), [((), "skipped"), (("--cluster-strict",), "failed")])
def test_a_missed_scenario_gets_more_episodes(pytester, strict, outcome):
    """These nodes never report a new leader."""
    pytester.makepyfile(
        steady="""
        from kingslayer import NodeStatus
        from kingslayer.clusters.systems.memory import Memory

        class Steady(Memory):
            async def status(self, node):
                return NodeStatus("leader" if node.name == "n1" else "follower", leader="n1")
        """
    )
    options = ("--cluster-system=steady:Steady", "--cluster-time-limit=5", "-k", "leader-in-minority-register")
    result = pytester.runpytest(*MEMORY, *options, *strict)
    first, second = (int(run.faults_verified.partition("/")[0]) for run in runs(result))
    assert (result.parseoutcomes()[outcome], result.ret, second > first) == (1, 1, True)
    result.stdout.fnmatch_lines(["MISSED *", "*Runs in *: 2 missed."])


@pytest.mark.parametrize(
    ("why", "strict", "outcome"),
    [
        (reached.NOT_REACHED, (), "passed"),
        (reached.NOT_REACHED, ("--cluster-strict",), "failed"),
        (reached.OUT_OF_REACH, ("--cluster-strict",), "skipped"),
        ("", ("--cluster-strict",), "passed"),
    ],
)
def test_a_strict_session_passes_no_valid_run_without_a_situation(pytester, monkeypatch, why, strict, outcome):
    """It skips a run that cannot reach any."""
    monkeypatch.setattr(reached.Reached, "_why_unreached", lambda *_: why)
    result = pytester.runpytest(*MEMORY, "-k", "leader-in-minority-register", *strict)
    assert [run.verdict for run in runs(result)] == ["valid"]
    assert result.parseoutcomes()[outcome] == 1


def late_after(monkeypatch, count):
    """Let the budget end after this many runs."""

    def is_late(suite, **_):
        return len({line.label for line in suite.cluster.session.journal.lines}) >= count

    monkeypatch.setattr(SuiteTests, "is_late", is_late)


def test_a_short_budget_takes_the_best_tests(pytester, monkeypatch):
    """The others are listed. One test runs however short it is."""
    assert {*BEST_FIRST} <= {*WORKLOADS, *scenarios.FILES}
    assert [run.verdict for run in runs(pytester.runpytest(*MEMORY, "--cluster-budget=0.001s"))] == ["valid"]
    late_after(monkeypatch, 2)
    result = pytester.runpytest(
        *MEMORY, "--cluster-budget=1h", "--cluster-time-limit=4", "-rs", "-k", "not life_cycles"
    )
    assert [run.workload for run in runs(result)] == ["lock", "task-claim"]
    result.stdout.fnmatch_lines(["SKIPPED*--cluster-budget*"])


@pytest.mark.parametrize(("bug", "outcome", "kept"), [((), "passed", 1), ((BUG,), "failed", 3)])
def test_a_long_budget_goes_to_further_seeds(pytester, monkeypatch, bug, outcome, kept):
    """They are those of the next sessions. Only their failures stay on disk."""
    late_after(monkeypatch, 3)
    result = pytester.runpytest(*MEMORY, *bug, "--cluster-budget=1h", "--pyargs", REGISTER)
    result.assert_outcomes(**{outcome: 2})
    assert len([*pytester.path.glob("store/*/2*/run.json")]) == kept
    (again,) = runs(pytester.runpytest(*MEMORY, "--cluster-seed=9", "--pyargs", REGISTER))
    assert [run.seed == again.seed for run in runs(result)] == [False, False, True]


def test_last_failed_repeats_the_further_seed_that_failed(pytester, monkeypatch):
    """Here only the second run has the bug. With -x, no third run follows."""
    late_after(monkeypatch, 5)
    pytester.makeconftest("""
        from kingslayer.harness.plugin import _SESSION

        def pytest_runtest_protocol(item):
            if item.name == "test_further_seeds":
                item.config.stash[_SESSION].under_test.config.options["bug"] = "stale-reads"
    """)
    valid, invalid = runs(pytester.runpytest(*MEMORY, "--cluster-budget=1h", "-x", "-k", "[register]"))
    (again,) = runs(pytester.runpytest(*UNSEEDED, "--lf"))
    assert (valid.verdict, invalid.verdict) == ("valid", "invalid")
    assert (again.seed, again.nemesis) == (invalid.seed, invalid.nemesis)


def test_further_seeds_have_no_timeout_and_give_up_if_nothing_runs(pytester, monkeypatch):
    """A project's limit for one test would end a night early, and a wrong option would fill the night."""
    words = (*MEMORY, "--cluster-option=keys=many", "--cluster-budget=1h", "-k", "[register]")
    assert [run.verdict for run in runs(pytester.runpytest(*words))] == ["error"]  # the first error stops the suite
    monkeypatch.setattr("kingslayer.harness.plugin.suite_tests.WRONG_SETUP", False)  # as if the errors began later
    late_after(monkeypatch, 9)
    result = pytester.runpytest(*words)
    assert [run.verdict for run in runs(result)] == ["error"] * 2
    assert result.reprec.getcalls("pytest_runtest_call")[-1].item.get_closest_marker("timeout").args == (0,)


def test_failed_first_keeps_only_the_seeds_of_failed_tests(pytester):
    """Otherwise --ff in addopts and one old failure would give every session the same faults."""
    pytester.runpytest(*UNSEEDED, BUG, "--cluster-seed=123456789012", "-k", "[register]")
    pytester.runpytest(*UNSEEDED, "--ff", "--collect-only").stdout.no_fnmatch_line("*seed 123456789012")


@pytest.mark.parametrize(
    "case", ["join-during-partition-register", "old-leader-leads-again-register", "blackout-lease", "blackout"]
)
def test_a_case_that_the_suite_leaves_out_is_selected_by_its_id(pytester, case):
    """Earlier releases had other scenarios in the suite, and ran some with other workloads."""
    words, wanted = ("--cluster=5", "--cluster-system=coordinator", "--cluster-backend=simulated"), f"[{case}]"
    test = f"{SUITE}::test_scenario{wanted}"
    assert test not in collected(pytester, *words)
    for selection in (("--pyargs", test), ("-k", wanted)):
        lines = pytester.runpytest(*words, *selection, "--collect-only", "-q").outlines
        assert [line for line in lines if "::" in line] == [test]


@pytest.mark.parametrize("option", ["--cluster-budget=5", "--cluster-jobs=0", "--cluster-jobs=many"])
def test_a_wrong_budget_or_number_of_jobs_is_refused(pytester, option):
    """No test runs."""
    assert pytester.runpytest(*MEMORY, option).ret == pytest.ExitCode.USAGE_ERROR


def test_last_failed_keeps_the_seed_of_each_test(pytester):
    """Seeds are kept beside a failed unit test, and for failures of different sessions. A given seed wins."""
    pytester.makepyfile(test_unit="def test_unit(): assert False")
    first = runs(pytester.runpytest(*MEMORY, BUG, "-k", "unit or [register]"))
    first += runs(pytester.runpytest(*UNSEEDED, BUG, "--cluster-seed=8", "-k", "[append]"))
    again, other = (runs(pytester.runpytest(*UNSEEDED, BUG, "--lf", *seed)) for seed in ((), ["--cluster-seed=9"]))
    assert sorted((run.seed, run.nemesis) for run in again) == sorted((run.seed, run.nemesis) for run in first)
    assert len(other) == 2
    assert not {run.seed for run in other} & {run.seed for run in first}


@pytest.mark.parametrize("named", [(), ("--pyargs", SUITE)])
def test_the_suite_has_one_id(pytester, named):
    """A test's id works with --deselect and in JUnit, and does not depend on the seed."""
    pytester.makeini("[pytest]")
    ids = collected(pytester, *MEMORY, *named)
    assert ids == collected(pytester, *MEMORY, "--cluster-seed=8")
    others = [f"--deselect={other}" for other in ids if other != REGISTER]
    pytester.runpytest(*MEMORY, *named, *others, "--cluster-full", "--junitxml=junit.xml")
    (case,) = ElementTree.parse(pytester.path / "junit.xml").iter("testcase")
    assert f"{case.get('classname')}::{case.get('name')}" == REGISTER


def latest_config(pytester):
    return json.loads((pytester.path / "store/latest/run.json").read_text())["config"]


def test_repeated_options_add_up(pytester):
    """Repeated faults add up, too."""
    repeated = (BUG, "--cluster-option=cas=no", "--cluster-nemesis=kill", "--cluster-nemesis=pause")
    pytester.runpytest(*MEMORY, *repeated, "--pyargs", REGISTER)
    config = latest_config(pytester)
    assert (config["options"], config["nemesis"]) == ({"bug": "stale-reads", "cas": "no"}, ["kill", "pause"])


@pytest.mark.skipif(pytest.version_tuple < (9,), reason="native TOML came with pytest 9")
@pytest.mark.parametrize(("file", "table"), [("pyproject", "tool.pytest"), ("pytest", "pytest")])
def test_native_toml_may_have_its_own_types(pytester, file, table):
    """Numbers, booleans and lists read like their strings."""
    values = 'cluster = 3\ncluster_time_limit = 1.5\ncluster_exact = false\ncluster_nemesis = ["kill", "pause"]'
    pytester.makefile(".toml", **{file: f'[{table}]\ncluster_system = "memory"\ncluster_seed = 0\n{values}'})
    pytester.runpytest("--pyargs", REGISTER).assert_outcomes(passed=1)
    config = latest_config(pytester)
    assert (config["nodes"], config["time_limit_s"], config["nemesis"]) == (3, 1.5, ["kill", "pause"])


@pytest.mark.parametrize("call", ["run_workload()", "cluster.boot()", "await asyncio.to_thread(run_workload)"])
def test_an_async_test_gets_a_clear_error(pytester, call):
    """The next test can still use the cluster."""
    pytester.makepyfile(f"""
        import asyncio

        def test_async(cluster, run_workload):
            async def body():
                {call}
            asyncio.run(body())

        def test_next(run_workload):
            run_workload()
    """)
    result = pytester.runpytest(*MEMORY, "-Werror")
    result.assert_outcomes(failed=1, passed=1)
    result.stdout.fnmatch_lines(["E *UsageError*"])


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 2), (signal.SIGTERM, 2), (signal.SIGALRM, 1)])
def test_a_signal_or_a_timeout_loses_no_failure(pytester, number, code):
    """JUnit has the anomaly, and the store has the report and the logs."""
    latest = pytester.path / "store/latest"
    options = (*MEMORY, BUG, "--cluster-time-limit=9999", "--cluster-nemesis=none", "--junitxml=junit.xml")
    argv = [sys.executable, "-m", "pytest", *LIGHT, *options, "--timeout=999", "--pyargs", REGISTER]
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: any(path.stat().st_size > 50_000 for path in latest.glob("history.jsonl")))
            process.send_signal(number)
            assert process.wait(60) == code
        finally:
            process.kill()
    (case,) = ElementTree.parse(pytester.path / "junit.xml").iter("testcase")
    assert "stale read" in case.find("failure").text
    assert all((latest / name).exists() for name in ("report.html", "nodes/n1/server.log"))


def test_ctrl_c_loses_no_failure_of_a_maelstrom_program(pytester, monkeypatch):
    """This node gives the same id to everybody. The next test does not start."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests/addons/maelstrom/programs"))
    command = (sys.executable, "-c", "import tiny; tiny.serve(lambda message, body: tiny.reply(message, id=1))")
    call = f"maelstrom(*{command}, workload='unique-ids', nodes=1, time_limit=999, rate=100)"
    pytester.makepyfile(f"def test_ids(maelstrom): {call}\n{UNIT}")
    with subprocess.Popen([sys.executable, "-m", "pytest", *LIGHT, "--junitxml=junit.xml"]) as process:
        try:
            eventually(lambda: any(path.stat().st_size > 5000 for path in pytester.path.rglob("history.jsonl")))
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == pytest.ExitCode.INTERRUPTED
        finally:
            process.kill()
    (case,) = ElementTree.parse(pytester.path / "junit.xml").iter("testcase")
    assert "INVALID" in case.find("failure").text


@pytest.mark.parametrize("options", [["--cluster=1"], []])
def test_a_conftest_without_its_imports_gets_a_hint_with_cluster(pytester, options):
    pytester.makeconftest("import a_dependency_of_the_project")
    result = pytester.runpytest_subprocess(*options)
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    assert ("--noconftest" in result.stderr.str()) is bool(options)
