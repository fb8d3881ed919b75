"""Runs in the emulator. Their times are virtual, so no test here depends on the load of this machine."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import tarfile
from pathlib import Path

import pytest

from tests.real.judged import COMMAND
from tests.real.waiting import until_now
from tests.source import ROOT

pytestmark = pytest.mark.timeout(3600)
EXPORT = "KINGSLAYER_EXACT_EXPORT"
SHORT = ("--exact", "--time-limit", "2", "--concurrency", "5", "--rate", "30", "--nemesis", "kill", "--interval", "0.7")
DESCRIBED = str(ROOT / "examples/described/kingslayer.toml")


def command(folder: Path, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run kingslayer to a verdict. Others' servers may have bugs, so any verdict will do."""
    done = subprocess.run([COMMAND, *words], cwd=folder, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode in (0, 1), done.stderr
    return done


def run(folder: Path, system: str, seed: int) -> Path:
    """Do a short exact run, and return its folder."""
    return folder / json.loads(command(folder, "run", system, *SHORT, "--seed", str(seed), "--json").stdout)["store"]


def history(run: Path) -> bytes:
    """Return the history of a run."""
    return (run / "history.jsonl").read_bytes()


@pytest.mark.parametrize("system", ["etcd", "nats", "redis", "zookeeper", DESCRIBED], ids=lambda name: name[-15:])
def test_a_seed_has_one_history(tmp_path, system):
    """A second run and a replay have it, too, and another seed has another one."""
    first = run(tmp_path, system, 1)
    assert history(run(tmp_path, system, 1)) == history(first)
    assert "identical" in command(tmp_path, "replay", str(first)).stdout
    assert history(tmp_path / "store/latest") == history(first) != history(run(tmp_path, system, 2))


def test_a_frozen_replay_hands_out_the_nodes(tmp_path):
    """Each node has its log among its files, and Go has printed the stacks of a server."""
    command(tmp_path, "replay", str(run(tmp_path, "etcd", 1)), "--until", "0.5")
    frozen = tmp_path / "store/latest/frozen"
    for node in ("n1", "n2", "n3"):
        with tarfile.open(frozen / node / "files.tar") as files:
            assert "server.log" in files.getnames()
    assert any("goroutine " in path.read_text() for path in frozen.glob("*/stacks.txt"))


def test_an_export_replays_with_an_empty_cache(tmp_path):
    """That boots the guest anew, so the boot is exact, too."""
    file = command(tmp_path, "export", str(run(tmp_path, "etcd", 1)), "--to", "exact").stdout.strip()
    assert "identical" in command(tmp_path, "replay", file, XDG_CACHE_HOME=str(tmp_path / "empty")).stdout


@pytest.mark.skipif(EXPORT not in os.environ, reason=f"{EXPORT} names no export of another machine")
def test_an_export_of_another_machine_replays(tmp_path, capsys):
    """The model of this CPU is printed, for the manual's list of what was compared."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())[1]
    with capsys.disabled():
        print(f"\nreplaying on {model}")
    assert "identical" in command(tmp_path, "replay", os.path.abspath(os.environ[EXPORT])).stdout


def has_ended(pid: str) -> bool:
    """Return whether a process is gone, or is a zombie."""
    try:
        return not Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return True


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=lambda number: number.name)
def test_a_signal_leaves_no_emulator(tmp_path, number):
    """It comes while the guest starts its nodes."""
    argv = [COMMAND, "run", "etcd", *SHORT]
    with subprocess.Popen(argv, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
        assert any(line.startswith("booting etcd") for line in process.stderr)
        (qemu,) = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        process.send_signal(number)
        process.communicate()
    assert process.returncode == (130 if number == signal.SIGINT else -number)
    until_now(lambda: has_ended(qemu), "QEMU has ended")
