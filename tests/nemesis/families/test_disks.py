"""Faults of real disks: what is lost, what is measured, and that the heal leaves nothing behind."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.parts import WriteTest
from kingslayer.api.protocols import Backend
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.history.op import Call
from kingslayer.nemesis import Nemesis, family, parts_for
from tests.nemesis.test_nemesis import whole
from tests.support.real.remains import containers, remains
from tests.support.real.servers import started
from tests.support.real.waiting import until, until_now
from tests.wording import gives

pytestmark = pytest.mark.real

Run = Callable[..., Any]
Nodes = Sequence[RemoteNode]
DISKS = ("disk", "flush_delay", "links")

WRITER = """
import os, time
flushed = os.open("flushed", os.O_CREAT | os.O_WRONLY)
os.write(flushed, b"f" * 10000)
os.fsync(flushed)
os.fsync(os.open(".", os.O_RDONLY))
os.write(os.open("unflushed", os.O_CREAT | os.O_WRONLY), b"u" * 10000)
print("written", flush=True)
time.sleep(600)
"""
FLUSHER = """
import os, time
file = os.open("data", os.O_CREAT | os.O_WRONLY)
while True:
    os.write(file, b"x")
    start = time.monotonic()
    os.fdatasync(file)
    print(int((time.monotonic() - start) * 1000), flush=True)
    time.sleep(0.01)
"""
SUBMITTER = """
import ctypes, os, platform, struct, sys, time
setup, submit = {"x86_64": (206, 209), "aarch64": (0, 2)}[platform.machine()]
opcode, open_flags, flags = map(int, sys.argv[1:])
call = ctypes.CDLL(None).syscall
context = ctypes.c_ulong()
assert call(setup, 1, ctypes.byref(context)) == 0
file = os.open("data", os.O_CREAT | os.O_WRONLY | open_flags)
request = ctypes.create_string_buffer(struct.pack("12xIH2xI40x", flags, opcode, file))
start = time.monotonic()
call(submit, context, 1, struct.pack("Q", ctypes.addressof(request)))
print(int((time.monotonic() - start) * 1000), "ms", flush=True)
time.sleep(600)
"""
AIO_READ = 0
AIO_WRITE = 1
AIO_FSYNC = 2


async def logged(node: RemoteNode, text: bytes) -> None:
    async def there() -> bool:
        return text in await node.read("server.log")

    await until(there, f"{text!r} in the log")


async def power_of_one(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    await node.start(["python3", "-c", WRITER])
    await logged(node, b"written")
    cut = await node.disk.cut_power()
    assert (cut.kept, cut.survived) == (cut.flushed, 0)
    assert await node.state() == "dead"
    assert await node.read("flushed") == b"f" * 10000
    assert b"u" not in await node.read("unflushed")
    assert b"written" in await node.read("server.log")
    assert (await node.disk.cut_power()).kept == cut.flushed
    assert await node.read("flushed") == b"f" * 10000


def test_without_power_only_what_was_flushed_is_left(on_backend: Run) -> None:
    """After a power failure, flushed data is still there and unflushed data is gone. The server's log is kept."""
    on_backend(power_of_one, nodes=1, parts=DISKS)


