"""A process survives the skew of its clocks: if it is paused or stuck, and if the agent is killed at any time."""

from __future__ import annotations

import itertools
import os
import platform
import random
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from kingslayer.clusters.agent import ptrace
from kingslayer.clusters.agent.architectures import X86_64
from kingslayer.clusters.agent.processes import AgentRefusal, thread_states
from kingslayer.clusters.agent.vdso import Skew, SkewedProcess, VdsoImage
from tests.support.real.clock_servers import HOUR_NS, PYTHON, Server, clock_of, kernels_bytes, near, reads_offset
from tests.support.real.waiting import until_now
from tests.wording import gives

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(platform.machine() != "x86_64", reason="on ARM, tests/clusters/agent/test_arm.py does this"),
]
Start = Callable[[list[str]], Server]

CYCLES = int(os.environ.get("KINGSLAYER_SKEW_CYCLES", "50"))


def test_a_paused_server_is_skewed_and_stays_paused(busy: Server) -> None:
    """Clocks can be skewed, changed, read and restored while the server is paused, and it stays paused."""
    clock = clock_of(busy)
    os.kill(busy.pid, signal.SIGSTOP)
    until_now(lambda: set(thread_states(busy.pid)) == {"T"}, "stopped")
    clock.do_skew([(1000, HOUR_NS, 0)], ["realtime"])
    assert reads_offset(clock.do_read()[0], HOUR_NS)
    until_now(lambda: set(thread_states(busy.pid)) == {"T"}, "still stopped")
    os.kill(busy.pid, signal.SIGCONT)
    until_now(lambda: near(busy.offset_ns(), HOUR_NS), "skewed")  # its first answer may be from before the pause
    os.kill(busy.pid, signal.SIGSTOP)
    until_now(lambda: set(thread_states(busy.pid)) == {"T"}, "stopped again")
    clock.restore()
    assert kernels_bytes(busy.pid)
    os.kill(busy.pid, signal.SIGCONT)
    until_now(lambda: near(busy.offset_ns(), 0), "right again")


def test_many_skews_under_load_leave_the_server_as_it_was(busy: Server) -> None:
    """After each of many skews and heals, the process lives, reads the right time, and has the kernel's vDSO."""
    clock = clock_of(busy)
    for cycle in range(CYCLES):
        clock.do_skew([(1000, (cycle - 25) * HOUR_NS + 1, 0)], ["realtime"])
        clock.do_read()
        assert clock.restore() == ""
        assert kernels_bytes(busy.pid)
    assert near(busy.offset_ns(), 0)
    assert "t" not in thread_states(busy.pid)


def test_an_injector_killed_at_any_time_harms_nobody(busy: Server) -> None:
    """If the agent is killed at any time, the server runs on, and the next agent restores its clocks."""
    chance = random.Random(5)
    image = VdsoImage.own()
    for _ in range(CYCLES):
        child = os.fork()
        if not child:
            try:
                target = SkewedProcess(image, busy.pid)
                while True:
                    target.patch()
                    target.update(Skew(HOUR_NS), Skew())
                    target.clocks()
                    target.restore()
                    target.clocks()
            finally:
                os._exit(1)
        time.sleep(chance.random() * 0.02)
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
        busy.tells()
        assert "t" not in thread_states(busy.pid)
    ptrace.in_child(lambda: SkewedProcess(image, busy.pid).restore())
    assert kernels_bytes(busy.pid)
    assert near(busy.offset_ns(), 0)


def read_until(image: VdsoImage, pid: int, last: int) -> None:
    """Read a process's clocks, and kill this process just before a certain step."""
    plain, visit, steps = ptrace.ptrace, ptrace.StoppedThreads.visit, itertools.count()

    def step(*args: Any) -> None:
        if next(steps) == last:
            os.kill(os.getpid(), signal.SIGKILL)
        plain(*args)

    def counted(stopped: ptrace.StoppedThreads, *args: Any) -> Any:
        ptrace.ptrace = step  # type: ignore[assignment]
        return visit(stopped, *args)

    ptrace.StoppedThreads.visit = counted  # type: ignore[method-assign, assignment]
    SkewedProcess(image, pid).clocks()


def test_a_reader_killed_at_any_step_harms_nobody(start: Start) -> None:
    """If the agent is killed at any step of a reading, the thread that ran for it goes on as before."""
    waits = "import select; e = select.epoll(); e.register(0, select.EPOLLIN); print('up', flush=True); "
    waits += "print(len(e.poll()))"
    server, image = start(["python3", "-c", waits]), VdsoImage.own()
    for last in itertools.count():
        child = os.fork()
        if not child:
            try:
                read_until(image, server.pid, last)
                os._exit(0)
            finally:
                os._exit(1)
        _, status = os.waitpid(child, 0)
        until_now(lambda: thread_states(server.pid) == ["S"], "goes on")
        if status == 0:
            break
        assert status == signal.SIGKILL
    assert last > 8
    assert server.tells() == [1], "its wait ends with the event, and not before"


