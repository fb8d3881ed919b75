"""What the agent's parts share: the server and its processes, the node's folder, the firewall, and the event loop."""

from __future__ import annotations

import contextlib
import functools
import os
import selectors
import signal
import time
from typing import TYPE_CHECKING, Any

from kingslayer.clusters.agent.firewall import Firewall
from kingslayer.clusters.agent.jobs import Jobs
from kingslayer.clusters.agent.processes import OUTPUT_BYTES, AgentRefusal, descendants, is_runtime, parents
from kingslayer.clusters.agent.rights import as_server, spawn

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Callable, Mapping

    from kingslayer.clusters.agent.children import Children
    from kingslayer.clusters.agent.output import Output
    from kingslayer.clusters.agent.seccomp import Seccomp

KILL_TIMEOUT_S = 2.0


def answers(addresses: Mapping[str, str], misled: Mapping[str, str]) -> dict[str, str]:
    """Return the address to which each name leads, or "". `misled` has the names that lead to another name, or ""."""
    return {name: addresses.get(misled.get(name, name), "") for name in addresses}


class Machine:
    """The node as the agent sees it.

    Args:
        reply: sends a message to the harness.

    Attributes:
        name: the node's host name; "" on a machine of the user's, which keeps its own.
        hosts: the addresses of all nodes, by their host names.
        misled: the names that lead to another node, each with that node's name; "" for a name that has vanished.
        is_container: whether /etc is the node's own.
        image_hosts: for each name in the last server's image, the node that it stands for, or else its address.
        ip: the node's address.
        when_moved: each is called after nodes have moved, with their new addresses by their old ones.
        peers: the addresses of the other nodes.
        probe_ports: the port for test packets of each address that does not listen on the usual port.
        folder: the node's folder, where the server's data is.
        logs: the folder of the server's logs. It is `folder`, unless that has a disk of its own.
        server: the server process; None if it is dead.
        foreign: whether the server is not a child of the agent, but every other process that the agent sees.
        has_own_pids: whether the node has a PID namespace of its own.
        sent: the signals that the harness has sent to this server.
        ends: servers that ended although the harness ended none: when (CLOCK_MONOTONIC in ns), and the other fields of
            kingslayer.api.nodes.ServerEnd.
        children: notices the crashes of the server's descendants; None before the first server.
        born_ns, output: when the last server started (CLOCK_MONOTONIC), and what copies its output to its log.
        stalls: when the machine did not run: begin and end (CLOCK_MONOTONIC in ns).
        select: waits for the selector, for at most this many seconds.
        spawn: starts a child of the agent; see rights.spawn.
        stopped: called with the id and the status of each thread that the agent traces, when it stops.
        untraced: returns a context in which the agent traces no thread, so that another process can.
        image: descriptors of the last server's root folder and mounts, if it ran in an image. They keep all mounted
            when the server dies, because unmounting flushes the node's disk, and a power failure must not.
    """

    def __init__(self, reply: Callable[[dict[str, Any]], None]) -> None:
        self.reply = reply
        self.selector = selectors.PollSelector()  # unlike epoll, it lets a held call hand its CPU straight to us
        self.select: Callable[[float], list[tuple[selectors.SelectorKey, int]]] = self.selector.select
        self.jobs = Jobs(self.selector)
        self.name = ""
        self.hosts: dict[str, str] = {}
        self.misled: dict[str, str] = {}
        self.is_container = False
        self.image_hosts: dict[str, str] = {}
        self.ip = ""
        self.when_moved: list[Callable[[Mapping[str, str]], None]] = []
        self.peers: list[str] = []
        self.probe_ports: dict[str, int] = {}
        self.folder = "/"
        self.logs = self.folder
        self.server: subprocess.Popen[bytes] | None = None
        self.foreign = False
        self.has_own_pids = False
        self.sent: set[int] = set()
        self.ends: list[tuple[int, dict[str, Any]]] = []
        self.children: Children | None = None
        self.born_ns = 0
        self.output: Output | None = None
        self.stalls: list[tuple[int, int]] = []
        self.spawn: Callable[..., subprocess.Popen[bytes]] = spawn
        self.stopped: Callable[[int, int], None] = lambda thread, status: None
        self.untraced: Callable[[], contextlib.AbstractContextManager[None]] = contextlib.nullcontext
        self.image: list[int] = []

    @functools.cached_property
    def firewall(self) -> Firewall:
        """The agent's own rules in the node's firewall."""
        return Firewall()

    @functools.cached_property
    def seccomp(self) -> Seccomp:
        """The filter of system calls, which all later children get. Raises AgentRefusal if this kernel has none."""
        from kingslayer.clusters.agent.seccomp import Seccomp  # late: the harness imports this file on Windows, too

        seccomp = Seccomp(self.selector)
        self.spawn = seccomp.spawn
        self.select = seccomp.select
        return seccomp

    def answers(self) -> dict[str, str]:
        """Return the address to which each machine's name leads here, or "". As a pod does, a node knows its own."""
        return answers(self.hosts, {name: to for name, to in self.misled.items() if name != self.name})

    def family(self) -> list[int]:
        """Return the server's process and all processes below it; empty if the server is dead."""
        self.reap()
        if self.foreign:  # in a user's container, all processes but the agent's and runc's belong to the server
            parent_of = parents()
            foreign_pids = parent_of.keys() - {os.getpid()} - descendants(os.getpid(), parent_of)
            return sorted(pid for pid in foreign_pids if not is_runtime(pid))
        return [self.server.pid, *descendants(self.server.pid, parents())] if self.server else []

    def reap(self) -> None:
        """Collect every child that has ended: the server, commands, and orphans of the server."""
        with contextlib.suppress(ChildProcessError):
            while True:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if not pid:
                    return
                if os.WIFSTOPPED(status):
                    self.stopped(pid, status)
                elif self.server is not None and pid == self.server.pid:
                    code = os.waitstatus_to_exitcode(status)
                    self.server.returncode = code
                    self.server = None
                    if self.output:
                        self.output.flush()
                    # The server died of a signal that the harness sent, or exited after a signal other than a pause.
                    ended_by_harness = -code in self.sent if code < 0 else self.sent - {signal.SIGSTOP, signal.SIGCONT}
                    if self.children:
                        self.children.server_ended(code, is_recorded=not ended_by_harness)
                    if not ended_by_harness:
                        self.note_end(code)
                elif (message := self.jobs.finish(pid, os.waitstatus_to_exitcode(status))) is not None:
                    self.reply(message)

    def note_signal(self, number: int) -> None:
        """Note that the harness is about to signal the server. It has not caused the crashes so far."""
        if self.children:
            self.children.look()
        self.sent.add(number)

    def note_end(self, code: int) -> None:
        """Record in `ends` that the server has exited by itself, with its exit code and the end of its output."""
        now_ns = time.monotonic_ns()
        tail = b""
        assert self.output is not None
        path = self.output.path
        with contextlib.suppress(OSError), as_server(path), open(os.open(path, os.O_NONBLOCK), "rb") as file:
            log_size = file.seek(0, os.SEEK_END)
            file.seek(max(self.output.start, log_size - OUTPUT_BYTES))
            tail = file.read(OUTPUT_BYTES)
        text = tail.decode(errors="replace")
        end = {"code": code, "lived_ns": now_ns - self.born_ns, "output": text, "is_cut": len(tail) == OUTPUT_BYTES}
        self.ends.append((now_ns, end))

    def close_output(self) -> None:
        """Write the rest of the last server's output to its log. All of its processes must be dead."""
        if self.output:
            self.output.close()
            self.output = None

    def kill_all(self) -> None:
        """Kill every process below the agent."""
        self.note_signal(signal.SIGKILL)
        self.kill(lambda: descendants(os.getpid(), parents()))

    def kill(self, find: Callable[[], set[int]]) -> None:
        """Kill the processes that `find` returns, until it returns none."""
        deadline = time.monotonic() + KILL_TIMEOUT_S
        while pids := find():
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            if time.monotonic() > deadline:
                raise AgentRefusal(f"the processes {sorted(pids)} are still running after SIGKILL")
            time.sleep(0.001)
            self.reap()

    def release_image(self) -> None:
        """Let the image of a dead server be unmounted."""
        while self.image:
            os.close(self.image.pop())

    def strays(self) -> set[int]:
        """Return the processes that earlier servers have left running."""
        expected = {*self.jobs.running, *self.family()}
        parent_of = parents()
        return descendants(os.getpid(), parent_of).difference(
            expected, *(descendants(pid, parent_of) for pid in expected)
        )


class Part:
    """A part of the node that faults act on, such as its clocks. Each has a file of its own, with the part's name.

    The harness calls the methods `do_…`. Their names and arguments are those of the part's protocol in
    kingslayer.api.parts. A node has only the parts that it was made with.
    """

    def __init__(self, machine: Machine) -> None:
        self.machine = machine

    def server_started(self) -> None:
        """Act on a server that was just started."""

    def tick(self) -> float | None:
        """Do what is due; return the seconds until the next call is needed, or None."""
        return None

    def heal(self) -> None:
        """End every fault of this part. When a node is wiped, its processes are dead by then."""

    def close(self) -> None:
        """End every fault at the end of the agent. All processes are dead by then."""
        self.heal()

    def condition(self) -> dict[str, list[str]]:
        """Return the part's lines for `Node.condition`, by topic."""
        return {}
