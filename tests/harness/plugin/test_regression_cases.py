"""Regression cases in pytest, in nights and in `replay`, and what their line `known` excuses."""

import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import mark_known, read_case
from kingslayer.harness.bugs.checkout import portable
from kingslayer.harness.cli.main import cli
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.night import run_night
from kingslayer.harness.session.record import read_record
from kingslayer.harness.session.result import result_of
from kingslayer.options.config import RunConfig
from kingslayer.reports import html  # noqa: F401 (inner sessions must find numpy loaded)
from tests.regression_cases import DOUBLE_GRANT, written
from tests.source import ROOT
from tests.wording import gives

pytest_plugins = ["pytester"]

SYSTEM = "tests.support.generated.builds:Planted"
CLUSTER = ("--cluster=3", f"--cluster-system={SYSTEM}", "--cluster-seed=1")
RUN = RunConfig(system=SYSTEM, backend="simulated", nodes=4, time_limit_s=1.0, rate=200.0, seed=1)
STALE = Bug(promises=("register.linearizable",), kinds=("stale read",))


@pytest.fixture(autouse=True)
def project(pytester):
    pytester.makeini("[pytest]")
    pytester.syspathinsert(ROOT)
    build("stale-reads")


def build(*bugs):
    Path("build.json").write_text(json.dumps(bugs))


def kingslayer(*words):
    done = CliRunner().invoke(cli, [*map(str, words)], standalone_mode=False, catch_exceptions=False)
    return done.return_value, done.output


def test_a_case_runs_at_its_own_size_and_excuses_no_other_case(pytester):
    """Both cases have the same bug, and only one is marked."""
    written(RUN, bug=STALE, known="T-1", name="open")
    written(RUN, bug=STALE, name="closed")
    pytester.runpytest("regressions", *CLUSTER).assert_outcomes(failed=1, xfailed=1)
    assert len(RunFolder(Path("store/latest")).record().nodes) == 4


def test_a_bug_that_a_case_and_a_test_both_show_is_one_bug(pytester):
    """The case names no version, and the test's run does."""
    pytester.makepyfile(test_it="def test_it(run_workload): run_workload(time_limit=1, rate=200)")
    written(RUN, bug=STALE, known="T-1")
    pytester.runpytest("test_it.py", "regressions", *CLUSTER).assert_outcomes(xfailed=2)
    (bug,) = result_of(read_record(Path("store/latest-session").resolve())).known
    assert bug.hits == 2


@pytest.mark.parametrize("ini", ["", "testpaths = unit"])
def test_cases_run_in_addition_to_the_suite(pytester, ini):
    """Cases run beside the suite, including a released regression test and cases outside of `testpaths`."""
    pytester.makeini(f"[pytest]\n{ini}")
    shutil.copytree(ROOT / "tests/released/1ca0d290/regressions", "unit")
    written(RUN)
    said = pytester.runpytest("--collect-only", "-q", *CLUSTER).stdout.str()
    assert gives(said, "test_life_cycles", "test_memory_1_txn_register_internal_contradiction")
    assert said.count("bug.case.toml::case") == 1


def test_a_released_regression_test_keeps_its_nodes(pytester):
    """Their number is in its docstring."""
    head = '"""`kingslayer shrink` wrote this test. Run it with: pytest test_old.py --cluster=4"""'
    pytester.makepyfile(test_old=f"{head}\ndef test_old(run_workload): run_workload(time_limit=1)")
    written(RUN, bug=STALE, known="T-1")
    pytester.runpytest("test_old.py", *CLUSTER).assert_outcomes(failed=1)
    assert len(RunFolder(Path("store/latest")).record().nodes) == 4


def test_a_bug_after_a_kill_does_not_hide_one_after_a_late_release(pytester):
    """Once the first bug is fixed, a session that could have shown it says that it did not."""
    pytester.makepyfile(
        test_it="def test_kills(run_workload): run_workload('lock', nemesis='kill', interval=1, rate=50)\n"
        "def test_quiet(run_workload): run_workload('lock', options={'cycles': 'all'}, rate=50)"
    )
    build("lock-lost-with-leader")
    pytester.runpytest("test_it.py::test_kills", *CLUSTER).assert_outcomes(failed=1)
    kingslayer("triage", "--yes", "store/latest-session")
    for path in Path("regressions").iterdir():  # as `shrink` would confirm
        path.write_text(path.read_text().replace("[bug]", '[bug]\nfaults = ["kill"]'))
    pytester.runpytest("test_it.py::test_kills", *CLUSTER).assert_outcomes(xfailed=1)
    build("lock-foreign-release")
    pytester.runpytest("test_it.py::test_quiet", *CLUSTER).assert_outcomes(failed=1)
    build()
    assert gives(pytester.runpytest("test_it.py::test_kills", *CLUSTER).stdout.str(), "absent", "after kill")


def test_a_test_can_expect_the_anomaly_of_a_known_bug(pytester):
    written(RUN, bug=STALE, known="T-1")
    pytester.makepyfile(
        "import kingslayer, pytest\ndef test_plain(run_workload): run_workload(time_limit=1)\n"
        "def test_expected(run_workload): pytest.raises(kingslayer.AnomalyFound, run_workload, time_limit=1)"
    )
    pytester.runpytest(*CLUSTER, "-k", "test_plain or test_expected").assert_outcomes(passed=1, xfailed=1)


