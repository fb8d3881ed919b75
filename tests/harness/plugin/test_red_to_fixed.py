"""Plays docs/guides/fix.md in a git repository whose lock service has a rare bug and a sure one."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.session.triage import new_findings
from tests.source import ROOT
from tests.wording import gives

SERVICE = """
from kingslayer.clusters.systems.memory.bugs.leases import RemembersEnded
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.coordinator.machine.outcome import DONE, outcome

RELEASES = True
LOSS_RATE = 0


class Table(RemembersEnded):
    term = None

    def __init__(self, random):
        super().__init__(random)
        self.chance = random.random

    def _revoke(self, lease):
        return super()._revoke(lease) if RELEASES or lease in self.ended else outcome(DONE)

    def _end_what_is_due(self):
        super()._end_what_is_due()
        if self.term and self.term != self.asked.term and self.chance() < LOSS_RATE:
            for lease in list(self.leases.all):
                self._end(lease)
        self.term = self.asked.term


class Locks(Memory):
    def __init__(self, version, options):
        super().__init__(version, options)
        self.facets = {"lock": self.facets["lock"]}
        self._bug = Table
"""
TESTS = """
def test_failovers(run_workload):
    run_workload("lock", nemesis="leader-in-minority", time_limit=40)

def test_life_cycles(run_workload):
    run_workload("lock", options={"cycles": "all"}, concurrency=12)
"""
SURE = ("RELEASES = True", "RELEASES = False")
RARE = ("LOSS_RATE = 0\n", "LOSS_RATE = 0.4\n")
BROKEN = ("class Locks(", "class Locks((")
PAGE = (ROOT / "docs/guides/fix.md").read_text()


def typed(line, code=0):
    done = subprocess.run(shlex.split(line), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(f"$ {line}\n{done.stdout}")
    assert done.returncode == code, done.stdout
    return done.stdout


def from_page(line, code=0, **values):
    assert f"\n    {line}\n" in PAGE
    return typed(" ".join(str(values.get(word, word)) for word in line.split()), code)


def commit(old="", new=""):
    Path("service.py").write_text(Path("service.py").read_text().replace(old, new))
    shutil.rmtree("__pycache__", ignore_errors=True)
    typed("git add .")
    typed("git -c user.name=A -c user.email=a@example.org commit --quiet --allow-empty --message change")
    return typed("git rev-parse HEAD").strip()


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 6))])
def test_the_page_leads_from_a_red_job_to_a_proven_fix(seed, tmp_path, monkeypatch):
    """The sure bug is older than the rare one, and a commit between them does not start."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    Path("service.py").write_text(SERVICE)
    Path("test_locks.py").write_text(TESTS)
    Path(".gitignore").write_text("store\n__pycache__\n")
    Path("pytest.ini").write_text(
        "[pytest]\ncluster_system = service:Locks\ncluster_rate = 40\ncluster_concurrency = 6"
    )
    typed("git init --quiet")
    good = commit()
    for change in (SURE, BROKEN, BROKEN[::-1]):
        commit(*change)
    guilty = commit(*RARE)
    job = f"pytest -q -p no:hypothesispytest --cluster=3 --cluster-seed={seed}"

    typed(job, 1)
    bugs = {found.bug.promises[0]: found for found in new_findings(Path("store/latest-session"))}
    sure = bugs["lock.stays_ended"]
    rare = bugs["lock.exclusion"]

    said = from_page("kingslayer shrink RUN --anomaly N", RUN=rare.store, N=rare.anomaly)
    case = Path(re.search("^test: (.*)", said, re.MULTILINE)[1])
    assert (read_case(case).found.commit, read_case(case).bug.faults) == (guilty, ("partition",))

    typed(f"kingslayer triage --yes --ticket T-1 {sure.store}")
    assert gives(typed(job, 1), f"next: kingslayer replay {case}")
    typed("kingslayer triage --yes --ticket T-2 store/latest-session")
    assert read_case(case).known == "T-2"
    typed(job)
    commit()

    from_page("git bisect start HEAD GOOD", GOOD=good)
    from_page("git bisect run kingslayer replay --bisect CASE", CASE=case)
    assert typed("git rev-parse refs/bisect/bad").strip() == guilty
    assert gives(typed("git bisect log"), "skip")
    typed("git bisect reset")

    commit(*RARE[::-1])
    assert gives(from_page("kingslayer replay CASE", CASE=case), "FIXED", "0 of", "before")
    line = int(re.search(rf"line (\d+) .* {case}", typed(f"{job} --cluster-full {case}"))[1])
    assert case.read_text().splitlines()[line - 1] == 'known = "T-2"'
