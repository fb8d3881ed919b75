"""A session with a budget is like a night: both resume, run their cases, and shrink their new bugs."""

import json
import shlex
import shutil
import signal
import socket
import sys
from contextlib import ExitStack
from pathlib import Path
from random import Random
from xml.etree import ElementTree

import distributed  # noqa: F401 (it replaces a finder in sys.meta_path, which an inner session would half undo)
import pytest
from msgspec.structs import replace

from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import Found, read_case
from kingslayer.harness.plugin.runs import RunWorkload
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.store import VERDICT, RunFolder
from kingslayer.harness.session import budget, triage
from kingslayer.harness.session.journal import RunJournal, open_journal
from kingslayer.harness.session.night import run_night
from kingslayer.harness.session.record import PREFIX, newest_session, read_record
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.suite.hunted import Hunt
from kingslayer.harness.session.views.phrases import headline
from kingslayer.options.config import RunConfig
from kingslayer.promises.standing import times_tested
from tests import inner
from tests.addons.dask.dask_fleet import loopback
from tests.regression_cases import written

pytest_plugins = ["pytester"]

LATEST = Path("store/latest-session")
SYSTEM = "service:Memory"
SERVICE = "from kingslayer.clusters.systems.memory.system import Memory\n"
SESSION = ("--cluster=3", f"--cluster-system={SYSTEM}", "--cluster-time-limit=1", "--cluster-rate=100")
JOB = (*SESSION, "--cluster-nemesis=none", "--cluster-budget=40s", "-k", "[register] or case or own")
BUG = ("--cluster-option=bug=stale-reads", "--cluster-seed=7")
RUN = RunConfig(system=SYSTEM, backend="simulated", nodes=3, time_limit_s=1.0, rate=200.0, seed=1)
STALE = Bug(promises=("register.linearizable",), kinds=("stale read",))
ALL_KNOWN = f'[[finding]]\nsystem = "{SYSTEM}"\nversion = "*"\nbug = {{ promises = ["register.linearizable"] }}'
NOW_S = RunJournal.now_s
KILLER = """
import os
from kingslayer.harness.session.journal import RunJournal

def add(journal, *args, add=RunJournal.add, **keywords):
    add(journal, *args, **keywords)
    if len(journal.outcomes) == 2:
        os.kill(os.getpid(), 9)

RunJournal.add = add
"""
KILLER_AT_A_WRITE = """
import itertools, os, sys
from kingslayer.harness.session.journal import RunJournal

writes = itertools.count(1)

def count_write(event, arguments):
    if event == "os.rename" and next(writes) == int(os.environ["WRITES"]):
        os.kill(os.getpid(), 9)

def add(journal, *args, add=RunJournal.add, **keywords):
    add(journal, *args, **keywords)
    RunJournal.add = add
    sys.addaudithook(count_write)

RunJournal.add = add
"""


@pytest.fixture(autouse=True)
def project(pytester, monkeypatch):
    """A project with a system of its own, and a clock by which each run takes ten seconds."""
    pytester.makepyfile(service=SERVICE, killer=KILLER)
    pytester.syspathinsert()
    monkeypatch.setattr(RunJournal, "now_s", lambda journal: 10.0 * len(journal.outcomes))


def journal():
    return (LATEST / "runs.jsonl").read_text().splitlines()


def overview(folder=LATEST):
    return result_of(read_record(folder.resolve()))


def killed(pytester, *words):
    """Run a session that gets SIGKILL after two runs of the suite, and return its journal."""
    result = pytester.run(sys.executable, "-c", "import killer, pytest; pytest.console_main()", *words)
    assert result.ret == -signal.SIGKILL
    for name in ("stdout", "stderr"):  # to a session that prints elsewhere, they are new files of the project
        Path(name).unlink()
    return journal()


