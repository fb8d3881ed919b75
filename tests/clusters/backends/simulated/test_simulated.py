"""Simulated processes: programs of asyncio in virtual time, with their own network and clocks."""

from __future__ import annotations

import asyncio
import atexit
import gc
import logging
import os
import platform
import signal
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import ContractError
from kingslayer.clusters.agent.machine_ids import machine_id
from kingslayer.clusters.backends.simulated import process
from kingslayer.clusters.backends.simulated.backend import SimulatedBackend, SimulatedNode
from kingslayer.clusters.backends.simulated.loop import SimulatedLoop
from kingslayer.clusters.backends.simulated.storage import File
from kingslayer.harness.run.signals.interrupt import run

pytestmark = pytest.mark.usefixtures("one_collection")

ECHO = """
import asyncio

async def answer(reader, writer):
    while line := await reader.readline():
        writer.write(line)

async def simulated(arguments, environment):
    async with await asyncio.start_server(answer, "192.0.2.1", 80) as server:
        await server.serve_forever()
"""


def on_nodes(folder: Path, work: Callable[[list[SimulatedNode]], Awaitable[Any]]) -> Any:
    """Do something with two nodes. The first one echoes lines at port 80."""
    (program := folder / "echo.py").write_text(ECHO)

    async def whole() -> Any:
        backend = SimulatedBackend("1f")
        nodes: list[Any] = await backend.up(["n1", "n2"], [program])
        try:
            await nodes[0].start(["python3", str(program)])
            await asyncio.sleep(0.01)
            return await work(nodes)
        finally:
            await backend.down()

    return run(whole(), SimulatedLoop(1))


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def test_data_arrive_in_order_after_a_partition(tmp_path: Path) -> None:
    """They wait while the link is cut, and the clients' clock is virtual."""

    async def work(nodes: list[SimulatedNode]) -> float:
        reader, writer = await asyncio.open_connection("192.0.2.1", 80)
        lines = [b"%d\n" % number for number in range(100)]
        for line in lines:
            writer.write(line)
        assert [await reader.readline() for _ in lines] == lines
        await nodes[0].packets.shape_clients("", {"from-clients": {"loss": 1}})
        writer.write(b"late\n")
        begin_s = asyncio.get_running_loop().time()
        await asyncio.sleep(100)
        await nodes[0].packets.shape_clients("", {})
        assert await reader.readline() == b"late\n"
        writer.close()
        return asyncio.get_running_loop().time() - begin_s

    real_s = time.monotonic()
    assert 100 <= on_nodes(tmp_path, work) < 101
    assert time.monotonic() - real_s < 50


def test_a_paused_process_answers_later_and_a_killed_one_never(tmp_path: Path) -> None:
    """The connections of a killed process end, and nothing listens any more."""

    async def work(nodes: list[SimulatedNode]) -> None:
        reader, writer = await asyncio.open_connection("192.0.2.1", 80)
        await nodes[0].signal(signal.SIGSTOP)
        writer.write(b"1\n")
        answer = asyncio.ensure_future(reader.readline())
        await asyncio.sleep(10)
        assert not answer.done()
        await nodes[0].signal(signal.SIGCONT)
        assert await answer == b"1\n"
        await nodes[0].signal(signal.SIGKILL)
        assert await reader.readline() == b""
        writer.close()
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("192.0.2.1", 80)

    on_nodes(tmp_path, work)


def test_a_process_closes_only_its_own_files(tmp_path: Path) -> None:
    """Its number of a file that it has closed may belong to somebody else."""
    (path := tmp_path / "one").touch()
    file = File(descriptor := os.open(path, os.O_RDONLY))
    os.close(descriptor)
    other = os.open(tmp_path, os.O_RDONLY)
    assert other == descriptor
    file.close()
    os.close(other)  # it is still open


async def does(node: SimulatedNode, *lines: str) -> list[str]:
    """Start a program with these lines, in which `path` is a file. Return what it prints within a second."""
    program = Path(node.folder).with_suffix(".py")
    head = "import asyncio, datetime, os, socket, sqlite3, subprocess, threading, time\n"
    head += "async def simulated(words, _):\n  path, = words"
    program.write_text("\n  ".join([head, *lines]))
    await node.start(["python3", str(program), f"{node.folder}/data"])
    known = await node.size("server.log")
    await asyncio.sleep(1)
    return (await node.read("server.log", offset=known)).decode().splitlines()


@pytest.mark.parametrize("line", ["return 7", "os._exit(7)", "raise SystemExit(7)"])
def test_a_program_that_ends_by_itself(line: str, tmp_path: Path) -> None:
    """Its node knows what it printed, and its exit code."""

    async def work(nodes: list[SimulatedNode]) -> None:
        assert await does(nodes[1], "print('a', 1)", line) == ["a 1"]
        assert (await nodes[1].state(), [end.code for end in await nodes[1].ends()]) == ("dead", [7])

    on_nodes(tmp_path, work)