async def every_trouble(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    trials = {"full": "ENOSPC", "read-only": "EROFS"}
    for trouble, error in trials.items():
        await node.disk.fail(trouble)
        assert (await node.disk.test_write()).error == error
        with pytest.raises(ClusterError) as caught:
            await node.disk.cut_power()
        assert gives(caught.value, trouble, "another")
        await node.disk.mend()
        await node.disk.mend()
        assert (await node.disk.test_write()).error == ""
    await node.run(["sh", "-c", "head -c 1000000 /dev/zero > given-back; sync"])
    await node.disk.fail("full")
    await node.run(["rm", "given-back"])

    async def full_again() -> bool:
        return bool((await node.disk.test_write()).error == "ENOSPC")

    await until(full_again, "what was given back is taken, too")
    await node.wipe()
    assert (await node.disk.test_write()).error == ""
    await node.disk.fail("read-only")
    await node.wipe()
    assert (await node.run(["ls"])) == (0, "")
    assert (await node.disk.test_write()).error == ""


def test_a_disk_is_full_or_read_only_until_it_is_healed_or_wiped(on_backend: Run) -> None:
    """Writes fail with the right error until the heal or a wipe, and a second fault on the same disk is refused."""
    on_backend(every_trouble, nodes=1, parts=DISKS)


async def held_flushes(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    await node.start(["python3", "-c", FLUSHER])
    await node.flush_delay.set(300)
    slow = await node.disk.test_write()
    assert slow.error == ""
    assert slow.fsync_ms >= 300

    async def held() -> bool:
        return any(int(ms) >= 300 for ms in (await node.read("server.log")).split())

    await until(held, "a flush of the server was held")
    assert await node.flush_delay.count() >= 2
    await node.flush_delay.set(0)
    healed: list[WriteTest] = []

    async def fast() -> bool:
        healed.append(await node.disk.test_write())
        return healed[-1].fsync_ms < 300

    await until(fast, "nothing is held any more")
    assert await node.state() == "running"


def test_flushes_of_the_server_are_held_for_a_while(on_backend: Run) -> None:
    """Each flush of the server and of a test write takes the planned time, until the heal."""
    on_backend(held_flushes, nodes=1, parts=DISKS)


async def forgone_delays(backend: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    await node.forgo_flush_delays()
    await node.start(["python3", "-c", FLUSHER])
    with pytest.raises(ClusterError, match="without faults of its disk"):
        await node.flush_delay.set(300)

    await node.wipe()
    await held_flushes(backend, nodes)


def test_a_run_that_has_forgone_slow_disks_cannot_pretend_to_have_one(on_backend: Run) -> None:
    """The next run on these machines can delay flushes again."""
    on_backend(forgone_delays, nodes=1, parts=DISKS)


async def held_submissions(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]

    async def is_held(opcode: int, *, open_flags: int = 0, flags: int = 0) -> bool:
        await node.wipe()
        await node.flush_delay.set(100)
        await node.start(["python3", "-ISc", SUBMITTER, str(opcode), str(open_flags), str(flags)])
        await logged(node, b" ms")
        took_ms = int((await node.read("server.log")).split()[0])
        return await node.flush_delay.count() == 1 and took_ms >= 100

    assert await is_held(AIO_FSYNC)
    assert await is_held(AIO_WRITE, flags=os.RWF_DSYNC)
    assert await is_held(AIO_WRITE, open_flags=os.O_DSYNC)
    assert not await is_held(AIO_WRITE)
    assert not await is_held(AIO_READ, open_flags=os.O_DSYNC)
    assert not await is_held(AIO_WRITE, open_flags=os.O_DSYNC, flags=os.RWF_NOWAIT)


def test_a_slow_disk_holds_the_flushes_of_linux_aio(on_backend: Run) -> None:
    """Reads, buffered writes and requests that must not block go on at once."""
    on_backend(held_submissions, nodes=1, parts=DISKS)


async def every_plan(_: Backend, nodes: Nodes, kind: str, seeds: int) -> None:
    servers = await started(nodes)
    nemesis = Nemesis(servers)
    for seed in range(seeds):
        params = family(kind).plan(Random(seed), list(servers.nodes))
        result = await nemesis.invoke(Call("inject", seed, {"kind": kind} | params))
        assert result["nodes"]
        assert set(result["evidence"].get("data") or result["evidence"]["writes"]) == set(result["nodes"])
        await nemesis.invoke(Call("heal", seed, {"kind": kind}))
        assert await whole(nodes)
    assert await nemesis.heal_all() == []


@pytest.mark.parametrize("kind", ["disk", "power"])
def test_disks_in_trouble_and_power_failures_are_healed(on_backend: Run, kind: str) -> None:
    """Every planned fault takes effect on its nodes, and all servers run after the heal."""
    on_backend(every_plan, kind, 8, parts=DISKS)


FILES_SCRIPT = """
import os
os.makedirs("wal", exist_ok=True)
for name in ("1.wal", "2.wal"):
    with open(f"wal/{name}", "wb") as file:
        file.write(b"A" * 1000 + bytes(3000))
os.utime("wal/1.wal", (1, 1))
"""
APPEND_SCRIPT = "f = open('wal/2.wal', 'r+b'); f.seek(1000); f.write(b'B' * 500); open('wal/3.wal', 'wb').write(b'C')"


async def every_damage(_: Backend, nodes: Nodes) -> None:
    node, files = nodes[0], ["wal/*.wal"]
    with pytest.raises(ClusterError) as caught:
        await node.files.damage("flip", files, 0.5)
    assert gives(caught.value, *files, "file")
    await node.run(["python3", "-c", FILES_SCRIPT])
    await node.start(["sleep", "600"])
    with pytest.raises(ClusterError) as caught:
        await node.files.damage("flip", files, 0.5)
    assert gives(caught.value, "running")
    await node.wipe()
    await node.run(["python3", "-c", FILES_SCRIPT])
    flipped = await node.files.damage("flip", files, 1.0)
    assert (flipped.file, flipped.at, flipped.bytes) == ("wal/2.wal", 999, [4000, 4000])
    data = await node.read("wal/2.wal")
    assert data[:999] + data[1000:] == b"A" * 999 + bytes(3000)
    assert (data[999] ^ ord("A")).bit_count() == 1
    await node.files.copy(files)
    await node.run(["python3", "-c", APPEND_SCRIPT])
    changed = await node.files.damage("old", files, 0)
    assert changed.sha256[0] != changed.sha256[1]
    assert await node.read("wal/2.wal") == data
    assert (await node.run(["ls", "wal"]))[1].split() == ["1.wal", "2.wal"]
    with pytest.raises(ClusterError) as caught:
        await node.files.damage("old", files, 0)
    assert gives(caught.value, "copy")
    cut = await node.files.damage("truncate", files, 0.5)
    assert (cut.at, len(await node.read(cut.file))) == (500, 500)


def test_files_are_damaged_as_asked_for_and_read_back(on_backend: Run) -> None:
    """One bit flips, the end is removed, or old copies are put back, and never while the server runs."""
    on_backend(every_damage, nodes=1, parts=["files"])


async def plain_folders(_: Backend, nodes: Nodes) -> None:
    nemesis = Nemesis(await started(nodes))
    with pytest.raises(UsageError) as caught:
        await nemesis.invoke(Call("inject", 0, {"kind": "power", "target": "one", "nodes": ["n1"]}))
    assert gives(caught.value, "power", "n1", "disk")
    assert nemesis.active() == []
    assert await whole(nodes)


@pytest.mark.netns
def test_nodes_that_were_not_made_for_it_refuse(on_netns: Run) -> None:
    """A fault of disks on nodes without disks of their own is refused, and does no harm."""
    on_netns(plain_folders, nodes=1)


async def capabilities(backend: Backend, nodes: Nodes) -> int:
    _, status = await nodes[0].run(["cat", "/proc/1/status"])
    return next(int(line.split()[1], 16) for line in status.splitlines() if line.startswith("CapEff:"))


NET_ADMIN, SYS_PTRACE, SYS_ADMIN = 12, 19, 21


@pytest.mark.docker
def test_containers_have_the_capabilities_of_their_faults_and_no_other(on_docker: Run) -> None:
    """A container has Docker's usual capabilities, and one more for each part of the node that needs it."""
    usual = on_docker(capabilities, nodes=1, parts=())
    assert not usual & (1 << NET_ADMIN | 1 << SYS_PTRACE | 1 << SYS_ADMIN)
    choices: dict[str, set[int]] = {
        "partition": {NET_ADMIN},
        "clock": {SYS_PTRACE},
        "kill": set(),
        "power": {SYS_ADMIN},
        "disk": {SYS_ADMIN, SYS_PTRACE},
        "packets": {NET_ADMIN},
    }
    for name, bits in choices.items():
        assert on_docker(capabilities, nodes=1, parts=parts_for([name])) == usual | sum(1 << bit for bit in bits)


HARNESS = """
import asyncio, json, os, sys
name, run_id, trouble = sys.argv[1:]
from kingslayer.clusters.backends.docker import DockerBackend
from kingslayer.clusters.backends.netns import NetnsBackend
backend = {"docker": DockerBackend, "netns": NetnsBackend}[name](run_id)
backend.enter()
async def main():
    (node,) = await backend.up(["n1"], [], ["disk", "flush_delay"])
    device = (await node.run(["df", "--output=source", "."]))[1].split()[-1]
    await node.start(["python3", "-c", "import os\\nf = os.open('f', 65)\\nwhile 1: os.write(f, b'x'); os.fsync(f)"])
    if trouble == "slow":
        await node.flush_delay.set(5000)
    elif trouble == "power":
        await node.disk.cut_power()
    else:
        await node.disk.fail(trouble)
    print(json.dumps(device), flush=True)
    await asyncio.sleep(60)
asyncio.run(main())
"""


def image_of(device: str) -> str:
    """Return an identifier of the image on a loop device; empty if the device is free."""
    columns = ["losetup", "--list", "--noheadings", "--output", "BACK-INO,BACK-MAJ:MIN", device]
    return subprocess.run(columns, capture_output=True, text=True).stdout.strip()


@pytest.mark.parametrize("trouble", ["full", "read-only", "slow", "power"])
def test_a_harness_killed_by_force_leaves_no_disk_behind(backend_name: str, trouble: str) -> None:
    """Within 5 s after `kill -9` during a disk fault, all loop devices, mounts and servers are gone."""
    run_id = f"disk{os.getpid():x}{trouble[0]}"
    argv = [sys.executable, "-c", HARNESS, backend_name, run_id, trouble]
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as harness:
        assert harness.stdout is not None
        try:
            device = json.loads(harness.stdout.readline())
            image = image_of(device)
            assert image
        finally:
            harness.kill()
            harness.wait()
    until_now(lambda: image_of(device) != image, "the loop device is free")
    if backend_name == "docker":
        until_now(lambda: containers(run_id) == [], "the container is gone")
    assert remains(run_id, sweep=True) == []
