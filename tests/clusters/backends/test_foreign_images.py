"""Servers that run in the files of an image, on real nodes."""

from __future__ import annotations

import asyncio
import shlex
import shutil
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.nodes import Node, Root
from kingslayer.api.protocols import Backend
from kingslayer.clusters.packages.foreign_image import unpack_image
from kingslayer.clusters.systems.described.servers import Launch
from tests.clusters.systems.described.described import NODES, described
from tests.support.real.web_containers import IMAGE, ensure_image
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.docker]
SHIPPED = "/usr/share/doc/busybox-static/copyright"


@pytest.fixture(scope="module")
def busybox() -> Path:
    """The folder of an image that has nothing but a static busybox."""
    ensure_image()
    return unpack_image(IMAGE).folder


async def said(node: Node, root: Root, script: str) -> list[str]:
    """Start a server that runs a script and then waits, kill it, and return the words that the script printed."""
    offset = await node.size("server.log")
    await node.start(["busybox", "sh", "-c", f"{script}; echo done; sleep 600"], env={"PATH": "/bin"}, root=root)
    async with asyncio.timeout(30):
        while not (text := (await node.read("server.log", offset=offset)).decode()).endswith("done\n"):
            await asyncio.sleep(0.01)
        await node.signal(signal.SIGKILL)
        while await node.state() != "dead":
            await asyncio.sleep(0.01)
    return text.split()[:-1]


async def lives_in_its_image(backend: Backend, nodes: Sequence[Node], folder: Path, shown: Path) -> None:
    node, other = nodes
    root = Root(str(folder), "/srv/app", "db1", {"db2": other.ip}, {"/etc/app.conf": str(shown)})
    look = "pwd; hostname; cat /etc/app.conf; grep db2 /etc/hosts; test -e /usr/bin/python3 || echo no-python"
    assert await said(node, root, look) == ["/srv/app", "db1", "settings", other.ip, "db2", "no-python"]
    assert await said(node, root, "grep CapEff /proc/self/status") == ["CapEff:", "0" * 16]
    await said(node, root, f"mkdir /data; echo kept > /data/a; echo shared > {node.folder}/b")
    assert await said(node, root, "cat /data/a") == ["kept"]
    assert await node.read("b") == b"shared\n"
    assert await said(other, root, "test -e /data || echo none") == ["none"]
    await node.wipe()
    assert await said(node, root, "test -e /data || echo none") == ["none"]
    with pytest.raises(ClusterError, match=r"No such file.*missing"):
        await node.start(["missing"], root=root)
    with pytest.raises(ClusterError) as caught:
        await node.start(["busybox"], root=root._replace(mounts={"/x": "/not/there"}))
    assert gives(caught.value, "/not/there", "image")


def test_a_server_lives_in_its_image(on_backend: Callable[..., Any], busybox: Path, tmp_path: Path) -> None:
    """A server sees its image and has no rights. Its writes stay on its node, survive a kill, and end with a wipe."""
    shown = tmp_path / "app.conf"
    shown.write_text("settings\n")
    shown.chmod(0o644)
    on_backend(lives_in_its_image, busybox, shown, nodes=2, paths=[busybox, shown], parts=())
    assert not (busybox / "data").exists()


async def owns_its_image(backend: Backend, nodes: Sequence[Node], folder: Path, shown: Path) -> None:
    (node,) = nodes
    volumes = ("/data", "/usr/share/db/data", "/conf/state")
    root = Root(str(folder), "/", mounts={"/conf": str(shown)}, volumes=volumes, tmpfs=("/run", "/tmp"))
    files = " ".join(f"{each}/a" for each in (*volumes, *root.tmpfs))
    assert await said(node, root, f"touch {files} && echo x >> {SHIPPED} && chmod 600 {SHIPPED}") == []
    assert await said(node, root, f"ls {files} 2>/dev/null; tail -1 {SHIPPED}") == [*sorted(files.split()[:3]), "x"]
    names = await said(node, root, "whoami; id -gn; cut -d: -f1 /etc/passwd")
    assert names == ["kingslayer"] * 3


def test_a_server_has_its_volumes_its_files_and_a_name(
    on_backend: Callable[..., Any], busybox: Path, tmp_path: Path
) -> None:
    """A volume survives a kill, also inside a mounted folder, and a tmpfs does not. The host's files do not change."""
    (tmp_path / "conf/state").mkdir(parents=True)
    before = (busybox / SHIPPED[1:]).read_bytes()
    on_backend(owns_its_image, busybox, tmp_path / "conf", nodes=1, paths=[busybox, tmp_path / "conf"], parts=())
    assert ((busybox / SHIPPED[1:]).read_bytes(), list((tmp_path / "conf/state").iterdir())) == (before, [])


COMPOSE = f"""
services:
  prepare: {{image: {IMAGE}, profiles: [cluster]}}
  db:
    image: {IMAGE}
    profiles: [cluster]
    command: [busybox, test, "=", "=", "="]
    hostname: one
    domainname: shop.test
    extra_hosts: ["backup:192.0.2.7"]
    volumes: ["data:/data", /anonymous]
    tmpfs: /run/db
    depends_on: {{prepare: {{condition: service_completed_successfully}}}}
volumes: {{data: {{}}}}
"""


async def finds_what_compose_says(backend: Backend, nodes: Sequence[Node], launch: Launch) -> None:
    names = "grep -cE ' (backup|one.shop.test|shop-db-1|db.shop_default)$' /etc/hosts"
    script = f"{shlex.join(launch.argv)} && touch /data/a /anonymous/a /run/db/a && {names}"
    assert await said(nodes[0], launch.root, script) == ["4"]


@pytest.mark.netns
def test_a_service_is_as_under_docker(on_netns: Callable[..., Any], busybox: Path, tmp_path: Path) -> None:
    """The installed Compose reads the file. The service has a profile, volumes, and several names."""
    if not shutil.which("docker-compose") and subprocess.run(["docker", "compose"], capture_output=True).returncode:
        pytest.skip("Docker Compose is not installed")
    (folder := tmp_path / "shop").mkdir()
    (folder / "compose.yaml").write_text(COMPOSE)
    text = '[server]\ncompose = "compose.yaml"\nservices = ["db"]\nready = 1\n[client]\nspeaks = "etcd"'
    system = described(folder, text)
    system.nodes = NODES[:1]
    on_netns(finds_what_compose_says, system._launch(NODES[0]), nodes=1, paths=[busybox], parts=())


async def loses_what_it_did_not_flush(backend: Backend, nodes: Sequence[Node], folder: Path) -> None:
    (node,) = nodes
    root = Root(str(folder), "/")
    await said(node, root, "echo flushed > /a; sync -f /a; echo cached > /b")
    assert (await node.disk.cut_power()).survived == 0
    assert await said(node, root, "cat /a /b 2>/dev/null") == ["flushed"]


def test_a_power_failure_reaches_the_files_of_the_image(on_docker: Callable[..., Any], busybox: Path) -> None:
    """The end of the server does not flush them, which would hide a missing fsync."""
    on_docker(loses_what_it_did_not_flush, busybox, nodes=1, paths=[busybox], parts=("disk",))


@pytest.mark.parametrize("name", ["kingslayer-test-missing:1", "--help", "No Name"])
def test_a_missing_image_is_named(name: str) -> None:
    """A missing image is the user's mistake, and nothing is pulled."""
    with pytest.raises(UsageError) as caught:
        unpack_image(name)
    assert gives(caught.value, name, "image")
