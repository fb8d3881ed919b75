"""The coordinator's page says how to start a cluster by hand. Its commands run here as they are written."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kingslayer.coordinator.node.__main__ import REMOVED
from tests.direct import DIRECT
from tests.source import ROOT
from tests.support.local.local_node import LocalNode

PATIENCE_S = 60.0
SECTIONS = (
    (ROOT / "docs/addons/coordinator.md")
    .read_text()
    .split("## Start a cluster by hand\n")[1]
    .split("\n## Requests\n")[0]
)
START, ASK, JOIN, REMOVE = (textwrap.dedent(block) for block in re.findall(r"(?:^    .*\n)+", SECTIONS, re.MULTILINE))
NODES = (1, 2, 3)
PUT = '{"revision": 1}\n'
GOT = '{"value": "red", "revision": 1, "at": 1}\n'


class ByHand:
    """A folder with a shell, and a loopback address of this process alone in the place of the usual one."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._ip = LocalNode(folder, 128).ip
        self._environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        self.shells: list[subprocess.Popen[str]] = []

    def run(self, commands: str, output: int | None = None) -> subprocess.Popen[str]:
        """Start commands in a shell. What they print is in `printed`, unless `output` is subprocess.PIPE."""
        here = commands.replace("127.0.0.1", self._ip).replace("localhost", self._ip)
        with (self._folder / "output").open("a") as file:
            shell = subprocess.Popen(
                ["bash", "-c", here], cwd=self._folder, env=self._environment, text=True,
                stdout=output or file, stderr=file, start_new_session=True,
            )  # fmt: skip
        self.shells.append(shell)
        return shell

    def answer(self, command: str) -> str:
        """Return what a command prints."""
        return self.run(command, subprocess.PIPE).communicate(timeout=PATIENCE_S)[0]

    def start(self, node: int) -> subprocess.Popen[str]:
        """Start one node. Its shell ends with its exit code."""
        return self.run(f"{START.replace('1 2 3', str(node))}echo $! > {node}.pid; wait $!")

    def signal(self, node: int, number: int) -> None:
        """Send a signal to a node."""
        os.kill(int((self._folder / f"{node}.pid").read_text()), number)

    def printed(self) -> str:
        """Return what all nodes have printed."""
        return (self._folder / "output").read_text()

    def status(self, node: int) -> dict[str, Any]:
        """Return what a node knows; nothing if it does not answer."""
        with suppress(OSError), DIRECT.open(f"http://{self._ip}:740{node}/status", timeout=1) as reply:
            found: dict[str, Any] = json.load(reply)
            return found
        return {}

    def leader(self) -> int:
        """Return the leader that all nodes know; 0 if there is none."""
        leaders = {self.status(node).get("leader") or 0 for node in NODES}
        return leaders.pop() if len(leaders) == 1 else 0


def reached(condition: Callable[[], Any]) -> Any:
    """Return what a condition returns as soon as that is true."""
    end = time.monotonic() + PATIENCE_S
    while not (found := condition()):
        assert time.monotonic() < end, "not in time"
        time.sleep(0.02)
    return found


@pytest.fixture
def by_hand(tmp_path: Path) -> Iterator[ByHand]:
    """A shell whose processes end with the test."""
    made = ByHand(tmp_path)
    yield made
    for shell in made.shells:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        if shell.stdout is not None:
            shell.stdout.close()


def test_the_commands_of_the_page_work(by_hand: ByHand) -> None:
    """Three nodes start, and a value that was set through one of them is read and watched through the others."""
    by_hand.run(f"{START}wait")
    reached(by_hand.leader)
    put, get, watch = ASK.splitlines()
    assert by_hand.answer(put) == PUT
    assert by_hand.answer(get) == GOT
    lines = by_hand.run(watch, subprocess.PIPE).stdout
    assert lines is not None
    assert [json.loads(lines.readline()) for _ in "12"] == [
        {"from": 1}, {"revision": 1, "key": "color", "value": "red"},
    ]  # fmt: skip


def test_nodes_end_and_come_back(by_hand: ByHand) -> None:
    """A leader that gets SIGTERM hands over before it ends, with code 0. Killed nodes come back with their data."""
    shells = {node: by_hand.start(node) for node in NODES}
    leader = reached(by_hand.leader)
    put, get, _ = ASK.splitlines()
    assert by_hand.answer(put) == PUT
    term = by_hand.status(leader)["term"]
    by_hand.signal(leader, signal.SIGTERM)
    assert shells.pop(leader).wait(PATIENCE_S) == 0
    before, _, _ = by_hand.printed().partition("ended, as it was told to")
    assert f"candidate in term {term + 1}" in before
    for node, shell in shells.items():
        by_hand.signal(node, signal.SIGKILL)
        shell.wait(PATIENCE_S)
    for node in NODES:
        by_hand.start(node)
    reached(by_hand.leader)
    assert by_hand.answer(get) == GOT


def test_a_node_joins_and_another_one_leaves(by_hand: ByHand) -> None:
    """The new node gets all data and a vote. The one that was removed ends with exit code 5."""
    shells = {node: by_hand.start(node) for node in NODES}
    reached(by_hand.leader)
    put, get, _ = ASK.splitlines()
    assert by_hand.answer(put) == PUT
    by_hand.run(f"{JOIN}wait")
    reached(lambda: by_hand.status(4).get("role") == "follower")
    assert by_hand.answer(get.replace("7402", "7404")) == GOT
    assert by_hand.answer(REMOVE) == '{"id": 1}\n'
    assert shells[1].wait(PATIENCE_S) == REMOVED
    members = json.loads(by_hand.answer("curl -s localhost:7402/members"))["members"]
    assert [(member["id"], member["role"]) for member in members] == [(node, "voter") for node in (2, 3, 4)]
