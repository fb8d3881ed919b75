"""What is built once works for every subject: a family of faults, a night, `shrink`, and the flags."""

import asyncio
import json
import signal
import sys
import threading
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest
from click.testing import CliRunner

from kingslayer import AnomalyFound, ContractError, RunConfig, Summary, UsageError, Workers
from kingslayer.addons.maelstrom import run as maelstrom
from kingslayer.addons.maelstrom.options import Options
from kingslayer.api.nodes import Role
from kingslayer.harness.bugs.shrink import run as shrinking
from kingslayer.harness.cli.main import cli
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.night import run_night
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.history.effects import Effect
from kingslayer.nemesis import FAMILIES, Family, family
from kingslayer.nemesis.measure import require_running, signal_servers, wait_states
from kingslayer.nemesis.targets import TargetParams, pick
from kingslayer.reports.faults import fault_text
from tests import inner
from tests.addons.libraries.file_libraries import RecordLock
from tests.source import ROOT
from tests.wording import gives

NODE = ROOT / "examples/maelstrom_node.py"


@pytest.fixture(autouse=True)
def _in_a_new_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def latest():
    return RunFolder(Path("store/latest").resolve())


class StutterParams(TargetParams, frozen=True, kw_only=True):
    """The nodes, and how often they are paused."""

    times: int


class Stutter:
    """Nodes that are paused several times."""

    def __init__(self, group, params):
        self.nodes, self.params = group.nodes, params

    async def inject(self):
        await require_running(self.nodes, self.params.nodes)
        for _ in range(self.params.times):
            await self.heal()
            await signal_servers(self.nodes, self.params.nodes, signal.SIGSTOP)
            await self.verify()
        return {}

    async def verify(self):
        return {"states": await wait_states(self.nodes, self.params.nodes, {"paused"}, "not paused")}

    async def heal(self):
        await signal_servers(self.nodes, self.params.nodes, signal.SIGCONT)
        return {"states": await wait_states(self.nodes, self.params.nodes, {"running"}, "still paused")}


STUTTER = Family(
    name="stutter",
    summary="pauses nodes several times",
    params=StutterParams,
    choose=lambda random, nodes: StutterParams(*pick(random, nodes), times=random.randint(2, 3)),
    build=Stutter,
    effects=(Effect.PAUSES,),
    resources=("servers",),
)


def on_a_server():
    testbeds.run(RunConfig(system="memory", nemesis=("stutter",), time_limit_s=3, rate=20), has_report=False)


def on_a_worker():
    def connect(worker, folder=Path.cwd()):  # noqa: B008
        return RecordLock(folder, worker)

    Workers(connect, refusals=BlockingIOError, count=2, processes=True, faults="stutter", time_limit=1).check_lock()


def on_a_program():
    given = {
        "bin": str(NODE),
        "args": ["echo"],
        "workload": "echo",
        "node_count": 2,
        "faults": "stutter",
        "time_limit": 1,
        "seed": 1,
    }
    maelstrom.run(Options.parse(given), Path("store"), Quiet())


@pytest.mark.parametrize(
    ("run", "kind"), [(on_a_server, "stutter"), (on_a_worker, "stutter-worker"), (on_a_program, "stutter")]
)
def test_a_new_family_hits_every_kind_of_node(run, kind, monkeypatch):
    """A new family needs no other entry, and its parameters, its effects and its sentence reach the history."""
    monkeypatch.setitem(FAMILIES, "stutter", STUTTER)
    run()
    faults = latest().history().faults
    assert {(each.kind, each.verified, each.effects) for each in faults} == {(kind, True, frozenset({"pauses"}))}
    assert all("times" in fault_text(each) for each in faults)


def test_the_help_of_maelstrom_lists_a_new_family(monkeypatch):
    """The help lists no family that needs more than a program has."""
    monkeypatch.setitem(FAMILIES, "stutter", STUTTER)
    shown = command("maelstrom test --help").stdout
    assert ("stutter" in shown, "disk" in shown) == (True, False)


def test_only_a_family_that_fits_any_node_has_roles():
    """A worker has no disk."""
    assert family("kill-worker").role is Role.WORKER
    with pytest.raises(UsageError, match="power-worker"):
        family("power-worker")


class Lock:
    """A lock in memory. If it is racy, it waits between its look and its grant."""

    def __init__(self, is_racy):
        self.is_racy, self.owner = is_racy, None

    def __call__(self, worker):
        lock = self

        class Client:
            async def acquire(self):
                if lock.owner is not None:
                    return False
                if lock.is_racy:
                    await asyncio.sleep(0.002)
                lock.owner = worker
                return True

            async def release(self):
                lock.owner = None if lock.owner == worker else lock.owner

        return Client()


