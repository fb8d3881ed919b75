"""Stops the threads of another process and changes what they run, by ptrace(2).

The threads are not sent SIGSTOP, so the process does not notice it. They go on when the tracing process ends, even if
that is killed. So all of this happens in a short-lived child of the agent (`in_child`) with one thread.

`StoppedThreads.visit` works on x86_64 only. On aarch64 it would change what the thread does, for three reasons:
- Only rt_sigreturn can jump back to any place and keep all registers.
- A system call clears a thread's SVE registers.
- A stop shows an interrupted system call as if it had not begun (do_signal in arch/arm64/kernel/signal.c). Only the
  kernel knows how to resume a sleep, so the sleep would begin again.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
import re
import select
import signal
import sys
from collections.abc import Callable, Iterator
from typing import Any

from kingslayer.clusters.agent.architectures import X86_64, Architecture
from kingslayer.clusters.agent.processes import LIBC, AgentRefusal, die_with

TIMEOUT_S = 5.0
"""A thread that has not stopped by then hangs in the kernel. Nothing is changed in that case."""

CONT = 7
SINGLESTEP = 9
DETACH = 17
SYSCALL = 24
GETREGSET = 0x4204
SETREGSET = 0x4205
SEIZE = 0x4206
INTERRUPT = 0x4207
NT_PRSTATUS = 1
TRACESYSGOOD = 1
SYSCALL_STOP = signal.SIGTRAP | 0x80
EVENT_STOP = 128
WAIT_ALL = 0x40000000  # __WALL: threads too
# The other registers of x86_64, for visits.
RAX = 10
RDI = 14
RSI = 13
ORIG_RAX = 15
NO_SYSCALL = (1 << 64) - 1
STEPS_MAX = 2000
STOPS_MAX = 1000
GETPID = 39
RESTART_SYSCALL = 219
RESTARTS = {NO_SYSCALL - 511: 0, NO_SYSCALL - 512: 0, NO_SYSCALL - 513: 0, NO_SYSCALL - 515: RESTART_SYSCALL}
"""By the kernel-internal result of an interrupted system call, the number of the call that resumes it; 0 repeats it."""
FLAGS_CODE = re.compile(rb"\x66?[\x40-\x4f]?[\x9c\x9d]")
"""pushf and popf. Go has them where it preempts a goroutine."""
RED_ZONE_BYTES = 128
FRAME_BYTES = 32 << 10  # of a stack, above its pointer; a signal handler's frame is in there

LIBC.ptrace.restype = ctypes.c_long
LIBC.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)


def ptrace(request: int, tid: int, address: int = 0, data: Any = 0) -> None:
    """Call ptrace(2).

    Raises:
        OSError: it failed.
    """
    if LIBC.ptrace(request, tid, address, data) < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def seize(pid: int, tid: int, options: int) -> bool:
    """Begin to trace a thread, without stopping it; return False if it has ended.

    Raises:
        AgentRefusal: that is not allowed.
    """
    try:
        ptrace(SEIZE, tid, 0, options)
    except OSError as error:
        if error.errno == errno.ESRCH or _ended(pid, tid):
            return False
        raise AgentRefusal(
            f"process {pid} cannot be traced: {error.strerror}; ptrace needs CAP_SYS_PTRACE or root, "
            "and no other program may be tracing the process"
        ) from None
    return True


def registers_of(tid: int, architecture: Architecture) -> Any:
    """Return the registers of a stopped thread."""
    values = (ctypes.c_ulonglong * architecture.registers)()
    _exchange(GETREGSET, tid, values)
    return values


def _exchange(request: int, tid: int, values: Any) -> None:
    """Read (GETREGSET) or write (SETREGSET) a thread's general registers, through the array `values`."""
    iovec = (ctypes.c_size_t * 2)(ctypes.addressof(values), ctypes.sizeof(values))
    ptrace(request, tid, NT_PRSTATUS, ctypes.addressof(iovec))


def peek(memory: int, size: int, place: int) -> bytes:
    """Read a process's memory.

    Raises:
        ProcessLookupError: it has ended, or runs another program now.
    """
    try:
        data = os.pread(memory, size, place)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        data = b""
    if len(data) < size:
        raise ProcessLookupError(errno.ESRCH, "the process has ended")
    return data


def poke(memory: int, data: bytes, place: int) -> None:
    """Write a process's memory, also its code. Raises ProcessLookupError like `peek`."""
    try:
        written = os.pwrite(memory, data, place)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        written = 0
    if written < len(data):
        raise ProcessLookupError(errno.ESRCH, "the process has ended")


