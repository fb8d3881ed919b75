"""`kill -9` of the harness during every kind of fault, on each backend."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

import pytest

from kingslayer.clusters.agent.processes import descendants, parents
from kingslayer.clusters.backends.active_runs import known_runs
from kingslayer.nemesis import FAMILIES, family
from tests.clusters.systems.described.test_shared_services import FAULTS as OF_SERVICES
from tests.support.real.own_cache import environment
from tests.support.real.remains import containers, remains
from tests.support.real.waiting import until_now

pytestmark = pytest.mark.real

COMMAND = "from kingslayer.harness.cli.main import main; main()"
NODES = ["n1", "n2", "n3"]
TOGETHER = (
    {"partition": NODES, "clock": NODES, "freeze": NODES, "access": NODES, "pause": NODES},
    {"packets": NODES, "kill": ["n1"], "power": ["n2"], "disk": ["n3"]},
    {"process": NODES},
    {"dns": NODES, "move": NODES},
    {"membership": NODES},
    {"damage": NODES},
)
"""The kinds of faults that are active at the same time, each with the nodes that it may hit."""

AT_POINTS = (
    ({"crash-point": ["n1"], "function-point": ["n2"]}, "TracerPid:\t[1-9]"),
    ({"oversleep": NODES}, "TracerPid:\t[1-9]"),
    ({"lag": NODES}, "State:\tT"),
)
"""Faults whose injection lasts, each with what /proc says of a server meanwhile."""
LASTING = {
    "crash-point": {"site": "none", "during": "work"},
    "function-point": {"site": "main.main", "during": "work"},
    "lag": {"behind_s": 300, "during": "work"},
    "oversleep": {"site": "main.main"},
}

SEED = 4
BEGIN_S, END_S = 1.0, 300.0
IMAGE_S = 200.0  # the first run on a machine makes the image


@contextmanager
def run_with(faults: Mapping[str, list[str]], backend: str, folder: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Start a run whose faults would last for minutes, and kill it at the end."""
    random = Random(SEED)
    steps = [
        {"fault": number, "kind": kind, "start_s": BEGIN_S, "stop_s": END_S, "params": family(kind).plan(random, nodes)}
        for number, (kind, nodes) in enumerate(faults.items())
    ]
    for step in steps:
        step["params"] |= LASTING.get(step["kind"], {})
    (folder / "schedule.json").write_text(json.dumps({"steps": steps}))
    system = "etcd" if {"function-point", "oversleep"} & {*faults} else "coordinator"  # these need a Go server
    options = []
    if "move" in faults:
        system, options = "etcd", ["--option", "by_name=on"]
    words = [system, *options, "--nodes", "3", "--backend", backend, "--rate", "100", "--time-limit", str(END_S + 10)]
    argv = [sys.executable, "-c", COMMAND, "run", *words, "--schedule", "schedule.json"]
    with (folder / "said").open("wb") as said:
        run = subprocess.Popen(argv, cwd=folder, env=environment(folder, system), stdout=said, stderr=said)
    try:
        yield run
    finally:
        run.kill()
        run.wait()


def active(folder: Path) -> int:
    """Return how many faults were injected and verified."""
    history = folder / "store/latest/history.jsonl"
    events = history.read_text().splitlines() if history.exists() else ()
    return sum('"process":"nemesis","type":"ok","f":"inject"' in event for event in events)


def started_at(pid: int) -> str | None:
    """Return the start time of a process, which tells it from a later one with the same pid; None if it has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return None if fields[0] in "ZX" else fields[19]


def test_every_kind_of_fault_is_tried() -> None:
    """The next test covers every family of faults."""
    on_servers = {"admin", "operate", "upgrade", "rolling-restart"}  # they change only servers and their data
    in_harness = {name for name, each in FAMILIES.items() if each.needs_relays} | {"idle", "grow"}  # they end with it
    tried = [kind for faults in (*TOGETHER, LASTING) for kind in faults]
    assert sorted(tried) == sorted(FAMILIES.keys() - on_servers - in_harness - OF_SERVICES.keys())


def is_shown(sign: str, run: subprocess.Popen[bytes]) -> bool:
    """Say whether the status of a process of a run matches. Those in containers are not its descendants."""
    pids = [*map(str, descendants(run.pid, parents()))]
    for name in (each.removeprefix("container ") for run_id in known_runs() for each in containers(run_id)):
        pids += subprocess.run(["docker", "top", name, "-o", "pid"], capture_output=True, text=True).stdout.split()
    for pid in pids:
        with suppress(OSError):
            if re.search(sign, Path(f"/proc/{pid}/status").read_text()):
                return True
    return False


@pytest.mark.parametrize(
    ("faults", "sign"),
    [pytest.param(each, "", id="-".join(each)) for each in TOGETHER]
    + [pytest.param(each, sign, id="-".join(each), marks=pytest.mark.soak) for each, sign in AT_POINTS],
)
def test_nothing_of_a_killed_run_is_left(
    faults: Mapping[str, list[str]], sign: str, backend_name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """5 s after `kill -9` every process and container of the run is gone. The next run removes the rest."""
    with run_with(faults, backend_name, tmp_path) as run:
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))  # as for the run, whose lock is there
        until_now(lambda: known_runs() != {} or run.poll() is not None, "the run has a folder", IMAGE_S)

        def is_active() -> bool:
            return is_shown(sign, run) if sign else active(tmp_path) == len(faults)

        until_now(lambda: is_active() or run.poll() is not None, "every fault is active", 60)
        assert run.poll() is None, (tmp_path / "said").read_text()
        (run_id,) = known_runs()
        living = {pid: started_at(pid) for pid in descendants(run.pid, parents())}
        assert len([start for start in living.values() if start]) >= len(NODES)
        assert len(containers(run_id)) == (len(NODES) if backend_name == "docker" else 0)
        run.send_signal(signal.SIGKILL)
        run.wait()

        left: list[str] = []

        def ended() -> bool:
            left[:] = [f"process {pid}" for pid, start in living.items() if start and started_at(pid) == start]
            left.extend(containers(run_id))
            return not left

        try:
            until_now(ended, "all of it has ended")
        except AssertionError as error:
            raise AssertionError(f"{error}; left: {left}") from None
        assert remains(run_id, sweep=True) == []
