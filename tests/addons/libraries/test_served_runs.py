"""Runs of a library whose links and whose server have faults."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from kingslayer import ClusterError, ContractError, JobQueue, Server, UsageError, Workers
from kingslayer.addons.libraries.shared import server_nodes
from kingslayer.addons.libraries.shared.faults import chosen, planned
from kingslayer.addons.libraries.shared.kind import python_arguments
from kingslayer.addons.libraries.shared.served import server_faults, serving
from kingslayer.addons.libraries.shared.server import Address
from kingslayer.addons.libraries.shared.variation import VARIATION
from kingslayer.clusters.agent.processes import thread_states
from kingslayer.harness.bugs.shrink import run as shrinking
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.bugs.shrink.changes import fewer_workers
from kingslayer.harness.bugs.shrink.trials import PoolTrials, TimeBudget
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.options.config import RunConfig
from tests import inner
from tests.addons.libraries.served_locks import COMMAND, SERVER, TIMEOUT_S, Lock
from tests.regression_cases import written
from tests.source import ROOT
from tests.wording import gives

FAMILIES = {"silence", "reset", "lose-request", "lose-answer", "delay-answer", "cut", "pause-server", "kill-server"}
SCRIPT = """
from kingslayer import Workers
from tests.addons.libraries.served_locks import SERVER, Optimist
Workers(Optimist, server=SERVER, faults="all").check_lock()
"""


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))


def script(time_limit, *steps):
    """Start a user's script with three workers and these faults, each from the start to the time limit."""
    steps = [{"fault": at, "start_s": 0, "stop_s": time_limit, **step} for at, step in enumerate(steps)]
    Path("script.py").write_text(SCRIPT)
    Path("faults.json").write_text(json.dumps({"steps": steps}))
    variation = {"check": "Optimist-lock", "seed": 1, "count": 3, "time_limit": time_limit, "schedule": "faults.json"}
    environment = os.environ | {VARIATION: json.dumps(variation), "PYTEST_CURRENT_TEST": ""}
    return subprocess.Popen([sys.executable, "script.py"], env=environment, stderr=subprocess.PIPE)


def servers(log=Path("store/latest/nodes/server/server.log")):
    """Return the process and the folder of each start of the server."""
    return [(int(pid), Path(folder)) for pid, folder in map(str.split, log.read_text().splitlines())]


def is_gone(pid, folder):
    return not {*thread_states(pid)} - {"Z"} and not folder.exists()


def wait_until(condition):
    while not condition():
        time.sleep(0.02)


def test_a_correct_lock_is_valid_under_all_faults():
    """Each family is verified and healed, and a server that puts itself into the background is gone afterwards."""
    server, times = Server(command=[*COMMAND, "daemon"]), {"time_limit": 5, "interval": 0.6, "timeout": TIMEOUT_S}
    summary = Workers(Lock, server=server, faults="all", checks_owner=True, count=3, seed=1, **times).check_lock()
    assert {fault.kind for fault in summary.faults if fault.verified} == FAMILIES
    (first, folder), (second, same) = servers()
    assert (folder, is_gone(first, folder), is_gone(second, folder)) == (same, True, True)


def test_a_found_anomaly_becomes_a_test():
    """The user's script is started again with fewer workers, by the search and by the test that it writes."""
    said = script(2, {"kind": "reset", "params": {"target": "all", "nodes": ["w1", "w2", "w3"]}}).communicate()[1]
    assert b"AnomalyFound: double grant" in said, said
    failure = shrinking.read_failure(Path("store/latest"), "", print)
    small = next(fewer_workers(Case.repeating(failure.case.config, failure.case.steps, 0.5).times(1))).case
    assert (small.sizes(), small.steps[0].params["nodes"]) == ("2 workers", ["w1", "w2"])
    with ExecutorConfig(1).pool(Path("scratch/store"), print) as pool:
        trials = PoolTrials(
            pool, ExecutorConfig(1), Path("scratch").absolute(), failure.goal, TimeBudget.from_now(0), print
        )
        ((_, tally),) = trials.run([small])
    assert tally.runs == (1, 1)
    case = written(small.config, small.schedule(), bug=failure.bug)
    done = inner.run([sys.executable, "-m", "pytest", case.name], cwd=case.parent, capture_output=True, text=True)
    assert gives(done.stdout, "INVALID", "double grant"), done.stdout
    (step,) = RunFolder(case.parent / "store/latest").record().schedule.steps
    assert (step.params, step.episode) == (small.steps[0].params, 1)