def test_a_killed_session_resumes_only_if_nothing_has_changed(pytester):
    """The same command keeps the seed, repeats no run of a test or a case, and counts the evidence of deleted runs."""
    written(RUN, bug=STALE, known="T-1")
    before = killed(pytester, *JOB)
    folder = LATEST.resolve()
    shutil.move("regressions", ".aside")
    for change in ("--cluster-rate=101", "--cluster-system=memory", "-k=[register]"):
        pytester.inline_run(*JOB, change)
        assert LATEST.resolve() != folder
    pytester.makepyfile(service=f"{SERVICE}REBUILT = True")
    pytester.inline_run(*JOB)
    assert LATEST.resolve() != folder

    pytester.makepyfile(service=SERVICE)
    shutil.move(".aside", "regressions")
    assert pytester.inline_run(*JOB).ret == 0
    assert journal()[:-2] == before
    outcomes = overview().outcomes
    assert len({outcome.config.seed for outcome in outcomes}) == len(journal())
    deleted = [outcome.summary for outcome in outcomes if not outcome.summary.store]
    assert [times_tested(summary, "register.linearizable") > 0 for summary in deleted] == [True] * 3
    assert len(overview().fixed) == 1

    pytester.inline_run(*JOB)
    assert LATEST.resolve() != folder


@pytest.mark.parametrize(("file", "resumes"), [("release.sql", False), (".env", False), ("server.log", True)])
def test_any_file_that_a_server_may_read_is_part_of_the_build(pytester, file, resumes):
    killed(pytester, *JOB)
    folder = LATEST.resolve()
    Path(file).write_text("changed")
    Path("junit.xml").write_text("<testsuites />")
    pytester.inline_run(*JOB)
    assert (LATEST.resolve() == folder) == resumes


def test_a_night_that_is_killed_at_ten_moments_loses_no_run(pytester, monkeypatch):
    """The moments are drawn among the writes to the store, so most lie in the middle of a run or of a page."""
    pytester.makepyfile(killer=KILLER_AT_A_WRITE)
    random = Random(1)
    lines = []
    for _ in range(10):
        monkeypatch.setenv("WRITES", str(random.randint(1, 12)))
        now = killed(pytester, *JOB, *BUG, "--cluster-budget=1h")
        assert now[: len(lines)] == lines
        assert len(now) > len(lines)
        lines = now

        invalid = [line for line in lines if json.loads(line)["outcome"]["summary"]["verdict"] == "invalid"]
        assert len(overview().outcomes) == len(lines)
        assert [finding.hits for finding in triage.new_findings(LATEST)] == [len(invalid)]
    assert "stale read" in (LATEST / "summary.md").read_text()


def test_a_killed_session_without_a_budget_keeps_its_runs(pytester):
    killed(pytester, *SESSION, "--cluster-nemesis=none")
    assert len(overview().outcomes) == 2


def test_cases_come_after_the_short_suite_and_get_only_a_share(pytester, monkeypatch):
    def now_s(journal):
        return 10.0 * (len(journal.outcomes) + sum(map(len, journal.of_cases.values())))

    monkeypatch.setattr(RunJournal, "now_s", now_s)
    written(RUN, bug=STALE, found=Found(hits=1, tries=100))
    pytester.inline_run(*SESSION, "--cluster-full", "--cluster-budget=40s")
    assert ["case" in json.loads(line) for line in journal()] == [False, False, False, False, True]
    assert "short suite" in headline(overview())


def test_earlier_failures_fail_even_if_no_time_is_left(pytester, monkeypatch):
    """A user's test stays failed although it passes the second time, and the suite begins no run."""
    pytester.makepyfile(test_own="import sys\ndef test_own(run_workload): assert 'killer' not in sys.modules")
    words = (*JOB, *BUG, "test_own.py", "--pyargs", "kingslayer.workloads.suite")
    first, second = killed(pytester, *words)
    late = json.dumps(json.loads(second) | {"elapsed_s": 40.0})
    (LATEST / "runs.jsonl").write_text(f"{first}\n{late}\n")

    monkeypatch.setattr(RunJournal, "now_s", NOW_S)
    monkeypatch.setattr(Session, "shrink", lambda *_: True)
    pytester.inline_run(*words).assertoutcome(failed=3)
    assert journal() == [first, late]


