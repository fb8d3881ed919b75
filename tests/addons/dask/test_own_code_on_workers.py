"""A user's primitives and workloads on a dask worker whose folder has none of their files."""

import json
import shutil
import subprocess

import pytest

from kingslayer.harness.session.pool.children import COMMAND
from tests.addons.dask.dask_fleet import local_scheduler
from tests.source import ROOT
from tests.support.simulated import own_system

pytestmark = pytest.mark.real

DRAWS = """
from kingslayer import Call, Verdict
from kingslayer.generator import calls, limit

class Client:
    def __init__(self, ids):
        self.open = ids.open
        self.close = ids.close
        self.invoke = lambda call: ids.next()

class Answers:
    name = "answers"

    def check(self, history):
        return Verdict(status="valid", situations={"answers": history.counts().ok})

class Draws:
    name = "draws"
    facets = ["ids"]
    options = {}
    client = Client

    def __init__(self, options): ...

    def generator(self):
        return calls(lambda _: Call("next"))

    def final(self):
        return limit(5, self.generator())

    def checkers(self):
        return [Answers()]
"""
NIGHT = """
[[runs]]
systems = ["memory"]
workloads = ["register", "mine:Settings"]
seeds = 1

[[runs]]
systems = ["ids/kingslayer.toml"]
workloads = ["ids", "draws"]
faults = ["none"]
backend = "netns"
seeds = 1
nodes = 1
time_limit = 2
"""


def test_the_code_is_sent_with_its_neighbours(tmp_path):
    """The first build of `memory` has no files, so the class needs a build of its own."""
    project = shutil.copytree(ROOT / "examples/own", tmp_path / "project", ignore=shutil.ignore_patterns("store"))
    shutil.copy(own_system.__file__, project / "settings.py")
    (project / "mine.py").write_text("from settings import Settings")
    (project / "ids/checks.py").rename(project / "ids/neighbour.py")
    (project / "ids/checks.py").write_text("from neighbour import ids")
    (project / "ids/draws.py").write_text(DRAWS)
    description = project / "ids/kingslayer.toml"
    description.write_text(description.read_text().replace('"checks.py"', '["checks.py", "draws:Draws"]'))
    (project / "night.toml").write_text(NIGHT)

    (tmp_path / "worker").mkdir()
    with local_scheduler(tmp_path / "worker") as address:
        argv = [*COMMAND, "campaign", "night.toml", "--scheduler", address]
        done = subprocess.run(argv, cwd=project, capture_output=True, text=True, timeout=180)

    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads((project / "store/latest-night/results.json").read_text())["verdicts"] == {"valid": 4}
