"""The backend ssh, on hosts with a real SSH server: everything that nodes can do, and nothing that stays."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from kingslayer.addons.ssh.backend import SshBackend
from kingslayer.addons.ssh.connection import SshConnection
from kingslayer.addons.ssh.hosts import Host, read_hosts
from kingslayer.addons.ssh.machine import clean
from kingslayer.api.protocols import Node
from kingslayer.clusters.packages.foreign_image import unpack_image
from kingslayer.clusters.systems.etcd import Etcd
from kingslayer.harness.cluster.reach import LISTENING, ports, unreachable
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis
from tests.addons.ssh.ssh_hosts import docker, ssh_hosts
from tests.clusters.backends import test_backends
from tests.clusters.backends.test_each_backend import assert_valid
from tests.clusters.backends.test_foreign_images import lives_in_its_image
from tests.nemesis.families import test_clients_links, test_file_points, test_function_points, test_processes
from tests.repository.test_samples import shows
from tests.source import ROOT
from tests.support.real.backends import USUAL
from tests.support.real.judged import COMMAND, judged, under
from tests.support.real.ordinary_user import edit, new_system
from tests.support.real.servers import Servers
from tests.support.real.waiting import until, until_now
from tests.support.real.web_containers import IMAGE, ensure_image
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.docker]

NAMES = ["lab1", "lab2", "lab3", "lab4", "lab5"]
TESTS = """
import sys, time
from pathlib import Path
from tests.addons.ssh.ssh_hosts import ssh_hosts
with ssh_hosts(["lab1"], Path(sys.argv[1])) as machines:
    print(machines["lab1"], flush=True)
    time.sleep(60)
"""
Body = Callable[..., Awaitable[Any]]
Hosts = Mapping[str, str]


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The home of the user who connects."""
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def containers(home: Path) -> Iterator[Hosts]:
    """The container of each host."""
    with ssh_hosts(NAMES, home) as found:
        yield found


