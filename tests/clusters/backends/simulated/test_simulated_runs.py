"""Whole runs in virtual time, by the command line: they replay, and searches show what they find."""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from kingslayer.clusters.backends.simulated.storage import Storage
from kingslayer.harness.cluster import testbeds
from kingslayer.options.config import RunConfig
from tests import inner
from tests.source import ROOT
from tests.wording import gives

UNCOMPILED = """
import sys
from kingslayer._kernels import plain

sys.modules["kingslayer.clusters._kernels.events"] = plain("kingslayer.clusters._kernels.events")
from kingslayer.harness.cli.main import main

main()
"""
KINGSLAYER = str(Path(sys.executable).with_name("kingslayer"))


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def test_a_seed_gives_the_same_history(tmp_path: Path) -> None:
    """This also holds where Python hashes texts in another way, and where the event loop is not compiled."""
    digests = set()
    for number, command in (("1", [KINGSLAYER]), ("2", [sys.executable, "-P", "-c", UNCOMPILED])):
        words = "run coordinator --backend simulated --workload watch --nemesis all --nodes 3 --seed 4"
        short = "--time-limit 10 --interval 1 --rate 50"
        environment = os.environ | {"PYTHONHASHSEED": number}
        argv = [*command, *words.split(), *short.split(), "--store", str(tmp_path / number)]
        subprocess.run(argv, env=environment, capture_output=True, check=True)
        history = (tmp_path / number / "latest" / "history.jsonl").read_bytes()
        log = (tmp_path / number / "latest" / "nodes/n1/server.log").read_bytes()  # errors in a history quote it
        digests.add(hashlib.sha256(history + log).hexdigest())
    assert len(digests) == 1


def test_the_first_seed_that_fails_is_shown(tmp_path: Path) -> None:
    words = "run memory --nodes 3 --nemesis none --time-limit 1 --rate 50 --seed 1"
    options = ["--option", "bug=stale-reads", "--seeds", "20", "--store", str(tmp_path)]
    found = inner.run([KINGSLAYER, *words.split(), *options], capture_output=True, text=True, check=False)
    assert found.returncode == 1, found.stderr
    assert "INVALID" in found.stdout
    assert "different anomalies" not in found.stderr
    refused = inner.run([KINGSLAYER, "run", "etcd", "--seeds", "2"], capture_output=True, text=True, check=False)
    assert refused.returncode == 2
    assert "add --backend simulated" in refused.stderr


def test_seeds_that_cannot_be_judged_are_no_pass(tmp_path: Path) -> None:
    """The first of them is shown, with the reason."""
    words = "run memory --nodes 3 --nemesis none --time-limit 0.1 --workload lock --concurrency 1 --seed 1 --seeds 2"
    argv = [KINGSLAYER, *words.split(), "--option", "keys=2", "--store", str(tmp_path)]
    found = inner.run(argv, capture_output=True, text=True, check=False)
    assert found.returncode == 4, found.stderr
    assert gives(found.stdout, "operations", "verdict")


def test_a_killed_search_leaves_nothing(tmp_path: Path) -> None:
    """Its worker ends in the middle of a long run, and removes its files."""
    (temporary := tmp_path / "tmp").mkdir()
    argv = [KINGSLAYER, "run", "memory", "--nemesis", "none", "--rate", "1", "--time-limit", "1e6", "--seeds", "1"]
    with subprocess.Popen(argv, env=os.environ | {"TMPDIR": str(temporary)}, stderr=subprocess.PIPE) as search:
        while search.poll() is None and not any(temporary.rglob("history.jsonl")):
            time.sleep(0.02)
        search.kill()
        assert search.communicate(timeout=20)[1] == b""  # the pipe stays open while the worker lives
    assert (search.returncode, [*temporary.iterdir()]) == (-signal.SIGKILL, [])


def test_a_mistake_in_every_run_ends_a_search_soon(tmp_path: Path) -> None:
    """The user need not wait for all seeds to read the error."""
    words = "run lock_system:LockService --nodes 2 --workload lock --seeds 100"
    argv, folder = [KINGSLAYER, *words.split(), "--store", str(tmp_path)], ROOT / "examples/simulated_locks"
    found = inner.run(argv, cwd=folder, capture_output=True, text=True, check=False)
    assert found.returncode == 2
    assert gives(found.stderr, "one node", "--nodes 1")
    assert "10 of 100 seeds" not in found.stderr


