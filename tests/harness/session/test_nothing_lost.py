"""Nothing is lost between a run and the result of its batch or its regression test."""

import re
import signal
import sys
from pathlib import Path

import pytest

from kingslayer import Cause, History, RunConfig
from kingslayer.harness.bugs.published import explanation
from kingslayer.harness.bugs.shrink import changes
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.session.builds.identity import fingerprint
from kingslayer.harness.session.night import run_night
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly, Summary
from tests import inner
from tests.harness.session.test_night import RUNS, answer, night
from tests.regression_cases import written

LOCKS = """
import pytest
from kingslayer import Workers

@pytest.mark.parametrize("is_broken", {cases})
def test_lock(is_broken):
    holders = set()

    class Lock:
        def __init__(self, worker):
            self.worker = worker
        async def acquire(self):
            if holders and not is_broken:
                return False
            holders.add(self.worker)
            return True
        async def release(self):
            holders.discard(self.worker)

    Workers(Lock, count=3, time_limit=1, virtual_time=True).check_lock()
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """An empty working folder."""
    monkeypatch.chdir(tmp_path)


def test_the_worst_run_of_a_test_wins():
    """A later valid run does not hide it, and every invalid run is kept."""
    Path("test_locks.py").write_text(LOCKS.format(cases=[1, 2, 0]))
    assert night('[[runs]]\ntests = ["test_locks.py"]\nseeds = 1\n').exit_code == 1
    assert [b'"invalid"' in path.read_bytes() for path in Path("store").glob("*/*/verdict.json")] == [True, True]


def test_one_crashed_checker_fails_a_night(monkeypatch):
    """Other single errors do not."""

    def run(_, config):
        return Outcome(config, Summary(verdict="valid") if config.seed else Summary(verdict="unknown", cause=cause))

    monkeypatch.setattr(LocalExecutor, "run", run)
    for cause, code in ((Cause.CHECKER_CRASHED, 4), (Cause.UNDECIDED, 0)):  # noqa: B007
        assert night(f"seed = 0\n{RUNS}seeds = 5").exit_code == code


@pytest.mark.parametrize(("helper", "runs"), [("OLD = 1", 2), ("NEW = 1", 3)])
def test_a_night_resumes_only_with_the_same_build(monkeypatch, helper, runs):
    """A module beside that of the system counts, and its time of change does not."""
    module = f"resumed_{runs}"
    Path(f"{module}.py").write_text("from kingslayer.clusters.systems.memory import Memory")
    Path("helper.py").write_text("OLD = 1")
    answer(monkeypatch, "valid", "valid!")
    night(text := f"jobs = 1\n{RUNS.replace('memory', f'{module}:Memory')}seeds = 3")
    Path("helper.py").write_text(helper)
    seeds = answer(monkeypatch, "valid")
    assert (night(text).exit_code, len(seeds)) == (0, runs)


def test_a_night_without_its_valid_runs_resumes_and_counts_them():
    """Only the invalid runs keep their folders, and the page still has the promises that the others held."""
    table = '[[runs]]\nsystems = ["memory"]\nfaults = ["none"]\ntime_limit = 2\nseeds = 2\n'
    text = f'seed = 3\nkeep_valid = false\n{table}workloads = ["lock"]\n'
    text += f'{table}workloads = ["register"]\noptions = {{ bug = "stale-reads" }}\n'
    Path("night.toml").write_text(text)

    def interrupt(line):
        if line.startswith("2/4"):
            signal.raise_signal(signal.SIGINT)

    assert not run_night(Path("night.toml"), Path("store"), interrupt).is_finished
    assert night(text).verdicts == {"valid": 2, "invalid": 2}
    assert [path.parts[1] for path in Path("store").glob("*/*/history.jsonl")] == ["memory-1-register"] * 2
    assert re.search(r"\d+ held", Path("store/latest-night/results.html").read_text())


@pytest.mark.parametrize("name", ["target/db-1", "db.conf", "lib/raft.js", "own-etcd"])
def test_the_build_has_the_files_that_a_server_runs(name):
    """They are named by its description or by --binary, or are code beside the description."""
    Path("db.toml").write_text('[server]\nstart = "./target/db-{version} --config=db.conf"')
    Path(name).parent.mkdir(exist_ok=True)
    configs, seen = [RunConfig(system="db.toml"), RunConfig(system="etcd", binary="own-etcd")], []
    for number, content in enumerate(("old", "old", "new")):
        Path(name).write_text(content)
        Path("output.log").write_text(str(number))
        seen.append(fingerprint(configs))
    assert seen[0] == seen[1] != seen[2]


@pytest.mark.parametrize(
    "name", ["server/imported.py", "src/installed.py", "absolute.jar", "option.conf", "bin/libraft.so"]
)
def test_the_build_has_the_files_outside_the_folder_of_the_description(name):
    """The project's code, an absolute path, the value of an option, and a binary's library each change it."""
    for file in map(Path, (name, "tests/db.toml", "server/main.py", "bin/etcd")):
        file.parent.mkdir(exist_ok=True)
        file.touch()
    Path("bin/etcd").chmod(0o755)
    Path("tests/db.toml").write_text(f"""