@pytest.fixture
def hosts(containers: Hosts, home: Path, monkeypatch: pytest.MonkeyPatch) -> Hosts:
    """The hosts, which this process can reach."""
    monkeypatch.setenv("XDG_CACHE_HOME", os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache"))
    monkeypatch.setenv("HOME", str(home))
    return containers


def connected(names: str) -> SshBackend:
    """Return a backend whose hosts were looked at."""
    backend = SshBackend("0", names)
    assert backend.probe() is None
    return backend


@pytest.mark.parametrize(
    ("body", "nodes"),
    [
        (test_backends.partition, 3),
        (test_backends.cut_connections, 2),
        (test_clients_links.every_effect, 2),
        (test_clients_links.felt_by_clients, 2),
        (test_processes.every_action, 3),
    ],
)
def test_nodes_are_like_those_of_other_backends(hosts: Hosts, body: Body, nodes: int) -> None:
    """The same tests pass as in containers and in network namespaces."""
    backend = connected(",".join(NAMES[:nodes]))

    async def main() -> None:
        try:
            await body(backend, await backend.up([f"n{number + 1}" for number in range(nodes)], [], USUAL))
        finally:
            await backend.down()

    asyncio.run(main())
    assert_empty(hosts)


def test_two_runs_measure_their_clients_links_at_the_same_time(hosts: Hosts) -> None:
    """They have hosts of their own, but both reach them from the same address of this machine."""
    backends = [connected(name) for name in NAMES[:2]]
    cut = {"kind": "access", "target": "one", "nodes": ["n1"], "cut": True, "direction": "from-clients"}

    async def cut_and_heal(backend: SshBackend) -> None:
        nodes = await backend.up(["n1"], [], USUAL)
        nemesis = Nemesis(Servers(nodes, harness=backend.harness))
        assert (await nemesis.invoke(Call("inject", 0, cut)))["evidence"]["open"] == 1
        healed = (await nemesis.invoke(Call("heal", 0, {"kind": "access"})))["evidence"]
        assert healed["arrived"] == healed["sent"] > 0

    async def main() -> None:
        try:
            for backend in backends:  # the first keeps its port until it goes down
                await cut_and_heal(backend)
        finally:
            await asyncio.gather(*(backend.down() for backend in backends))

    asyncio.run(main())
    assert_empty(hosts)


@pytest.mark.soak
def test_points_work_as_on_other_backends(hosts: Hosts) -> None:
    """Calls are held, torn and failed, and a Go server is held in a function."""
    paths = asyncio.run(Etcd().install())

    async def main() -> None:
        backend = connected(NAMES[0])
        try:
            nodes = await backend.up(["n1"], paths, ["file_points", "function_points", "clock"])
            await test_file_points.every_action(backend, nodes)
            await test_function_points.held_and_killed(backend, nodes)
        finally:
            await backend.down()

    asyncio.run(main())
    assert_empty(hosts)


def traces(container: str) -> str:
    """Return what a run has left on a host, besides the systems that it has installed."""
    files = docker(
        "exec", container, "sh", "-c", "ls -d /var/lib/kingslayer/n* ~guest/.kingslayer/n* 2>/dev/null || true"
    )
    rules = docker("exec", container, "iptables", "-S").replace("-P INPUT ACCEPT", "")
    processes = docker("exec", container, "ps", "-eo", "args")
    found = [line for line in processes.splitlines() if "kingslayer" in line or "unshare" in line or "4242" in line]
    return "\n".join([files, *(line for line in rules.splitlines() if "KINGSLAYER" in line), *found]).strip()


def assert_empty(hosts: Hosts) -> None:
    """Wait for 5 s until no run has left anything."""
    until_now(lambda: not any(map(traces, hosts.values())), "the hosts are as before")


HARNESS = """
import asyncio, sys
from kingslayer.clusters.backends.agent_connection import AgentGone
from kingslayer.addons.ssh.backend import SshBackend
backend = SshBackend("0", sys.argv[1])
assert backend.probe() is None
async def main():
    nodes = await backend.up(["n1", "n2"], [], ["links", "packets"])
    for node in nodes:
        await node.start(["sleep", "4242"])
        await node.links.cut([other.ip for other in nodes if other is not node])
    print("ready", flush=True)
    try:
        await nodes[0].lost()
    except AgentGone as error:
        print(error.message, flush=True)
asyncio.run(main())
"""


@pytest.mark.parametrize("how", ["the harness is killed", "the connection is cut"])
def test_nothing_stays_on_a_host(hosts: Hosts, how: str) -> None:
    """Within 5 s after `kill -9`, or after the last packet of the harness, a host is as it was before."""
    rules = (["INPUT", "-p", "tcp", "--dport", "22"], ["OUTPUT", "-p", "tcp", "--sport", "22"])
    cuts = (
        [] if how == "the harness is killed" else [(hosts[name], rule) for name in ("lab1", "lab2") for rule in rules]
    )
    with subprocess.Popen([sys.executable, "-c", HARNESS, "lab1,lab2"], stdout=subprocess.PIPE) as harness:
        try:
            assert harness.stdout is not None
            assert harness.stdout.readline() == b"ready\n"
            assert "KINGSLAYER" in traces(hosts["lab1"])
            if not cuts:
                harness.kill()
            for container, rule in cuts:
                docker("exec", container, "iptables", "-I", *rule, "-j", "DROP")
            assert_empty(hosts)
            if cuts:
                assert gives(harness.stdout.readline().decode(), "n1", "lab1", "answer")
        finally:
            harness.kill()
            for container, rule in cuts:
                docker("exec", container, "iptables", "-D", *rule, "-j", "DROP")


def why_not(names: str) -> str:
    """Return why hosts cannot be used."""
    found = SshBackend("0", names).probe()
    assert found is not None
    assert found.remedy
    assert "\n" not in found.reason
    return found.reason


def test_each_host_that_cannot_be_used_is_named(hosts: Hosts, home: Path) -> None:
    """One line tells what is wrong with which host, and all hosts are looked at."""
    known = (home / ".ssh" / "known_hosts").read_text()
    both = why_not("nobody@lab2,lab3:23")
    assert gives(both.partition(";")[0], "lab2", "login", "refused")
    assert "; lab3: no SSH connection: " in both
    (home / "key.toml").write_text('[[host]]\nname = "lab1"\nkey = "~/.ssh/missing"\n')
    assert gives(why_not(str(home / "key.toml")), "lab1", "no key", home / ".ssh/missing")
    assert gives(why_not("lab1,root@lab1"), "lab1", "same address")
    assert gives(_with_known("", home, "lab1"), "lab1", "host key", "unknown")
    first, *_, last = known.splitlines()
    changed = f"{first.split()[0]} {last.split(maxsplit=1)[1]}\n"
    assert gives(_with_known(changed, home, "lab1"), "lab1", "host key", "changed")
    (home / ".ssh" / "known_hosts").write_text(known)
    docker("exec", hosts["lab4"], "mv", "/usr/bin/python3", "/usr/bin/python4")
    try:
        assert gives(why_not("lab4"), "lab4", "Python")
    finally:
        docker("exec", hosts["lab4"], "mv", "/usr/bin/python4", "/usr/bin/python3")
    docker("exec", hosts["lab5"], "mount", "-t", "tmpfs", "-o", "size=10m", "tmpfs", "/var/lib")
    try:
        assert gives(why_not("lab5"), "lab5", "/var/lib", "full")
    finally:
        docker("exec", hosts["lab5"], "umount", "/var/lib")


def _with_known(text: str, home: Path, names: str) -> str:
    (home / ".ssh" / "known_hosts").write_text(text)
    return why_not(names)


def test_a_port_behind_a_firewall(hosts: Hosts) -> None:
    """If this machine cannot reach a server that serves, the error of the boot can name address and port."""
    rule = ["INPUT", "-p", "tcp", "--dport", "8001", "-j", "DROP"]
    backend = connected("lab1")

    async def main() -> list[str]:
        (node,) = await backend.up(["n1"], [], [])
        try:
            for port in ("8000", "8001"):
                await node.run(["sh", "-c", f"python3 -m http.server {port} >/dev/null 2>&1 &"])

            async def both() -> bool:
                return set(ports((await node.run(LISTENING))[1], node.ip)) >= {8000, 8001}

            await until(both, "both servers listen")
            return [place.replace(node.ip, "lab1") for place in await unreachable([node])]
        finally:
            await backend.down()

    docker("exec", hosts["lab1"], "iptables", "-I", *rule)
    try:
        assert asyncio.run(main()) == ["lab1:8001"]
    finally:
        docker("exec", hosts["lab1"], "iptables", "-D", *rule)


def test_a_host_behind_another(hosts: Hosts, home: Path) -> None:
    """The connection goes through a jump host."""
    (home / "jump.toml").write_text('jump = "lab1"\n[[host]]\nname = "lab2"\n')
    backend = connected(str(home / "jump.toml"))

    async def main() -> str:
        try:
            (node,) = await backend.up(["n1"], [], ["links"])
            return (await node.run(["cat", "/etc/hostname"]))[1]
        finally:
            await backend.down()

    assert asyncio.run(main()) == "lab2\n"


DETACHED = "ProxyJump lab1,admin@lab3\nForkAfterAuthentication yes\nStdinNull yes\nSessionType none"
"""Settings of a host that its user takes only for tunnels."""


@pytest.mark.parametrize(
    "settings",
    ["ProxyJump lab1,admin@lab3", "ProxyCommand ssh -F {ssh}/direct -W %h:%p lab1", DETACHED],
    ids=["jumps", "command", "detached"],
)
def test_settings_mean_what_they_mean_to_ssh(hosts: Hosts, home: Path, settings: str) -> None:
    """An included file names the way to the host, whose key only a wildcard and an alias find among marked lines."""
    ssh = home / ".ssh"
    config, known = ((ssh / name).read_text() for name in ("config", "known_hosts"))
    (ip, key), (via, _) = (line.split(maxsplit=1) for line in known.splitlines()[1::-1])
    authority = (ssh / "id_ed25519.pub").read_text()
    (ssh / "marked").write_text(f"@cert-authority *.example {authority}@revoked old {authority}*.lab {key}\n")
    (ssh / "direct").write_text(f"UserKnownHostsFile {ssh}/known_hosts\n{config}")
    lines = [f"HostName {ip}", "User root", "HostKeyAlias far.lab", f"UserKnownHostsFile {ssh}/marked"]
    (ssh / "more").write_text("\n".join(["Host far", *lines, settings.format(ssh=ssh), ""]))
    (ssh / "config").write_text(f"Include {ssh}/more\n{config}")
    try:
        connection = SshConnection(Host(name="far"))
    finally:
        (ssh / "config").write_text(config)
    name, client, *_ = connection.run("cat /etc/hostname; echo $SSH_CONNECTION")[1].split()
    connection.close()
    assert (name, client) == ("lab2", known.splitlines()[2].split()[0] if "Jump" in settings else via)


async def is_paused(node: Node) -> bool:
    return await node.state() == "paused"


@pytest.mark.parametrize(("user", "lacking"), [("admin", set()), ("guest", {"links", "packets", "queries"})])
def test_who_is_not_root(hosts: Hosts, tmp_path: Path, user: str, lacking: set[str]) -> None:
    """With sudo everything is possible, and without it what needs no rights on the machine."""
    (tmp_path / "file").write_text("content")
    backend = connected(f"{user}@lab1,{user}@lab2")
    assert backend.lacks.keys() - {"disk"} == {"address", "resolver", *lacking}

    async def main() -> None:
        try:
            nodes = await backend.up(["n1", "n2"], [tmp_path / "file"], {"clock", "cpu"})
            for node in nodes:
                await node.start(["sleep", "4242"])
                await node.signal(signal.SIGSTOP)
                await until(partial(is_paused, node), "the server is paused")
                assert (await node.run(["cat", str(tmp_path / "file")])) == (0, "content")
        finally:
            await backend.down()

    asyncio.run(main())
    assert_empty(hosts)


OVER_SSH = """
from kingslayer.clusters.systems.coordinator.system import Coordinator

class OverSsh(Coordinator):
    backends = ("ssh",)  # these hosts have the Python that it needs
"""


def test_a_run_over_ssh_is_valid(hosts: Hosts, tmp_path: Path) -> None:
    """The coordinator is valid on hosts with an SSH server."""
    (tmp_path / "ours.py").write_text(OVER_SSH)
    assert_valid(tmp_path, "ours:OverSsh", "--hosts", ",".join(NAMES[:3]))
    assert_empty(hosts)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("workload", "faults", "seconds"),
    [
        ("register", ["partition", "clock", "packets"], 9),
        ("lock", ["pause", "kill"], 6),
    ],
)
def test_a_run_with_faults(hosts: Hosts, tmp_path: Path, workload: str, faults: list[str], seconds: int) -> None:
    """etcd is valid on these hosts, and every fault is verified."""
    words = ["etcd", "--hosts", ",".join(NAMES[:3]), "--workload", workload, "--nemesis", ",".join(faults)]
    judged(tmp_path, *words, "--rate", "100", "--seed", "1", limit_s=seconds, interval_s=2.5, shows=under(*faults))
    assert_empty(hosts)


