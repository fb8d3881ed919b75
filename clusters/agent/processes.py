"""Trees of processes: their descent, their state and their signals. Also the tools that the agent runs.

The harness uses these functions for the processes of its own machine, so "paused" means the same everywhere.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import time
from collections.abc import Callable, Collection, Iterable

TOOL_TIMEOUT_S = 5.0
LOAD_TIMEOUT_S = 2.0
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36

OUTPUT_BYTES = 32 << 10
"""How much is kept of the last output of a server that exits by itself: enough for a panic with its stack trace."""
HARNESS_SOCKET = "/run/kingslayer-harness"
"""Where the agent of a container finds the harness; see backends/bypass.py."""
OWNERS = ".kingslayer-owners"
"""At the top of an unpacked image: a JSON list with the path, user, group and mode of each file that has lost them."""

LIBC = ctypes.CDLL(None if os.name == "posix" else "msvcrt", use_errno=True)  # the simulator imports this on Windows


class AgentRefusal(Exception):
    """The agent cannot do what was asked. The message is sent to the harness."""


def linux_version() -> tuple[int, ...]:
    """Return the first two numbers of the kernel's version."""
    return tuple(int(part) for part in os.uname().release.split(".")[:2] if part.isdigit())


def parse_stat(line: str) -> tuple[int, str]:
    """Return the parent's pid and the state letter from a line of /proc/PID/stat.

    The process's name in brackets may contain anything, also brackets and spaces.
    """
    state, parent = line.rpartition(")")[2].split()[:2]
    return int(parent), state


def parents() -> dict[int, int]:
    """Return the parent of every process, by pid."""
    parent_of = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{name}/stat") as file:  # it may end while we look
            parent_of[int(name)] = parse_stat(file.read())[0]
    return parent_of


def is_runtime(pid: int) -> bool:
    """Return whether a process is still runc, which starts the program of a `docker exec` or of a health check.

    It has several threads and is about to call exec. That call and a tracer of these threads would wait for each other.
    """
    with contextlib.suppress(OSError), open(f"/proc/{pid}/comm", "rb") as file:
        return file.read().startswith(b"runc:[")
    return False


def wait_until_loaded(pid: int) -> None:
    """Wait until the kernel has loaded the program of a new child, or the child has ended.

    Popen returns in the middle of exec, when the child has neither its program nor a vDSO. Its command line comes last.
    """
    deadline_s = time.monotonic() + LOAD_TIMEOUT_S
    with contextlib.suppress(OSError):
        while time.monotonic() < deadline_s:
            with open(f"/proc/{pid}/cmdline", "rb") as words, open(f"/proc/{pid}/stat") as stat:
                if words.read(1) or parse_stat(stat.read())[1] == "Z":
                    return
            time.sleep(0.001)


def descendants(root: int, parent_of: dict[int, int]) -> set[int]:
    """Return the pids below `root` in a {pid: parent} table."""
    tree = {root}
    grew = True
    while grew:
        children = {pid for pid, parent in parent_of.items() if parent in tree}
        grew = not children <= tree
        tree |= children
    return tree - {root}


def below(root: int) -> list[int]:
    """Return the pids of all processes below `root`, each after its parent."""
    # `parents` reads every process, so use it only if the kernel does not list children.
    parent_of = None if os.path.exists("/proc/thread-self/children") else parents()
    pids = [root]
    for pid in pids:  # breadth first: the list grows during the loop
        pids += _children(pid) if parent_of is None else [child for child in parent_of if parent_of[child] == pid]
    return pids[1:]


def _children(pid: int) -> list[int]:
    children: list[int] = []
    with contextlib.suppress(OSError):  # the process, or one of its threads, may end while we look
        for task in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{task}/children") as file:
                children += map(int, file.read().split())
    return children


def signal_all(find: Callable[[], list[int]], number: int, spared: Collection[int] = ()) -> set[int]:
    """Send a signal to all processes that `find` returns, such as those below one process. Return their pids.

    Parents come first: a script whose child has ended would run its next line. SIGSTOP and SIGKILL also reach the
    processes that are started meanwhile.
    """
    sent: set[int] = set()
    while pids := [pid for pid in find() if pid not in sent and pid not in spared]:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, number)
        sent.update(pids)
        if number not in (signal.SIGSTOP, signal.SIGKILL):
            break
    return sent


def thread_states(pid: int) -> list[str]:
    """Return the state letter of every thread of a process; empty if it has ended."""
    states = []
    with contextlib.suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{task}/stat") as file:
                states.append(parse_stat(file.read())[1])
    return states


def judge(states: list[str]) -> str:
    """Return the state of a living server from the state letters of its threads: paused if all of them are stopped."""
    alive = [state for state in states if state not in "ZX"]
    return "paused" if alive and set(alive) == {"T"} else "running"


def state_of(pids: Iterable[int]) -> str:
    """Return the state of some processes together: dead if all have ended, paused if all others are stopped."""
    states = [state for pid in pids for state in thread_states(pid)]
    return judge(states) if set(states) - {"Z", "X"} else "dead"


def adopt_orphans() -> None:
    """Become the parent of all processes below this one whose own parent ends, so that none escapes."""
    LIBC.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def die_with(parent_pid: int, number: int = 0) -> None:
    """In a child: let it get this signal, or SIGKILL, when its parent ends, even if that is killed by SIGKILL."""
    LIBC.prctl(PR_SET_PDEATHSIG, number or signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent_pid:  # the parent ended before the call above
        os._exit(127)


def tool(argv: list[str], text: str = "") -> str:
    """Run a quick tool of the operating system and return its output.

    Raises:
        AgentRefusal: it is missing, or it failed.
    """
    import subprocess  # a supervisor must start quickly, and runs no tool

    try:
        done = subprocess.run(argv, input=text.encode(), capture_output=True, timeout=TOOL_TIMEOUT_S)  # noqa: S603
    except FileNotFoundError:
        raise AgentRefusal(f"{argv[0]} is not installed on the node") from None
    if done.returncode:
        raise AgentRefusal(f"`{' '.join(argv)}` failed: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout.decode(errors="replace")


def call(name: str, *args: object) -> None:
    """Call a function of the C library.

    Raises:
        OSError: it did not return 0.
    """
    if getattr(LIBC, name)(*args):
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")
