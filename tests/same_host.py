"""The host is the same before and after a session of tests: its clock, firewall, links, mounts, devices, containers.

No process that a test started is left, either: each inherits an environment variable with the number of the session.

What living runs of somebody else have is left out, and what the engine mounts: its containers are looked at instead.

`python -m tests.same_host COMMAND…` makes one session of all the tests that a command runs.
"""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from uuid import uuid4

import pytest

from kingslayer.clusters.backends import engine, engine_runs, leftovers
from kingslayer.clusters.backends.active_runs import folder_of, known_runs

STEP_NS_MAX = 20_000_000
HOST_CHANGED = 6
"""Exit code of pytest. Failed tests give 1."""
CHANGED = "the host is not as it was before these tests"

PATIENCE_S = 20.0
"""What others start and remove meanwhile is gone by then."""

ENGINE = ("/var/lib/docker/", "/run/docker/", "/var/run/docker/")
TABLES = (["iptables", "-S"], ["iptables", "-t", "nat", "-S"], ["iptables", "-t", "mangle", "-S"], ["ip6tables", "-S"])

DEAD = "what dead runs have left"
"""Instead of the rules and links that a network comes with: those of the living are their own business."""

SESSION = "KINGSLAYER_TEST_SESSION"
"""The environment variable with the session's number."""

TRACKER = "multiprocessing.resource_tracker"
"""Python's own helper, which ends with this process."""

State = Mapping[str, frozenset[str]]


