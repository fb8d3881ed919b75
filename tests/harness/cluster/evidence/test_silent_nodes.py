"""Waiting for nodes after the last heal, and whole runs with nodes that never serve again."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.api.protocols import Node
from kingslayer.checkers.every_run.recovery import Silence
from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.cluster.evidence.recovery import POLL_S, silent_nodes
from kingslayer.options.config import RunConfig
from kingslayer.reports.text import explain
from tests import virtual_time
from tests.harness import virtual_runs
from tests.wording import gives

NAMES = ["n1", "n2", "n3"]
PATIENCE_S = 30.0


@pytest.fixture(autouse=True)
def load(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """How many tasks the machine has for each processor: few, until a test changes that."""
    tasks = [1.0]
    monkeypatch.setattr(recovery, "load", lambda: tasks[0])
    return tasks


def wait(system: Memory, before: Callable[[Cluster], Any], **options: Any) -> tuple[dict[str, Silence], float]:
    """Boot three nodes, let `before` do something to them, and return who is silent, and how long that took."""

    async def story() -> tuple[dict[str, Silence], float]:
        cluster = Cluster(MemoryBackend("test"), system, NAMES)
        await cluster.up([])
        await cluster.boot()
        await before(cluster)
        start_s = asyncio.get_running_loop().time()
        return dict(await silent_nodes(cluster, PATIENCE_S, **options)), asyncio.get_running_loop().time() - start_s

    return virtual_time.run(story())


async def kill(cluster: Cluster) -> None:
    """Kill the server of n2."""
    await cluster.nodes["n2"].signal(9)


async def hang(cluster: Cluster) -> None:
    """Stop the server of n2."""
    await cluster.nodes["n2"].signal(19)


def test_a_server_that_ended_is_started_again() -> None:
    """Many servers expect a supervisor, so the harness is one; it goes on as soon as all nodes serve."""
    silent, took_s = wait(Memory(), kill)
    assert (silent, took_s <= 3 * POLL_S) == ({}, True)


def test_a_silent_node_is_described(wording) -> None:
    """A server that lives and does not serve is waited for as long as asked, and its state and log are returned."""
    said: list[str] = []
    silent, took_s = wait(Memory(), hang, tell=said.append)
    assert took_s == pytest.approx(PATIENCE_S, abs=1)
    assert silent == {"n2": Silence("ready() returned False", "paused", waited_s=PATIENCE_S, log=(ANY,))}
    assert silent["n2"].log[0].endswith(" start 1: memory-register")
    wording(said, "n2", "30 s")


def test_the_log_of_a_java_server_is_told_without_its_stack(monkeypatch):
    """The message that names the cause stands above dozens of frames."""
    frames = "\tat org.example.Log.read(Log.java:7) ~[log.jar:1]\n" * 60

    async def read(*_, tail_bytes):
        return f"java.io.IOException: a hole\n{frames}\t... 12 more\nExiting with code 1\n".encode()[-tail_bytes:]

    async def hang_and_log(cluster):
        await hang(cluster)
        monkeypatch.setattr(MemoryNode, "read", read)

    assert wait(Memory(), hang_and_log)[0]["n2"].log == ("java.io.IOException: a hole", "Exiting with code 1")


class Crashing(Memory):
    """A system whose servers end at once when they are started a second time."""

    async def start(self, node: Node) -> None:
        await super().start(node)
        if b"start 2: " in await node.read("server.log"):
            await node.signal(9)


def test_a_server_that_dies_at_every_start() -> None:
    """A server that keeps dying is started several times, with growing pauses."""
    silent, _ = wait(Crashing(), kill)
    assert (silent["n2"].state, silent["n2"].starts, silent["n2"].excuse) == ("dead", 6, "")


def test_a_server_that_is_starting_once_more_is_told_with_the_log_of_its_last_end():
    """The wait may end while a start is under way, whose first lines say nothing."""

    class Slow(Memory):
        async def start(self, node):
            await super().start(node)
            log = await node.read("server.log")
            if b"start 2: " in log:
                await node.signal(19 if b"start 4: " in log else 9)

    silence = wait(Slow(), kill)[0]["n2"]
    assert (silence.state, silence.starts) == ("paused", 3)
    assert " start 3: " in silence.log[-1]


def test_a_server_is_left_alone_while_a_fault_is_not_gone() -> None:
    """The server may be no member of the cluster, and must not come back with its old data."""
    assert wait(Memory(), kill, healed=False)[0]["n2"].starts == 0


class Waiting(Crashing):
    """The same system, with a start that waits until the server serves."""

    async def start(self, node: Node) -> None:
        await super().start(node)
        if await node.state() == "dead":
            raise TimeoutError


class Refusing(Memory):
    """A system that cannot start a server a second time."""

    async def start(self, node: Node) -> None:
        if await node.read("server.log"):
            raise OSError("no such program")
        await super().start(node)


def test_a_server_that_cannot_be_started_proves_nothing(wording) -> None:
    """A failure to start the server is the machine's fault or the user's, not the server's."""
    excuse = wait(Refusing(), kill)[0]["n2"].excuse
    wording(excuse, "Refusing.start", "OSError: no such program", "test_silent_nodes.py")


class Members(Memory):
    """A system that has removed n2, as n1 says."""

    async def members(self, node: Node) -> frozenset[str]:
        if node.name != "n1":
            raise OSError("no answer")
        return frozenset({"n1", "n3"})

    async def remove(self, node: Node) -> None: ...

    async def add(self, node: Node) -> None: ...


