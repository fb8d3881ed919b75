"""The processes of this machine, by /proc on Linux and by `ps` on macOS.

On Linux, a process can adopt all orphans below it (clusters/agent/processes.py). On macOS, an orphan gets the parent 1,
so it is recognised by its session or by a variable that it has inherited. One that has neither is lost.

    python processes.py MARK SESSION

calls `kill_family`. This file imports nothing of kingslayer, so that it starts quickly.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

_HAS_PROC = os.path.exists("/proc/self/stat")


class Process(NamedTuple):
    """A process that has not ended.

    Attributes:
        parent, session: their pids.
        is_stopped: by a signal.
        has_mark: its environment has the variable that was asked for.
    """

    parent: int
    session: int
    is_stopped: bool
    has_mark: bool


def table(mark: str = "") -> dict[int, Process]:
    """Return all processes by pid. `mark` is the name of a variable, which counts if its value is 1."""
    return _from_proc(mark) if _HAS_PROC else _from_ps(mark)


def _from_proc(mark: str) -> dict[int, Process]:
    processes = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        if stat := _read(f"/proc/{name}/stat"):
            # The fields follow the command's name, which is in parentheses and may contain spaces or ")".
            state, parent, _, session = stat.rpartition(b")")[2].split()[:4]
            has_mark = bool(mark) and f"{mark}=1".encode() in _read(f"/proc/{name}/environ").split(b"\0")
            processes[int(name)] = Process(int(parent), int(session), state == b"T", has_mark)
    return processes


def _read(path: str) -> bytes:
    with suppress(OSError), open(path, "rb") as file:  # the process may end, or belong to another user
        return file.read()
    return b""


def _from_ps(mark: str) -> dict[int, Process]:
    """Return the processes that ps lists, without zombies and ps itself. `eww` adds their whole environments."""
    columns = ("pid", "ppid", "stat", "command") if mark else ("pid", "ppid", "stat")
    ps_pid, lines = _ps("axeww" if mark else "ax", *(word for name in columns for word in ("-o", f"{name}=")))
    processes = {}
    for pid, parent, state, *words in map(bytes.split, lines):
        if int(pid) != ps_pid and not state.startswith(b"Z"):
            with suppress(OSError):
                session = os.getsid(int(pid))
                processes[int(pid)] = Process(
                    int(parent), session, state.startswith(b"T"), f"{mark}=1".encode() in words
                )
    return processes


def _ps(*words: str) -> tuple[int, list[bytes]]:
    """Run ps, and return its own pid and its lines. In a group of its own, it does not get the user's Ctrl-C."""
    import subprocess  # a supervisor on Linux must start quickly

    env = {"PATH": "/bin:/usr/bin", "LC_ALL": "C", "TZ": "UTC"}
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE}
    with subprocess.Popen(["ps", *words], env=env, process_group=0, **streams) as ps:  # type: ignore[call-overload]  # noqa: S603, S607
        return ps.pid, ps.communicate()[0].splitlines()


def family(mark: str, session: int, known: Collection[int] = ()) -> dict[int, Process]:
    """Return a process tree by pid, parents first.

    Its roots are the processes that have the environment variable `mark`, belong to `session`, or are among `known`.
    """
    processes = table(mark)
    roots = [
        pid for pid, process in processes.items() if process.has_mark or process.session == session or pid in known
    ]
    members = [pid for pid in roots if processes[pid].parent not in roots]
    for pid in members:  # the list grows during the loop: a breadth-first search
        members += [child for child, process in processes.items() if process.parent == pid and child not in members]
    return {pid: processes[pid] for pid in members}


def kill_family(mark: str, session: int) -> None:
    """Kill the processes of `family`. They are stopped first, so that none starts another one unseen."""
    stopped: set[int] = set()
    while new := family(mark, session, stopped).keys() - stopped - {os.getpid()}:
        stopped |= new
        _signal(new, signal.SIGSTOP)
    _signal(stopped, signal.SIGKILL)


def _signal(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with suppress(OSError):
            os.kill(pid, number)


def boot_id() -> str:
    """Return a UUID that stays the same until this machine starts again."""
    if found := _read("/proc/sys/kernel/random/boot_id"):
        return found.decode().strip()
    import uuid

    # Without /proc, the host's name and the start time of process 1 identify the boot.
    return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{os.uname().nodename} {_ps('-p', '1', '-o', 'lstart=')[1]}"))


if __name__ == "__main__":
    kill_family(sys.argv[1], int(sys.argv[2]))