@pytest.mark.parametrize("command", ["python -c print", "sh -c true", "pytest -p evil.py", "python ../other.py", "'"])
def test_shrink_starts_only_files_below_the_current_folder(command):
    """The replay line of a run that came from somebody else is no command for a shell."""
    with pytest.raises(UsageError):
        python_arguments(RunConfig(system="Lock", replay=f"KINGSLAYER_SEED=1 {command}"))


def test_a_test_beside_the_current_folder_is_repeated(monkeypatch):
    """Its replay line works where pytest was started. A file that is no test is still refused."""
    for name in ("tests", "out"):
        Path(name).mkdir()
    Path("tests/other.py").touch()
    Path("tests/test_it.py").write_text(
        "from kingslayer.addons.libraries.shared.checks import config_of\n"
        "def test_it():\n"
        "    print(config_of('library', 'Lock', 'lock', dict(count=2, faults=(), patience=1, seed=1), 1).replay)\n"
    )
    monkeypatch.chdir("out")
    said = inner.run([sys.executable, "-m", "pytest", "-qs", "../tests"], capture_output=True, text=True).stdout
    replay = said.splitlines()[0]
    assert replay == "KINGSLAYER_SEED=1 pytest ../tests/test_it.py::test_it"
    assert python_arguments(RunConfig(system="Lock", replay=replay))[-1] == "./../tests/test_it.py::test_it"
    with pytest.raises(UsageError):
        python_arguments(RunConfig(system="Lock", replay="pytest ../tests/other.py"))


def test_a_paused_server_does_not_outlive_a_kill_of_the_harness():
    """After `kill -9`, its process and its folder are gone."""
    history = Path("store/latest/history.jsonl")
    with script(999, {"kind": "pause-server"}) as run:
        wait_until(lambda: run.poll() is not None or (history.exists() and '"paused"' in history.read_text()))
        run.kill()
    assert run.returncode == -signal.SIGKILL
    wait_until(lambda: is_gone(*servers()[0]))


def test_a_client_that_goes_round_its_address_is_told():
    """A client that bypasses its address is not accused, although this one gives the lock to everybody."""

    class Local(Lock):
        def __init__(self, worker, address):
            super().__init__(worker, address)
            Lock(worker, address).release()

        def ask(self, line):
            return True

    with pytest.raises(ContractError, match=r"^[^\n]*\bw\d\b[^\n]*$") as caught:
        Workers(Local, server=SERVER, faults="all", count=2).check_lock()
    assert gives(caught.value, "address")


def test_a_client_that_is_sent_elsewhere_is_told():
    """A client that asks its address only once, as with Sentinel, is told that connection faults miss its lock."""
    turn = threading.Lock()

    class Redirected(Lock):
        has_asked = False

        def acquire(self):
            self.has_asked = self.has_asked or not self.ask("release somebody")
            return turn.acquire(blocking=False)

        def release(self):
            turn.release()

    with pytest.raises(ContractError, match=r"^[^\n]*\bw\d\b[^\n]*$") as caught:
        Workers(Redirected, server=SERVER, faults="lose-answer,lose-request", count=3, seed=1).check_lock()
    assert gives(caught.value, "another")