def test_the_patch_of_another_version_is_undone(busy: Server) -> None:
    """A patch of another version is recognised by its place, and is replaced or removed."""
    image = VdsoImage.own()
    other = VdsoImage(X86_64._replace(code=X86_64.code[:-2] + b"\x90\x90"), image.original)
    ptrace.in_child(lambda: SkewedProcess(other, busy.pid).patch())
    target = SkewedProcess(image, busy.pid)
    assert not target.patched()
    clock = clock_of(busy)
    clock.do_skew([(1000, HOUR_NS, 0)], ["realtime"])
    assert target.patched()
    assert near(busy.offset_ns(), HOUR_NS)
    clock.restore()
    assert kernels_bytes(busy.pid)


def test_a_vdso_that_is_not_the_kernels_is_refused(start: Start) -> None:
    """A process whose vDSO was changed by another program is refused with a clear message, and not changed."""
    server = start([sys.executable, "-c", PYTHON])
    image = VdsoImage.own()
    target = SkewedProcess(image, server.pid)
    with open(f"/proc/{server.pid}/mem", "r+b", buffering=0) as memory:
        memory.seek(target.start + 0x30)
        memory.write(b"\x01")
    with pytest.raises(AgentRefusal) as caught:
        clock_of(server).do_skew([(1000, HOUR_NS, 0)], ["realtime"])
    assert gives(caught.value, "vDSO", "64-bit")
    assert near(server.offset_ns(), 0)


SLEEPER = """
import ctypes, sys
start = next(int(line.split("-")[0], 16) for line in open("/proc/self/maps") if "[vdso]" in line)
print("up", flush=True)
byte, word = ctypes.create_string_buffer(1), ctypes.c_ulong(start + int(sys.argv[1]))
while ctypes.CDLL(None).syscall(0, 0, byte, 1, 0, 0, 0, word, word) == 1:
    print(1, flush=True)
"""
"""It sleeps in read(2) with an address in its vDSO on its stack, as Go leaves it there after a signal."""


def test_a_dead_frame_above_a_sleeping_thread_harms_nobody(start: Start) -> None:
    """If a sleeper's stack seems to return into our code, skews still come and go, and the process lives."""
    server = start([sys.executable, "-c", SLEEPER, str(VdsoImage.own().payload + 7)])
    clock = clock_of(server)
    for _ in range(2):
        until_now(lambda: thread_states(server.pid) == ["S"], "sleeps")
        clock.do_skew([(1000, HOUR_NS, 0)], ["realtime"])
        assert reads_offset(clock.do_read()[0], HOUR_NS)
        assert clock.restore() == ""
        (look,) = clock.do_read()
        assert look["intact"]
        assert reads_offset(look, 0)
        assert server.tells() == [1]


def test_a_sleeper_that_may_return_into_a_jump_is_left_alone(start: Start) -> None:
    """The skew is refused, nothing is changed, and the process lives."""
    server = start([sys.executable, "-c", SLEEPER, str(VdsoImage.own().jumps()[0][0] + 1)])
    until_now(lambda: thread_states(server.pid) == ["S"], "sleeps")
    with pytest.raises(AgentRefusal) as caught:
        clock_of(server).do_skew([(1000, HOUR_NS, 0)], ["realtime"])
    assert gives(caught.value, "leaves")
    assert kernels_bytes(server.pid)
    assert server.tells() == [1]


VFORK = "import ctypes, time; print('up', flush=True); ctypes.CDLL(None).syscall(58) or time.sleep(600)"


def test_a_thread_that_cannot_stop_is_left_alone(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    """If a thread hangs in the kernel, the attempt ends in time, says so, and changes nothing."""
    server = start([sys.executable, "-c", VFORK])  # its child sleeps in its memory, and it waits, deaf, for the end
    until_now(lambda: thread_states(server.pid) == ["D"], "hangs")
    monkeypatch.setattr(ptrace, "TIMEOUT_S", 0.3)
    with pytest.raises(AgentRefusal) as caught:
        clock_of(server).do_skew([(1000, HOUR_NS, 0)], ["realtime"])
    assert gives(caught.value, "0.3 s", "stop")
    assert kernels_bytes(server.pid)
    assert thread_states(server.pid) == ["D"]
    children = Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text().split()
    for child in children:
        os.kill(int(child), signal.SIGKILL)


SAVES_FLAGS = """
import ctypes, mmap, sys, threading
code = mmap.mmap(-1, 4096, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
rounds = ctypes.c_uint32.from_buffer(code, 2048)
code.write(bytes.fromhex("9c ff05f9070000 9d ebf6"))  # for ever: pushf; count a round; popf
threading.Thread(target=ctypes.CFUNCTYPE(None)(ctypes.addressof(rounds) - 2048), daemon=True).start()
while not rounds.value: pass
print("up", flush=True)
for _ in sys.stdin:
    before = rounds.value
    while (rounds.value - before) % 2**32 < 10: pass
    print(1, flush=True)
"""


def test_a_thread_that_saves_its_flags_survives_single_steps(start: Start) -> None:
    """A thread does not get the flag for single steps back later, as a goroutine would after its preemption."""
    server = start([sys.executable, "-c", SAVES_FLAGS])

    def step_all() -> None:
        with ptrace.StoppedThreads(server.pid, X86_64) as stopped:
            for tid in set(stopped.tids) - {server.pid}:
                steps = itertools.count()
                stopped.step(tid, lambda _, steps=steps: next(steps) == 9)

    ptrace.in_child(step_all)
    assert server.tells() == [1]