@pytest.fixture
def stop_next_run(monkeypatch):
    """Let the next simulation end as Ctrl-C ends it, with the anomalies that it has found."""
    run_alone = RunWorkload._run_alone

    def stopped(runner, config):
        monkeypatch.setattr(RunWorkload, "_run_alone", run_alone)
        result = run_alone(runner, config)
        summary = replace(result.summary, interrupted=True)
        result.folder.write_json(VERDICT, summary)
        return Result(result.folder, result.history, summary, result.record)

    monkeypatch.setattr(RunWorkload, "_run_alone", stopped)


@pytest.mark.parametrize(("anomaly", "exit_code"), [("known", 0), ("expected", 0), ("new", 1)])
def test_a_stopped_test_stays_failed_only_for_a_new_bug(pytester, monkeypatch, stop_next_run, anomaly, exit_code):
    """Ctrl-C fails a test for any anomaly, also for one that the test would have accepted."""
    run = "run_workload('register', options={'bug': 'stale-reads'} if os.environ['BUG'] else {})"
    if anomaly == "expected":
        run = f"with pytest.raises(kingslayer.AnomalyFound): {run}"
    if anomaly == "known":
        Path("known.toml").write_text(ALL_KNOWN)
    pytester.makepyfile(test_own=f"import os, pytest, kingslayer\ndef test_own(run_workload):\n    {run}")
    words = (*JOB, "--cluster-seed=7", "test_own.py")

    monkeypatch.setenv("BUG", "on")
    pytester.inline_run(*words, no_reraise_ctrlc=True).assertoutcome(failed=1)
    folder = LATEST.resolve()
    monkeypatch.setenv("BUG", "on" if anomaly == "expected" else "")
    assert (pytester.inline_run(*words).ret, LATEST.resolve()) == (exit_code, folder)


def test_a_stopped_run_with_a_known_bug_is_repeated(pytester, stop_next_run):
    """The rest of the run may show a new bug."""
    Path("known.toml").write_text(ALL_KNOWN)
    pytester.inline_run(*JOB, *BUG, no_reraise_ctrlc=True).assertoutcome(failed=1)
    assert journal() == []


def test_a_failed_teardown_stays_failed(pytester):
    """A fixture may check the server after its test."""
    check = "def check(): assert 'killer' not in sys.modules"
    pytester.makepyfile(
        test_own=f"import sys\n{check}\ndef test_own(run_workload, request): request.addfinalizer(check)"
    )
    words = (*JOB, "test_own.py", "--pyargs", "kingslayer.workloads.suite")
    killed(pytester, *words)
    assert pytester.inline_run(*words).ret == 1


def test_a_resumed_session_is_the_newest(pytester):
    """Neither a start that fails nor another session in between keeps `report` from showing it."""
    mistake = "import pytest\ndef pytest_collection(): raise pytest.UsageError('wrong')"
    pytester.makepyfile(mistake=mistake)
    killed(pytester, *JOB)
    folder = LATEST.resolve()
    assert pytester.inline_run(*JOB, plugins=["mistake"]).ret == pytest.ExitCode.USAGE_ERROR
    pytester.inline_run(*JOB, "--cluster-rate=101")
    pytester.inline_run(*JOB)
    assert newest_session(Path("store"), print) == folder


def test_equal_sessions_that_begin_together_get_a_journal_each(monkeypatch):
    """The second one begins just when the first has written its marker."""
    write_json = RunFolder.write_json
    journals = []

    def begin():
        journals.append(stack.enter_context(open_journal(Path("store"), STALE, 1, prefix=PREFIX)))

    def write_and_begin(*arguments):
        monkeypatch.setattr(RunFolder, "write_json", write_json)
        write_json(*arguments)
        begin()

    monkeypatch.setattr(RunFolder, "write_json", write_and_begin)
    with ExitStack() as stack:
        begin()
    assert len({journal.folder for journal in journals}) == 2