[server]
start = "python3 ../server/main.py {Path.cwd()}/absolute.jar"
ready = 7000
[client]
port = 7000
[client.lock]
ends = "never"
try_acquire = {{ request = "POST /acquire/{{key}}", result = {{ id = "/id" }}, no = 409 }}
release = {{ request = "POST /release/{{grant.key}}/{{grant.id}}", no = 409 }}
""")
    built_in = RunConfig(system="etcd", binary="bin/etcd", options={"config": "option.conf"})
    configs = [RunConfig(system="tests/db.toml"), built_in]

    before = fingerprint(configs)
    assert fingerprint(configs) == before
    Path(name).write_text("new")
    assert fingerprint(configs) != before


@pytest.mark.parametrize(
    "word", ["store", "store/latest-night", "s{name}", "known.toml", "regressions", ".pytest_cache"]
)
@pytest.mark.parametrize("line", ["# the {word}", 'env = {{ NAME = "{word}" }}'])
def test_results_are_no_part_of_the_build_whatever_word_names_them(word, line):
    client = '[client]\nspeaks = "redis"\nport = 7000'
    Path("db.toml").write_text(f'[server]\nstart = "./db"\nready = 7000\n{line.format(word=word)}\n{client}')
    configs = [RunConfig(system="db.toml")]
    before = fingerprint(configs)

    night_files = ("store/night-1/runs.jsonl", "store/night-1/results.html", "store/db-register/1/run.json")
    for file in map(Path, (*night_files, "known.toml", "regressions/a.case.toml", ".pytest_cache/CACHEDIR.TAG")):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("result")
    Path("store/latest-night").symlink_to("night-1")
    assert fingerprint(configs) == before


@pytest.mark.parametrize(("node", "seen_s", "is_known"), [("n1", 5, True), ("n2", 5, False), ("n1", 30, False)])
def test_a_double_grant_of_etcd_is_known_only_right_after_a_paused_leader(node, seen_s, is_known):
    """n1 leads, and the pause lasts from 1 s to 4 s."""
    pause, status = {"kind": "pause", "nodes": [node]}, {"role": "leader", "term": 1, "leader": "n1"}
    calls = [(0, "status:n1", "status", "n1", None, status), (1, "nemesis", "inject", None, 0, pause)]
    calls += [(4, "nemesis", "heal", None, 0, pause), (seen_s, 0, "acquire", "n3", "l0", {})]
    rows = [(at * 10**9, process, kind, *rest) for at, process, *rest in calls for kind in ("invoke", "ok")]
    history = History([Op(index, *row) for index, row in enumerate(rows)])
    anomaly = Anomaly(checker="", kind="double grant", summary="", witness=(6, 7))
    assert bool(explanation(anomaly, RunConfig(system="etcd", version="3.5.30"), history)) == is_known


def test_shrink_drops_no_option_that_may_be_a_promise():
    """`shrink` drops only the options that hunts vary."""
    promises = {"consistency": "serializable", "fsync": "on", "own": "1"}
    case = Case(RunConfig(system="etcd", workload="txn-append", options=promises | {"settings": "small"}), ())
    tried = [change.case.config.options for change in changes.smaller(case)]
    assert promises in tried
    assert all(promises.items() <= options.items() for options in tried)


@pytest.mark.parametrize(("cases", "name", "code"), [([0], "Lock", 0), ([], "Lock", 1), ([0], "Renamed", 1)])
def test_a_written_test_needs_a_valid_run(cases, name, code):
    """The user's test may be skipped, or check another class."""
    Path("test_locks.py").write_text(LOCKS.format(cases=cases))
    given = {"workload": "lock", "concurrency": 3, "time_limit_s": 1.0, "replay": "pytest test_locks.py"}
    case = written(RunConfig(system=name, subject="library", **given))
    assert inner.run([sys.executable, "-m", "pytest", case]).returncode == code
