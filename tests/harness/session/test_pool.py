"""The pool of runs: order, warm processes, the outer time limit, and runs that die."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from kingslayer.addons.libraries.shared.variation import STORE
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool import local_executor
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from tests import inner
from tests.source import ROOT
from tests.support.real.waiting import until_now
from tests.wording import gives

SYSTEM = """
import os, signal, time
from kingslayer.clusters.systems.memory import Memory

class Odd(Memory):
    def __init__(self, version="", options=None):
        super().__init__()
        self.seed = options["seed"]

    async def boot(self, nodes):
        with open("pids", "a") as file:
            print(os.getpid(), file=file)
        if self.seed == 13:
            os._exit(9)
        if self.seed == 15:
            os.kill(os.getppid(), signal.SIGKILL)
            time.sleep(900)
        if self.seed == 14:
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            os.kill(os.getpid(), signal.SIGSTOP)
        await super().boot(nodes)
"""


@pytest.fixture(autouse=True)
def odd_system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A simulated system whose process dies at seed 13, hangs at seed 14, and kills the forker at seed 15."""
    (tmp_path / "odd_system.py").write_text(SYSTEM)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])


def configs(*seeds: int) -> list[RunConfig]:
    """Return short runs of that system."""
    return [RunConfig(system="odd_system:Odd", nodes=3, time_limit_s=1, rate=50, seed=seed) for seed in seeds]


def states() -> list[str]:
    """Return the states of the processes that have booted that system and still exist."""
    paths = [Path("/proc", pid, "stat") for path in Path().glob("pids") for pid in path.read_text().split()]
    return [path.read_text().rpartition(")")[2].split()[0] for path in paths if path.exists()]


def outcomes(*seeds: int) -> list[Outcome]:
    """Do such runs, one at a time."""
    with RunPool(LocalExecutor(None, 1)) as pool:
        return [*pool.in_order(configs(*seeds))]


def test_outcomes_come_in_order_although_the_runs_end_in_another(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first run ends only after the third has begun."""
    third = threading.Event()

    def run(_: LocalExecutor, config: RunConfig) -> Outcome:
        if config.seed == 2:
            third.set()
        assert config.seed or third.wait(60)
        return Outcome(config, Summary(verdict="valid"))

    monkeypatch.setattr(LocalExecutor, "run", run)
    with RunPool(LocalExecutor(None, 2)) as pool:
        found = pool.in_order([RunConfig(system="memory", seed=seed) for seed in range(3)])
        assert [each.config.seed for each in found] == [0, 1, 2]


def test_simulated_runs_share_a_process_until_it_dies() -> None:
    """Its death is the error of one run, and the next run gets a new process."""
    found = outcomes(1, 13, 2)
    assert [each.summary.verdict for each in found] == ["valid", "error", "valid"]
    assert gives(found[1].summary.error, "code 9")
    first, second, third = Path("pids").read_text().split()
    assert first == second != third


def test_a_run_whose_forker_dies_is_not_valid() -> None:
    """The next run gets a new forker."""
    verdicts = [each.summary.verdict for each in outcomes(15, 1)]
    assert verdicts[0] != verdicts[1] == "valid"


def test_a_run_that_hangs_is_killed_at_the_outer_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """A run that hangs is an error, and its process is gone."""
    for name, value in (("OUTER_S", 1), ("OUTER_FACTOR", 1), ("GRACE_S", 0.1)):
        monkeypatch.setattr(local_executor, name, value)
    (found,) = outcomes(14)
    assert found.summary.verdict == "error"
    assert gives(found.summary.error, "not end")
    assert states() == []


def test_a_run_that_ignores_the_stop_does_not_hold_the_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    """A search that has its result stops the other runs. One that hangs is killed long before its outer limit."""
    monkeypatch.setattr(local_executor, "GRACE_S", 0.1)
    with RunPool(LocalExecutor(None, 2)) as pool:
        assert next(pool.in_order(configs(1, 14))).summary.verdict == "valid"
        until_now(lambda: "T" in states(), "the second run hangs")
    assert states() == []


def test_maelstrom_tries_one_seed_after_the_other() -> None:
    """--test-count prints a verdict for each seed, and the program still gets its own arguments."""
    words = "maelstrom test -w echo --node-count 1 --time-limit 0.5 --rate 50 --seed 5 --test-count 2 --json --bin"
    argv = [*inner.COMMAND, *words.split(), sys.executable, "--", str(ROOT / "examples/maelstrom_node.py"), "echo"]
    done = inner.run(argv, capture_output=True, text=True)
    found = [json.loads(line) for line in done.stdout.splitlines()]
    assert [(each["verdict"], each["seed"]) for each in found] == [("valid", 5), ("valid", 6)], done.stderr
    assert done.returncode == 0


def is_gone(pid):
    """Return whether a process has ended."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


LONG_TEST = f"""
import os, signal, time

def store_the_run(*_):
    time.sleep(0.5)
    os.makedirs(os.environ["{STORE}"] + "/late")
    os._exit(0)

signal.signal(signal.SIGTERM, store_the_run)
print(os.getpid(), file=open("pid", "w"))
time.sleep(900)
"""


@pytest.mark.parametrize(
    "table",
    ['tests = ["test_long.py"]', 'maelstrom = { bin = "./node", workload = "echo", node_count = 1, time_limit = 900 }'],
)
def test_runs_end_when_their_pool_is_killed(table):
    """After kill -9 of a night, its run does not go on beside that of the resumed night, and leaves no folder."""
    Path("test_long.py").write_text(LONG_TEST)
    node = shlex.join([sys.executable, str(ROOT / "examples/maelstrom_node.py"), "echo"])
    Path("node").write_text(f"#!/bin/sh\necho $$ > pid\nexec {node}\n")
    Path("node").chmod(0o755)
    Path("night.toml").write_text(f"[[runs]]\n{table}\n")
    with subprocess.Popen(
        [*inner.COMMAND, "campaign", "night.toml"], env=os.environ | {"TMPDIR": os.getcwd()}
    ) as night:
        try:
            until_now(lambda: Path("pid").exists() and Path("pid").read_text(), "the run has begun")
        finally:
            night.kill()
    until_now(lambda: is_gone(int(Path("pid").read_text())), "the run has ended")
    until_now(lambda: not [*Path().glob("kingslayer-*")], "its folder is gone")


def test_an_overdue_pool_ends_a_run_that_would_last_for_hours(tmp_path):
    endless = RunConfig(system="memory", backend="simulated", time_limit_s=99999, seed=1)
    with RunPool(LocalExecutor(tmp_path, 1)) as pool:
        pool.stop_after(1)
        assert all(outcome.summary.verdict != "valid" for outcome in pool.as_completed([endless]))
    assert pool.is_overdue