def test_a_new_bug_is_shrunk_into_the_artifact(pytester):
    """The last tenth of the budget gives a case, which the page links, the ending names, and `triage` adopts."""
    result = pytester.runpytest(*JOB, *BUG)
    (case,) = pytester.path.glob("store/session-*/cases/*.case.toml")
    assert len(journal()) == 4
    assert read_case(case).found.shrunk
    assert f'href="cases/{case.name}"' in (LATEST / "results.html").read_text()
    result.stdout.fnmatch_lines([f"next: kingslayer replay {case.relative_to(pytester.path)}"])
    pytester.runpytest("--collect-only").stdout.no_fnmatch_line("*.case.toml*")

    shutil.move("store", "downloaded")
    assert Path(overview(Path("downloaded/latest-session")).new[0].case).is_file()

    (finding,) = triage.new_findings(Path("downloaded/latest-session"))
    (adopted,) = triage.accept(finding, Path("regressions"), "T-1", print)
    assert adopted.read_text().replace('known = "T-1"\n', "") == Path(finding.case).read_text()
    assert triage.is_marked(finding, Path("regressions"))


TWO_BUGS = f"""{SERVICE}
class Memory(Memory):
    def __init__(self, version, options):
        bug = "lock-foreign-release" if "cycles" in options else "stale-reads"
        super().__init__(version, options | {{"bug": bug}})
"""


def rates_on_page(results):
    return {finding.whole_case: (finding.hits, finding.runs) for finding in results.new}


def rates_in_cases(folder):
    cases = map(read_case, folder.resolve().glob("cases/*"))
    return {str(case.path): (case.found.hits, case.found.tries) for case in cases}


def test_each_bug_of_a_session_links_to_a_case_with_its_rate(pytester, monkeypatch):
    """No time is left for shrinking. A page from a downloaded store has the link, too."""
    monkeypatch.setattr(Session, "shrink", lambda *_: True)
    pytester.inline_run(*JOB, *BUG)
    assert rates_in_cases(LATEST) == rates_on_page(overview())
    assert [*rates_in_cases(LATEST).values()] == [(4, 4)]

    (case,) = LATEST.glob("cases/*")
    assert f'href="cases/{case.name}"' in (LATEST / "results.html").read_text()
    shutil.move("store", "downloaded")
    assert Path(overview(Path("downloaded/latest-session")).new[0].whole_case).is_file()


def test_the_case_of_a_night_proves_a_fix(pytester, monkeypatch):
    """Two rows have a bug each. The case that was never shrunk has the rate that a replay needs."""
    monkeypatch.setattr(Session, "shrink", lambda *_: True)
    Path("service.py").write_text(TWO_BUGS)
    locks = f'[[runs]]\nsystems = ["{SYSTEM}"]\nworkloads = ["lock"]\nfaults = ["none"]\ntime_limit = 3\nseeds = 2'
    results = night(row=f'seeds = 3\n{locks}\noptions = {{ cycles = "all" }}')
    rates = rates_in_cases(Path("store/latest-night"))
    assert {str(Path(file).resolve()): rate for file, rate in rates_on_page(results).items()} == rates
    assert {*rates.values()} == {(3, 3), (2, 2)}

    Path("service.py").write_text(SERVICE)
    case = next(file for file, rate in rates.items() if rate == (3, 3))
    replay = pytester.run(Path(sys.executable).with_name("kingslayer"), "replay", "--jobs=1", case)
    assert (replay.ret, "FIXED" in replay.stdout.str()) == (0, True)


def test_longer_scripts_are_replayed(pytester):
    """The printed command and --lf both repeat a further run with its seed and its length of scripts."""
    pytester.makepyfile(
        service=f"""{SERVICE}
class Memory(Memory):
    def __init__(self, version, options):
        super().__init__(version, options | ({{"bug": "lock-token-reused"}} if "script_length" in options else {{}}))
"""
    )
    words = (*SESSION, "--cluster-nemesis=none", "--cluster-time-limit=4")
    result = pytester.runpytest(*words, "--cluster-seed=7", "--cluster-budget=1h", "-x", "-k", "[lock]")
    _, failed = overview().outcomes
    assert failed.config.options["script_length"] == "2"

    command = next(line for line in result.outlines if "pytest --pyargs" in line).partition("pytest ")[2]
    for again in ([*words, "--lf"], shlex.split(command), [*words, "--lf"]):
        pytester.runpytest(*again).assert_outcomes(failed=1)
        assert overview().outcomes[0].config == failed.config


