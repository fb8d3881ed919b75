"""What needs no Linux works without it, and everything else says what it needs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.addons.serve.test_server import ask
from tests.platforms import SYSTEMS, environment
from tests.reports import stage
from tests.source import ROOT
from tests.support.real.waiting import until_now
from tests.wording import gives

COMMANDS = """
import contextlib, io, json, shlex, sys
from kingslayer.harness.cli.main import run_command
results = []
for line in sys.argv[1:]:
    sys.argv[1:] = shlex.split(line)
    said = io.TextIOWrapper(io.BytesIO(), sys.stdout.encoding, write_through=True)
    with contextlib.redirect_stdout(said), contextlib.redirect_stderr(said):
        results.append((run_command(), said.buffer.getvalue().decode()))
from kingslayer import JobQueue, Workers
print(json.dumps(results))
"""
"""One process for several commands, because each start would take longer than the command."""
POWER_CUTS = (
    "run coordinator --backend simulated --nodes 3 --nemesis power,partition --interval 1 --time-limit 4 "
    "--rate 30 --seed 1"
)
ECHO = f"maelstrom test -w echo --node-count 2 --bin {sys.executable} %s -- {ROOT / 'examples/maelstrom_node.py'} echo"
THREADS = """
import threading
from kingslayer import UsageError, Workers
lock = threading.Lock()
class Lock:
    def __init__(self, worker): pass
    def acquire(self): return lock.acquire(blocking=False)
    def release(self): lock.release()
try:
    Workers(Lock, processes=True).check_lock()
except UsageError as error:
    print(error)
print(Workers(Lock, time_limit=1).check_lock().verdict)
"""


def commands(system: str, folder: Path, *lines: str) -> list[tuple[int, str]]:
    """Return the exit code and the output of each command. Without a system, this is Linux."""
    folder.mkdir(exist_ok=True)
    argv, env = [sys.executable, "-c", COMMANDS, *lines], environment(system) if system else None
    done = subprocess.run(argv, cwd=folder, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return [tuple(each) for each in json.loads(done.stdout)]


@pytest.fixture(scope="module")
def history_on_linux(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    ((code, said),) = commands("", folder := tmp_path_factory.mktemp("linux"), POWER_CUTS)
    assert code == 0, said
    return (folder / "store/latest/history.jsonl").read_bytes()


@pytest.mark.parametrize("system", SYSTEMS)
def test_commands_work_or_say_what_they_need(system: str, history_on_linux: bytes, tmp_path: Path) -> None:
    """A seed gives the same simulated run as on Linux. A refusal is one line with exit code 2."""
    working = {
        "doctor": 0,
        "run memory --option bug=stale-reads --nemesis pause,kill --time-limit 1 --seed 3 --store invalid": 1,
        "check invalid/latest": 1,
        POWER_CUTS: 0,
        "report store/latest": 0,
        "export store/latest --to jepsen-edn": 0,
    }
    refused = ["run etcd --backend netns", "run etcd --hosts a,b,c"]
    if system == "windows":
        refused += ["run etcd", "run memory --seeds 2", "campaign memory", "team tasks", ECHO % "", "clean"]
        refused += ["hunt memory", "shrink invalid/latest"]
    results = dict(zip([*working, *refused], commands(system, tmp_path, *working, *refused), strict=True))
    codes = {line: code for line, (code, _) in results.items()}
    assert codes == working | dict.fromkeys(refused, 2), results
    for line in refused:
        assert gives(results[line][1].splitlines()[-1], "error", "Linux"), results[line]
    assert (tmp_path / "store/latest/history.jsonl").read_bytes() == history_on_linux


@pytest.mark.soak
@pytest.mark.parametrize("system", SYSTEMS)
def test_workers_live_in_threads(system: str, tmp_path: Path) -> None:
    """Workers in processes are refused."""
    argv = [sys.executable, "-c", THREADS]
    done = subprocess.run(argv, cwd=tmp_path, env=environment(system), capture_output=True, text=True)
    assert gives(done.stdout, "Linux", "valid"), done.stderr


@pytest.mark.soak
@pytest.mark.parametrize("system", SYSTEMS)
def test_the_web_interface_shows_runs(system: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The web interface lists a stored run, and shows its page."""
    commands(system, tmp_path, POWER_CUTS)
    run = (tmp_path / "store/latest").resolve()
    for name, value in environment(system).items():
        monkeypatch.setenv(name, value)
    with stage.serving(tmp_path / "store") as server:
        until_now(lambda: run.name in ask(server, "/").text, "the run is listed")
        assert ask(server, f"/runs/{run.parent.name}/{run.name}/").status == 200