def test_a_library_in_virtual_time_repeats_exactly():
    """A seed gives one history, with its race, and the correct twin is valid."""
    histories = []
    for _ in range(2):
        with pytest.raises(AnomalyFound):
            Workers(Lock(is_racy=True), count=3, time_limit=2, virtual_time=True, seed=5).check_lock()
        histories.append((latest().path / "history.jsonl").read_bytes())
    assert histories[0] == histories[1]
    assert Workers(Lock(is_racy=False), count=3, time_limit=2, virtual_time=True).check_lock().verdict == "valid"
    with pytest.raises(UsageError, match="virtual_time"):
        Workers(Lock(is_racy=False), virtual_time=True, processes=True).check_lock()


def expiring(clock):
    """Return a correct lock that expires after five seconds of this clock."""
    held = {"by": None, "until": 0}

    class Client:
        def __init__(self, worker):
            self.worker = worker

        async def acquire(self):
            await asyncio.sleep(0.1)
            if is_free := held["by"] is None or clock() >= held["until"]:
                held.update(by=self.worker, until=clock() + 5)
            return is_free

        async def release(self):
            if held["by"] == self.worker:
                held["by"] = None

    return Client


@pytest.mark.parametrize("real", [time.monotonic, time.time, lambda: datetime.now(UTC).timestamp()])
def test_a_real_clock_in_virtual_time_is_no_anomaly(real):
    """By such a clock a correct lock never expires. A clock that is looked up at each call is virtual."""
    options = {"virtual_time": True, "timeout": 5, "time_limit": 30, "count": 4, "seed": 1}
    with pytest.raises(ContractError, match=Path(__file__).name):
        Workers(expiring(real), **options).check_lock()
    assert Workers(expiring(lambda: time.monotonic()), **options).check_lock().verdict == "valid"


@pytest.mark.parametrize(
    "in_thread", [asyncio.to_thread, lambda work: asyncio.get_running_loop().run_in_executor(None, work)]
)
def test_a_thread_in_virtual_time_is_refused(in_thread):
    """Virtual time does not wait for a thread, so the worker would seem to hang."""

    class Client:
        def __init__(self, worker): ...

        async def acquire(self):
            return await in_thread(bool)

        async def release(self): ...

    with pytest.raises(ContractError, match=rf"run_in_executor.*{Path(__file__).name}"):
        Workers(Client, virtual_time=True, seed=1).check_lock()


TESTS = f"""
import pytest
from kingslayer import Workers
from {__name__} import Lock

@pytest.mark.parametrize("is_racy", [False, True])
def test_lock(is_racy):
    Workers(Lock(is_racy), count=3, time_limit=2, virtual_time=True).check_lock()
    assert is_racy or __file__.endswith("test_right.py")
"""


