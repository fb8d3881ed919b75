"""A night on a dask scheduler and its workers."""

from __future__ import annotations

import json
import signal
import subprocess
from pathlib import Path

import pytest

from kingslayer.harness.session.pool.children import COMMAND
from tests.addons.dask.dask_fleet import Fleet, fleet, local_scheduler
from tests.wording import gives

pytestmark = pytest.mark.real

NIGHT = """[[runs]]
systems = ["coordinator"]
workloads = ["register"]
faults = ["pause.toml"]
backend = "netns"
seeds = 7
nodes = 1
time_limit = 3
rate = 30
"""


def night_with_kill(folder: Path, running: Fleet, victim: int) -> tuple[int, str]:
    """Kill a container after the third run, while the next ones are under way. Return exit code and messages."""
    argv = [*COMMAND, "campaign", "night.toml", "--scheduler", running.address]
    with subprocess.Popen(argv, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as night:
        assert night.stderr
        said = ""
        for line in night.stderr:
            said += line
            if line.startswith("3/7 "):
                night.send_signal(signal.SIGSTOP)  # or it might end before the kill has had its effect
                try:
                    running.kill(victim)
                finally:
                    night.send_signal(signal.SIGCONT)
    return night.returncode, said


def verdicts(folder: Path) -> object:
    """Return those of the latest night."""
    return json.loads((folder / "store/latest-night/results.json").read_text())["verdicts"]


def test_the_runs_of_workers_arrive_in_the_store(tmp_path: Path) -> None:
    (tmp_path / "night.toml").write_text('[[runs]]\nsystems = ["memory"]\nworkloads = ["register"]\nseeds = 2\n')
    with local_scheduler(tmp_path) as address:
        argv = [*COMMAND, "campaign", "night.toml", "--scheduler", address]
        done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True)
    assert (done.returncode, verdicts(tmp_path)) == (0, {"valid": 2}), done.stderr
    assert "on the workers: 1" in done.stderr
    assert len([*tmp_path.glob("store/memory-*/*/report.html")]) == 2


@pytest.mark.docker
@pytest.mark.soak
@pytest.mark.timeout(900)
def test_no_result_is_lost_with_a_worker_or_the_scheduler(tmp_path: Path) -> None:
    """Others repeat the run of a worker. Without the scheduler the night ends with one line, and resumes later."""
    (tmp_path / "night.toml").write_text(NIGHT)
    (tmp_path / "pause.toml").write_text('[[fault]]\nkind = "pause"\nat = 1\nlasts = 0.5\n')
    with fleet(3) as running:
        code, said = night_with_kill(tmp_path, running, 1)
        assert (code, verdicts(tmp_path)) == (0, {"valid": 7}), said
        assert "on the workers: 2" in said
        assert len([*tmp_path.glob("store/coordinator-*/*/report.html")]) == 7
        code, said = night_with_kill(tmp_path, running, 0)
    assert (code, gives(said, "scheduler", "reachable"), "Traceback" in said) == (4, True, False), said
    again = subprocess.run(
        [*COMMAND, "campaign", "night.toml", "--jobs=2"], cwd=tmp_path, capture_output=True, text=True
    )
    assert (again.stderr.split()[0], verdicts(tmp_path)) == ("resuming", {"valid": 7})