class StoppedThreads:
    """A context manager in which all threads of a process are stopped.

    Args:
        pid: the process.
    """

    def __init__(self, pid: int, architecture: Architecture) -> None:
        self.pid = pid
        self.architecture = architecture
        self._is_x86 = architecture.syscall == X86_64.syscall
        self.tids: list[int] = []
        self.signals: set[tuple[int, int]] = set()  # signals that came while a thread ran for us, with its id
        self.memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)

    def __enter__(self) -> StoppedThreads:
        try:
            self._stop()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self.memory)
        # Send the signals again that were intercepted while a thread ran under our control.
        for tid, number in self.signals:
            LIBC.syscall(self.architecture.tgkill, self.pid, tid, number)
        with _no_alarm():  # only DETACH takes a thread out of single steps
            for tid in self.tids:
                with contextlib.suppress(OSError):
                    ptrace(DETACH, tid)

    def _stop(self) -> None:
        """Stop every thread. A running thread may start others, so look again until there are no new ones."""
        known: set[int] = set()
        while new := {int(name) for name in os.listdir(f"/proc/{self.pid}/task")} - known:
            known |= new
            for tid in [tid for tid in new if self._seize(tid)]:
                if self._wait(tid):
                    self.tids.append(tid)
        if not self.tids:
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))

    def _seize(self, tid: int) -> bool:
        """Ask a thread to stop; return False if it has ended."""
        with contextlib.suppress(ProcessLookupError):
            if seize(self.pid, tid, TRACESYSGOOD):
                ptrace(INTERRUPT, tid)
                return True
        return False

    def _wait(self, tid: int) -> bool:
        """Wait until a thread has stopped; return False if it has ended. Signals on their way are delivered first."""
        while True:
            with contextlib.suppress(ChildProcessError):
                _, status = os.waitpid(tid, WAIT_ALL)
                if os.WIFSTOPPED(status):
                    if status >> 16 == EVENT_STOP:
                        return True
                    ptrace(CONT, tid, 0, os.WSTOPSIG(status))
                    continue
            return False

    def registers(self, tid: int) -> Any:
        """Return a thread's registers."""
        return registers_of(tid, self.architecture)

    def set_registers(self, tid: int, values: Any) -> None:
        _exchange(SETREGSET, tid, values)

    def step(self, tid: int, done: Callable[[int], bool]) -> None:
        """Let one thread run, instruction by instruction, until `done` returns True for it, for at most STEPS_MAX.

        It stops short of a system call that may wait: all other threads are stopped, so nothing might wake it. Only a
        stopped thread can be detached, and one that is left in a step dies of SIGTRAP. So no alarm interrupts a step.

        It also stops short of pushf and popf. They would save or keep the processor's flag for single steps, and the
        process would die of SIGTRAP after it was detached.
        """
        for _ in range(STEPS_MAX):
            if done(tid) or self._may_wait(tid) or self._touches_flags(tid):
                return
            with _no_alarm():
                self._go_on(tid, SINGLESTEP, signal.SIGTRAP)

    def _touches_flags(self, tid: int) -> bool:
        """Return whether the thread's next instruction is x86's pushf or popf."""
        code = os.pread(self.memory, 3, self.registers(tid)[self.architecture.pc])
        return self._is_x86 and bool(FLAGS_CODE.match(code))

    def _may_wait(self, tid: int) -> bool:
        """Return whether the thread's next step begins or resumes a system call that may wait."""
        registers = self.registers(tid)
        cpu = self.architecture
        if self._is_x86 and registers[ORIG_RAX] != NO_SYSCALL and registers[RAX] in RESTARTS:
            return True  # the stop has interrupted a system call, which the kernel will restart
        is_call = os.pread(self.memory, len(cpu.syscall), registers[cpu.pc]) == cpu.syscall
        return is_call and registers[cpu.syscall_number] not in cpu.never_wait

    def visit(self, code: bytes, place: int, marker: int) -> tuple[int, bytes]:
        """Let one of the threads run other code until it makes a certain system call.

        The code is written to an unused place, and removed afterwards. The address where the thread was is stored below
        its stack. If we are killed, the code jumps back there by itself, and all registers are as they were.

        Args:
            code: the code.
            place: its address.
            marker: the number of the system call at its end.

        Returns:
            The call's first argument, and the 16 bytes to which its second one points.
        """
        tid = self.tids[0]
        saved = self.registers(tid)
        pc = self.architecture.pc
        sp = self.architecture.sp
        registers = type(saved)(*saved)
        if saved[ORIG_RAX] != NO_SYSCALL and saved[RAX] in RESTARTS:
            # The stop has interrupted a system call. Rewind the thread to restart the call, as the kernel would.
            registers[RAX] = RESTARTS[saved[RAX]] or saved[ORIG_RAX]
            registers[pc] -= len(X86_64.syscall)
        registers[ORIG_RAX] = NO_SYSCALL
        registers[sp] -= RED_ZONE_BYTES + 8
        return_address = registers[pc]
        registers[pc] = place

        stack_start = registers[sp] - 2048
        saved_stack = peek(self.memory, saved[sp] - stack_start, stack_start)
        saved_code = peek(self.memory, len(code), place)
        poke(self.memory, return_address.to_bytes(8, sys.byteorder), registers[sp])
        poke(self.memory, code, place)
        try:
            self.set_registers(tid, registers)
            self._go_on(tid, SYSCALL, SYSCALL_STOP)
            while (at_syscall := self.registers(tid))[ORIG_RAX] != marker:
                self._go_on(tid, SYSCALL, SYSCALL_STOP)
            result = at_syscall[RDI], peek(self.memory, 16, at_syscall[RSI])
        finally:
            # Stop the thread by INTERRUPT again. Only after that kind of stop does an interrupted system call continue
            # with the restored registers.
            ptrace(INTERRUPT, tid)
            ptrace(CONT, tid)
            self._wait(tid)
            self.set_registers(tid, saved)
            poke(self.memory, saved_code, place)
            poke(self.memory, saved_stack, stack_start)
        return result

    def _go_on(self, tid: int, request: int, stop_signal: int) -> None:
        """Let one thread run until it stops for a certain reason. Signals that come in between are sent again later.

        Args:
            tid: the thread.
            request: how the thread runs, such as SINGLESTEP.
            stop_signal: the signal number of that stop.
        """
        for _ in range(STOPS_MAX):
            ptrace(request, tid)
            _, status = os.waitpid(tid, WAIT_ALL)
            if not os.WIFSTOPPED(status):
                raise AgentRefusal(f"thread {tid} ended while it was traced")
            if os.WSTOPSIG(status) == stop_signal and status >> 16 != EVENT_STOP:
                return
            if status >> 16 != EVENT_STOP:  # a paused process reports this stop once more
                self.signals.add((tid, os.WSTOPSIG(status)))
        raise AgentRefusal(
            f"thread {tid} cannot be resumed under ptrace: it keeps stopping, last with wait status {status:#x}"
        )

    def places(self, tid: int, start: int, end: int) -> list[int]:
        """Return the addresses from `start` to before `end` at which a thread is, or to which it may return.

        A signal handler returns to an address on the stack. Other words there may look like such an address, and are
        returned, too. Go keeps the frames of handlers that have long returned next to the stacks of sleeping threads.
        """
        registers = self.registers(tid)
        stack = os.pread(self.memory, FRAME_BYTES, registers[self.architecture.sp] & ~7)
        candidates = [registers[self.architecture.pc]]
        # Scan the stack word by word only if it contains the upper 48 bits of a bound.
        if any(bound.to_bytes(8, sys.byteorder)[2:] in stack for bound in (start, end)):
            candidates += memoryview(stack[: len(stack) & ~7]).cast("Q")
        return [place for place in candidates if start <= place < end]