def test_a_case_with_a_wide_mark_runs_and_fails_until_triage_has_written_a_narrow_one(pytester):
    build("panics")
    written(replace(RUN, nemesis=("kill",), time_limit_s=6.0), bug=Bug(promises=("cluster.no_crash",)), known="T-1")
    wide = pytester.runpytest("regressions", *CLUSTER)
    wide.assert_outcomes(failed=1)
    assert gives(wide.stdout.str(), "too wide", "triage")

    kingslayer("triage", "--yes", "store/latest-session")
    assert pytester.runpytest("regressions", *CLUSTER).parseoutcomes().keys() & {"failed", "xfailed"} == {"xfailed"}


@pytest.mark.parametrize(("workload", "absent"), [("register", 0), ("lock", 1)])
def test_a_known_bug_is_absent_only_from_runs_that_could_show_it(workload, absent):
    """Only runs that test locks count as runs without a known bug of locks."""
    build()
    written(replace(RUN, workload="lock"), known="T-1")
    runs = f'systems = ["{SYSTEM}"]\nworkloads = ["{workload}"]\nfaults = ["none"]\ntime_limit = 3\nrate = 100'
    Path("night.toml").write_text(f"seed = 1\n[[runs]]\n{runs}")
    assert len(run_night(Path("night.toml"), Path("store"), print).absent) == absent


def test_the_replay_of_a_run_cannot_prove_a_fix():
    """The run comes from an artifact, and the replay tests the present build."""
    run = shutil.move(testbeds.run(RUN, Path("elsewhere")).folder.path, "downloaded")
    assert kingslayer("replay", run)[0] == 1
    build()
    code, said = kingslayer("replay", run)
    assert (code, gives(said, "0 of 10", "unknown")) == (3, True)
    assert kingslayer("replay", "--bisect", run)[0] == 128


def test_a_case_that_cannot_be_judged_neither_passes_nor_blames_a_commit(pytester):
    """The server does not start."""
    build("no such bug")
    case = written(RUN, bug=STALE, known="T-1")
    assert [kingslayer("replay", *flags, case)[0] for flags in ([], ["--bisect"])] == [4, 125]
    pytester.runpytest().assert_outcomes(failed=1)


def test_triage_shrinks_the_bug_of_a_script_and_says_what_it_excuses():
    build("lock-foreign-release")
    run = testbeds.run(replace(RUN, workload="lock", rate=50.0, options={"cycles": "all"}), Path("store")).folder.path
    _, said = kingslayer("triage", "--yes", "--ticket", "T-1", run)
    marked = [*map(read_case, Path("regressions").iterdir())]
    assert {(case.known, bool(case.script), case.bug.requests) for case in marked} == {("T-1", True, ("late release",))}
    assert gives(said, *(case.bug.scope for case in marked))


@pytest.mark.parametrize(("stored", "played"), [({}, "no"), ({"witnesses": "yes"}, "yes")])
def test_a_case_keeps_its_keys_when_its_scenario_gains_fresh_ones(stored, played):
    """The bug of an earlier release's case may need keys that are overwritten."""
    path = written(replace(RUN, nemesis=("follower-disk-full",), options=stored))
    assert read_case(path).config.options["witnesses"] == played


def test_the_paths_of_another_machine_lead_into_the_checkout():
    """A file that the checkout lacks keeps its path."""
    Path("kingslayer.toml").touch()
    config = portable(RunConfig(system="/builds/team/project/kingslayer.toml", binary="/opt/server"))
    assert (config.system, config.binary) == ("kingslayer.toml", "/opt/server")
    assert portable(RunConfig(system="etcd", binary="/old/build/etcd"), ran_in="/old").binary == "./build/etcd"


def test_a_life_cycle_that_was_not_played_proves_no_fix():
    """This service cannot be asked about a finished grant."""
    build()
    bug = replace(DOUBLE_GRANT, life_cycle="release when finished")
    case = written(replace(RUN, workload="lock", rate=30.0, options={"cycles": "all"}), bug=bug)
    assert kingslayer("replay", case)[0] == 4


def test_a_store_from_an_artifact_takes_further_runs():
    """The archiver has followed the link `latest`, so it is a folder."""
    testbeds.run(RUN, Path("uploaded"), has_report=False)
    shutil.copytree("uploaded", "store")
    assert kingslayer("replay", "store/latest")[0] == 1
    assert len([*Path("store").glob("memory-*/*")]) == 2


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_any_ticket_goes_into_a_case_that_windows_has_saved(encoding):
    """The rest of the case stays as it was."""
    path = written(RUN)
    before = read_case(path)
    path.write_bytes(path.read_text().replace("\n", "\r\n").encode(encoding))
    mark_known(path, 'see "7"\n[run] é')
    assert read_case(path) == before._replace(known='see "7"\n[run] é')


@pytest.mark.parametrize(
    ("old", "new"), [("nodes", "node"), ("nodes = 4", "nodes = 0"), ("hits = 10", "hits = 11"), ("kinds", "kind")]
)
def test_a_mistake_in_a_case_is_refused(old, new):
    """The error names the file."""
    path = written(RUN)
    path.write_text(path.read_text().replace(old, new))
    with pytest.raises(UsageError, match=path.name):
        read_case(path)