@pytest.mark.soak
def test_many_simulated_runs_work_on_macos(tmp_path: Path) -> None:
    """A campaign passes, and a hunt finds a planted bug and shrinks it to a test."""
    campaign = "campaign memory --workload register --nemesis pause --time-limit 3 --rate 30 --seeds 2"
    hunt = "hunt memory --option bug=split-brain --workload register --nemesis leader-in-minority --rate 20 --seed 1"
    results = commands("macos", tmp_path, campaign, f"{hunt} --for 10s")
    assert [code for code, _ in results] == [0, 1], results
    assert [*tmp_path.glob("regressions/*.case.toml")], results


ORPHANS = """
import asyncio, signal, subprocess
from kingslayer.clusters.processes.supervised import Supervised
async def main():
    orphan = "(%s sh -c 'echo $$; exec sleep 100' &); "
    command = Supervised(["sh", "-c", orphan % "setsid" + orphan % "env -i" + "echo $$; exec sleep 100"])
    process = await command.spawn(asyncio.create_subprocess_exec, stdout=subprocess.PIPE)
    await command.started()
    pids = ",".join([(await process.stdout.readline()).decode().strip() for _ in range(3)])
    shown = lambda: subprocess.getoutput(f"ps -o stat= -p {pids}").split()
    states = lambda: "".join(each[0] for each in shown() if each[0] != "Z")
    assert command.state() == "running"
    command.signal(signal.SIGSTOP)
    while command.state() != "paused":
        await asyncio.sleep(0.01)
    assert states() == "TTT"
    command.end()
    await process.communicate()
    assert (command.state(), states()) == ("dead", "")
asyncio.run(main())
"""


def test_a_supervisor_finds_orphans_on_macos() -> None:
    """One has left the session, and one has dropped its environment. Both are paused and killed with the command."""
    subprocess.run([sys.executable, "-c", ORPHANS], env=environment("macos"), check=True, timeout=120)


@pytest.mark.soak
def test_a_pause_does_not_accuse_a_maelstrom_program_on_macos(tmp_path: Path) -> None:
    """The pause is verified without /proc."""
    faults = "--time-limit 6 --rate 20 --nemesis pause --nemesis-interval 1 --seed 510595"
    ((code, said),) = commands("macos", tmp_path, ECHO % faults)
    assert code == 0, said
    assert gives(said, "pause", "all", "verified")


@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("tests", ["tests/checkers", "tests/addons/histories"])
@pytest.mark.parametrize("system", SYSTEMS)
def test_unit_tests_pass(system: str, tests: str) -> None:
    """Checkers and formats give the same results everywhere."""
    # The imitation itself imports asyncio, and the tests of interrupts use SIGALRM.
    chosen = "not loads_no_slow_module" + (" and not test_interrupts" if system == "windows" else "")
    argv = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-m", "not real", "-k", chosen, tests]
    env = environment(system) | {"PYTHONUTF8": "1", "PYTHONIOENCODING": "utf-8"}  # tests read their files as UTF-8
    done = subprocess.run(argv, cwd=ROOT, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr


def test_the_demo_is_simulated_where_no_backend_works(tmp_path: Path) -> None:
    """The demo ends with a verdict, and says what real nodes need."""
    env = environment("macos") | {"DOCKER_HOST": f"unix://{tmp_path}/none"}
    argv = [sys.executable, ROOT / "examples/demo.py", "--cluster-rate=20", "--cluster-seed=1"]
    done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads((tmp_path / "store/latest/verdict.json").read_bytes())["verdict"] == "valid"
    assert gives(done.stdout.splitlines()[-2:], "Linux")
    rows = [line.split() for line in done.stdout.splitlines()]
    assert any(row[:1] == ["Lock"] and {"partition", "pause"} <= {*row[1:]} for row in rows), "the grid's heads"
    config = json.loads((tmp_path / "store/latest/run.json").read_bytes())["config"]
    assert (config["nodes"], {*config["nemesis"]}) == (5, {"leader-under-fire"})
    assert len([*tmp_path.glob("store/coordinator-*")]) == 3


@pytest.mark.soak
def test_make_leaves_an_activated_environment_alone(tmp_path: Path) -> None:
    """`make` installs into .venv."""
    clone, other = tmp_path / "clone", tmp_path / "other"
    subprocess.run(["git", "checkout-index", "--all", f"--prefix={clone}/"], cwd=ROOT, check=True)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", other], check=True)
    before = set(other.rglob("*"))
    env = os.environ | {"VIRTUAL_ENV": str(other), "PATH": f"{other}/bin:{os.environ['PATH']}"}
    subprocess.run(["make", ".venv/bin/kingslayer"], cwd=clone, env=env, check=True)
    assert set(other.rglob("*")) == before
    assert os.access(clone / ".venv/bin/kingslayer", os.X_OK)
