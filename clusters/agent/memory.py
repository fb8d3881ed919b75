"""The server's memory: a limit keeps its data from growing.

The limit is the soft limit on data (RLIMIT_DATA: heap, anonymous and other private writable memory) of the running
processes. They keep what they have. Files that they map are not counted.
"""

from __future__ import annotations

import contextlib
import resource

from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.ptrace import in_child
from kingslayer.clusters.agent.rights import become_server

IGNORE_LIMIT = "/sys/module/kernel/parameters/ignore_rlimit_data"


class Memory(Part):
    """See kingslayer.api.parts.Memory."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.before: dict[int, tuple[int, int]] = {}  # soft and hard limit by pid

    def do_limit(self) -> None:
        """Limit each process of the server to the memory that it uses now, and remember the old limits."""
        with contextlib.suppress(OSError), open(IGNORE_LIMIT) as file:
            if file.read().strip() == "Y":
                raise AgentRefusal(
                    "cannot limit the server's memory: "
                    f"this kernel does not enforce RLIMIT_DATA, because {IGNORE_LIMIT} is on"
                )
        for pid in self.machine.family():
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                soft, hard = data_limits(pid)
                self.before.setdefault(pid, (soft, hard))
                data_limits(pid, (used_bytes(pid), hard))

    def do_unlimit(self) -> None:
        living = set(self.machine.family())
        for pid, limits in self.before.items():
            if pid in living:
                with contextlib.suppress(ProcessLookupError):
                    data_limits(pid, limits)
        self.before = {}

    def do_usage(self) -> list[dict[str, int | None]]:
        usages = []
        for pid in self.machine.family():
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                soft, _ = data_limits(pid)
                limit = None if soft == resource.RLIM_INFINITY else soft
                usages.append({"used_bytes": used_bytes(pid), "limit_bytes": limit})
        return usages

    def heal(self) -> None:
        self.do_unlimit()


def data_limits(pid: int, *wanted: tuple[int, int]) -> tuple[int, int]:
    """Return the soft and hard limit of a process's data, after replacing them if new ones are given."""

    def as_its_user() -> tuple[int, int]:
        with open(f"/proc/{pid}/status") as file:
            uid, gid = (int(line.split()[1]) for line in file if line.startswith(("Uid:", "Gid:")))
        become_server((uid, gid))  # in containers, root may not change the limits of others
        return resource.prlimit(pid, resource.RLIMIT_DATA, *wanted)

    soft, hard = in_child(as_its_user)
    return soft, hard


def used_bytes(pid: int) -> int:
    """Return how many bytes of data a process has."""
    with open(f"/proc/{pid}/status") as file:
        for line in file:
            if line.startswith("VmData:"):
                return int(line.split()[1]) * 1024
    raise ProcessLookupError(pid, "the process has ended")
