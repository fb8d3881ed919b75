"""The real examples pass by one command, and their PostgreSQL leaves nothing behind."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.source import ROOT
from tests.support.real.inner_pytest import passed

pytestmark = [pytest.mark.soak, pytest.mark.netns]


@pytest.mark.parametrize(
    "folder",
    [
        "sqlite_claim",
        "postgres_claim",
        "procrastinate_jobs",
        "patroni",
    ],
)
@pytest.mark.parametrize("variants", ["test_right", "test_wrong"])
def test_example_passes(folder: str, variants: str, tmp_path: Path) -> None:
    """The right variants are valid, and the wrong ones show their anomalies."""
    assert passed(tmp_path, tmp_path, str(ROOT / "examples" / folder), "-k", variants, "--cluster-backend=netns")


def test_the_write_skew_of_postgres_is_found(tmp_path: Path) -> None:
    """Its repeatable read is not serializable, as its documentation says."""
    options = ("--cluster=1", "--cluster-backend=netns", "-k", "write and skew")
    assert len(passed(ROOT / "examples/postgres", tmp_path, *options, limit_s=4)) == 1


def wait_for(reached: Callable[[], object]) -> None:
    """Return when a condition is true."""
    deadline_s = time.monotonic() + 100
    while not reached():
        assert time.monotonic() < deadline_s
        time.sleep(0.1)


def family(pid: int) -> list[int]:
    """Return a process and those below it."""
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return []
    return [pid, *(each for child in children for each in family(int(child)))]


def shared_memory() -> set[object]:
    """Return what PostgreSQL may leave in this host's memory."""
    segments = Path("/proc/sysvipc/shm").read_text().splitlines()
    return {*(line.split()[1] for line in segments), *Path("/dev/shm").glob("PostgreSQL.*")}


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_signal_leaves_no_postgres(number: int, tmp_path: Path) -> None:
    """No process and no shared memory is left after a signal in the middle of a run."""
    before = shared_memory()
    argv = [sys.executable, "-m", "pytest", str(ROOT / "examples/postgres_claim"), "--cluster-backend=netns"]
    with subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.DEVNULL) as process:
        wait_for((tmp_path / "store/latest").exists)
        pids = family(process.pid)
        process.send_signal(number)
    assert len(pids) > 5
    assert process.returncode != 0
    wait_for(lambda: not any(Path(f"/proc/{pid}/exe").exists() for pid in pids))
    wait_for(lambda: shared_memory() <= before)  # other tests' servers may have begun meanwhile


@pytest.mark.parametrize("variant", ["test_right", "test_wrong"])
def test_mongodb_is_valid_only_with_strong_concerns(variant, tmp_path):
    """A real system in which only the leader serves gets the right verdicts."""
    assert passed(ROOT / "examples/mongodb", tmp_path, "-k", variant, "--cluster-backend=netns")