@contextlib.contextmanager
def _no_alarm() -> Iterator[None]:
    """Put off the alarm of `limit` until the end of the `with` block."""
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGALRM])


def _ended(pid: int, tid: int) -> bool:
    try:
        with open(f"/proc/{pid}/task/{tid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] in "ZX"
    except OSError:
        return True


def in_child(function: Callable[[], Any]) -> Any:
    """Call a function in a child of this process, and return its result. All threads that it has stopped go on then.

    Args:
        function: returns JSON data.

    Raises:
        AgentRefusal: the function raised it, or took longer than TIMEOUT_S, or the child was killed.
        OSError: the function raised it.
    """
    read_end, write_end = os.pipe()
    agent_pid = os.getpid()
    child = os.fork()
    if not child:
        try:
            signal.set_wakeup_fd(-1)
            for number in (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGALRM):
                signal.signal(number, signal.SIG_DFL)
            die_with(agent_pid)
            with limit():
                os.write(write_end, json.dumps({"ok": function()}).encode())
        except OSError as error:
            os.write(write_end, json.dumps({"error": error.strerror or str(error), "errno": error.errno}).encode())
        except BaseException as error:
            text = str(error) if isinstance(error, AgentRefusal) else f"{type(error).__name__}: {error}"
            os.write(write_end, json.dumps({"error": text}).encode())
        finally:
            os._exit(0)

    os.close(write_end)
    with open(read_end, "rb") as pipe:
        poller = select.poll()
        poller.register(pipe)
        if not poller.poll(1.5 * TIMEOUT_S * 1000):  # the child's own alarm does not end a ptrace() that hangs
            os.kill(child, signal.SIGKILL)
        reply = pipe.read()
    os.waitpid(child, 0)

    if not reply:
        raise AgentRefusal("the helper process that attaches to the server with ptrace was killed, or hung")
    answer = json.loads(reply)
    if "ok" in answer:
        return answer["ok"]
    if answer.get("errno"):
        raise OSError(answer["errno"], answer["error"])
    raise AgentRefusal(answer["error"])


@contextlib.contextmanager
def limit() -> Iterator[None]:
    """Raise AgentRefusal in the `with` block after TIMEOUT_S."""

    def on_alarm(*_: object) -> None:
        raise AgentRefusal(
            f"a server thread did not stop for ptrace within {TIMEOUT_S:g} s: it hangs in the kernel, or is frozen"
        )

    signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, TIMEOUT_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
