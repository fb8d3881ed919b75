"""All processes below a supervisor on this machine.

Linux keeps them there. On macOS they are searched for, and platforms/processes.py says which are missed.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from functools import partial

from kingslayer.clusters.agent import processes as linux
from kingslayer.platforms import IS_LINUX

PR_SET_DUMPABLE = 4


def keep_together() -> None:
    """In a supervisor, before it starts its command: make sure that orphans still count as below it."""
    if IS_LINUX:
        linux.adopt_orphans()
    else:
        os.environ[_mark(os.getpid())] = "1"


def die_with(parent_pid: int, number: int) -> None:
    """In a child: let it get a signal when its parent ends, even by SIGKILL. macOS cannot do that."""
    if IS_LINUX:
        linux.die_with(parent_pid, number)


def forbid_core_dump() -> None:
    """Let this process end by any signal without a core dump. macOS writes none by default."""
    if IS_LINUX:
        linux.LIBC.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0)


def below(root: int) -> list[int]:
    """Return the pids of all processes below a supervisor, each after its parent."""
    return linux.below(root) if IS_LINUX else list(_stopped_by_pid(root))


def signal_below(root: int, number: int, spared: Collection[int] = ()) -> set[int]:
    """Send a signal to all processes below a supervisor, parents first, and return their pids."""
    return linux.signal_all(partial(below, root), number, spared)


def state_below(root: int) -> str:
    """Return running, paused or dead: the state of all processes below a supervisor together."""
    if IS_LINUX:
        return linux.state_of(linux.below(root))
    stopped = _stopped_by_pid(root).values()
    if not stopped:
        return "dead"
    if all(stopped):
        return "paused"
    return "running"


def _stopped_by_pid(root: int) -> dict[int, bool]:
    """Search for the processes below a supervisor, and return whether each is stopped."""
    from kingslayer.platforms import processes  # on Linux, this import would be a quarter of a supervisor's start

    family = processes.family(_mark(root), root, [root])
    return {pid: process.is_stopped for pid, process in family.items() if pid != root}


def _mark(root: int) -> str:
    """Return the name of the environment variable that all processes below a supervisor inherit."""
    return f"KINGSLAYER_BELOW_{root}"
