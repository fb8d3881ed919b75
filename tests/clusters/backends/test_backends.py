"""Both backends: the machines, their network, and that nothing is left when the harness ends in any way."""

from __future__ import annotations

import asyncio
import gc
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import Backend
from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.backends.docker import DockerBackend
from kingslayer.clusters.backends.namespaces import search_path
from kingslayer.clusters.backends.remote_node import RemoteNode
from tests.source import ROOT
from tests.support.real.remains import containers, remains
from tests.support.real.waiting import until, until_now
from tests.wording import gives

pytestmark = pytest.mark.real

Run = Callable[..., Any]
Nodes = Sequence[RemoteNode]

SILENT_CLIENT = """
import socket, sys
ips = [sys.argv[1]] * 2
try:
    socket.socket(socket.AF_INET6).close()
    ips[1] = f"::ffff:{ips[1]}"
except OSError:
    pass
connections = [socket.create_connection((ip, 8000), timeout=20) for ip in ips]
open("connected", "w").close()
for connection in connections:
    try:
        print("closed" if connection.recv(1) == b"" else "data")
    except ConnectionError as error:
        print(type(error).__name__)
"""


async def hears(node: RemoteNode, others: Iterable[RemoteNode]) -> frozenset[str]:
    """Return the other nodes whose test packets arrive at `node`."""
    await node.probes.received()
    for other in others:
        await other.probes.send([node.ip])
    return frozenset(await node.probes.received())


async def serves(node: RemoteNode) -> None:
    """Start a server on port 8000 and wait until this process reaches it."""
    await node.start(["python3", "-m", "http.server", "8000", "--bind", node.ip])

    async def answers() -> bool:
        try:
            _, writer = await asyncio.open_connection(node.ip, 8000)
        except OSError:
            return False
        writer.close()
        await writer.wait_closed()
        return True

    await until(answers, f"{node.name} serves")


async def machines(backend: Backend, nodes: Nodes, path: str, content: str) -> None:
    assert [node.name for node in nodes] == ["n1", "n2", "n3", "n4", "n5"]
    assert len({node.ip for node in nodes}) == 5
    for node in nodes:
        assert await hears(node, nodes) == frozenset(other.ip for other in nodes)
        assert await node.run(["ls", "-A"]) == (0, "")
        assert await node.run(["cat", path]) == (0, content)
    await serves(nodes[2])
    assert backend.describe().startswith(backend.name)


def test_machines_reach_each_other_and_the_harness_reaches_them(on_backend: Run, tmp_path: Path) -> None:
    """Five new nodes hear each other, can read the given paths, and can be reached from this process."""
    path = tmp_path / "given"
    path.write_text("content")
    on_backend(machines, str(path), "content", nodes=5, paths=[path])


async def partition(_: Backend, nodes: Nodes) -> None:
    first, second, third = nodes
    await first.links.cut([second.ip])
    assert await first.links.dropped() == {second.ip: 0}
    assert await hears(first, [second, third]) == {third.ip}
    assert await first.links.dropped() == {second.ip: 1}
    assert await first.probes.received() == {}
    assert await hears(second, [first, third]) == {first.ip, third.ip}
    await first.links.cut([third.ip])
    assert await first.links.dropped() == {third.ip: 0}
    assert await hears(first, [second, third]) == {second.ip}
    await first.links.cut([])
    assert await first.links.dropped() == {}
    assert await hears(first, [second, third]) == {second.ip, third.ip}
    assert await first.links.dropped() == {}


def test_a_cut_drops_exactly_its_sources_and_counts_them(on_backend: Run) -> None:
    """Packets of the sources that are cut off are dropped and counted, one way only. A new cut replaces the old one."""
    on_backend(partition)


async def cut_connections(_: Backend, nodes: Nodes) -> None:
    server, client = nodes
    await serves(server)
    reader, writer = await asyncio.open_connection(server.ip, 8000)
    silent = asyncio.create_task(client.run(["python3", "-c", SILENT_CLIENT, server.ip], timeout_s=20))

    async def connected() -> bool:
        return "connected" in (await client.run(["ls"]))[1]

    await until(connected, "the client is connected")
    await client.links.reset_connections()
    assert await silent == (0, "ConnectionResetError\n" * 2)
    await server.links.reset_connections()
    writer.write(b"GET / HTTP/1.0\r\n\r\n")
    assert (await reader.read()).startswith(b"HTTP/1.0 200")
    writer.close()
    await writer.wait_closed()


