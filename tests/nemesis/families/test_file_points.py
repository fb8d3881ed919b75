"""Crash points on real nodes: what each action leaves in a file, and a whole run with its replay."""

from __future__ import annotations

import json
import signal
from collections.abc import Callable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.api.parts import Hit
from kingslayer.api.protocols import Backend, Node
from kingslayer.nemesis.families.crash_point import CrashPoint, CrashPointParams
from tests import inner
from tests.support.real.judged import COMMAND, judged
from tests.support.real.waiting import until
from tests.wording import gives

pytestmark = pytest.mark.real

WRITER = """
import errno, mmap, os, signal, socket, time
signal.signal(signal.SIGUSR1, lambda *_: os.write(1, b"signal\\n"))
os.mkdir("data")
open("data/17.tmp", "w").write("x" * 4096)
os.rename("data/17.tmp", "data/old")
mmap.mmap(os.open("data/old", os.O_RDWR), 0).flush()
os.truncate("data/old", 1)
os.unlink("old", dir_fd=os.open("data", os.O_RDONLY))
ours, theirs = socket.socketpair()
os.write(ours.fileno(), b"no file")
log = os.open("data/log-0001", os.O_WRONLY | os.O_CREAT)
for letter in b"abc":
    try:
        os.writev(log, [bytes([letter]) * 150] * 2)
    except OSError as error:
        print(errno.errorcode[error.errno])
    os.fdatasync(log)
print("done", flush=True)
time.sleep(600)
"""
REUSER = """
import os, socket, time
ours, theirs = socket.socketpair()
end_s = time.monotonic() + 1
while time.monotonic() < end_s:
    os.write(ours.fileno(), b"x")
    theirs.recv(1)
number = ours.detach()
os.close(number)
assert os.open("log", os.O_WRONLY | os.O_CREAT) == number
os.fsync(number)
time.sleep(0.25)
os.write(number, b"x")
print("done", flush=True)
time.sleep(600)
"""
COMPACTOR = """
import os, time
log = os.open("log", os.O_WRONLY | os.O_CREAT)
os.posix_fallocate(log, 0, 1)
while True:
    for _ in range(120):
        os.write(log, b"x")
    time.sleep(1)
    open("new", "w").close()
    os.rename("new", "snapshot")
"""
TWO_FILES = """
import os, time
def save(name, number):
    with open(name + ".tmp", "w") as file:
        file.write(str(number))
    os.rename(name + ".tmp", name)
for number in range(600):
    for _ in range(120):
        save("log", number)
    time.sleep(0.6)
    save("snapshot", number + 1)
"""
COPIER = """
import os, socket, time
os.makedirs("data/sub/")
os.makedirs("data", exist_ok=True)
with open("data/source", "wb") as file:
    file.write(b"abc")
source, copy = os.open("data/source", os.O_RDONLY), os.open("data/copy", os.O_WRONLY | os.O_CREAT)
os.copy_file_range(source, copy, 1)
os.sendfile(copy, source, None, 1)
out, into = os.pipe()
os.splice(source, into, 1)
os.splice(out, copy, 1)
ours, theirs = socket.socketpair()
os.sendfile(ours.fileno(), source, 0, 1)
os.link("data/copy", "data/hard")
os.link("data/copy", "sub/hard", dst_dir_fd=os.open("data", os.O_RDONLY))
os.symlink("copy", "data/soft")
open("data/source", "w")
print("done", flush=True)
time.sleep(600)
"""
SUBMITTER = """
import ctypes, os, platform, struct, time
setup, events, submit = {"x86_64": (206, 208, 209), "aarch64": (0, 4, 2)}[platform.machine()]
call, context, kept = ctypes.CDLL(None).syscall, ctypes.c_ulong(), []
def place(data):
    kept.append(ctypes.create_string_buffer(data))
    return ctypes.addressof(kept[-1])
def request(opcode, buffer=0, size=0, offset=0, flags=0):
    return place(struct.pack("QIIHhIQQqQII", 0, 0, flags, opcode, 0, log, buffer, size, offset, 0, 0, 0))
def do(*requests):
    assert call(submit, context, len(requests), struct.pack(f"{len(requests)}Q", *requests)) == len(requests)
    assert call(events, context, len(requests), 4, ctypes.create_string_buffer(128), None) == len(requests)
os.mkdir("data")
log = os.open("data/log-0001", os.O_RDWR | os.O_CREAT)
assert call(setup, 4, ctypes.byref(context)) == 0
assert call(submit, context, 1, None) == -1
do(request(0, place(b"read"), 4), request(1, place(b"a" * 300), 300), request(3))
do(request(1, place(b"b" * 300), 300, flags=os.RWF_APPEND))
do(request(8, place(struct.pack("QQ", place(b"c" * 250), 250) * 2), 2, 600), request(2))
print("done", flush=True)
time.sleep(600)
"""
WRITE = "write of data/log-*"
A, B, C = (letter * 300 for letter in (b"a", b"b", b"c"))
PATIENCE_S = 30


