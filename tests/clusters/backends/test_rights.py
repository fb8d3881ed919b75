"""The rights of a server on its node: those of an ordinary user, whatever the agent beside it may do."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.parts import PARTS
from kingslayer.api.protocols import Backend
from kingslayer.clusters.backends.remote_node import RemoteNode
from tests.support.real.outside import as_root
from tests.support.real.waiting import until

pytestmark = pytest.mark.real

Run = Callable[..., Any]
Nodes = Sequence[RemoteNode]

needs_root = pytest.mark.skipif(os.getuid() != 0, reason="without root, servers run as this user")

HOSTILE = """
import ctypes, glob, os, socket
libc = ctypes.CDLL(None, use_errno=True)
tries = {
    "mount a file system": lambda: libc.mount(b"tmpfs", b"/tmp", b"tmpfs", 0, None),
    "make a device": lambda: os.mknod("loop", 0o60600, os.makedev(7, 0)),
    "write a file of root": lambda: os.open("/etc/passwd", os.O_WRONLY | os.O_APPEND),
    "become root": lambda: os.setuid(0),
    "signal the agent": lambda: os.kill(os.getppid(), 0),
    "trace the agent": lambda: libc.ptrace(0x4206, os.getppid(), 0, 0),
    "send any packet": lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, 255),
    **{f"open {path}": lambda path=path: os.open(path, os.O_RDONLY) for path in glob.glob("/dev/loop*")},
}
for name, action in tries.items():
    try:
        print("refused:" if action() == -1 else "could", name)
    except PermissionError:
        print("refused:", name)
socket.create_server(("", 80))
print("serves", flush=True)
while True: libc.pause()
"""


async def hostile(_: Backend, nodes: Nodes) -> str:
    """Return what a server says that tries to use rights, during a fault of its disk."""
    node = nodes[0]
    await node.disk.fail("full")
    await node.start(["python3", "-c", HOSTILE])

    async def done() -> bool:
        return b"serves" in await node.read("server.log") or await node.state() == "dead"

    await until(done, "the server has tried everything")
    return (await node.read("server.log")).decode()


@needs_root
def test_the_server_has_no_rights_during_faults_of_its_disk(on_backend: Run) -> None:
    """The server cannot mount, open a loop device, write files of root or signal the agent. It can serve any port."""
    *tries, last = on_backend(hostile, nodes=1, parts=list(PARTS)).splitlines()
    assert last == "serves"
    assert [line for line in tries if not line.startswith("refused: ")] == []
    assert any("open /dev/loop" in line for line in tries)


async def links(backend: Backend, nodes: Nodes, secret: Path) -> None:
    """Put a link to a file of root where the server's log belongs."""
    node = nodes[0]
    await as_root(backend, node, "sh", "-c", f"echo secret > {secret}; chmod 600 {secret}")
    await node.run(["ln", "-s", str(secret), "trap.log"])
    with pytest.raises(Exception, match="Permission denied"):
        await node.start(["echo", "written"], log="trap.log")
    with pytest.raises(Exception, match="Permission denied"):
        await node.read("trap.log")
    with pytest.raises(Exception, match="Permission denied"):
        await node.files.damage("flip", ["trap.log"], 0.5)
    assert await as_root(backend, node, "cat", str(secret)) == "secret\n"
    await as_root(backend, node, "rm", str(secret))


@needs_root
def test_a_link_in_the_servers_folder_leads_the_agent_nowhere(on_backend: Run) -> None:
    """The agent follows a server's links only to files that the server may use itself."""
    on_backend(links, Path(f"/var/tmp/kingslayer-secret-{os.getpid()}"), nodes=1)
