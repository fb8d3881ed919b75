"""The state of everything on a node that faults may change, as the kernel reports it. See `Node.condition`."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection, Sequence

from kingslayer.clusters.agent.data_files import files_below
from kingslayer.clusters.agent.processes import AgentRefusal, thread_states, tool
from kingslayer.clusters.agent.rights import as_server

QUEUES = "/proc/net/netfilter/nfnetlink_queue"


def network() -> dict[str, list[str]]:
    """Return the firewall's rules, and the numbers of the packet queues."""
    rules: list[str] = []
    with contextlib.suppress(AgentRefusal):  # without iptables there are no rules of ours
        rules = tool(["iptables", "-S"]).splitlines()
    return {"rules": rules, "queues": [f"queue {line.split()[0]}" for line in lines(QUEUES)]}


def mounts() -> dict[str, str]:
    """Return each mount point, by the mount's description (point, options, root, type)."""
    points = {}
    for line in lines("/proc/self/mountinfo"):
        fields, _, file_system = line.partition(" - ")
        root, point, options = fields.split()[3:6]
        points[f"{point} {options} of {root} on {file_system}"] = point
    return points


def own_mounts(folder: str, inherited: Collection[str]) -> list[str]:
    """Return the mounts in a node's folder, and all others that it did not inherit.

    A namespace starts with copies of the host's mounts. They may go at any time, when the host removes their places.
    """
    all_mounts = mounts().items()
    return sorted(
        description
        for description, point in all_mounts
        if f"{point}/".startswith(f"{folder}/") or description not in inherited
    )


def limits(pid: int) -> list[str]:
    """Return the limits of a process, one in each line: name, soft, hard, unit."""
    return [" ".join(line.split()) for line in lines(f"/proc/{pid}/limits")[1:]]


def held(pids: Collection[int]) -> list[str]:
    """Return a line for each process of the server that is stopped or traced."""
    stopped = ["a process of the server is stopped" for pid in pids if "T" in thread_states(pid)]
    tracer_lines = [line for pid in pids for line in lines(f"/proc/{pid}/status") if line.startswith("TracerPid:")]
    return stopped + ["a process of the server is traced" for line in tracer_lines if line.split()[1] != "0"]


def names(pids: Collection[int]) -> list[str]:
    """Return the names of processes, without those that have ended."""
    return sorted(name for pid in pids for name in lines(f"/proc/{pid}/comm"))


def memory_bytes(pids: Collection[int]) -> int:
    """Return the resident memory of some processes."""
    return sum(int(line.split()[1]) for pid in pids for line in lines(f"/proc/{pid}/statm")) * os.sysconf("SC_PAGESIZE")


def disk_bytes(folder: str) -> int:
    """Return the space that the files below a folder take."""
    return sum(status.st_blocks * 512 for _, status in files_below(folder, as_server))


def lines(path: str) -> Sequence[str]:
    """Return a file's lines; none if there is no such file."""
    try:
        with open(path) as file:
            return file.read().splitlines()
    except OSError:
        return []