@pytest.mark.parametrize("user", ["root", pytest.param("guest", marks=pytest.mark.soak)])
def test_a_server_runs_in_an_image(hosts: Hosts, tmp_path: Path, user: str) -> None:
    """The image's files are copied to the hosts, which need no Docker."""
    ensure_image()
    folder, shown = unpack_image(IMAGE).folder, tmp_path / "app.conf"
    shown.write_text("settings\n")
    backend = connected(f"{user}@lab1,{user}@lab2")

    async def main() -> None:
        try:
            await lives_in_its_image(backend, await backend.up(["n1", "n2"], [folder, shown]), folder, shown)
        finally:
            await backend.down()

    asyncio.run(main())
    assert_empty(hosts)


def test_a_copy_that_is_stopped(hosts: Hosts, tmp_path: Path) -> None:
    """Ctrl-C does not wait until a system is copied, and no part of the copy stays."""
    with (tmp_path / "large").open("w") as file:
        file.truncate(1 << 40)
    backend = connected("lab1")
    look = ["exec", hosts["lab1"], "sh", "-c", "ls -d /var/lib/kingslayer/systems/new* 2>/dev/null || true"]

    async def copying() -> bool:
        return bool(await asyncio.to_thread(docker, *look))

    async def main() -> None:
        start = asyncio.create_task(backend.up(["n1"], [tmp_path / "large"]))
        await until(copying, "the copy has begun")
        start.cancel()
        await asyncio.wait([start])
        await backend.down()

    asyncio.run(main())  # it waits for its threads
    until_now(lambda: not docker(*look), "nothing is left")