def test_a_reset_cuts_the_connections_between_nodes_only(on_backend: Run) -> None:
    """Idle connections to other nodes get ECONNRESET at once, also on IPv6 sockets. Those of the harness stay open."""
    on_backend(cut_connections, nodes=2)


async def reset_while_connecting(_: Backend, nodes: Nodes) -> None:
    server, client = nodes
    await server.links.cut([client.ip])
    connecting = asyncio.create_task(client.run(["python3", "-c", SILENT_CLIENT, server.ip], timeout_s=30))

    async def has_tried() -> bool:
        return (await server.links.dropped())[client.ip] > 0

    await until(has_tried, "the client has sent its SYN")
    await client.links.reset_connections()
    assert "ConnectionResetError" in (await connecting)[1]

    await client.packets.shape_clients(server.ip, {"to-clients": {"loss": 1}})
    await server.links.cut([client.ip])
    send = f"import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', ('{server.ip}', 9))"
    assert await client.run(["python3", "-c", send]) == (0, "")
    assert await server.links.dropped() == {client.ip: 0}


def test_cut_links_give_only_the_errors_of_a_network(on_backend: Run) -> None:
    """A reset ends a `connect` that waits for its next try. A datagram into a cut link is lost without EPERM."""
    on_backend(reset_while_connecting, nodes=2)


async def nothing(*_: Any) -> None:
    """Do nothing on the cluster."""


async def another(backend: Any, nodes: Nodes) -> None:
    second = type(backend)("feed" + backend.run_id)
    try:
        others = await second.up(["n1", "n2"], [], ["probes"])
        assert not {node.ip for node in others} & {node.ip for node in nodes}
        assert await hears(nodes[0], nodes) == {node.ip for node in nodes}
        await others[0].run(["touch", "mark"])
        assert await nodes[0].run(["ls"]) == (0, "")
        remains(backend.run_id, sweep=True)
    finally:
        await second.down()
    assert await hears(nodes[0], nodes) == {node.ip for node in nodes}


def test_two_clusters_at_once_do_not_meet(on_backend: Run) -> None:
    """A second cluster has its own names, addresses and folders. Neither it nor a clean-up harms the first one."""
    on_backend(another, nodes=2)


def test_a_cluster_that_cannot_be_says_why(on_backend: Run, tmp_path: Path) -> None:
    """A path that does not exist, and a cluster without nodes, are refused before anything is created."""
    with pytest.raises(ClusterError) as caught:
        on_backend(nothing, paths=[tmp_path / "missing"])
    assert gives(caught.value, tmp_path / "missing", "exist")
    with pytest.raises(UsageError) as caught:
        on_backend(nothing, nodes=0)
    assert gives(caught.value, 0, "nodes")


@pytest.mark.docker
def test_an_up_that_is_cut_off_leaves_nothing() -> None:
    """If `up` is cancelled at any time, `down` removes everything that it has created."""

    async def cut_off(run_id: str, delay_s: float) -> None:
        backend = DockerBackend(run_id)
        going_up = asyncio.create_task(backend.up(["n1", "n2", "n3"], []))
        await asyncio.wait([going_up], timeout=delay_s)
        if going_up.cancel():
            with pytest.raises(asyncio.CancelledError):
                await going_up
        await backend.down()

    for delay_s in (0.05, 0.4, 0.8):
        run_id = f"cut{int(delay_s * 100)}x{os.getpid():x}"
        asyncio.run(cut_off(run_id, delay_s))
        assert remains(run_id) == []