def test_a_scheduler_that_cannot_be_used_is_a_usage_error(pytester, monkeypatch):
    """No test runs if the scheduler does not answer, if xdist is on, or if dask is missing."""

    def error(*words):
        result = pytester.runpytest(*JOB, *words)
        assert result.ret == pytest.ExitCode.USAGE_ERROR
        return result.stderr.str()

    monkeypatch.setattr("kingslayer.addons.dask.fleet.CONNECT_S", 0.2)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        pytester.makeini(f"[pytest]\ncluster_scheduler = tcp://127.0.0.1:{deaf.getsockname()[1]}")
        assert "no dask scheduler answers" in error()
        assert "-n 0" in error("-n", "2")
        monkeypatch.setitem(sys.modules, "distributed", None)
        assert "--cluster-scheduler needs" in error()


def test_a_session_whose_workers_never_came_is_no_pass(pytester, tmp_path):
    """A passing test of the user's does not make up for the suite."""
    pytester.makepyfile(test_own="def test_own(run_workload): run_workload('register')")
    words = ["test_own.py", "--pyargs", "kingslayer.workloads.suite", "--cluster-nemesis=none", "--cluster-budget=2s"]
    with loopback(tmp_path / "dask") as fleet:
        result = inner.run_pytest(pytester, *SESSION, *words, f"--cluster-scheduler={fleet.address}")
    assert (result.ret, result.parseoutcomes()["passed"]) == (4, 1)
    assert "no dask worker" in result.stdout.str()


def night(top="", row=""):
    runs = f'systems = ["{SYSTEM}"]\nworkloads = ["register"]\nfaults = ["none"]\ntime_limit = 1\nrate = 100'
    Path("night.toml").write_text(f"seed = 1\n{top}\n[[runs]]\n{runs}\n{row}")
    return run_night(Path("night.toml"), Path("store"), print)


def test_a_night_runs_in_a_store_whose_links_became_folders():
    night()
    shutil.move("store", "uploaded")
    shutil.copytree("uploaded", "store")
    assert night().exit_code == 0
    assert Path("store/latest-night").is_symlink()


def test_a_night_runs_its_cases():
    """An open case that stays clean seems fixed, and a closed one whose bug is back fails the night."""
    written(RUN, bug=STALE, known="T-1")
    results = night()
    assert (results.exit_code, len(results.fixed)) == (0, 1)
    assert "seems fixed" in Path("store/latest-night/summary.txt").read_text()

    written(replace(RUN, options={"bug": "stale-reads"}), bug=STALE)
    results = night()
    assert (results.exit_code, results.verdicts, results.tried) == (1, {"valid": 1}, [])
    assert 'failures="1"' in Path("store/latest-night/junit.xml").read_text()


def test_another_bug_in_the_run_of_a_case_fails_in_a_nights_junit_file():
    written(replace(RUN, options={"bug": "stale-reads"}), bug=Bug(promises=("cluster.single_leader",)), known="T-1")
    results = night()
    assert (results.exit_code, results.verdicts) == (1, {"valid": 1})
    failures = ElementTree.parse("store/latest-night/junit.xml").findall("*/failure")
    assert ["stale read" in failure.get("message") for failure in failures] == [True]


def test_a_case_that_cannot_be_judged_fails_a_night_and_a_session(pytester):
    """The case's bug needs a pause, and its run has none."""
    written(RUN, bug=replace(STALE, faults=("pause",)))
    assert pytester.inline_run(*SESSION, "regressions").ret == pytest.ExitCode.TESTS_FAILED

    results = night()
    assert (results.exit_code, results.verdicts) == (4, {"valid": 1})
    assert 'errors="1"' in Path("store/latest-night/junit.xml").read_text()