def test_a_server_that_crashes_ends_the_run():
    """The error says how it ended, and where its log is. A refusal right after its start is no error."""
    refusals = [ConnectionError("the server is starting up")]

    class Deadly(Lock):
        def __init__(self, worker, address):
            if refusals:
                raise refusals.pop()
            super().__init__(worker, address)

        def release(self):
            os.kill(servers()[0][0], signal.SIGKILL)
            return False

    with pytest.raises(ClusterError, match=r"server .*SIGKILL.* store/.*server\.log"):
        Workers(Deadly, server=SERVER, count=2).check_lock()


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (lambda port: {"server": f"127.0.0.1:{port}"}, r"connections.*127\.0\.0\.1:"),
        (lambda _: {"server": "redis://:secret@localhost"}, "TCP"),
        (lambda _: {"server": "localhost:99999"}, "TCP"),
        (lambda _: {"server": ("localhost", 1)}, "tuple"),
        (lambda _: {"server": Server(command="redis-server")}, "address"),
        (lambda _: {"server": Server("localhost:1", command="x {port}")}, "both"),
        (lambda _: {"server": Server(command="'{port}")}, "No closing quotation"),
        (lambda _: {"server": Server(command="./missing {port}")}, r"\./missing"),
        (lambda _: {"server": Server(command="false {port}")}, r"server.*code 1\b"),
        (lambda _: {"faults": "silence"}, "server="),
    ],
)
def test_a_wrong_server_gets_one_line(arguments, said):
    """No password is repeated."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises((UsageError, ClusterError), match=said) as error:
            Workers(lambda *_: Lock("w", Address("localhost:1")), **arguments(unused.getsockname()[1])).check_lock()
    assert not re.search("\n|secret", str(error.value))


def test_a_run_that_cannot_start_leaves_no_folder():
    """The port is closed, another server has it, or the class is wrong."""
    with socket.socket() as unused, socket.create_server(("127.0.0.1", 0)) as other:
        unused.bind(("127.0.0.1", 0))
        closed, taken = (f"127.0.0.1:{each.getsockname()[1]}" for each in (unused, other))
        for server in (closed, Server(taken, command="sleep 100")):
            with pytest.raises(UsageError, match="server"):
                Workers(Lock, server=server).check_lock()
            with pytest.raises(UsageError, match="server"):
                JobQueue(print, "sleep 100", server=server).check("at most once")
        with pytest.raises(ContractError) as caught:
            Workers(lambda *_: None, server=taken).check_lock()
        assert gives(caught.value, "acquire")
    assert not Path("store").exists()


def test_a_server_gets_its_init_and_its_setup_before_the_workers():
    """The init fills the folder before the start. The setup is repeated until it succeeds, by function or command."""
    tries = []

    def setup(address):
        tries.append(Lock("setup", address).release())
        if len(tries) < 2:
            raise ConnectionError("the server is starting up")

    async def start(setup):
        init = ["ln", "-s", "setup 0", "{folder}/lock"]
        async with serving(Server(command=COMMAND, init=init, setup=setup), [], Path()) as served:
            return served.address("")

    asyncio.run(start(setup))
    assert tries[0] is True  # only the holder can release the lock, and the init has named it
    address = asyncio.run(start("sh -c 'echo {address.host}:{address.port} {address} >said'"))
    assert Path("said").read_text().split() == [address, address]


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        ({"init": "sh -c 'echo no space; exit 1'"}, r"\binit\b.*\b1\b.*no space"),
        ({"setup": "sh -c 'echo no table; exit 1'"}, r"\bsetup\b.*\b1\b.*no table"),
        ({"setup": lambda: None}, r"\bsetup\b.*TypeError"),
        ({"setup": "./missing"}, r"\bsetup\b.*missing"),
    ],
)
def test_a_step_of_the_server_that_fails_gets_one_line(keys, said, monkeypatch):
    """The error has the last words of the step."""
    monkeypatch.setattr(server_nodes, "SETUP_S", 0.1)
    with pytest.raises((UsageError, ClusterError, ContractError), match=rf"^[^\n]*{said}[^\n]*$"):
        Workers(Lock, server=Server(command=COMMAND, **keys)).check_lock()


@pytest.mark.parametrize("seed", range(3))
def test_the_faults_of_a_cluster_hit_its_leader_and_then_all_nodes(seed):
    """Even a short run goes on until a library has met a failover and an outage, and neither is a quick restart."""
    server = Server(system="etcd")
    config = RunConfig(system="Lock", nemesis=chosen(["server"], server_faults(server)), time_limit_s=10, seed=seed)
    steps = planned(config, ["w1", "w2"], 2, may_go_on=True, server=server)[1].steps
    for kind in ("pause-server", "kill-server"):
        assert [step.params["nodes"] for step in steps if step.kind == kind] == [["leader"], ["n1", "n2", "n3"]]
    assert [step.params["params"]["shape"] for step in steps if step.kind == "partition-server"] == ["isolate-leader"]
    assert min(step.stop_s - step.start_s for step in steps) > 1


def test_a_command_is_not_started_beside_another_server():
    """The faults would hit a process that no worker talks to."""

    async def start(address):
        async with serving(Server(address, command="sleep 100"), ["w1"], Path()):
            pass

    with socket.create_server(("127.0.0.1", 0)) as other, pytest.raises(UsageError) as caught:
        asyncio.run(start(f"127.0.0.1:{other.getsockname()[1]}"))
    assert gives(caught.value, "{port}", "another")


@pytest.mark.parametrize(
    ("given", "own"),
    [
        ("10.0.0.1:6379", "127.0.0.1:7"),
        ("[::1]:6379", "127.0.0.1:7"),
        ("https://localhost:6443", "https://localhost:7"),
        ("redis://me:db:1@db:1/0?x=db:1", "redis://me:db:1@127.0.0.1:7/0?x=db:1"),
    ],
)
def test_a_worker_gets_the_address_in_the_given_form(given, own):
    """Only the host and the port change."""
    assert Address(given).at("127.0.0.1", 7) == own