def wall_ns() -> int:
    """Return how far the time of day is ahead of the monotonic clock: a constant, unless somebody sets the clock."""
    looks = []
    for _ in range(10):
        before = time.monotonic_ns()
        now = time.time_ns()
        after = time.monotonic_ns()
        looks.append((after - before, now - (before + after) // 2))
    return min(looks)[1]


def state() -> State:
    """Return what the host has, without the engine's rules and links for networks of this project: see DEAD."""
    bridges = {f"br-{identity[:12]}": subnet for identity, subnet in networks().items()}
    theirs = [word for pair in bridges.items() for word in pair]
    return {
        "firewall": frozenset(rule for rule in firewall() if not any(word in rule for word in theirs)),
        "links": frozenset(name for name in links() if name not in bridges and bridge_of(name) not in bridges),
        "Docker networks": frozenset(other_networks()),
        "mounts": frozenset(mounts()),
        "loop devices": frozenset(loops()),
        "network namespaces": frozenset(path.name for path in Path("/run/netns").glob("*")),
        DEAD: frozenset(of_the_dead()),
    }


def firewall() -> list[str]:
    """Return every rule of every table; none of those that this user may not read."""
    rules = []
    for argv in TABLES:
        try:
            done = subprocess.run(argv, capture_output=True, text=True, timeout=20)
        except FileNotFoundError:
            continue
        rules += [f"{' '.join(argv[:-1])} {line}" for line in done.stdout.splitlines()]
    return rules


def links() -> list[str]:
    """Return the names of the network's devices, without those that the engine gives to containers."""
    return [name for _, name in socket.if_nameindex() if not re.fullmatch("veth[0-9a-f]{7}", name)]


def bridge_of(name: str) -> str:
    """Return the bridge that a device is a port of; empty where it is none's."""
    master = Path("/sys/class/net", name, "master")
    return master.resolve().name if master.exists() else ""


def mounts() -> list[str]:
    """Return where something is mounted, what, and whether it can be written; without what the engine has."""
    found = []
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        place, _, kind = line.partition(" - ")
        point, options = place.split()[4:6]
        if not point.startswith(ENGINE):
            found.append(f"{point} {options.split(',')[0]} {' '.join(kind.split()[:2])}")
    return found


def loops() -> list[str]:
    """Return what loop devices stand for, but for those whose file is in the folder of a living run."""
    files = [path.read_text().strip() for path in Path("/sys/block").glob("loop*/loop/backing_file")]
    living = tuple(str(folder_of(run)) for run, active in known_runs().items() if active)
    return [file for file in files if not file.startswith(living)]


def of_the_dead() -> list[str]:
    """Return what belongs to no active run: containers, networks and folders."""
    found = leftovers.look(docker=isinstance(engine.look(), str))
    return [name for name, wait_s in found.items() if wait_s == leftovers.UNUSED_S]


def networks() -> dict[str, str]:
    """Return the engine's networks of this project with their subnets; none where there is no engine."""
    if not isinstance(engine.look(), str):
        return {}
    with engine.connect() as client:
        rows = client.api.networks(filters={"label": engine_runs.LABEL})
    return {row["Id"]: row["IPAM"]["Config"][0]["Subnet"] for row in rows}


def other_networks() -> list[str]:
    """Return the names of the engine's networks without this project's label. A name tells who has left a bridge."""
    if not isinstance(engine.look(), str):
        return []
    with engine.connect() as client:
        rows = client.api.networks()
    return [row["Name"] for row in rows if engine_runs.LABEL not in (row["Labels"] or {})]


def left_running(number: str) -> list[str]:
    """Return the processes that tests of a session have started and that still run."""
    sign, found = f"{SESSION}={number}".encode(), []
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            if sign in (folder / "environ").read_bytes().split(b"\0"):
                command = (folder / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
                if TRACKER not in command:
                    found.append(f"{folder.name} {command[:200]}")
        except OSError:  # it has ended, or belongs to somebody else
            continue
    return found


def differences(before: State, after: State) -> list[str]:
    """Return in words what the host has and had not, or had and has not."""
    return [
        f"{part}: {verb} {item}"
        for part in before
        for verb, items in (("new is", after[part] - before[part]), ("gone is", before[part] - after[part]))
        for item in sorted(items)
        if verb == "new is" or part not in (DEAD, "loop devices")  # what others had before may well be gone
    ]


class SameHost:
    """Compares the host at the beginning and at the end; a difference fails the session, and is named."""

    def __init__(self, patience_s: float = PATIENCE_S) -> None:
        self.patience_s = patience_s
        self.before: State = {}
        self.wall_ns = 0
        self.wrong: list[str] = []
        self.number = ""

    def pytest_sessionstart(self) -> None:
        """Look how the host is, and mark the processes that will be started."""
        self.before, self.wall_ns = state(), wall_ns()
        self.number = os.environ[SESSION] = str(uuid4())

    def wrongs(self) -> list[str]:
        """Return in words what differs from the beginning."""
        running = [f"processes: still running is {process}" for process in left_running(self.number)]
        return differences(self.before, state()) + running

    def compare(self) -> None:
        """Look whether the host is as before, until it is, for a while. `wrong` then says what differs."""
        deadline = time.monotonic() + self.patience_s
        while (wrong := self.wrongs()) and time.monotonic() < deadline:
            time.sleep(0.5)
        step_ns = wall_ns() - self.wall_ns
        if abs(step_ns) > STEP_NS_MAX:
            wrong.append(f"clock: it was set by {step_ns / 1e6:+.0f} ms")
        self.wrong = wrong

    @pytest.hookimpl(trylast=True)  # after xdist has ended its workers
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Fail the session if the host differs."""
        self.compare()
        if self.wrong:
            session.exitstatus = HOST_CHANGED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Say what differs."""
        if self.wrong:
            terminalreporter.section(CHANGED, red=True)
            for line in self.wrong:
                terminalreporter.line(line)


def main(argv: Sequence[str]) -> int:
    """Check the host around a command. Sessions that run side by side would take each other's work for leftovers."""
    host = SameHost()
    host.pytest_sessionstart()
    code = subprocess.call(argv)
    host.compare()
    if host.wrong:
        print(f"{CHANGED}:", *host.wrong, sep="\n", file=sys.stderr)
    return HOST_CHANGED if host.wrong else code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
