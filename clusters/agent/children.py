"""Notices the crashes of a server's descendants, such as a worker that its master replaces at once."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from kingslayer.clusters.agent import process_ends, seccomp
from kingslayer.clusters.agent.rights import as_server

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

BY_SIGNAL = 128
"""A shell adds this to the number of the signal that has killed its child."""
PASSED_ON_NS = 2_000_000_000
"""A server that ends this soon after its child, and with the same signal, is a start script that passes the end on."""
YOUNG_NS = 1_000_000_000
"""A new process may soon call exec, so its name is read at each look. An older one is read once in this time."""
CRASHES_MAX = 20_000
"""All crashes must fit into one reply of the agent. Beyond this number, only a new name or signal is kept."""
NAME_BYTES_MAX = 15
"""The length at which Linux cuts the name of a process."""
UNWATCHED = "that needs root, or Linux 6.15"


class Process(NamedTuple):
    """What /proc says about a process. `status` is its wait status if it is a zombie, and else 0."""

    name: str
    parent: int
    session: int
    has_threads: bool
    status: int


class Child:
    """A descendant of the server that the agent has seen alive."""

    def __init__(self, process: Process, now_ns: int) -> None:
        self.process = process
        self.first_seen_ns = now_ns
        self.last_read_ns = now_ns
        self.is_judged = False


class Children:
    """Follows the descendants of each server, from its start until it fails or the harness kills it.

    Args:
        sent: the set in which the agent keeps the signals that the harness has sent to the server.
        call_filter: returns the filter of the server's system calls.
        has_own_pids: whether the node has a PID namespace of its own.

    Attributes:
        server: the pid of the server whose descendants are followed; 0 for none.
        crashes: when each was noticed (CLOCK_MONOTONIC in ns), and the other fields of api.nodes.ChildCrash.
    """

    def __init__(self, sent: set[int], call_filter: Callable[[], seccomp.Seccomp], *, has_own_pids: bool) -> None:
        self.crashes: list[tuple[int, dict[str, Any]]] = []
        self._sent = sent
        self._born_ns = 0
        self._argv: Sequence[str] = ()
        self._source = process_ends.best_source(has_own_pids=has_own_pids)
        self.server = 0
        self._children: dict[int, Child] = {}
        self._listed: set[int] = set()
        self._signalled: set[tuple[int, int]] = set()
        self._kinds: set[tuple[str, int]] = set()
        self._next_look_s = 0.0

        # A wait status does not say who sent the signal. gunicorn, for one, ends a slow worker with SIGABRT.
        if self._source and not seccomp.obstacle():
            call_filter().watch(seccomp.KILLS, self._note_sender)

    @property
    def why_unwatched(self) -> str:
        """Why this kernel cannot be asked; empty if it can."""
        return "" if self._source else UNWATCHED

    def reset(self, argv: Sequence[str]) -> None:
        """Forget the processes of the last server. Call it before the next one starts, with its command."""
        self.server = 0
        self._argv = argv
        if self._source:
            self._source.ends(self._listed)  # what the last server has left is of no interest
        self._children.clear()
        self._signalled.clear()
        self._listed.clear()
        self._born_ns = time.monotonic_ns()

    def server_ended(self, code: int, *, is_recorded: bool) -> None:
        """Take a last look, because the orphans of a failed server may die in any way.

        Args:
            is_recorded: whether the end is among `Machine.ends`.
        """
        self.look()
        if is_recorded and self.crashes and self._is_passed_on(code):
            self.crashes.pop()  # it is judged as the end of the server
        if code:  # a start script that succeeds may leave the server running
            self.server = 0

    def forget_crashes(self) -> None:
        """Forget all crashes."""
        self.server = 0
        self.crashes.clear()
        self._kinds.clear()

    def tick(self) -> float | None:
        """Take a look if one is due; return the seconds until the next one."""
        if not (self._source and self.server):
            return None
        if time.monotonic() >= self._next_look_s:
            self.look()
        return max(0.001, self._next_look_s - time.monotonic())

    def look(self) -> None:
        """Find the new descendants, and note those that have crashed."""
        if self._source is None:
            return
        self._next_look_s = time.monotonic() + self._source.look_s
        listed = {int(name) for name in os.listdir("/proc") if name.isdigit()}
        gone = self._listed - listed
        for pid in sorted(listed - self._listed):
            self._follow(pid)
        self._listed = listed
        self._read_again()

        ends = self._source.ends(gone)
        parent_of = {end.pid: end.parent for end in ends}
        for end in ends:
            if _crash_signal(end.status) and self._is_descendant(end.pid, parent_of):
                self._note(end.pid, end.status, end.name)
        for pid in gone:
            self._children.pop(pid, None)

    def _follow(self, pid: int) -> None:
        process = _read(pid)
        if self._source and process and self._is_descendant(pid, {}):
            self._children[pid] = Child(process, time.monotonic_ns())
            self._source.follow(pid)

    def _read_again(self) -> None:
        """Bring the names up to date, and note the crashed zombies, whose parent may never collect them."""
        now_ns = time.monotonic_ns()
        for pid, child in self._children.items():
            is_due = now_ns - child.first_seen_ns < YOUNG_NS or now_ns - child.last_read_ns >= YOUNG_NS
            process = _read(pid) if is_due else None
            if process is None:
                continue
            child.last_read_ns = now_ns
            child.process = process._replace(has_threads=process.has_threads or child.process.has_threads)
            if _crash_signal(process.status):
                self._note(pid, process.status, process.name)

    def _is_descendant(self, pid: int, parent_of_dead: dict[int, int]) -> bool:
        """Return whether a process comes from the server, and not from a command of the harness."""
        if not self.server or pid == self.server:
            return False
        visited = set()
        while pid > 0 and pid not in visited:
            if pid == self.server or pid in self._children:
                return True
            visited.add(pid)
            process = _read(pid)
            if process and process.session == self.server:  # an orphan keeps its session
                return True
            pid = process.parent if process else parent_of_dead.get(pid, 0)
        return False

    def _note(self, pid: int, status: int, name: str) -> None:
        """Record that a descendant has died of a crash signal, unless somebody else has sent that."""
        child = self._children.get(pid)
        if child:
            if child.is_judged:
                return
            child.is_judged = True
            if child.process.has_threads or not name:  # accounting names the thread that happened to end last
                name = child.process.name

        name = program_name(name, self._argv)
        number = _crash_signal(status)
        is_killed = (pid, number) in self._signalled or not self._sent.isdisjoint((number, signal.SIGKILL))
        is_redundant = len(self.crashes) >= CRASHES_MAX and (name, number) in self._kinds
        if is_killed or is_redundant or not self.server:
            return
        now_ns = time.monotonic_ns()
        self._kinds.add((name, number))
        self.crashes.append((now_ns, {"name": name, "signal": number, "lived_ns": now_ns - self._born_ns}))

    def _is_passed_on(self, code: int) -> bool:
        """Return whether the server's exit code only repeats the last crash of a child."""
        crashed_ns, crash = self.crashes[-1]
        is_recent = crashed_ns >= max(self._born_ns, time.monotonic_ns() - PASSED_ON_NS)
        return is_recent and crash["signal"] in (-code, code - BY_SIGNAL)

    def _note_sender(self, call: seccomp.SystemCall) -> bool:
        """Note to which other processes a crash signal is being sent, and let the call go on."""
        number = call.arguments[1] & 0xFFFFFFFF
        with contextlib.suppress(OSError, ValueError, IndexError):  # the sender may be gone, or name no process
            sender = _field(f"/proc/{call.thread}/status", "Tgid")
            # A handler of crashes sends the signal to its own process again.
            self._signalled.update((pid, number) for pid in self._receivers(call, sender) if pid != sender)
        return False

    def _receivers(self, call: seccomp.SystemCall, sender: int) -> list[int]:
        target = int.from_bytes(call.arguments[0].to_bytes(8, "little")[:4], "little", signed=True)
        if call.name == "pidfd_send_signal":
            with as_server():
                return [_field(f"/proc/{call.thread}/fdinfo/{target}", "Pid")]
        if target > 0:
            return [target]

        group = -target or os.getpgid(sender)
        self.look()
        members = []
        for pid in self._children:
            with contextlib.suppress(ProcessLookupError):
                if target == -1 or os.getpgid(pid) == group:
                    members.append(pid)
        return members


