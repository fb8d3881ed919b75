"""The runs of a user: one is active until its harness has ended, however it ends."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends import leftovers
from kingslayer.clusters.backends.active_runs import ActiveRun, folder_of, known_runs

HARNESS = """
import os, signal, sys
from kingslayer.clusters.backends.active_runs import ActiveRun
run = ActiveRun("1f")
if not os.fork():
    print("The fork runs, and has closed its copy of the lock.", flush=True)
signal.pause()
"""


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def test_a_run_is_active_until_it_ends() -> None:
    """Its folder is removed only then."""
    run = ActiveRun("1f")
    leftovers.sweep(docker=False)
    assert known_runs() == {"1f": True}
    assert list(run.nodes.iterdir()) == []
    run.end()
    assert known_runs() == {}


def test_a_run_ends_with_its_harness() -> None:
    """This also holds if a fork of the harness lives on. Then the folder is removed, whatever is in it."""
    with subprocess.Popen([sys.executable, "-c", HARNESS], stdout=subprocess.PIPE, start_new_session=True) as harness:
        try:
            assert harness.stdout is not None
            harness.stdout.readline()
            assert known_runs() == {"1f": True}
            harness.kill()
            harness.wait()
            assert known_runs() == {"1f": False}
        finally:
            os.killpg(harness.pid, signal.SIGKILL)
    (folder_of("1f") / "nodes/n1").mkdir()
    leftovers.sweep(docker=False)
    assert known_runs() == {}


def test_a_run_on_netns_leaves_the_records_of_other_backends() -> None:
    """A folder without files of nodes may belong to Docker. It must stay until the run's network was removed."""
    for run_id, files in (("1f", []), ("2f", ["n1"])):
        (folder_of(run_id) / "nodes").mkdir(parents=True)
        for name in files:
            (folder_of(run_id) / "nodes" / name).mkdir()
    leftovers.sweep_files()
    assert known_runs() == {"1f": False}


def test_a_folder_that_cannot_be_created_is_an_error() -> None:
    """The error names the place and the variable that chooses another one."""
    folder_of("1f").touch()
    with pytest.raises(ClusterError, match="kingslayer/runs/1f") as caught:
        ActiveRun("1f")
    assert "XDG_CACHE_HOME" in caught.value.hint