@pytest.mark.parametrize(
    ("repeated", "code", "facts"),
    [
        ({}, 4, ["seed 1", "valid"]),
        ({"bug": "stale-reads", "seed": 7}, 1, ["seed 1", "different anomalies"]),
    ],
)
def test_a_finding_that_does_not_repeat_is_no_pass(repeated: object, code: int, facts, tmp_path: Path) -> None:
    """This system has stale reads only in the processes that search."""
    (tmp_path / "moody.py").write_text(
        "import sys\n"
        "from kingslayer.clusters.systems.memory import Memory\n"
        "class Moody(Memory):\n"
        "  def __init__(self, version='', options=None):\n"
        f"    super().__init__('', {{'bug': 'stale-reads'}} if '--seeds' not in sys.argv else {repeated})"
    )
    words = "run moody:Moody --nodes 3 --nemesis none --time-limit 1 --rate 50 --seed 1 --seeds 1"
    found = inner.run([KINGSLAYER, *words.split()], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (found.returncode, bool(found.stdout)) == (code, code == 1)
    assert gives(found.stderr, *facts)


@pytest.mark.parametrize(
    ("body", "facts"),
    [
        ("time.sleep(1)", ["error: n1", "time.sleep(1)"]),
        ("{}['setting']", ["n1", "code 1", "KeyError", "'setting'"]),
        ("pass\nprint('imported')\nasync def simulated(one): pass", ["simulated", "two arguments"]),
        ("1 1", ["invalid syntax", "kv_server.py"]),
    ],
)
def test_a_failed_boot_names_the_mistake_of_the_program(body: str, facts, tmp_path: Path) -> None:
    """The System only knows that its nodes do not serve."""
    shutil.copy(ROOT / "examples/kv_system.py", tmp_path)
    (tmp_path / "kv_server.py").write_text(f"import time\nasync def simulated(*_): {body}")
    words = "run kv_system:Kv --nodes 1 --backend simulated --nemesis none"
    found = inner.run([KINGSLAYER, *words.split()], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (found.returncode, found.stdout) == (4, "")
    assert gives(" ".join(found.stderr.split()), *facts)


def test_a_crash_names_its_exception(tmp_path: Path) -> None:
    """With the line of the program. With this seed, the crash also leaves a key stuck, which must not hide it."""
    shutil.copytree(ROOT / "examples/simulated_locks", tmp_path, dirs_exist_ok=True)
    server = tmp_path / "lock_server.py"
    server.write_text(server.read_text().replace(".serve_forever()", ".start_serving(); await asyncio.sleep(1); typo"))
    words = "run lock_system:LockService --nodes 1 --workload lock --nemesis none --time-limit 2 --rate 20"
    argv = [KINGSLAYER, *words.split(), "--seed", "546973"]
    found = inner.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert found.returncode == 1, found.stderr
    assert gives(" ".join(found.stdout.split()), "NameError", "'typo'", "lock_server.py")


@pytest.mark.parametrize(("faults", "code"), [("all", 0), ("power --option bug=no-fsync", 1)])
def test_the_example_of_a_lock_server(faults: str, code: int, tmp_path: Path) -> None:
    """The example is short and correct, and its bug is found. The run also removes the files of a killed run."""
    folder = ROOT / "examples/simulated_locks"
    assert sum(len(path.read_text().splitlines()) for path in folder.glob("*.py")) <= 150
    (left := tmp_path / "kingslayer/runs/killed/nodes/n1").mkdir(parents=True)
    words = f"run lock_system:LockService --nodes 1 --workload lock --nemesis {faults} --rate 20 --seed 1"
    argv = [KINGSLAYER, *words.split(), "--time-limit", "10", "--interval", "1.5", "--store", str(tmp_path)]
    found = inner.run(argv, cwd=folder, capture_output=True, text=True, check=False)
    assert found.returncode == code, found.stdout + found.stderr
    assert ("double grant" in found.stdout) == bool(code)
    assert not left.exists()


@pytest.mark.parametrize(("bug", "code"), [("none", 0), ("learner-elected", 1)])
def test_a_partition_while_a_node_joins(bug: str, code: int, tmp_path: Path) -> None:
    """All faults are verified, and only a coordinator that elects the new node is accused."""
    words = f"run coordinator --backend simulated --nodes 4 --rate 20 --time-limit 30 --seed 1 --option bug={bug}"
    options = ["--nemesis", str(ROOT / "benchmarks/attacks/joiner-cut-off.toml"), "--store", str(tmp_path)]
    found = inner.run([KINGSLAYER, *words.split(), *options], capture_output=True, text=True, check=False)
    assert found.returncode == code, found.stdout + found.stderr
    assert "membership (3) and partition (3), all verified" in (tmp_path / "latest/report.html").read_text()


def test_a_run_whose_folder_is_removed_accuses_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Somebody cleans the cache during a power failure, so the node cannot start again."""
    monkeypatch.setattr(Storage, "lose_unflushed", lambda _: shutil.rmtree(next(tmp_path.glob("**/runs/*/nodes"))))
    (faults := tmp_path / "faults.toml").write_text(
        '[[fault]]\nkind = "power"\nat = 1\nlasts = 1\nparams = { target = "one", nodes = ["n2"] }'
    )
    config = RunConfig(
        system="coordinator", backend="simulated", nodes=3, time_limit_s=3, rate=30, seed=1, schedule=str(faults)
    )
    summary = testbeds.run(config, tmp_path / "store", has_report=False).summary
    assert (summary.verdict, summary.anomalies) == ("error", ())
