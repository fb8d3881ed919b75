"""Ctrl-C and SIGTERM, to a command that runs: what there is gets healed, checked and stored; twice quits at once."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kingslayer.harness.run.store import RunFolder
from kingslayer.history.op import NEMESIS
from tests.wording import gives

SOON_S = 20.0
"""Far more than anything here takes on a busy machine, and less than what it would take if it were not stopped."""

STUCK = '''
"""Systems and a workload that keep the harness waiting."""
import asyncio, sys, time
from kingslayer import workloads
from kingslayer.clusters.systems.memory import Memory
from kingslayer.harness.cli.main import main
from kingslayer.workloads.data.register import RegisterWorkload

class NeverBoots(Memory):
    async def boot(self, nodes):
        while True:  # the time of the event loop is virtual, and stands still
            time.sleep(0.001)
            await asyncio.sleep(0)

class NeverReady(Memory):
    async def ready(self, node):
        return False

class NeverHeals(Memory):
    async def boot(self, nodes):
        await super().boot(nodes)
        for node in nodes:
            node.links.cut = self.stuck(node.links.cut)
    def stuck(self, cut):
        async def patched(sources):
            if not sources:
                await self.hang()
            await cut(sources)
        return patched
    async def hang(self):
        await asyncio.sleep(1000)

class NeverHealsInRealTime(NeverHeals):
    async def hang(self):
        while True:  # or the seconds that a heal gets would pass before the test sends its second signal
            time.sleep(0.01)
            await asyncio.sleep(0.01)

class BlockedWrites:
    def __init__(self, register):
        self.open, self.close, self.read, self.cas = register.open, register.close, register.read, register.cas
    async def write(self, key, value):
        print("writing", file=sys.stderr, flush=True)
        time.sleep(1000)

class NeverWrites(Memory):
    def __init__(self, *args):
        super().__init__(*args)
        make = self.facets["register"]
        self.facets = {"register": lambda node, options: BlockedWrites(make(node, options))}

class Ponders:
    name = "ponders"
    def check(self, history):
        print("pondering", file=sys.stderr, flush=True)
        while True:
            time.sleep(0.01)

class Pondering(RegisterWorkload):
    def checkers(self):
        return (Ponders(),)

workloads.WORKLOADS = workloads.WORKLOADS | {"pondering": Pondering}
if __name__ == "__main__":
    main()
'''


SCHEDULE = """
{"steps": [{"fault": 0, "kind": "partition", "start_s": 0.1, "stop_s": 30,
            "params": {"shape": "one", "order": ["n1", "n2", "n3", "n4", "n5"], "heal": "quick"}}]}