def test_a_node_that_left_the_cluster_is_not_started() -> None:
    """Nobody waits for it either."""
    silent, took_s = wait(Members(), kill)
    assert (silent["n2"].member, silent["n2"].starts, took_s < 1) == (False, 0, True)


def test_an_overloaded_machine_gets_more_time(load: list[float], wording) -> None:
    """Seconds count less; at some point the wait ends, and proves nothing."""
    load[0] = 6.0
    silent, took_s = wait(Memory(), hang)
    assert took_s == pytest.approx(2 * PATIENCE_S, abs=1)
    assert silent["n2"].excuse == ""
    load[0] = 20.0
    silent, took_s = wait(Memory(), hang)
    assert took_s == pytest.approx(3 * PATIENCE_S, abs=1)
    wording(silent["n2"].excuse, 20)


def test_a_disk_that_cannot_be_written_is_an_excuse(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """No server can live on a full disk of the machine."""

    async def run(self: MemoryNode, argv: Sequence[str], *, timeout_s: float = 10.0) -> tuple[int, str]:
        return 1, "No space left on device\n"

    monkeypatch.setattr(MemoryNode, "run", run)
    wording(wait(Memory(), hang)[0]["n2"].excuse, "No space left on device")


@pytest.mark.parametrize(
    ("answer", "facts"),
    [
        (True, []),
        (False, ["ready()", "False"]),
        (None, ["ready()", "5 s", "test_silent_nodes.py"]),
        (ValueError("?"), ["ready()", "ValueError: ?", "test_silent_nodes.py"]),
    ],
)
def test_one_look_at_a_node(answer: Any, facts, wording) -> None:
    """Anything but True means that the node does not serve, and the reason is told."""

    class Answers(Memory):
        async def ready(self, node: Node) -> bool:
            if answer is None:
                await asyncio.sleep(1000)
            if isinstance(answer, Exception):
                raise answer
            return bool(answer)

    async def story() -> str:
        cluster = Cluster(MemoryBackend("test"), Answers(), NAMES)
        await cluster.up([])
        return await cluster.why_silent("n1")

    why = virtual_time.run(story())
    assert (why == "") == (answer is True)
    if why:
        wording(why, *facts)


class Hanging(Memory):
    """A system whose servers live and do not serve after a restart."""

    async def ready(self, node: Node) -> bool:
        return await super().ready(node) and b"start 2" not in await node.read("server.log")


class NeverReady(Memory):
    """A system of which one node never serves."""

    async def ready(self, node: Node) -> bool:
        return node.name != "n4"


def config(system: str, **more: Any) -> RunConfig:
    """A short run on one of the systems above."""
    return RunConfig(system=f"{__name__}:{system}", seed=1, time_limit_s=3.0, interval_s=1.0, rate=200.0, **more)


def test_a_run_whose_nodes_never_serve_again_is_invalid(tmp_path: Path) -> None:
    """Under kills the anomaly names the nodes that were killed. Without a kill the same system is valid."""
    summary, history = virtual_runs.run(config("Hanging", nemesis=("kill",), concurrency=1), tmp_path)
    assert (summary.verdict, summary.exit_code) == ("invalid", 1)
    assert {anomaly.kind for anomaly in summary.anomalies} == {"never recovered"}
    assert re.search(r"running.*log.*: [-:. 0-9]+ start 1", " ".join(explain(summary, history, 999)))
    (tmp_path / "valid").mkdir()
    assert virtual_runs.run(config("Hanging", nemesis=("partition",)), tmp_path / "valid")[0].verdict == "valid"


@pytest.mark.parametrize("system", ["Crashing", "Waiting"])
def test_a_run_whose_servers_die_at_every_start_is_invalid(tmp_path: Path, system: str) -> None:
    """The kill is over, and the server does not outlive its start: that is the finding, and no error of the run."""
    summary, _ = virtual_runs.run(config(system, nemesis=("kill",)), tmp_path)
    assert (summary.verdict, summary.exit_code) == ("invalid", 1)
    assert {anomaly.kind for anomaly in summary.anomalies} == {"never recovered"}
    assert gives(summary.anomalies[0].summary, "dead", "started")
    assert summary.faults[0].verified


def test_a_run_whose_servers_cannot_be_started_is_an_error(tmp_path: Path, wording) -> None:
    """No process was started, so this says nothing about the server. The System's author has to correct it."""
    with wording.raises(ContractError, "Refusing.start", "OSError: no such program"):
        virtual_runs.run(config("Refusing", nemesis=("kill",)), tmp_path)


def test_a_mistake_after_the_start_is_told() -> None:
    """Only errors that may come from a silent server are left to the checker."""

    class Mistaken(Memory):
        async def start(self, node: Node) -> None:
            await super().start(node)
            raise KeyError("port")

    async def story() -> None:
        cluster = Cluster(MemoryBackend("test"), Mistaken(), NAMES)
        await cluster.up([])
        with pytest.raises(ContractError) as caught:
            await cluster.restart("n1")
        assert gives(caught.value, "Mistaken.start", "KeyError: 'port'")

    virtual_time.run(story())


def test_a_node_that_is_never_ready_has_recovered_if_it_answers_clients(tmp_path: Path) -> None:
    """An answer is better evidence than `ready`."""
    summary, _ = virtual_runs.run(config("NeverReady", nemesis=("kill",)), tmp_path)
    assert (summary.verdict, summary.reasons) == ("valid", ())
