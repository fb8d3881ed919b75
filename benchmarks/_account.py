"""Accounts for a session: its CPU time by kind of process, its clusters' time by phase, and its evidence.

It reads only /proc and the documented files of the store, so it works for the checkout of another release, too.
"""

from __future__ import annotations

import json
import os
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from kingslayer.clusters.agent.processes import below
from kingslayer.units import SECOND_NS

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
ENGINE = ("docker", "containerd", "runc")
SERVERS = "servers"
AGENTS = "agents"
RUNS = "run processes"
PYTEST = "pytest"
PROMPT_S = 0.005
"""A read that begins this soon after another node has acknowledged a write can show a replica that lags a little."""


class Process(NamedTuple):
    """One look at a process. With its pid, `born` tells it from every other."""

    parent: int
    born: int
    name: str
    is_agent: bool
    ticks: int


def processes() -> dict[int, Process]:
    """Return the processes of this machine by pid, without the many threads of the kernel."""
    found = {}
    for pid in (1, *below(1)):
        folder = Path(f"/proc/{pid}")
        with suppress(OSError):  # it may end while we look
            head, _, tail = (folder / "stat").read_text().rpartition(")")
            name = head.partition("(")[2]
            fields = tail.split()
            is_agent = name.startswith("python") and b"kingslayer.clusters.agent" in (folder / "cmdline").read_bytes()
            ticks = int(fields[11]) + int(fields[12])
            found[pid] = Process(int(fields[1]), int(fields[19]), name, is_agent, ticks)
    return found


class CpuAccount:
    """Adds up the CPU time of the machine's processes between looks. It misses those that begin and end in between."""

    def __init__(self) -> None:
        self.seconds: dict[str, float] = Counter()
        self._ticks = {(pid, process.born): process.ticks for pid, process in processes().items()}

    def look(self, session: int) -> None:
        """Add what each process has used since the last look. `session` is the pid of pytest."""
        found = processes()
        for pid, process in found.items():
            used = process.ticks - self._ticks.get((pid, process.born), 0)
            self._ticks[pid, process.born] = process.ticks
            if used:
                self.seconds[_kind(pid, found, session)] += used / TICKS_PER_S


def _kind(pid: int, found: dict[int, Process], session: int) -> str:
    process = found[pid]
    if pid == session:
        return PYTEST
    if process.is_agent:
        return AGENTS
    if process.name.startswith(ENGINE):
        return "Docker"
    while process.parent in found:
        if process.parent == session:
            return RUNS
        process = found[process.parent]
        if process.is_agent:
            return SERVERS
    return "other programs"


class RunFiles(NamedTuple):
    """What a run has stored."""

    folder: Path
    record: dict[str, Any]
    summary: dict[str, Any]
    events: list[dict[str, Any]]

    @property
    def stands_for_cluster(self) -> bool:
        """Whether this is the run by which its cluster is timed. Of those that share one, any will do."""
        workload = self.record["config"]["workload"]
        return all(workload < other for other in self.record.get("shared_with", ()))


def runs_in(store: Path) -> list[RunFiles]:
    """Return the runs of a store."""
    runs = []
    for folder in sorted({path.resolve().parent for path in store.glob("*/*/verdict.json")}):
        record, summary = (json.loads((folder / name).read_text()) for name in ("run.json", "verdict.json"))
        with (folder / "history.jsonl").open() as lines:
            runs.append(RunFiles(folder, record, summary, [*map(json.loads, lines)]))
    return runs


def phases_of(run: RunFiles) -> dict[str, float]:
    """Return the seconds that a run has spent in each phase."""
    seconds: dict[str, float] = Counter()
    active = set()
    phase = "baseline"
    before_ns = 0
    for event in run.events:
        seconds[phase] += (event["time"] - before_ns) / SECOND_NS
        before_ns = event["time"]
        if event["f"] == "final":
            phase = "last phase"
        elif event["process"] == "nemesis" and phase != "last phase":
            if event["f"] == "inject" and event["type"] == "invoke":
                active.add(event.get("key"))
            elif event["f"] == "heal" and event["type"] != "invoke":
                active.discard(event.get("key"))
            phase = "faults" if active else "waits"

    started_s = datetime.strptime(run.record["started"], "%Y%m%dT%H%M%S.%f").replace(tzinfo=UTC).timestamp()
    recorded_s = (run.folder / "history.jsonl").stat().st_mtime
    seconds["boot and measuring"] = recorded_s - before_ns / SECOND_NS - started_s
    seconds["checks and report"] = max(path.stat().st_mtime for path in run.folder.iterdir()) - recorded_s
    return seconds


def cells_of(run: RunFiles) -> set[str]:
    """Return the cells of the promises' grid for which a run has evidence."""
    evidence = run.summary.get("evidence", {})
    return {f"{promise} under {fault}" for promise, faults in evidence.items() for fault in faults if fault != "all"}


def situations_of(run: RunFiles) -> set[str]:
    """Return the situations of its scenario and the life cycles that a run has reached."""
    config = run.record["config"]
    situations = set()
    for check in run.summary.get("checks", ()):
        counted = [name for name, count in check.get("counts", {}).items() if count]
        if check["name"] == "scenario":
            situations |= {f"{config['nemesis'][0]}: {name}" for name in counted}
        elif check["name"].startswith("life cycle"):
            situations |= {f"{config['workload']} {check['name']}: {name}" for name in counted}
    return situations


def prompt_reads_of(run: RunFiles) -> int:
    """Return how many reads began within PROMPT_S after another node had acknowledged a change of their key."""
    changes = {}
    count = 0
    for event in run.events:
        key = str(event.get("key"))
        if event["f"] in ("write", "cas") and event["type"] == "ok":
            changes[key] = event
        elif event["f"] == "read" and event["type"] == "invoke" and (change := changes.get(key)):
            count += change["node"] != event["node"] and event["time"] - change["time"] <= PROMPT_S * SECOND_NS
    return count
