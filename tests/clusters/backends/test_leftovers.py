"""What a killed harness has left in the Docker engine, while harnesses of other machines use the same engine."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kingslayer.clusters.agent.processes import descendants, parents
from kingslayer.clusters.backends import engine_runs, leftovers
from kingslayer.clusters.packages import images
from tests.support.real.remains import remains
from tests.support.real.waiting import until_now

pytestmark = [pytest.mark.real, pytest.mark.docker]
as_root = pytest.mark.skipif(os.getuid() != 0, reason="makes a machine of its own, which takes root")

HARNESS = """
import asyncio, sys
from kingslayer.clusters.backends import engine_runs
from kingslayer.clusters.backends.docker import DockerBackend
run_id, engine_runs.LABEL = sys.argv[1:]
async def main():
    nodes = await DockerBackend(run_id).up(["n1", "n2", "n3"], [])
    while True:
        print([await node.run(["echo", node.name]) for node in nodes], flush=True)
        sys.stdin.readline()
asyncio.run(main())
"""
MACHINE = """
echo 01234567-89ab-cdef-0123-456789abcdef > boot_id
mount --bind boot_id /proc/sys/kernel/random/boot_id
exec "$@"
"""
"""Gives a command another boot id, as another machine has it."""


@pytest.fixture
def elsewhere(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[subprocess.Popen[str]]:
    """A harness that starts three nodes, with processes, a cache and a boot id of its own.

    It has a label of its own, too. So the short times of this test do not apply to the runs of other tests. This
    process gets another cache for the same reason: without the label of other runs, it would take them for removed.
    """
    label = f"{engine_runs.LABEL}.{os.getpid()}"
    monkeypatch.setattr(engine_runs, "LABEL", label)
    monkeypatch.setattr(leftovers, "STARTING_S", 1)
    argv = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", MACHINE, "sh"]
    argv += [sys.executable, "-c", HARNESS, run_id(), label]
    environment = os.environ | {"XDG_CACHE_HOME": str(tmp_path)}
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe, text=True, cwd=tmp_path, env=environment) as harness:
        yield harness
        harness.kill()
    # `clean` would keep the network if the containers are slow to end, and no later run looks for this label.
    engine_runs.remove(run_id())


def run_id() -> str:
    """Return the id of this process's run."""
    return f"else{os.getpid():x}"


@as_root
@pytest.mark.parametrize("running", [False, True], ids=["starting", "running"])
def test_everything_of_a_killed_harness_is_removed(elsewhere: subprocess.Popen[str], running: bool) -> None:
    """`clean` removes all containers and the network, although it cannot see the processes of the harness."""
    if running:
        assert elsewhere.stdout is not None
        assert "n3" in elsewhere.stdout.readline()
    else:
        until_now(lambda: remains(run_id()) != [], "the network exists", timeout_s=20)
    elsewhere.kill()
    elsewhere.wait()
    removed, kept = leftovers.clean()
    assert f"network kingslayer-{run_id()}" in removed
    assert [name for name in kept if run_id() in name] == []
    assert remains(run_id()) == []


@as_root
def test_an_active_harness_loses_nothing(elsewhere: subprocess.Popen[str]) -> None:
    """`clean` keeps all containers and the network, even if their harness is paused for longer than any time limit."""
    assert elsewhere.stdin is not None
    assert elsewhere.stdout is not None
    answer = elsewhere.stdout.readline()
    assert "n3" in answer
    processes = descendants(elsewhere.pid, parents())
    for pid in processes:
        os.kill(pid, signal.SIGSTOP)
    removed, kept = leftovers.clean()
    assert [name for name in removed if run_id() in name] == []
    assert len([name for name in kept if run_id() in name]) == 4
    for pid in processes:
        os.kill(pid, signal.SIGCONT)
    elsewhere.stdin.write("\n")
    elsewhere.stdin.flush()
    assert elsewhere.stdout.readline() == answer


def test_two_processes_may_remove_the_same_run() -> None:
    """Both succeed, and nothing is left."""
    run = f"twice{os.getpid():x}"
    network = f"kingslayer-{run}"
    label = f"--label={engine_runs.LABEL}={run}"
    subprocess.run(["docker", "network", "create", label, network], check=True, capture_output=True)
    start = ["docker", "run", "--detach", "--rm", f"--network={network}"]
    sleep = [images.node_tag(), "sleep", "600"]
    for _ in range(3):
        subprocess.run([*start, label, *sleep], check=True, capture_output=True)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(engine_runs.remove, [run, run]))
    assert remains(run) == []