def test_clean_removes_everything(hosts: Hosts) -> None:
    """`clean` also removes the systems that runs have installed."""
    docker("exec", hosts["lab1"], "mkdir", "-p", "/var/lib/kingslayer/systems/x")
    assert "/var/lib/kingslayer on lab1" in clean(read_hosts("lab1,lab2"))[0]
    assert clean(read_hosts("lab1,lab2")) == ([], [])


@pytest.mark.soak
def test_the_guide(home: Path, tmp_path: Path, hosts: Hosts) -> None:
    """Every command of docs/addons/ssh.md works as it stands there, and the first prints what the page shows."""
    guide = (ROOT / "docs" / "addons/ssh.md").read_text()
    (tmp_path / "hosts.toml").write_text(guide.split("```toml\n")[1].split("```")[0])
    commands = re.findall(r"^    ((?:kingslayer|pytest) .*)$", guide, re.MULTILINE)
    assert len(commands) == 4
    path = f"{COMMAND.parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "PYTEST_ADDOPTS": "--cluster-time-limit=3"}
    for command in commands:
        done = subprocess.run(shlex.split(command), capture_output=True, text=True, cwd=tmp_path, env=environment)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        if command == commands[0]:
            assert shows(done.stderr + done.stdout, guide.split("```text\n")[1].split("```")[0]), done
    assert not any("kingslayer" in docker("exec", hosts[name], "ls", "/var/lib") for name in NAMES[:3])


