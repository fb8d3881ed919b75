"""Images and compose files mean on the nodes what they mean to Docker Compose 2."""

from __future__ import annotations

import asyncio
import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.nodes import Account, Node, Root
from kingslayer.api.parts import PARTS
from kingslayer.api.protocols import Backend
from kingslayer.clusters.packages.foreign_image import unpack_image
from kingslayer.harness.cluster.registry import make_system
from tests.clusters.backends.test_foreign_images import said
from tests.source import ROOT as REPOSITORY
from tests.support.real.backends import run_body
from tests.support.real.compose_projects import (
    APP,
    DROPS,
    HEALTHY,
    PROJECTS,
    ROOT,
    checks,
    looks,
    one,
    state_of,
    write_project,
)
from tests.support.real.probe_image import IMAGES, compose_2, ensure_images
from tests.support.real.waiting import until
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.docker, pytest.mark.netns]
needs_root = pytest.mark.skipif(os.getuid() != 0, reason="without root, netns nodes have one user")
MACHINES = ["n1", "n2", "db"]


@pytest.fixture(autouse=True)
def _tools(monkeypatch):
    ensure_images()
    monkeypatch.setenv("PATH", compose_2()[1])


def under_compose(folder: Path) -> str:
    """Return what the service `a` prints under `docker compose up`."""
    compose = [*compose_2()[0], "--project-name", f"probe-{secrets.token_hex(4)}"]
    try:
        done = subprocess.run([*compose, "up", "--detach", "a"], cwd=folder, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        follow = [*compose, "logs", "--follow", "--no-log-prefix", "a"]
        with subprocess.Popen(follow, cwd=folder, stdout=subprocess.PIPE, text=True) as logs:
            lines = []
            for line in logs.stdout:
                lines.append(line)
                if line.endswith("END\n"):
                    break
            logs.kill()
        return "".join(lines)
    finally:
        subprocess.run([*compose, "down", "--volumes", "--timeout", "0"], cwd=folder, capture_output=True)


async def boot_each(_: Backend, machines: Sequence[Node], files: Sequence[Path], path: str) -> dict[str, Any]:
    """Boot each description. Return what its last node printed, or the error, and whether it ran unprivileged."""
    found = {}
    for file in files:
        with patch.dict(os.environ, PATH=path):
            system = make_system(str(file), "", {})
            system.facets = {}
            nodes = machines[: system.node_count or 1]
            await asyncio.gather(*(machine.wipe() for machine in machines))
            try:
                await system.boot([*nodes, *(it for it in machines if it.name in system.shared_services())])
                printed = (await nodes[-1].read("server.log")).decode()
            except (ClusterError, UsageError) as error:
                printed = f"{type(error).__name__}: {error.message}"
        found[file.parent.name] = printed, system._starter.is_unprivileged
    return found


def booted(backend: str, request: pytest.FixtureRequest, files: Sequence[Path]) -> dict[str, Any]:
    """Run `boot_each` on a backend."""
    paths = {path for file in files for path in asyncio.run(make_system(str(file), "", {}).install())}
    arguments = (backend, boot_each, MACHINES, sorted(paths), (), (files, os.environ["PATH"]))
    if backend == "docker":
        return run_body(*arguments)
    return request.getfixturevalue("netns_process").submit(run_body, *arguments).result()


@needs_root
@pytest.mark.parametrize("third", range(3))
@pytest.mark.parametrize(
    "backends", [["netns"], pytest.param(["netns", "docker"], marks=pytest.mark.soak)], ids="+".join
)
def test_a_probe_sees_the_same_as_under_compose(backends, third, tmp_path, request):
    """Its user, environment, files and order of start agree, and the project's files do not change."""
    names = [*PROJECTS][third::3]
    ours = [write_project(tmp_path / "ours" / name, PROJECTS[name]) for name in names]
    theirs = [write_project(tmp_path / "theirs" / name, PROJECTS[name]).parent for name in names]
    before = state_of(tmp_path / "ours")
    with ThreadPoolExecutor(3) as pool:
        expected = {name: (text, False) for name, text in zip(names, pool.map(under_compose, theirs), strict=True)}
    assert [name for name, (text, _) in expected.items() if not text.endswith("END\n")] == []
    for backend in backends:
        assert booted(backend, request, ours) == expected, backend
    assert state_of(tmp_path / "ours") == before


REFUSES_ROOT = looks('[ "$(id -u)" != 0 ] || exit 1')
ONLY_UNPRIVILEGED = {
    "refuses-root": one(ROOT | REFUSES_ROOT),
    "writes-files-of-root": one(APP | looks("touch /data/new || exit 1")),
    "has-no-such-user": one(ROOT | {"user": "nobody"}),
    "needs-empty-data": one(ROOT | {"volumes": ["./certs:/state"]} | looks("rmdir /state || exit 1")),
    "service-refuses-root": one(ROOT | {"depends_on": {"db": HEALTHY}}, db=ROOT | REFUSES_ROOT | checks("true")),
}


@needs_root
def test_what_only_runs_unprivileged_still_runs(tmp_path, request):
    """Release 0.4.0 started every image so. The key `unprivileged` does that at once, and a hopeless boot fails."""
    files = [write_project(tmp_path / name, project) for name, project in ONLY_UNPRIVILEGED.items()]
    files.append(write_project(tmp_path / "asked", one(ROOT | looks("stat -c %a /etc/key")), "unprivileged = true"))
    files.append(write_project(tmp_path / "hopeless", one(ROOT | looks("exit 7"))))
    found = booted("netns", request, files)
    printed, is_unprivileged = found.pop("hopeless")
    assert gives(printed, "ClusterError", "7")
    assert not is_unprivileged
    assert {name: (text[:11], was) for name, (text, was) in found.items()} == dict.fromkeys(
        found, ("user 65533:", True)
    )
    assert found["asked"][0].endswith("600\nEND\n")


@needs_root
def test_nodes_keep_their_order_and_share_no_state(tmp_path, request):
    """A node waits for the health of another. A server that stores data in a shared mount is refused."""
    waits = {"a": ROOT | looks("sleep 1; echo late > /tmp/notes") | checks("netstat -ltn | grep 8080")}
    waits["b"] = ROOT | {"depends_on": {"a": HEALTHY}} | looks("note a b")
    shares = ROOT | {"scale": 2, "volumes": ["./certs:/certs"]}
    projects = {
        "waits": {"services": waits},
        "stores": one(shares | looks("touch /certs/state.db")),
        "stores-in-file": one(shares | {"volumes": ["./app.conf:/state"]} | looks("echo a >> /state")),
        "reads-file": one(shares | {"volumes": ["./app.conf:/conf"]} | looks("chown app /conf")),
        "unprivileged": one(shares | REFUSES_ROOT),
        "logs": one(shares | looks("touch /certs/a.log; chown -R app /certs")),
    }
    found = booted("netns", request, [write_project(tmp_path / name, it, "") for name, it in projects.items()])
    assert found["waits"][0].endswith("late\nb\nEND\n")
    assert gives(found["stores"][0], "UsageError", "state.db", "certs")
    assert gives(found["stores-in-file"][0], "UsageError", "app.conf")
    assert gives(found["unprivileged"][0], "UsageError", "certs")
    assert [found[name][0][-4:] for name in ("logs", "reads-file")] == ["END\n"] * 2


ONE_USER = """
import asyncio, logging, os, sys
from pathlib import Path
from kingslayer.clusters.backends.netns import NetnsBackend
from kingslayer.harness.cluster.registry import make_system
logging.basicConfig()
files = [*map(Path, sys.argv[1:])]
paths = {path for file in files for path in asyncio.run(make_system(str(file), "", {}).install())}
NetnsBackend("0").enter()
from tests.clusters.systems.described.test_as_under_docker import boot_each, run_body
for text, _ in run_body("netns", boot_each, ["n1"], sorted(paths), (), (files, os.environ["PATH"])).values():
    print(text.splitlines()[0], *text.splitlines()[-4:-1], sep="|")
"""


def test_nodes_with_one_user_say_what_they_lack(tmp_path):
    """Without root, USER, HOME, modes and copies still apply. For an image of root, a warning names Docker."""
    script = "echo $HOME; stat -c %a /etc/key; echo x >> /certs/ca.pem && echo x >> /conf && can touch /ro/new"
    mounts = {"volumes": ["./certs:/certs", "./app.conf:/conf", "./certs/private:/ro:ro"]} | looks(script)
    files = [write_project(tmp_path / name, one(image | mounts)) for name, image in (("app", APP), ("root", ROOT))]
    before = state_of(tmp_path)
    without = ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"] if os.getuid() == 0 else []
    argv = [*without, sys.executable, "-c", ONE_USER, *files]
    done = subprocess.run(argv, cwd=REPOSITORY, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    app, root = (line.split("|") for line in done.stdout.splitlines())
    assert (app[0].split()[1], app[1:]) == ("1000:1000", ["/srv/app", "600", "cannot touch /ro/new"])
    assert root[1:] == ["/admin", "600", "cannot touch /ro/new"]
    assert [gives(line, str(files[1]), "--backend docker") for line in done.stderr.splitlines()] == [True]
    assert state_of(tmp_path) == before


OF_THE_NODE = {
    "mount": "mount -t tmpfs none /tmp",
    "remount": "mount -o remount,rw /conf",
    "unmount": "umount /conf",
    "device": "mknod /tmp/loop b 7 0",
    "leave": "chroot / true",
    "network": "ip link set lo down",
    "setting": "echo 1 > /proc/sys/net/ipv4/ip_forward",
    "signal": "kill -0 $PPID",
    "files": "ls /proc/$PPID/root/",
    "namespace": "unshare -U true",
}


async def tries_its_rights(_: Backend, nodes: Sequence[Node], image: Path, conf: Path) -> list[str]:
    root = Root(str(image), "/", mounts={"/conf": str(conf)}, read_only=["/conf"], user=Account(0, 0))
    tries = {"chown": "chown 1000 /data", **OF_THE_NODE}
    return await said(nodes[0], root, "; ".join(f"({it}) >/dev/null 2>&1 && echo {name}" for name, it in tries.items()))


@needs_root
def test_the_root_of_an_image_has_no_rights_on_its_node(on_backend, tmp_path):
    """An image's root can give its files away, but cannot touch mounts, devices, the network or the agent."""
    image = unpack_image(IMAGES["root"]).folder
    assert on_backend(tries_its_rights, image, tmp_path, nodes=1, paths=[image, tmp_path], parts=PARTS) == ["chown"]


async def meets_faults(_: Backend, nodes: Sequence[Node], image: Path, certs: Path) -> None:
    (node,) = nodes
    root = Root(str(image), "/", mounts={"/certs": str(certs)}, user=Account(0, 0))
    data = f"{node.folder}/data"
    first = f"mkdir -m 700 {data}; echo kept > {data}/a; chown -R app {node.folder}; chmod 700 {node.folder}"
    await said(node, root, f"{first}; echo flushed > /certs/a; sync -f /certs/a; echo cached > /certs/b")
    assert (await node.disk.cut_power()).survived == 0
    assert await said(node, root, "cat /certs/a /certs/b 2>/dev/null") == ["flushed"]
    assert "data/a" in [file.path for file in await node.data_files()]
    assert await node.read_data("data/a", 5) == b"kept\n"
    await node.files.damage("flip", ["data/a"], 0.5)
    await node.start(["entry"], env={"PATH": "/bin"}, root=root, log="last.log")

    async def serves() -> bool:
        return (await node.read("last.log")).endswith(b"END\n")

    await until(serves, "the server has become the user app")
    await node.memory.limit()
    assert all(process.limit_bytes for process in await node.memory.usage())
    await node.disk.fail("full")
    assert (await node.disk.test_write()).error == "ENOSPC"
    await node.signal(signal.SIGKILL)
    await node.wipe()
    assert await said(node, root._replace(user=None), f"touch {node.folder}/new && ls /certs") == []


@needs_root
def test_faults_reach_a_server_that_has_changed_its_user(on_backend, tmp_path):
    """Its private files can be kept and damaged, and its copy of a mount loses what was not flushed."""
    image = unpack_image(DROPS["image"]).folder
    on_backend(meets_faults, image, tmp_path, nodes=1, paths=[image, tmp_path], parts=("disk", "files", "memory"))
    assert list(tmp_path.iterdir()) == []
