"""The node agent: a program on every node that serves the harness's requests.

It runs under the node's own Python, 3.9 or later. Its files are sent over stdin (see backends/agent_connection.py),
so they import only the standard library and one another.

A request is a line of JSON on stdin: {"id", "cmd", "args"}. A reply is a line on stdout: {"id", "ok"} or {"id",
"error", "errno"}. The first line is a greeting without an id. Commands of a part are named "part.command". In a
container, a socket replaces stdin and stdout after the greeting; see backends/bypass.py.

When stdin closes, the agent kills every process that it has started, heals every fault, and exits. So nothing is left
on the node if the harness is killed. The agent has one thread, and its loop never waits: slow commands are children.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import json
import os
import resource
import selectors
import signal
import socket
import subprocess
import sys
import time
from importlib import import_module
from typing import TYPE_CHECKING, Any, cast

from kingslayer.clusters.agent import condition, host_root, identity, log_filter
from kingslayer.clusters.agent.children import Children
from kingslayer.clusters.agent.data_files import data_files
from kingslayer.clusters.agent.firewall import address
from kingslayer.clusters.agent.host_files import name_user, own_shared_memory, show
from kingslayer.clusters.agent.image_root import first_start_ns, spawn_in, written
from kingslayer.clusters.agent.image_users import Users
from kingslayer.clusters.agent.jobs import LATER
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.output import LineArrivals, Output
from kingslayer.clusters.agent.prepared_files import collect
from kingslayer.clusters.agent.processes import (
    HARNESS_SOCKET,
    AgentRefusal,
    adopt_orphans,
    judge,
    thread_states,
    wait_until_loaded,
)
from kingslayer.clusters.agent.rights import (
    adopt_user,
    as_server,
    become_server_with_raw_sockets,
    has_others,
    make_folder,
    server_user,
    spawn,
)
from kingslayer.clusters.agent.wakeups import lazy_children

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kingslayer.clusters.agent.flush_delay import FlushDelay

READ_BYTES_MAX = 4 << 20  # in one reply, before base64
WAIT_S = 0.2  # for requests, at most
STALL_NS = 500_000_000  # if the agent wakes up this late, the machine has stalled
FIRST_FREE_PORT = "/proc/sys/net/ipv4/ip_unprivileged_port_start"
"""The first port that servers may use without a capability."""


class NodeAgent:
    """Serves requests until its stdin closes. The methods `do_…` are the commands that need no part."""

    def __init__(self) -> None:
        self.machine = Machine(self.reply)
        self.parts: dict[str, Part] = {}
        self.inherited: dict[str, str] = {}
        self.server_env: dict[str, str] = {}
        self.arrivals: dict[str, LineArrivals] = {}
        self.server_workdir = "/"
        self.server_users = Users(None)
        self.has_host_files = False
        self.enter_host: Callable[[], None] | None = None
        self.search_path = ""
        self.has_raw_sockets = False
        self.wakes_lazily = False
        self.half_line = b""
        self.ending = False

    def serve(self) -> None:
        """Answer requests, and let every part do what is due, until the end."""
        wakeup_read, wakeup_write = os.pipe()
        for descriptor in (wakeup_read, wakeup_write, 0):
            os.set_blocking(descriptor, False)
        signal.set_wakeup_fd(wakeup_write, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)  # only a signal with a handler wakes the loop
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, self.end)
        adopt_orphans()

        selector = self.machine.selector
        selector.register(0, selectors.EVENT_READ, self.take_requests)
        selector.register(wakeup_read, selectors.EVENT_READ, lambda: os.read(wakeup_read, 4096))
        self.greet()

        with contextlib.ExitStack() as at_the_end:  # every step runs, even if others fail
            at_the_end.callback(self.close_parts)
            at_the_end.callback(self.machine.close_output)
            at_the_end.callback(self.machine.kill_all)  # runs first: nothing may send packets once the rules are gone
            idle_since_ns = time.monotonic_ns()
            while not self.ending:
                ready = self.machine.select(self.tick())
                if (now_ns := time.monotonic_ns()) - idle_since_ns > STALL_NS:
                    self.machine.stalls.append((idle_since_ns, now_ns))
                for key, _ in ready:
                    key.data()
                idle_since_ns = time.monotonic_ns()
                self.machine.reap()

    def greet(self) -> None:
        """Send the first line. If the harness offers a socket, that then takes the place of stdin and stdout."""
        with socket.socket(socket.AF_UNIX) as direct:
            is_connected = direct.connect_ex(HARNESS_SOCKET) == 0
            self.reply({"hello": {"pid": os.getpid(), "python": sys.version.split()[0]}})
            if is_connected:
                os.dup2(direct.fileno(), 0)
                os.dup2(direct.fileno(), 1)

    def tick(self) -> float:
        """Let every part do what is due; return the seconds until the next time."""
        times = [WAIT_S, self.machine.jobs.tick(), *(part.tick() for part in self.parts.values())]
        if self.machine.children:
            times.append(self.machine.children.tick())
        return min(seconds for seconds in times if seconds is not None)

    def close_parts(self) -> None:
        """Close every part, even if others fail."""
        with contextlib.ExitStack() as stack:
            for part in self.parts.values():
                stack.callback(part.close)

    def end(self, *_: object) -> None:
        """Leave the loop."""
        self.ending = True

    def take_requests(self) -> None:
        """Answer the requests that have arrived."""
        try:
            chunk = os.read(0, 1 << 20)
        except ConnectionResetError:  # the harness has ended without reading a reply
            chunk = b""
        if not chunk:
            self.end()
        *lines, self.half_line = (self.half_line + chunk).split(b"\n")
        for line in lines:
            self.answer(line)

    def answer(self, line: bytes) -> None:
        """Carry out one request and reply to it."""
        request_id = 0
        self.machine.jobs.request = 0
        try:
            request = json.loads(line)
            request_id = request["id"]
            self.machine.jobs.request = request_id
            result = self.command(request["cmd"])(**request.get("args", {}))
        except Exception as error:  # any error is sent to the harness, and the agent goes on
            text = str(error) if isinstance(error, (AgentRefusal, OSError)) else f"{type(error).__name__}: {error}"
            self.reply({"id": request_id, "error": text, "errno": getattr(error, "errno", None)})
        else:
            if result is not LATER:
                self.reply({"id": request_id, "ok": result})

    def command(self, name: str) -> Callable[..., object]:
        """Return the method for a command, such as "start" or "clock.skew"."""
        part, _, command = name.rpartition(".")
        if part and part not in self.parts:
            raise AgentRefusal(f"this node was set up without support for {part!r} faults")
        method: Callable[..., object] | None = getattr(self.parts[part] if part else self, f"do_{command}", None)
        if method is None:
            raise AgentRefusal(f"the node's agent received the unknown command {name!r}")
        return method

    def reply(self, message: dict[str, Any]) -> None:
        """Send a line to the harness."""
        data = json.dumps(message).encode() + b"\n"
        try:
            while data:
                data = data[os.write(1, data) :]
        except OSError:  # the harness is gone
            self.end()

    def do_show(self, sources: dict[str, str], wanted: Sequence[str] = (), search_path: str = "") -> None:
        """Let the server use files of the host, by the path at which it needs them; see host_files.py."""
        self.has_host_files = True
        name_user()
        own_shared_memory([*sources, *sources.values(), *wanted])
        show(sources, wanted)
        self.search_path = search_path

    def do_use_host(
        self,
        inodes: dict[str, int],
        links: dict[str, str],
        writable: list[str],
        wanted: list[str],
        search_path: str,
        owned: str,
        user: int,
        groups: list[int],
    ) -> None:
        """Let servers run in the files of the user's machine, as the owner of the path `owned`; see host_root.py."""
        host_root.prepare(inodes, links, writable)
        if owned:
            owner = os.stat(host_root.HOST + owned).st_uid
            # An engine with a user namespace has other numbers than the harness, for the groups too.
            adopt_user(owner, groups if owner == user else [])
        self.enter_host = functools.partial(host_root.enter, self.machine, wanted)
        self.search_path = search_path

    def do_name_on_host(self, name: str, hosts: dict[str, str]) -> None:
        """Give a node that uses its host's files its identity, and the nodes' addresses by name; see identity.py."""
        self.machine.name = name
        self.machine.hosts = hosts
        if name:
            identity.set_host_name(name)
        identity.cover_on_host(name, hosts)

    def do_name_container(self, name: str, hosts: dict[str, str]) -> None:
        """Do what `name_on_host` does, for a node that is a container."""
        self.machine.name = name
        self.machine.hosts = hosts
        self.machine.is_container = True
        identity.write_in_container(name, hosts)

    def do_setup(self, ip: str, folder: str, peers: list[str], parts: list[str]) -> None:
        """Prepare the node. Only the requests above may come before.

        Args:
            ip: the node's address.
            folder: the node's folder. It is created if it does not exist.
            peers: the addresses of the other nodes.
            parts: the parts that the node shall have. Each is a file beside this one.
        """
        self.inherited = condition.mounts()

        # Let the server bind ports below 1024, unless that would change a machine that has other users.
        is_dedicated_machine = "guest" not in parts
        if is_dedicated_machine:
            with contextlib.suppress(OSError), open(FIRST_FREE_PORT, "w") as file:  # in containers it is 0 already
                file.write("0")
        machine = self.machine
        machine.has_own_pids = is_dedicated_machine
        machine.ip = address(ip)
        machine.peers = [address(peer) for peer in peers]
        machine.folder = folder
        machine.logs = folder
        make_folder(folder)
        os.environ["XTABLES_LOCKFILE"] = f"{folder}.xtables.lock"  # only root may use the default

        # The part "flush_delay" is the class FlushDelay in flush_delay.py.
        for name in parts:
            module = import_module(f"kingslayer.clusters.agent.{name}")
            self.parts[name] = getattr(module, name.title().replace("_", ""))(machine)

    def do_forget_peers(self, addresses: list[str]) -> None:
        """See `RemoteNode.forget_peers`."""
        self.machine.peers = [peer for peer in self.machine.peers if peer not in addresses]

    def do_use_probe_port(self, ip: str, port: int) -> None:
        """Send the test packets for an address to this port from now on."""
        self.machine.probe_ports[address(ip)] = port

    def do_wipe(self) -> None:
        """Kill every process, heal every fault, and empty the folder."""
        self.machine.kill_all()
        self.machine.close_output()
        self.machine.release_image()
        self.has_raw_sockets = False
        self.wakes_lazily = False
        self.arrivals.clear()
        self.machine.ends.clear()
        if self.machine.children:
            self.machine.children.forget_crashes()
        self.machine.stalls.clear()
        for part in self.parts.values():
            part.heal()
        import shutil  # late: it loads every compression library

        for entry in list(os.scandir(self.machine.logs)):
            remove = shutil.rmtree if entry.is_dir(follow_symlinks=False) else os.unlink
            remove(entry.path)
        make_folder(self.machine.logs)  # the root of an image may have given it away

    def do_read(self, path: str, offset: int, size: int) -> dict[str, Any]:
        """Return a piece of a file in base64, its offset, and the file's size. An offset below 0 is from the end."""
        data, start, total = self._piece(path, offset, min(size, READ_BYTES_MAX))
        return {"data": base64.b64encode(data).decode(), "offset": start, "size": total}

    def do_grep(self, path: str, offset: int, patterns: list[str], restarts: list[int]) -> dict[str, Any]:
        """Return what `matching_lines` finds in a piece of a file, and the file's size."""
        data, _, total = self._piece(path, offset, log_filter.PIECE_BYTES)
        return log_filter.matching_lines(data, offset, patterns, restarts) | {"size": total}

    def _piece(self, path: str, offset: int, size: int) -> tuple[bytes, int, int]:
        # Look among the logs first, and then in the node's folder. Bring the server's own log up to date.
        log = os.path.join(self.machine.logs, path)
        if (output := self.machine.output) and output.path == log:
            output.sync()
        path = log if os.path.exists(log) else os.path.join(self.machine.folder, path)
        try:
            with as_server(path), open(path, "rb") as file:
                total = file.seek(0, os.SEEK_END)
                start = file.seek(offset if offset >= 0 else max(0, total + offset))
                return file.read(size), start, total
        except FileNotFoundError:
            return b"", 0, 0

    def do_start(
        self,
        argv: list[str],
        env: dict[str, str],
        log: str,
        assertions: str,
        beside: Sequence[str] = (),
        root: dict[str, Any] | None = None,
    ) -> int:
        """Start the server and return its pid; see `Node.start`."""
        machine = self.machine
        machine.reap()
        if machine.server is not None:
            raise AgentRefusal(f"the server is running already, as process {machine.server.pid}")
        machine.kill(machine.strays)  # they may still use the ports of this server
        machine.sent.clear()
        if self.has_host_files:  # again, because the host may have replaced its files in /etc
            name_user()
            identity.cover_on_host(machine.name, machine.answers())

        default_env = {"PATH": os.environ["PATH"], "HOME": machine.folder, "LANG": "C.UTF-8"}
        # As Docker and Kubernetes do. Many programs take it for their identity.
        default_env["HOSTNAME"] = (root and root["hostname"]) or machine.name or os.uname().nodename
        if self.search_path and root is None:
            default_env["PATH"] = f"{self.search_path}:{default_env['PATH']}"
        if root and root["user"]:  # Docker sets no LANG, and the image may lack that locale
            del default_env["LANG"]
        if "RUST_BACKTRACE" not in env:
            # Frames tell one panic from another. Without the second variable, libraries would also collect the frames
            # of each error that the server handles, which is slow.
            default_env |= {"RUST_BACKTRACE": "1", "RUST_LIB_BACKTRACE": "0"}
        env = {**default_env, "ANTITHESIS_SDK_LOCAL_OUTPUT": os.path.join(machine.logs, assertions), **env}

        machine.close_output()
        children = machine.children or Children(
            machine.sent, lambda: machine.seccomp, has_own_pids=machine.has_own_pids
        )
        machine.children = children
        children.reset(argv)
        machine.born_ns = time.monotonic_ns()
        arrivals = self.arrivals.setdefault(log, LineArrivals())
        output = Output(machine.selector, os.path.join(machine.logs, log), arrivals)
        machine.output = output
        options: dict[str, Any] = {"env": env, "beside": beside, **output.streams}
        try:
            users = Users(root["user"] if root else None)
            self.server_users = users
            keeps_raw_sockets = self.has_raw_sockets and not users.has_account
            options["become"] = become_server_with_raw_sockets if keeps_raw_sockets else users.become
            if root is None:
                with lazy_children() if self.wakes_lazily else contextlib.nullcontext():
                    machine.server = machine.spawn(argv, machine.folder, first=self.enter_host, **options)
            else:
                machine.server = spawn_in(machine, root, users, argv, **options)
                self.server_env = env
                self.server_workdir = root["workdir"] or machine.folder
        finally:
            output.started()

        children.server = machine.server.pid
        wait_until_loaded(machine.server.pid)
        for part in self.parts.values():
            part.server_started()
        return machine.server.pid

    def do_signal(self, number: int) -> None:
        """Send a signal to the server and its children."""
        self.machine.note_signal(number)
        for pid in self.machine.family():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def do_state(self) -> str:
        """Return whether the server is running, paused or dead."""
        server_pids = self.machine.family()
        return judge([state for pid in server_pids for state in thread_states(pid)]) if server_pids else "dead"

    def do_ends(self) -> list[dict[str, Any]]:
        """Return the exits of servers that the harness did not cause; see `Node.ends`."""
        self.machine.reap()
        now_ns = time.monotonic_ns()
        return [{"ago_ns": now_ns - end_ns, **end} for end_ns, end in self.machine.ends]

    def do_child_crashes(self) -> dict[str, Any]:
        """Return the crashes of the servers' descendants; see `RemoteNode.child_crashes`."""
        children = self.machine.children
        if children is None:
            return {"crashes": [], "why_unwatched": ""}
        self.machine.reap()
        children.look()
        now_ns = time.monotonic_ns()
        crashes = [{"ago_ns": now_ns - crashed_ns, **crash} for crashed_ns, crash in children.crashes]
        return {"crashes": crashes, "why_unwatched": children.why_unwatched}

    def do_arrivals(self, log: str) -> list[tuple[int, int]]:
        """Return offsets in a log, each with how many ns ago the output from there on arrived."""
        now_ns = time.monotonic_ns()
        return [(offset, now_ns - time_ns) for offset, time_ns in self.arrivals.get(log, LineArrivals()).times]

    def do_stalls(self) -> list[tuple[int, int]]:
        """Return how long ago each stall of this machine began and ended, in ns."""
        now_ns = time.monotonic_ns()
        return [(now_ns - begin_ns, now_ns - end_ns) for begin_ns, end_ns in self.machine.stalls]

    def do_run(self, argv: list[str], limit_s: float) -> object:
        """Run a command; the reply is its exit code and output."""
        job = spawn(argv, self.machine.folder, self.enter_host, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return self.machine.jobs.start(job, limit_s)

    def do_run_in_image(self, argv: list[str], limit_s: float) -> object:
        """Run a command in the image of the server; the reply is its exit code and output."""
        image_descriptors = self.machine.image
        if not image_descriptors or not self.machine.family():  # `family` lists the server's live processes
            raise AgentRefusal("no server runs in an image")

        def enter() -> None:
            image_root = image_descriptors[0]
            os.fchdir(image_root)
            os.chroot(".")
            os.chdir(self.server_workdir)

        streams: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        job = spawn(argv, "/", enter, become=self.server_users.become, env=self.server_env, **streams)
        return self.machine.jobs.start(job, limit_s)

    def do_has_users(self) -> bool:
        """Return whether a server in an image can have several users on this node."""
        return has_others()

    def do_allow_raw_sockets(self) -> None:
        """See `RemoteNode.allow_raw_sockets`."""
        self.has_raw_sockets = True

    def do_forgo_flush_delays(self) -> None:
        """See `RemoteNode.forgo_flush_delays`."""
        cast("FlushDelay", self.parts["flush_delay"]).forgo()

    def do_wake_lazily(self) -> None:
        """See `RemoteNode.wake_lazily`."""
        self.wakes_lazily = True

    def do_written(self, mount: str) -> list[str]:
        """Return the files that the server has written in its copy of a mount."""
        return written(self.machine.folder, mount)

    def do_files_in(self, path: str, only_changed: bool) -> dict[str, tuple[str, int, int, int]]:
        """Return the files at a path of the last server's image; see `RemoteNode.files_in`."""
        since_ns = first_start_ns(self.machine.folder) if only_changed else 0
        image_root = self.machine.image[0]
        return collect(image_root, self.server_users, path, since_ns)

    def do_data_files(self) -> list[tuple[str, int, int]]:
        """See `Node.data_files`."""
        return data_files(self.machine.folder, as_server)

    def do_usage(self) -> dict[str, int]:
        """See `Node.usage`."""
        memory = condition.memory_bytes(self.machine.family())
        return {"memory": memory, "disk": condition.disk_bytes(self.machine.folder)}

    def do_condition(self) -> dict[str, list[str]]:
        """Return the state of everything that faults may change; see `Node.condition`."""
        server_pids = self.machine.family()
        by_topic = {
            **condition.network(),
            "mounts": condition.own_mounts(self.machine.folder, self.inherited),
            "held": condition.held(server_pids),
            "strays": condition.names(self.machine.strays()),
        }
        for part in self.parts.values():
            by_topic.update(part.condition())
        return by_topic | {"limits": condition.limits(server_pids[0])} if server_pids else by_topic


def main() -> None:
    """Serve the harness that sent these files."""
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin"
    os.umask(0o022)
    # SSH and Docker Engine 29 begin with 1,024 open files, too few for many clients.
    with contextlib.suppress(ValueError, OSError):
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit,) * 2)
    if server_user() != os.getuid():
        os.setgroups([])  # otherwise the agent would keep its supplementary groups inside `as_server`
    NodeAgent().serve()