def test_hosts_end_with_tests_that_are_killed(tmp_path: Path) -> None:
    """Nothing else would ever remove them."""
    command = [sys.executable, "-c", TESTS, str(tmp_path)]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as tests:
        assert tests.stdout is not None
        machine = tests.stdout.readline().strip()
        assert machine in docker("ps", "--format", "{{.Names}}").split()
        tests.kill()
    until_now(lambda: machine not in docker("ps", "--all", "--format", "{{.Names}}").split(), "the host is gone")


def test_a_host_gets_the_folder_of_a_description_but_no_undecided_hidden_file(hosts: Hosts, tmp_path: Path) -> None:
    folder = new_system(tmp_path, "--kind=lock")
    for name in ("settings.conf", ".env", ".sent"):
        (folder / name).touch()
    edit(folder / "mine_server.py", "mutex = ", "import os; print(os.listdir(sys.path[0]), flush=True)\nmutex = ")
    argv = [COMMAND, "run", "--hosts=lab1", "--nodes=1", "--nemesis=none", "--time-limit=1"]
    asked = subprocess.run(argv, cwd=folder, capture_output=True, text=True)
    assert (asked.returncode, gives(asked.stderr, ".env", "local_files")) == (2, True)

    edit(folder / "kingslayer.toml", "[server]", '[server]\nfiles = [".sent"]\nlocal_files = [".env"]')
    assert gives(subprocess.run(argv, cwd=folder, capture_output=True, text=True).stderr, ".env", "python3")
    seen = (folder / "store/latest/nodes/n1/server.log").read_text()
    assert gives(seen, "settings.conf", ".sent")
    assert ".env" not in seen
