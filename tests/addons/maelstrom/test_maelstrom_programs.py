"""Whole tests of programs that speak Maelstrom's protocol."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer import AnomalyFound
from kingslayer.addons.maelstrom.fixture import Maelstrom
from kingslayer.addons.maelstrom.workloads import WORKLOADS
from kingslayer.harness.session.pool.children import COMMAND
from tests import inner
from tests.addons.maelstrom.test_maelstrom_parts import NODE
from tests.support.real.waiting import until_now

pytestmark = pytest.mark.real


@pytest.mark.parametrize("workload", WORKLOADS)
@pytest.mark.soak
def test_right_and_wrong_programs(workload: str, tmp_path: Path) -> None:
    """Under a partition, the example passes each workload, and its wrong variant fails."""
    maelstrom = Maelstrom(tmp_path, workload=workload, recovery_time=2, rate=50, latency=1, nemesis="partition", seed=1)
    maelstrom(*NODE, workload, nodes=2, time_limit=2)
    with pytest.raises(AnomalyFound, match="INVALID"):
        maelstrom(*NODE, workload, "wrong", nodes=2, time_limit=2)


def test_the_fixture_needs_no_option(tmp_path: Path) -> None:
    """A plain `pytest` runs a test with the fixture."""
    call = f"maelstrom(*{NODE}, 'echo', workload='echo', nodes=1, rate=30, time_limit=2)"
    (tmp_path / "test_it.py").write_text(f"def test_it(maelstrom): assert {call}.statistics.ok_fraction == 1")
    done = inner.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True)
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout


def is_running(pid: str) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


@pytest.mark.parametrize(("end", "code"), [("success", 0), ("failure", 4), ("SIGINT", 130), ("SIGKILL", -9)])
def test_nothing_is_left(end: str, code: int, tmp_path: Path) -> None:
    """However the run ends, the node ends, too, and so does its child that never reads stdin."""
    script = "sleep 999 & echo $$ $! > pids; " + ("exit 1" if end == "failure" else 'exec "$@"')
    flags = f"-w echo --node-count 1 --rate 30 --time-limit {2 if end == 'success' else 99} --bin sh".split()
    argv = [*COMMAND, "maelstrom", "test", *flags, "--", "-c", script, "sh", *NODE, "echo"]
    with subprocess.Popen(argv, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as harness:
        if end.startswith("SIG"):
            until_now((tmp_path / "store/latest/run.json").exists, "the run begins", 60)
            harness.send_signal(signal.Signals[end])
        assert "Traceback" not in harness.communicate()[1]
    assert harness.returncode == code
    until_now(lambda: not any(map(is_running, (tmp_path / "pids").read_text().split())), "the processes end")
