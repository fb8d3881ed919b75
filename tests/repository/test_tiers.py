"""The tiers of the gate, in a small project with a history of its own."""

import json
import os
import subprocess
import sys

import pytest

from tests import changes, inner, tiers
from tests.source import ROOT

INI = "[pytest]\nmarkers =\n  real\n  smoke\n  soak\n"
CONFTEST = """
pytest_plugins = ["tests.tiers", "tests.inner", "tests.measuring", "tests.time_limits"]

def pytest_addoption(parser):
    parser.addoption("--record-costs", action="store_true")
    parser.addoption("--costs", default=0)
"""
CASES = "import pytest\n@pytest.mark.parametrize('case', range({count}))\ndef {name}(case): pass\n"


class Project:
    def __init__(self, folder):
        self.folder = folder
        self.costs = {}
        self.write("pytest.ini", INI)
        self.write("conftest.py", CONFTEST)
        self.write(".gitignore", "__pycache__")
        self.write("tests/costs.json", "{}")
        self.git("init")

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def add(self, file, times, name="test_it", head=""):
        """Write a test with a case for each pair of CPU and wall seconds; None is a case without an entry."""
        self.write(file, head + CASES.format(count=len(times), name=name))
        self.costs[file] = {f"{name}[{case}]": pair for case, pair in enumerate(times) if pair}
        self.write("tests/costs.json", json.dumps(self.costs))

    def git(self, *words):
        identity = ["-c", "user.name=a", "-c", "user.email=a@example.org"]
        subprocess.run(["git", *identity, *words], cwd=self.folder, check=True, capture_output=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message=more")

    def release(self):
        """Commit everything as a release, and begin the next version."""
        self.commit()
        self.write("src/kingslayer/release.py", f"VERSION = {os.urandom(4).hex()!r}")
        self.commit()

    def pytest(self, *words):
        argv = [inner.SCRIPTS / "pytest", "-p", "no:cacheprovider", "-q", *words]
        environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        return inner.run(argv, cwd=self.folder, env=environment, capture_output=True, text=True)

    def collect(self, *words):
        return [line for line in self.pytest("--collect-only", *words).stdout.splitlines() if "::" in line]


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_each_test_belongs_to_one_part_by_its_cost(project):
    """A test without an entry is cheap. One that waits, or that needs nodes, is not."""
    project.add("tests/test_local.py", [None, [0.02, 0.02], [0.5, 0.5], [0.01, 3], [9, 9]])
    project.add("tests/test_real.py", [None], head="import pytest\npytestmark = pytest.mark.real\n")
    project.add(
        "tests/test_etcd.py", [[9, 9]], head="import pytest\npytestmark = [pytest.mark.real, pytest.mark.smoke]\n"
    )

    cheap = ["tests/test_etcd.py::test_it[0]", "tests/test_local.py::test_it[0]", "tests/test_local.py::test_it[1]"]
    assert project.collect("--tier=cheap") == cheap
    assert project.collect("--tier=rest", "-m", "not real") == [f"tests/test_local.py::test_it[{n}]" for n in (2, 3, 4)]
    assert project.collect("--tier=rest", "-m", "real") == ["tests/test_real.py::test_it[0]"]


def test_successive_commits_run_each_dear_test_once_and_the_medium_ones_always(project):
    project.add("tests/one/test_dear.py", [[2, 2]] * 20)
    project.add("tests/one/test_medium.py", [[0.5, 0.5]])
    project.release()

    chosen = []
    for _ in range(tiers.SHARES):
        chosen += project.collect("--tier=chosen")
        project.commit()

    assert chosen.count("tests/one/test_medium.py::test_it[0]") == tiers.SHARES
    assert sorted(test for test in chosen if "dear" in test) == sorted(project.collect("tests/one/test_dear.py"))


def test_the_newest_change_gets_its_dear_tests_first_and_the_log_names_the_others(project):
    for name in ("old", "new"):
        project.add(f"tests/harness/{name}/test_{name}.py", [[tiers.CHANGED_S / 20, 0]] * 20)
    project.release()
    for name in ("old", "new"):
        project.write(f"harness/{name}/code.py", "")
        project.commit()

    said = project.pytest("--tier=chosen", "-rp").stdout
    assert said.count("PASSED tests/harness/new/") == 20
    assert f" {20 - said.count('PASSED tests/harness/old/')}  tests/harness/old/test_old.py" in said


@pytest.mark.parametrize(
    ("file", "tests"),
    [
        ("harness/session/suite/selection.py", "tests/harness/session/suite"),
        ("harness/templates/lock/server.py", "tests/harness"),
        ("src/kingslayer/contract/blame.py", "tests/contract"),
        ("src/kingslayer/migrations/runs.py", "tests/released"),
        ("docs/index.md", "tests/repository"),
        ("tests/repository/test_tiers.py", "tests/repository/test_tiers.py"),
        ("Makefile", None),
    ],
)
def test_a_file_leads_to_its_tests(file, tests):
    assert changes.tests_of(ROOT, file) == (tests and ROOT / tests)


def test_the_cases_of_a_series_take_turns_and_cost_as_much_as_each_other(project):
    project.add("tests/test_runner.py", [[2, 2], None, None], name="test_each_bug_is_found")
    chosen = []
    for _ in range(3):
        project.commit()
        chosen += project.collect("--tier=rest")
    assert sorted(chosen) == [f"tests/test_runner.py::test_each_bug_is_found[{case}]" for case in range(3)]


def test_a_single_test_cannot_have_the_mark_real(project):
    """No part would run it."""
    project.write("tests/test_one.py", "import pytest\n@pytest.mark.real\ndef test_it(): pass\n")
    result = project.pytest("-m", "not real")
    assert result.returncode == pytest.ExitCode.USAGE_ERROR
    assert "test_one.py::test_it" in result.stderr


SPINS = """
import subprocess, sys, time, pytest

def spin(seconds):
    until = time.process_time() + seconds
    while time.process_time() < until: pass

@pytest.fixture(scope="module")
def server(): spin(0.4)

def test_first(server): pass
def test_second(server): pass
def test_child(): subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.3: pass"])
"""


def test_a_cost_includes_children_and_shared_fixtures_and_a_deleted_test_loses_its_entry(project):
    project.add("tests/test_spins.py", [[9, 9]], name="test_gone")
    project.write("tests/test_spins.py", SPINS)
    assert project.pytest("--record-costs").returncode == 0

    times = json.loads((project.folder / "tests/costs.json").read_text())["tests/test_spins.py"]
    assert sorted(times) == ["test_child", "test_first", "test_second"]
    assert min(cpu_s for cpu_s, _ in times.values()) >= 0.2


LIMITED = """
import time

def test_computes_on_a_busy_machine(monkeypatch):
    monkeypatch.setattr("tests.time_limits.BUSY_SHARE", 0)
    time.sleep(1.5)

def test_loops():
    while True: pass

def test_waits():
    time.sleep(600)
"""


def test_a_simulated_test_is_limited_by_cpu_time_and_a_hang_still_ends(project):
    project.write("tests/test_limited.py", LIMITED)
    said = project.pytest("-p", "pytest_timeout", "--timeout=1", "-rfp").stdout
    assert "PASSED tests/test_limited.py::test_computes_on_a_busy_machine" in said
    assert "2 failed" in said


def test_a_forked_command_has_its_own_folder_and_environment(tmp_path):
    (tmp_path / "test_it.py").write_text("import os\ndef test_it(): assert os.environ['WORD'] == os.getcwd()")
    argv = [sys.executable, "-m", "pytest"]
    codes = [inner.run(argv, cwd=tmp_path, env={"WORD": word}).returncode for word in (str(tmp_path), "other")]
    assert codes == [0, 1]