def test_a_case_seems_fixed_only_with_evidence_from_each_build(pytester):
    """One shard's clean runs do not speak for a shard that could not judge the case."""
    written(RUN, bug=STALE, known="T-1")
    pytester.inline_run(*SESSION, "regressions")
    clean = read_record(LATEST.resolve())
    (case,) = clean.tests
    unjudged = replace(case, runs=(), replayed=replace(case.replayed, answer="not judged"))
    assert result_of(clean).fixed
    assert not result_of(clean, replace(clean, tests=(unjudged,))).fixed


def test_a_night_shrinks_only_within_its_time(monkeypatch):
    """A budget's last tenth goes to the bug, but a short night without a budget is not prolonged."""
    monkeypatch.setattr(budget, "median", lambda _: 0)
    bug = 'options = { bug = "stale-reads" }'
    assert night(row=bug).new[0].next_command().startswith("kingslayer shrink")

    results = night('for = "100s"', bug)
    assert results.verdicts == {"invalid": 9}
    assert read_case(Path(results.new[0].case)).found.shrunk
    assert not Path("regressions").exists()


@pytest.mark.netns
def test_a_hidden_file_ends_the_session_before_its_first_test(pytester, tmp_path):
    """The exit code is that of a wrong description. The warnings of the start reach the terminal, too."""
    server = '[server]\nstart = "sleep 9"\nready = 7000\n[client]\nspeaks = "redis"\nport = 7000'
    pytester.makefile(".toml", kingslayer=f'[options]\nwithout = ["lock.tokens"]\n{server}')
    (pytester.path / ".env").touch()
    with loopback(tmp_path / "dask") as fleet:
        words = ["--cluster=1", "--cluster-backend=netns", f"--cluster-scheduler={fleet.address}"]
        result = inner.run_pytest(pytester, *words)
    assert result.ret == 2
    assert "local_files" in result.stderr.str()
    assert "[options] without" in result.stderr.str()


def test_a_session_refuses_a_fact_outside_of_the_info(pytester):
    memory = "from kingslayer.clusters.systems.memory.system import Memory"
    pytester.makepyfile(mine=f'{memory}\nclass Mine(Memory):\n    extends = "checks.py"')
    result = inner.run_pytest(pytester, "--cluster=1", "--cluster-system=mine:Mine", "--collect-only")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    assert "Mine has attributes: extends" in result.stderr.str()


RARE = """
import contextlib, os, kingslayer

def test_own(run_workload):
    is_first = "FIRST" in os.environ
    try:
        with contextlib.suppress({caught}):
            run_workload("register", options={{"bug": "stale-reads"}} if is_first else {{}})
    finally:
        if is_first and {dies_in_test}:
            os.kill(os.getpid(), 9)

def test_own_later(run_workload):
    if "FIRST" in os.environ:
        os.kill(os.getpid(), 9)
"""


@pytest.mark.parametrize(
    ("caught", "dies_in_test", "new_bugs"), [("", True, 1), ("", False, 1), ("kingslayer.AnomalyFound", False, 0)]
)
def test_a_resumed_session_keeps_the_rare_bug_of_an_own_test(pytester, monkeypatch, caught, dies_in_test, new_bugs):
    pytester.makepyfile(test_own=RARE.format(caught=caught, dies_in_test=dies_in_test))
    words = (*JOB, "--cluster-seed=7", "test_own.py")
    monkeypatch.setenv("FIRST", "yes")
    killed(pytester, *words)
    folder = LATEST.resolve()
    assert len(overview().new) == new_bugs

    monkeypatch.delenv("FIRST")
    assert (pytester.inline_run(*words).ret, LATEST.resolve()) == (new_bugs, folder)
    assert len(triage.new_findings(LATEST)) == new_bugs


def test_settings_with_a_tuple_find_their_journal_again():
    hunt = Hunt("memory", values={"beside": ()})
    with open_journal(Path("store"), hunt, 1) as first:
        pass
    with open_journal(Path("store"), hunt, 2) as second:
        assert (second.folder, second.seed) == (first.folder, 1)