async def struck(
    node: Node, action: str, nth: int, hold_ms: float = 10, program: str = WRITER, site: str = WRITE
) -> None:
    """Start the writer on an empty node, and wait until it is held in a write."""
    await node.wipe()
    await node.file_points.watch("")
    await node.file_points.arm(action, hold_ms, nth, site, [], [])
    await node.start(["python3", "-ISc", program])

    async def is_held() -> bool:
        return await node.file_points.hit() is not None

    await until(is_held, "the writer is held", PATIENCE_S)


async def outcome(node: Node) -> tuple[Hit, bytes, bytes]:
    """Wait until the writer is done or dead; return the hit, its file, and what it said."""

    async def is_over() -> bool:
        hit = await node.file_points.hit()
        return bool(hit and hit.done) and (await node.state() == "dead" or b"done" in await node.read("server.log"))

    await until(is_over, "the action is done", PATIENCE_S)
    assert not await node.ends()
    hit = await node.file_points.hit()
    assert hit
    return hit, await node.read("data/log-0001"), await node.read("server.log")


async def visits(node: Node, program: str) -> dict[str, int]:
    """Run a program until it is done, and return how often it has visited each site."""
    await node.start(["python3", "-ISc", program])

    async def is_done() -> bool:
        return b"done" in await node.read("server.log")

    await until(is_done, "the program is done", PATIENCE_S)
    return {name: site.visits for name, site in (await node.file_points.sites()).items()}


async def every_action(_: Backend, nodes: Sequence[Node]) -> None:
    (node,) = nodes
    await struck(node, "kill", 3)
    hit, data, said = await outcome(node)
    assert (hit.site, hit.nth, data, said) == (WRITE, 3, A + B, b"")

    await struck(node, "kill-after", 2, 500)
    assert (await outcome(node))[1:] == (A + B, b"")

    await struck(node, "kill", 9, site="all")
    hit, data, said = await outcome(node)
    assert (hit.site, hit.nth, data) == (WRITE, 2, A)

    await struck(node, "tear", 1)  # the first write lies in one sector
    hit, data, said = await outcome(node)
    assert (hit.torn, data, said) == ((212, 300), A + B[:212], b"")

    await struck(node, "fail", 2, 300)
    await node.signal(signal.SIGUSR1)  # usually during the hold, so that the call comes again
    hit, data, said = await outcome(node)
    assert (hit.action, data, said.count(b"EIO")) == ("fail", A + C, 1)

    await struck(node, "delay", 2, 100)
    hit, data, said = await outcome(node)
    assert (hit.held_ms >= 100, data, said) == (True, A + B + C, b"done\n")
    assert (await node.file_points.sites())[WRITE].actions == {"delay"}
    assert {name: (site.visits, site.hits) for name, site in (await node.file_points.sites()).items()} == {
        "mkdir of data": (1, 0),
        "create of data/*.tmp": (1, 0),
        "create of data/log-*": (1, 0),
        "write of data/*.tmp": (1, 0),
        "rename of data/*.tmp": (1, 0),
        "msync of data/old": (1, 0),
        "truncate of data/old": (1, 0),
        "unlink of data/old": (1, 0),
        WRITE: (3, 1),
        "fdatasync of data/log-*": (3, 0),
    }

    await node.wipe()  # in the next program, a file reuses a socket's number
    assert await visits(node, REUSER) == dict.fromkeys(("create of log", "fsync of log", "write of log"), 1)

    await node.wipe()
    with pytest.raises(ClusterError, match="No such file"):  # the child reports that by a write
        await node.start(["/no/such/program"])


def test_each_action_leaves_what_it_says(on_backend: Callable[..., Any]) -> None:
    """The held call is lost, torn at a sector, refused or late, and all others happen. Only data files are sites."""
    on_backend(every_action, nodes=1, parts=["file_points", "flush_delay"])


async def other_calls(_: Backend, nodes: Sequence[Node]) -> None:
    (node,) = nodes
    once = ["mkdir of data", "mkdir of data/sub", "write of data/source", "truncate of data/source"]
    once += ["link of data/hard", "link of data/sub/hard", "link of data/soft"]
    once += ["create of data/source", "create of data/copy"]
    assert await visits(node, COPIER) == dict.fromkeys(once, 1) | {"write of data/copy": 3}
    assert await node.read("data/copy") == b"abc"


def test_copies_links_folders_and_truncating_opens_are_sites(on_backend: Callable[..., Any]) -> None:
    """A call is none if it only reads a data file, or would create a folder that exists."""
    on_backend(other_calls, nodes=1, parts=["file_points"])