"""


@contextmanager
def running(folder: Path, until: str, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    """Start `kingslayer run WORDS` and wait until its progress says something; kill it at the end if it still runs."""
    (folder / "stuck.py").write_text(STUCK)
    (folder / "schedule.json").write_text(SCHEDULE)
    with (folder / "out").open("wb") as out, (folder / "err").open("wb") as err:
        argv = [sys.executable, "stuck.py", "run", *words]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
        child = subprocess.Popen(argv, cwd=folder, stdout=out, stderr=err, env=environment)
    try:
        wait_for(folder, child, until)
        yield child
    finally:
        child.kill()
        child.wait()


def wait_for(folder: Path, child: subprocess.Popen[bytes], text: str) -> None:
    """Wait until the command has said `text` on stderr."""
    deadline = time.monotonic() + SOON_S
    while text not in (folder / "err").read_text():
        assert child.poll() is None, (folder / "err").read_text()
        assert time.monotonic() < deadline, (folder / "err").read_text()
        time.sleep(0.01)


def latest(folder: Path) -> RunFolder:
    """The newest run."""
    return RunFolder(folder / "store" / "latest")


def test_one_signal_heals_checks_and_stores(tmp_path: Path) -> None:
    """After a signal during a fault, the fault is healed, the history is checked and stored, and the exit code is
    130.
    """
    words = ("memory", "--schedule", "schedule.json", "--time-limit", "300", "--json")
    with running(tmp_path, "active: partition", *words) as child:
        child.send_signal(signal.SIGHUP)
        assert child.wait(SOON_S) == 130
    printed = json.loads((tmp_path / "out").read_text())
    assert (printed["verdict"], printed["cause"]) == ("unknown", "interrupted")
    assert printed["faults"] == [{"kind": "partition", "verified": True}]
    assert gives(printed["reasons"], "stopped early")
    assert "stopping: healing" in (tmp_path / "err").read_text()
    last = [op for op in latest(tmp_path).history().events if op.process == NEMESIS][-1]
    assert (last.f, last.type) == ("heal", "ok")
    assert {"verdict.json", "report.html"} <= {path.name for path in latest(tmp_path).path.iterdir()}


def test_a_signal_before_the_clients_start(tmp_path: Path) -> None:
    """There is nothing to check: one message, exit code 130, no traceback."""
    with running(tmp_path, "booting", "stuck:NeverBoots", "--json") as child:
        child.send_signal(signal.SIGINT)
        assert child.wait(SOON_S) == 130
    assert gives((tmp_path / "err").read_text(), "stopped", "before", "clients")
    assert json.loads((tmp_path / "out").read_text())["verdict"] == "error"


def test_a_signal_while_nodes_are_waited_for(tmp_path: Path) -> None:
    """What was recorded is checked at once, without the final reads."""
    words = ("stuck:NeverReady", "--time-limit", "1", "--nemesis", "pause", "--seed", "1", "--json")
    with running(tmp_path, "waiting for every node", *words) as child:
        child.send_signal(signal.SIGINT)
        assert child.wait(SOON_S / 2) == 130
    assert json.loads((tmp_path / "out").read_text())["verdict"] == "unknown"


@pytest.mark.parametrize(("system", "until"), [("NeverWrites", "writing"), ("NeverHeals", "active: partition")])
def test_one_signal_is_enough_for_code_that_hangs(tmp_path: Path, system: str, until: str) -> None:
    """A client that blocks the event loop, and a heal that never ends, keep nobody waiting: there is a verdict."""
    words = (f"stuck:{system}", "--schedule", "schedule.json", "--time-limit", "300", "--json")
    with running(tmp_path, until, *words) as child:
        child.send_signal(signal.SIGTERM)
        assert child.wait(SOON_S / 2) == 130
    printed = json.loads((tmp_path / "out").read_text())
    assert gives(printed["reasons"], "stopped early")
    told = "write it with `kingslayer report" in (tmp_path / "err").read_text()  # a busy machine may lack the time
    assert told or (latest(tmp_path).path / "report.html").exists()


def test_a_second_signal_quits_at_once(tmp_path: Path) -> None:
    """While a fault cannot be healed, a second signal ends the command without a verdict. The history checks."""
    words = ("stuck:NeverHealsInRealTime", "--schedule", "schedule.json", "--time-limit", "300", "--json")
    with running(tmp_path, "active: partition", *words) as child:
        child.send_signal(signal.SIGINT)
        wait_for(tmp_path, child, "healing\n")
        child.send_signal(signal.SIGINT)
        assert child.wait(SOON_S) == 130
    assert "Traceback" not in (tmp_path / "err").read_text()
    printed = json.loads((tmp_path / "out").read_text())
    assert (printed["verdict"], printed["anomalies"]) == ("error", [])
    assert latest(tmp_path).summary() is None
    assert latest(tmp_path).history().counts().ok > 0


@pytest.mark.parametrize("before", [0, 1])
def test_a_signal_while_checking_ends_the_check(tmp_path: Path, before: int) -> None:
    """A checker that takes long keeps nobody waiting. The verdict says how to repeat the check."""
    limit = "30" if before else "1"
    words = ("memory", "--workload", "pondering", "--time-limit", limit, "--json")
    with running(tmp_path, "ok  " if before else "pondering", *words) as child:
        if before:
            child.send_signal(signal.SIGINT)
            wait_for(tmp_path, child, "pondering")
        child.send_signal(signal.SIGINT)
        assert child.wait(SOON_S / 2) == 130
    printed = json.loads((tmp_path / "out").read_text())
    assert printed["verdict"] == "unknown"
    assert f"`kingslayer check {printed['store']}`" in printed["reasons"][0]
    assert (latest(tmp_path).path / "report.html").exists()