@pytest.mark.docker
def test_no_docker_run_is_given_up_half_way(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy engine would create its container after `down` has looked for it."""
    run_id, opened, real_open = f"half{os.getpid():x}", [], AgentConnection.open

    async def cut_off() -> None:
        async def cancel_and_open(*arguments, **options):
            going_up.cancel()
            opened.append(await real_open(*arguments, **options))
            return opened[-1]

        monkeypatch.setattr(AgentConnection, "open", cancel_and_open)
        backend = DockerBackend(run_id)
        going_up = asyncio.create_task(backend.up(["n1"], []))
        await asyncio.wait([going_up])
        await backend.down()

    asyncio.run(cut_off())
    assert (len(opened), remains(run_id)) == (1, [])


HARNESS = """
import asyncio, json, os, signal, sys, time
name, run_id = sys.argv[1:]
from kingslayer.clusters.backends.docker import DockerBackend
from kingslayer.clusters.backends.netns import NetnsBackend
backend = {"docker": DockerBackend, "netns": NetnsBackend}[name](run_id)
backend.enter()
async def main():
    nodes = await backend.up(["n1", "n2", "n3"], [], ["links", "packets", "clock", "cpu"])
    for node in nodes:
        await node.start(["sleep", "4242"])
        await node.links.cut([other.ip for other in nodes if other is not node])
        if os.uname().machine == "x86_64":
            await node.clock.skew([(0.01, 10**12, 0), (0.01, 0, 0)], ["realtime"])
        await node.packets.shape({other.ip: {"loss": 0.5, "delay_ms": 9000} for other in nodes if other is not node})
    await nodes[0].signal(signal.SIGSTOP)
    await nodes[1].cpu.throttle(0.1, 0.9)
    holder = os.fork()  # a child that holds copies of the pipes and of the lock
    if holder == 0:
        time.sleep(60)
        os._exit(0)
    spaces = [os.readlink(f"/proc/{node.agent.program.pid}/ns/net") for node in nodes]
    print(json.dumps({"holder": holder, "spaces": spaces}), flush=True)
    await asyncio.sleep(60)
asyncio.run(main())
"""


def live_spaces() -> set[str]:
    """Return the network namespaces that have a process."""
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        try:
            found.add(str((process / "ns" / "net").readlink()))
        except OSError:
            continue
    return found


def test_a_harness_killed_by_force_leaves_no_process(backend_name: str) -> None:
    """5 s after `kill -9` all nodes are gone, even if a fork of the harness lives on. The next run removes the rest."""
    run_id = f"dead{os.getpid():x}"
    argv = [sys.executable, "-c", HARNESS, backend_name, run_id]
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as harness:
        assert harness.stdout is not None
        told = json.loads(harness.stdout.readline())
        spaces = set(told["spaces"])
        try:
            assert len(remains(run_id, sweep=True)) == (5 if backend_name == "docker" else 1)
            assert spaces <= live_spaces()
            harness.kill()
            harness.wait()
            if backend_name == "docker":
                until_now(lambda: containers(run_id) == [], "the containers are gone")
            else:
                until_now(lambda: not spaces & live_spaces(), "the nodes' namespaces are gone")
            assert remains(run_id, sweep=True) == []
        finally:
            os.kill(told["holder"], signal.SIGKILL)


@pytest.mark.docker
def test_without_an_engine_docker_says_so_and_what_to_do(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the Docker command or engine, `probe` and `up` say what is missing and what to do."""
    backend = DockerBackend("0")
    with monkeypatch.context() as patch, tempfile.TemporaryDirectory() as empty:
        patch.setenv("DOCKER_HOST", f"unix://{empty}/no.sock")
        why = backend.probe()
        assert why is not None
        assert gives(why.reason, "Docker", "answers")
        assert "DOCKER_HOST" in why.remedy
        with pytest.raises(ClusterError) as caught:
            asyncio.run(backend.up(["n1"], []))
        assert gives(caught.value, "Docker", "answers")
        with warnings.catch_warnings():  # the package docker does not close a socket that could not connect
            warnings.simplefilter("ignore", ResourceWarning)
            gc.collect()
        patch.setenv("PATH", empty)
        why = backend.probe()
        assert why is not None
        assert gives(why.reason, "installed")


WITHOUT_A_TOOL = """
from kingslayer.clusters.backends import namespaces
namespaces.PATH = ""
try:
    namespaces.attempt()
except namespaces.StepFailed as failed:
    print(failed.remedy.removeprefix(namespaces.INSTALL))
"""


@pytest.mark.netns
@pytest.mark.parametrize(("missing", "package"), [("ip", "iproute2"), ("iptables", "iptables")])
def test_a_missing_tool_is_named_and_recipes_install_it(missing: str, package: str, tmp_path: Path) -> None:
    """The hint names its package, and GitLab's recipes, whose image lacks it, install that package."""
    for name in {"ip", "iptables", "unshare"} - {missing}:
        (tmp_path / name).symlink_to(shutil.which(name, path=search_path()))
    said = subprocess.check_output([sys.executable, "-c", WITHOUT_A_TOOL], env={"PATH": str(tmp_path)}, text=True)
    assert said.strip() == package
    for recipe in (ROOT / "examples/ci").glob("gitlab*.yml"):
        assert package in yaml.safe_load(recipe.read_text())["default"]["before_script"][0].split()


ROOTLESS = """
import asyncio, os
from kingslayer.clusters.backends.netns import NetnsBackend
backend = NetnsBackend(f"free{os.getpid():x}")
assert backend.probe() is None, backend.probe()
backend.enter()
async def main():
    first, second = await backend.up(["n1", "n2"], [], ["links", "probes", "clock"])
    try:
        await first.links.cut([second.ip])
        for node in (first, second):
            await node.probes.send([first.ip, second.ip])
        await first.start(["sleep", "600"])
        if os.uname().machine == "x86_64":
            await first.clock.skew([(1000, 10**12, 0)], ["realtime"])
            assert (await first.clock.read())[0].readings["realtime"].offset_ns > 10**11
            await first.clock.restore()
        print(list(await first.probes.received()) == [first.ip], await first.links.dropped() == {second.ip: 1})
    finally:
        await backend.down()
asyncio.run(main())
"""


@pytest.mark.netns
def test_netns_needs_no_privilege() -> None:
    """The backend netns works without CAP_SYS_ADMIN, and in a process in which numpy has started threads."""
    without = ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"] if os.getuid() == 0 else []
    done = subprocess.run([*without, sys.executable, "-c", ROOTLESS], capture_output=True, text=True, timeout=60)
    assert (done.stdout, done.stderr) == ("True True\n", "")


FEW_FILES = """
import asyncio, os, resource
from kingslayer.clusters.backends.netns import NetnsBackend
resource.setrlimit(resource.RLIMIT_NOFILE, (200, 900))
backend = NetnsBackend(f"files{os.getpid():x}")
backend.enter()
async def main():
    try:
        (node,) = await backend.up(["n1"], [], [])
        print((await node.run(["sh", "-c", "ulimit -n"]))[1])
    finally:
        await backend.down()
asyncio.run(main())
"""


@pytest.mark.netns
def test_a_node_may_open_as_many_files_as_its_hard_limit_allows() -> None:
    """A low soft limit, as Docker Engine 29 sets it, does not reach the server."""
    assert subprocess.check_output([sys.executable, "-c", FEW_FILES], text=True, timeout=60).split() == ["900"]


async def bypassed_relay(_: Backend, nodes: Nodes) -> None:
    os.kill(nodes[0].agent.program.pid, signal.SIGSTOP)  # `docker run`, which relays the pipes
    try:
        assert await nodes[0].state() == "dead"
    finally:
        os.kill(nodes[0].agent.program.pid, signal.SIGCONT)


@pytest.mark.docker
def test_the_agent_of_a_container_answers_without_dockers_relay(on_docker: Run) -> None:
    on_docker(bypassed_relay, nodes=1)


TIMERS = "import os; print(open('/proc/self/timerslack_ns').read().strip(), os.sched_getscheduler(0), 'end')"


async def lazy_wakeups(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]

    async def has_ended() -> bool:
        return await node.state() == "dead"

    async def timers() -> list[bytes]:
        await node.start(["python3", "-c", TIMERS])
        await until(has_ended, "the server has printed its timers")
        return (await node.read("server.log")).split()

    usual = await timers()
    await node.wipe()
    await node.wake_lazily()
    assert await timers() == [b"2000000", b"%d" % os.SCHED_BATCH, b"end"] != usual
    await node.wipe()
    assert await timers() == usual


def test_servers_wake_lazily_only_until_the_next_wipe(on_backend: Run) -> None:
    on_backend(lazy_wakeups, nodes=1)