async def asynchronous_writes(_: Backend, nodes: Sequence[Node]) -> None:
    (node,) = nodes
    for action, nth, left in (("kill", 2, A), ("tear", 1, A + B[:212]), ("tear", 2, A + B + b"c" * 424)):
        await struck(node, action, nth, program=SUBMITTER)
        hit, data, said = await outcome(node)
        assert (hit.action, data, said) == (action, left, b"")

    await node.wipe()
    await node.file_points.arm("fail", 0, 1, WRITE, [], [])
    once = ("mkdir of data", "create of data/log-*", "fdatasync of data/log-*", "fsync of data/log-*")
    assert await visits(node, SUBMITTER) == dict.fromkeys(once, 1) | {WRITE: 3}
    assert await node.file_points.hit() is None


def test_requests_of_linux_aio_are_sites(on_backend: Callable[..., Any]) -> None:
    """A write is lost, or torn where it would have gone. It never fails: no disk makes io_submit return EIO."""
    on_backend(asynchronous_writes, nodes=1, parts=["file_points"])


async def rare_work(_: Backend, nodes: Sequence[Node]) -> None:
    (node,) = nodes
    await node.start(["python3", "-ISc", COMPACTOR])

    async def is_learned() -> bool:
        return any(site.period_s for site in (await node.file_points.sites()).values())

    await until(is_learned, "the rename has come twice", PATIENCE_S)
    params = CrashPointParams("one", (node.name,), action="kill", within_s=0.04)
    decided = await CrashPoint(SimpleNamespace(nodes={node.name: node}, system=None), params).inject()
    assert (decided["site"], decided["within_s"] >= 2, await node.state()) == ("rename of new", True, "dead")
    assert not (await node.file_points.sites())["fallocate of log"].period_s


def test_a_crash_waits_for_work_that_is_rarer_than_the_fault_is_long(on_backend: Callable[..., Any]) -> None:
    """The stored schedule gets the longer wait, which a replay needs, too."""
    on_backend(rare_work, nodes=1, parts=["file_points"])


async def between_two_files(_: Backend, nodes: Sequence[Node]) -> None:
    (node,) = nodes
    await node.start(["python3", "-ISc", TWO_FILES])

    async def is_learned() -> bool:
        site = (await node.file_points.sites()).get("rename of snapshot.tmp")
        return bool(site and site.period_s)

    await until(is_learned, "the snapshot has come twice", PATIENCE_S)
    params = CrashPointParams("one", (node.name,), action="kill", hold_ms=500, within_s=PATIENCE_S)
    decided = await CrashPoint(SimpleNamespace(nodes={node.name: node}, system=None), params).inject()
    assert (decided["site"], decided["after"]) == ("rename of snapshot.tmp", True)
    assert int(await node.read("snapshot")) == int(await node.read("log")) + 1


def test_a_crash_strikes_just_after_a_rare_call(on_backend: Callable[..., Any]) -> None:
    """Without any hint, although the calls that follow it are those of every ordinary write."""
    on_backend(between_two_files, nodes=1, parts=["file_points"])


@pytest.mark.netns
def test_a_run_stores_the_site_that_it_hit(tmp_path: Path) -> None:
    """The coordinator survives a crash point. The stored schedule and the report name the site that was chosen."""
    params, site = {"action": "power", "pattern": "write", "during": "start"}, "write of data/log"
    planned = {"target": "one", "nodes": ["n1"], "within_s": 60} | params
    step = {"fault": 0, "kind": "crash-point", "start_s": 0.5, "stop_s": 1, "params": planned}
    (tmp_path / "faults.json").write_text(json.dumps({"steps": [step]}))
    words = ("coordinator", "--nodes", "1", "--backend", "netns", "--rate", "50", "--schedule", "faults.json")
    _, summary = judged(tmp_path, *words, limit_s=3, interval_s=1)
    stored = tmp_path / "store/latest"
    assert summary["faults"] == [{"kind": "crash-point", "verified": True}]
    assert json.loads((stored / "schedule.json").read_text())["steps"][0]["params"] == planned | {
        "site": site,
        "nth": 1,
    }
    assert json.loads((stored / "sites.json").read_text())[site]["hits"] == 1
    assert f"n1 in {site}, call 1" in (stored / "report.html").read_text()


@pytest.mark.netns
@pytest.mark.soak
def test_a_pattern_that_fits_no_site_is_named_before_the_clients_begin(tmp_path: Path) -> None:
    """The line lists the sites. If none fits until the end, the run is no evidence."""
    words = "run coordinator --nodes 1 --backend netns --rate 50 --time-limit 4 --nemesis crash-point --points nothing"
    done = inner.run([COMMAND, *words.split()], cwd=tmp_path, capture_output=True, text=True)
    before = done.stderr.partition("running ")[0]
    assert (done.returncode, gives(before, "no failpoint", "'nothing'"), "of data/log" in before) == (4, True, True)
    assert gives(done.stderr, "sites", "--points")