def program_name(name: str, argv: Sequence[str]) -> str:
    """Return the name that a child would have if its server, with this command, were not started through a loader.

    The harness starts a copied program as `LOADER --library-path FOLDERS PROGRAM`. Linux names it after the loader.
    """
    if len(argv) > 3 and argv[1] == "--library-path" and name == _name_of(argv[0]):
        return _name_of(argv[3])
    return name


def _name_of(program: str) -> str:
    return os.fsencode(os.path.basename(program))[:NAME_BYTES_MAX].decode(errors="replace")


def _crash_signal(status: int) -> int:
    """Return the crash signal in a wait status; 0 if the process has ended in any other way."""
    number = os.WTERMSIG(status) if os.WIFSIGNALED(status) else 0
    return number if number in seccomp.CRASH_SIGNALS else 0


def _read(pid: int) -> Process | None:
    """Return what /proc says about a process; None if it is gone."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            head, _, tail = file.read().rpartition(b")")
        fields = tail.split()  # proc(5) gives the first of these the number 3
        return Process(
            name=head.partition(b"(")[2].decode(errors="replace"),
            parent=int(fields[1]),
            session=int(fields[3]),
            has_threads=int(fields[17]) > 1,
            status=int(fields[49]) if fields[0] == b"Z" else 0,
        )
    except (OSError, IndexError):
        return None


def _field(path: str, name: str) -> int:
    """Return a number from a file of /proc that has lines such as "Pid: 7"."""
    with open(path, errors="replace") as file:
        return int(file.read().split(f"\n{name}:")[1].split()[0])