@pytest.mark.parametrize(
    ("line", "facts"),
    [
        ("time.sleep(1)", ["time.sleep(1)", "n2.py:4"]),
        ("subprocess.run(['true'])", ["subprocess.Popen"]),
        ("with socket.socket() as real: real.connect(('127.0.0.1', 1))", ["socket.connect", "asyncio.start_server"]),
        ("datetime.datetime.now()", ["datetime.now()", "n2.py:4", "datetime.fromtimestamp"]),
        ("import posix; posix.fsync(1)", ["fsync"]),
        ("threading.Thread().start()", ["Thread.start"]),
        ("open('data', 'w')", ["open('data')"]),
        ("open(path + '/../../shared', 'w')", ["open", "/../../shared"]),
        ("os.rename('/dev/null', path + '/none/x')", ["os.rename('/dev/null')"]),
        ("os.rename(path, 'data')", ["os.rename('data')"]),
        ("import mmap; file = open(path, 'w+b'); file.truncate(9); mmap.mmap(file.fileno(), 9)", ["mmap"]),
        ("await asyncio.to_thread(threading.Event().wait, 9)", ["threading.Condition.wait()", "n2.py:4"]),
        ("os.chdir('.')", ["os.chdir"]),
        ("os.kill(os.getpid(), 0)", ["os.kill"]),
        ("asyncio.get_running_loop().stop()", ["loop.stop"]),
        ("for _ in range(200): await asyncio.sleep(0)", ["asyncio.sleep(0)"]),
    ],
)
def test_a_call_that_leaves_the_simulation_is_an_error(
    line: str, facts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wording
) -> None:
    """The error names the call, and the server is not accused of a crash."""
    monkeypatch.setattr(process, "BUSY_CALLS_MAX", 100)

    async def work(nodes: list[SimulatedNode]) -> None:
        await does(nodes[1], line)
        assert await nodes[1].ends() == []
        await asyncio.wait_for(nodes[1].lost(), 1)

    with wording.raises(ContractError, "n2", *facts, varies=r"(?<=/runs/)\w+"):
        on_nodes(tmp_path, work)


@pytest.mark.parametrize(("fault", "left"), [("kill", "Fwritten"), ("power", "flushed")])
def test_only_flushed_data_survive_a_power_cut(fault: str, left: str, tmp_path: Path) -> None:
    """A kill keeps what was written, but neither what is in a buffer nor what a `finally` block would write."""

    async def work(nodes: list[SimulatedNode]) -> str:
        flushed = "file = open(path, 'w'); file.write('flushed'); file.flush(); os.fsync(file)"
        written = (
            "os.pwrite(file.fileno(), b'F', 0); file.truncate(1); file.seek(1); file.write('written'); file.flush()"
        )
        await does(
            nodes[1],
            flushed,
            "os.writev(file.fileno(), [b'a', b'b'])",
            written,
            "file.write('buffered')",
            "try: await asyncio.sleep(9)",
            "finally: open(path, 'w')",
        )
        await (nodes[1].disk.cut_power() if fault == "power" else nodes[1].signal(signal.SIGKILL))
        await asyncio.sleep(1)
        return Path(nodes[1].folder, "data").read_text()

    assert on_nodes(tmp_path, work) == left


def test_a_copy_that_was_not_flushed_does_not_survive_a_power_cut(tmp_path: Path) -> None:
    """shutil would copy inside the kernel, past the simulated disk."""

    async def work(nodes: list[SimulatedNode]) -> list[str]:
        flushed = "file = open(path, 'w'); file.write('flushed'); file.flush(); os.fsync(file)"
        await does(nodes[1], flushed, "import shutil; shutil.copyfile(path, f'{path}.copy')", "await asyncio.sleep(9)")
        before = Path(nodes[1].folder, "data.copy").read_text()
        await nodes[1].disk.cut_power()
        return [before, Path(nodes[1].folder, "data.copy").read_text()]

    assert on_nodes(tmp_path, work) == ["flushed", ""]