def test_a_night_holds_tests_of_libraries_and_programs(monkeypatch):
    """Their runs get the night's seed and come into its store. A test that fails after a valid check is an error."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    for name in ("test_right.py", "test_broken.py"):
        Path(name).write_text(TESTS)
    tests = ["test_right.py::test_lock[False]", "test_right.py::test_lock[True]", "test_broken.py::test_lock[False]"]
    program = f'{{ bin = "{NODE}", args = ["echo"], workload = "echo", node_count = 1, time_limit = 0.5, rate = 20 }}'
    tables = f"[[runs]]\ntests = {json.dumps(tests)}\n[[runs]]\nmaelstrom = {program}\n"
    Path("night.toml").write_text(f"seed = 7\njobs = 2\n[defaults]\nnodes = 3\n{tables}")
    results = run_night(Path("night.toml"), Path("store"), print)
    verdicts = dict(zip([*tests, f"maelstrom:{NODE.name}"], ["valid", "invalid", "error", "valid"], strict=True))
    assert {row.system: [*row.verdicts] for row in results.rows} == {name: [it] for name, it in verdicts.items()}
    (finding,) = results.new
    assert (finding.system, RunFolder(Path(finding.store)).record().config.seed) == (tests[1], 7)
    assert len([*Path("store").glob("*-*/2*/report.html")]) == 3


@pytest.mark.parametrize(
    ("table", "word"),
    [
        ("seeds = 2", "systems"),
        ('systems = ["memory"]\ntests = ["t.py"]', "tests"),
        ('tests = ["t.py"]\nnodes = 3', "nodes"),
        ('tests = ["missing.py::test"]', "missing.py"),
        ('maelstrom = { workload = "echo" }', "--bin"),
        ('maelstrom = { bin = "/bin/sh", speed = 3 }', "speed"),
    ],
)
def test_a_wrong_table_starts_no_run(table, word):
    """The error names what is wrong."""
    Path("night.toml").write_text(f"[[runs]]\n{table}\n")
    with pytest.raises(UsageError, match=word):
        run_night(Path("night.toml"), Path("store"), print)
    assert not Path("store").exists()


WRONG_ECHO = f"""#!{sys.executable} -S
import sys
sys.path.append({str(ROOT / "tests/addons/maelstrom/programs")!r})
import tiny
tiny.serve(lambda message, body: tiny.reply(message, echo="something else"))
"""


def test_the_run_of_a_program_is_shrunk(monkeypatch):
    """The test that comes of it has no fault and fewer nodes, and fails for the program."""
    Path("node").write_text(WRONG_ECHO)
    Path("node").chmod(0o755)
    given = {"bin": "./node", "workload": "echo", "nodes": "a,b,c", "faults": "pause", "time_limit": 1, "rate": 30}
    maelstrom.run(Options.parse(given | {"seed": 1}), Path("store"), Quiet())
    stored = latest()
    monkeypatch.setattr(LocalExecutor, "run", lambda _, config: Outcome(config, stored.summary()))
    found = shrinking.shrink(stored.path, Path("regressions"), print, kind="", minutes=1, jobs=1)
    done = inner.run([sys.executable, "-m", "pytest", found.test], capture_output=True, text=True)
    assert gives(done.stdout, "INVALID", "1 failed"), done.stdout
    assert (list(latest().record().nodes), latest().history().faults) == (["a"], ())


def test_runs_on_the_users_machines_take_turns(monkeypatch):
    """Other runs go on beside them."""
    beside, turn = threading.Barrier(2, timeout=60), threading.Lock()

    def run(_, config):
        if config.hosts:
            assert turn.acquire(blocking=False)
        if config.seed < 2:
            beside.wait()
        threading.Event().wait(0.05)
        if config.hosts:
            turn.release()
        return Outcome(config, Summary(verdict="valid"))

    monkeypatch.setattr(LocalExecutor, "run", run)
    configs = [RunConfig(system="etcd", seed=seed, hosts="a,b,c" * bool(seed)) for seed in range(5)]
    with RunPool(LocalExecutor(None, 4)) as pool:
        assert [each.config for each in pool.in_order(configs)] == configs


def command(line):
    return CliRunner().invoke(cli, line.split(), standalone_mode=False, catch_exceptions=False)


def test_a_campaign_resumes(monkeypatch):
    """The same command does only the runs that are missing, and shows all of them."""
    seeds = []

    def run(executor, config):
        seeds.append(config.seed)
        if len(seeds) == 3:
            executor.stop()
        return Outcome(config, Summary(verdict="valid"))

    monkeypatch.setattr(LocalExecutor, "run", run)
    line = "campaign memory --workload register --faults kill --seeds 4 --jobs 1 --json"
    stopped = command(line)
    assert (stopped.return_value, [row["runs"] for row in json.loads(stopped.stdout)]) == (130, [2])
    assert "resumes" in stopped.stderr
    done = command(line)
    assert (done.return_value, seeds) == (0, [0, 1, 2, 2, 3])
    assert [(row["nemesis"], row["runs"]) for row in json.loads(done.stdout)] == [("kill", 4)]


def test_the_budget_and_the_faults_have_one_spelling():
    """Each command that has a time budget takes --for, and each that has --nemesis takes --faults."""
    commands = {**cli.commands, "test": cli.commands["maelstrom"].commands["test"]}
    flags = {name: {flag for each in it.params for flag in each.opts} for name, it in commands.items()}
    assert {name for name, its in flags.items() if "--for" in its} == {
        *("run", "campaign", "hunt", "shrink", "replay", "check", "test")
    }
    assert [name for name, its in flags.items() if ("--nemesis" in its) != ("--faults" in its)] == []
    command("run memory --for 1m30s --faults pause --rate 1")
    config = latest().record().config
    assert (config.time_limit_s, config.nemesis) == (90, ("pause",))


def test_the_help_begins_with_the_manual_and_has_every_command():
    """The help lists the commands by purpose."""
    listed = [
        line.split()[0]
        for line in command("--help").stdout.partition("--help")[2].splitlines()
        if line[2:3].islower() and line.startswith("  ")
    ]
    assert (listed[0], sorted(listed)) == ("docs", sorted(cli.commands))