@pytest.mark.parametrize("as_module", [False, True])
def test_globals_die_with_their_process(as_module: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """This includes a module beside the program. A later import in the same process gives the same module."""
    (tmp_path / "its_state.py").write_text("starts = []")
    lines = ["async def simulated(*_):", "starts.append(1)", "import its_state", "print(its_state.starts)"]
    (program := tmp_path / "its_server.py").write_text("from its_state import starts\n" + "\n  ".join(lines))
    monkeypatch.syspath_prepend(tmp_path)

    async def work(nodes: list[SimulatedNode]) -> bytes:
        for _ in range(2):
            await nodes[1].start(["python3", "-u", *(["-m", program.stem] if as_module else [str(program)])])
            await asyncio.sleep(1)
        return await nodes[1].read("server.log")

    assert on_nodes(tmp_path, work).splitlines().count(b"[1]") == 2
    assert "its_state" not in sys.modules


def test_each_process_configures_its_own_logging(tmp_path: Path) -> None:
    """Neither the handlers of pytest nor those of an earlier start get its lines."""
    before = logging.root.level, [*logging.root.handlers]

    async def work(nodes: list[SimulatedNode]) -> None:
        for start in "12":
            configure = f"import logging; logging.basicConfig(level='INFO', format='{start} %(message)s')"
            add = "log = logging.getLogger('app'); log.addHandler(logging.StreamHandler())"
            assert await does(nodes[1], configure, add, "await asyncio.sleep(0.1)", "log.info('a')") == [
                "a",
                f"{start} a",
            ]

    on_nodes(tmp_path, work)
    assert (logging.root.level, logging.root.handlers) == before


def test_a_log_does_not_name_the_folder_of_the_run(tmp_path: Path) -> None:
    """A history that quotes the log is the same in each run."""
    line = "import tempfile; tempfile.TemporaryFile().close(); print(path, object(), tempfile.gettempdir())"
    assert on_nodes(tmp_path, lambda nodes: does(nodes[1], line)) == ["n2/data <object object> n2"]


def test_a_killed_process_does_nothing_later(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Its `finally` blocks, finalizers and handlers of atexit neither change a file nor reach the terminal."""
    handlers = atexit._ncallbacks()

    async def work(nodes: list[SimulatedNode]) -> bool:
        await does(
            nodes[1],
            "import atexit; atexit.register(print)",
            "class Late: __del__ = lambda _: os.path.exists(os.path.dirname(path)) and open(path, 'w').close()",
            "late = Late(); late.cycle = late",
            "async def clean():",
            "  try: await asyncio.sleep(9)",
            "  finally: os.remove(path)",
            "task = asyncio.create_task(clean()); await asyncio.sleep(9)",
        )
        await nodes[1].signal(signal.SIGKILL)
        await asyncio.sleep(20)
        gc.collect()
        return Path(nodes[1].folder, "data").exists()

    assert not on_nodes(tmp_path, work)
    assert (caplog.text, atexit._ncallbacks(), gc.get_freeze_count()) == ("", handlers, 0)


def test_a_program_keeps_its_handlers_and_classes_to_itself(tmp_path: Path) -> None:
    """Signals and errors of the harness do not reach it, and `pickle` finds the classes of its script."""

    async def work(nodes: list[SimulatedNode]) -> None:
        assert await does(
            nodes[1],
            "import pickle, signal, sys; signal.signal(15, lambda *_: sys.exit())",
            "asyncio.get_running_loop().set_exception_handler(lambda *_: print('handled'))",
            "asyncio.get_running_loop().call_exception_handler({})",
            "global Record; Record = type('Record', (), {}); pickle.dumps(Record())",
            "await asyncio.start_server(print, '127.0.0.1', '81')",
            "print(time.ctime()[-4:], time.asctime()[-4:]); await asyncio.sleep(9)",
        ) == ["handled", "2023 2023"]
        assert asyncio.get_running_loop().get_exception_handler() is None
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(nodes[1].ip, 81)
        await nodes[1].signal(signal.SIGTERM)
        await asyncio.sleep(1)
        assert [end.code for end in await nodes[1].ends()] == [0]

    on_nodes(tmp_path, work)
    assert "__simulated__" not in sys.modules


def test_a_run_frees_its_garbage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a search would need more memory with each seed."""
    monkeypatch.setattr("kingslayer.clusters.backends.simulated.loop.gc", gc)
    before = gc.get_stats()[-1]["collections"]
    on_nodes(tmp_path, lambda _: asyncio.sleep(0))
    assert gc.get_stats()[-1]["collections"] > before


def test_a_killed_process_holds_no_lock(tmp_path: Path) -> None:
    """Its successor can use the database at once."""
    lines = "global db; db = sqlite3.connect(path, timeout=0)", "db.execute('BEGIN EXCLUSIVE')", "print('locked')"

    async def work(nodes: list[SimulatedNode]) -> None:
        for _ in range(2):
            assert await does(nodes[1], *lines, "await asyncio.sleep(9)") == ["locked"]
            await nodes[1].signal(signal.SIGKILL)

    on_nodes(tmp_path, work)


def test_a_program_sees_only_its_own_machine(tmp_path: Path) -> None:
    """The tasks of the harness are hidden from it, and localhost is its node."""

    async def work(nodes: list[SimulatedNode]) -> list[str]:
        return await does(
            nodes[1],
            "server = await asyncio.start_server(lambda _, writer: writer.close(), port=81)",
            "(await asyncio.open_connection('localhost', 81))[1].close()",
            "print(len(asyncio.all_tasks()), *server.sockets[0].getsockname())",
        )

    assert on_nodes(tmp_path, work) == ["1 192.0.2.2 81"]


def test_programs_feel_faults_of_disks_and_clocks(tmp_path: Path) -> None:
    """A full disk refuses writes, a slow one blocks the process, and a clock drifts."""

    async def work(nodes: list[SimulatedNode]) -> None:
        node, timed = nodes[1], "at = time.time(); {}; await asyncio.sleep(0.1); print(round(time.time() - at, 3))"
        await node.disk.fail("full")
        assert "No space left" in (await does(node, "open(path, 'wb', 0).write(b'x')"))[-1]
        await node.flush_delay.set(500)
        assert await does(node, timed.format("os.fsync(open(path, 'wb', 0))")) == ["0.5"]
        await node.clock.skew([(100, 0, 0.5)], ["realtime"])
        assert await does(node, timed.format("pass")) == ["0.15"]

    on_nodes(tmp_path, work)


def test_a_bad_link_delays_a_connection_and_loses_none_of_its_data(tmp_path: Path) -> None:
    """TCP hides that packets are lost, doubled and reordered."""

    async def work(nodes: list[SimulatedNode]) -> float:
        effects = {"delay_ms": 50, "loss": 0.3, "duplicate": 0.3, "reorder": 0.3}
        await nodes[0].packets.shape_clients("", {"to-clients": effects})
        reader, writer = await asyncio.open_connection("192.0.2.1", 80)
        data, begin_s = b"".join(b"%d\n" % number for number in range(100)), time.monotonic()
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
        writer.close()
        return time.monotonic() - begin_s

    assert on_nodes(tmp_path, work) > 0.25


@pytest.mark.parametrize(
    "reuse",
    [
        "os.close(one); assert os.dup(two) == one",
        "open(one, 'rb').close(); assert os.dup(two) == one",
        "os.dup2(two, one)",
        "os.close(one); open(path + '1', 'w', opener=os.open).close(); assert (f := open(path, 'a')).fileno() == one",
    ],
)
def test_a_descriptor_may_come_to_mean_another_file(reuse: str, tmp_path: Path) -> None:
    """Its flush then counts for that file."""

    async def work(nodes: list[SimulatedNode]) -> bytes:
        opened = "two, one = [os.open(name, os.O_RDWR | os.O_CREAT) for name in (path, path + '1')]"
        await does(nodes[1], opened, "os.write(two, b'x')", reuse, "os.fsync(one)", "await asyncio.sleep(9)")
        await nodes[1].disk.cut_power()
        return Path(nodes[1].folder, "data").read_bytes()

    assert on_nodes(tmp_path, work) == b"x"


def test_a_slow_reader_gets_everything_in_order(tmp_path: Path) -> None:
    """Its stream pauses the connection, and the writer waits until its data have arrived."""

    async def work(nodes: list[SimulatedNode]) -> None:
        reader, writer = await asyncio.open_connection("192.0.2.1", 80, limit=100)
        lines = [b"%9999d\n" % number for number in range(20)]
        writer.writelines(lines[:10])
        await writer.drain()
        assert writer.transport.get_write_buffer_size() == 0
        writer.writelines(lines[10:])
        await asyncio.sleep(1)
        assert await reader.readexactly(200_000) == b"".join(lines)
        writer.close()

    on_nodes(tmp_path, work)


IDENTITY = """
import asyncio, pathlib, platform, socket

AT_IMPORT = socket.gethostname(), pathlib.Path("/etc/machine-id").read_text().strip()

async def simulated(arguments, environment):
    reader, writer = await asyncio.open_connection("n1", 80)
    writer.write(b"echo\\n")
    await reader.readline()
    found = await asyncio.get_running_loop().getaddrinfo("n1", 80)
    with open("/etc/machine-id") as file:
        print(*AT_IMPORT, platform.node(), socket.getfqdn(), file.read().strip(), found[0][4][0])
"""


def test_a_node_has_its_own_name_and_id_and_reaches_others_by_name(tmp_path: Path) -> None:
    """Both are the same while the program is imported, and after a restart. The harness keeps its own name."""
    (program := tmp_path / "identity.py").write_text(IDENTITY)
    own_name = socket.gethostname()

    async def work(nodes: list[SimulatedNode]) -> list[str]:
        for _ in range(2):
            await nodes[1].start(["python3", str(program)])
            await asyncio.sleep(1)
        assert (socket.gethostname(), platform.node()) == (own_name, own_name)
        return (await nodes[1].read("server.log")).decode().splitlines()

    lines = on_nodes(tmp_path, work)
    assert machine_id("n1") != machine_id("n2")
    assert lines.count(f"n2 {machine_id('n2')} n2 n2 {machine_id('n2')} 192.0.2.1") == 2, lines
