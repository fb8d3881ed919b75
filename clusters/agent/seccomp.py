"""Lets parts of the agent hold or fail system calls of the server, by seccomp's user notification.

A filter makes the kernel ask the agent about some calls, and the calling thread waits for the answer. So it works for
static programs, too. A process can have only one such filter, and it is set before the server starts: all parts share
it. A signal interrupts the wait. The thread then makes its call again, under a new id.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import platform
import select
import selectors
import signal
import socket
import struct
import subprocess
import time
from typing import TYPE_CHECKING, Any

from kingslayer.clusters.agent.connections import ServerSockets
from kingslayer.clusters.agent.processes import LIBC, AgentRefusal, linux_version
from kingslayer.clusters.agent.rights import PR_SET_NO_NEW_PRIVS, spawn

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

MACHINES = {"x86_64": (0, 0xC000003E), "aarch64": (1, 0xC00000B7)}
"""By machine: its column in NUMBERS, and the kernel's name for it."""
NUMBERS: dict[str, tuple[int, ...]] = {
    "write": (1, 64), "writev": (20, 66), "pwrite": (18, 68), "pwritev": (296, 70), "pwritev2": (328, 287),
    "fsync": (74, 82), "fdatasync": (75, 83), "sync_file_range": (277, 84), "msync": (26, 227), "sync": (162, 81),
    "syncfs": (306, 267), "truncate": (76, 45), "ftruncate": (77, 46), "fallocate": (285, 47), "renameat": (264, 38),
    "renameat2": (316, 276), "unlinkat": (263, 35), "rename": (82,), "unlink": (87,), "rmdir": (84,),
    "io_submit": (209, 2), "copy_file_range": (326, 285), "sendfile": (40, 71), "splice": (275, 76), "link": (86,),
    "linkat": (265, 37), "symlink": (88,), "symlinkat": (266, 36), "mkdir": (83,), "mkdirat": (258, 34), "open": (2,),
    "openat": (257, 56), "creat": (85,), "seccomp": (317, 277), "kill": (62, 129), "pidfd_send_signal": (424, 424),
}  # fmt: skip
STREAMED = ("write", "writev", "sendfile")
"""The calls that servers also use for sockets and for what they print."""
KILLS = ("kill", "pidfd_send_signal")
"""The calls with which a process signals another one."""
CRASH_SIGNALS = (4, 6, 7, 8, 11)  # SIGILL, SIGABRT, SIGBUS, SIGFPE and SIGSEGV
LINUX_MIN = (5, 5)  # before it, the agent cannot let a call go on
SET_MODE_FILTER = 1
GET_NOTIF_SIZES = 3
NEW_LISTENER = 8
LOAD = 0x20
JUMP_IF_EQUAL = 0x15
JUMP_IF_MORE = 0x25
JUMP_IF_SET = 0x45
RETURN = 0x06
# Offsets in struct seccomp_data.
NUMBER_AT = 0
ARCHITECTURE_AT = 4
FIRST_ARGUMENT_AT = 16
ALLOW = 0x7FFF0000
NOTIFY = 0x7FC00000
CALL = struct.Struct("QI4xi12xQ40x")  # struct seccomp_notif: the call's id, the thread, its number, its first argument
ARGUMENTS = struct.Struct("32x6Q")  # of the same
NO_CALL = bytes(CALL.size)
ANSWER = struct.Struct("QqiI")  # struct seccomp_notif_resp: the call's id, result, error, flags
GO_ON = 1
RECEIVE = 0xC0502100
SEND = 0xC0182101
SET_FLAGS = 0x40082104
ON_ONE_PROCESSOR = 1  # SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP, Linux 6.6
STDERR = 2
CONDITIONS = {
    **dict.fromkeys(STREAMED, (0, JUMP_IF_MORE, [STDERR])),  # what the server prints is not data
    "open": (1, JUMP_IF_SET, [os.O_TRUNC | os.O_CREAT]),
    "openat": (2, JUMP_IF_SET, [os.O_TRUNC | os.O_CREAT]),
    **dict.fromkeys(KILLS, (1, JUMP_IF_EQUAL, [*CRASH_SIGNALS])),
}
"""The calls that are reported only if an argument passes a test: its index, the test, and each operand to try."""
LOOK_S = 0.1
PR_GET_SECCOMP = 21
PARTS = ("file_points", "flush_delay")
"""The parts of a node that need this file."""
NO_NOTIFICATION = (
    "this kernel cannot intercept system calls: that needs seccomp's user notification (Linux 5.5 or later)"
)
LISTENER_TAKEN = (
    "system calls cannot be intercepted, because another program has the one seccomp listener that Linux allows; "
    "on WSL 2, set networkingMode=nat in .wslconfig"
)


class SystemCall:
    """A system call whose thread waits for the agent."""

    __slots__ = ("arguments", "id", "listener", "name", "thread")

    def __init__(self, listener: Listener, identity: int, thread: int, name: str, arguments: tuple[int, ...]) -> None:
        self.listener = listener
        self.id = identity
        self.thread = thread
        self.name = name
        self.arguments = arguments

    def answer(self, error: int = 0) -> bool:
        """Let the kernel carry it out, or end it with an errno. Return False if its thread does not wait any more."""
        if self.listener.descriptor < 0:
            return False
        try:
            fcntl.ioctl(self.listener.descriptor, SEND, ANSWER.pack(self.id, 0, -error, 0 if error else GO_ON))
        except FileNotFoundError:
            return False
        return True


class Seccomp:
    """The filter of every child that `spawn` starts, and who is asked about its calls.

    Args:
        selector: the agent's.

    Raises:
        AgentRefusal: see `obstacle`.
    """

    def __init__(self, selector: selectors.BaseSelector) -> None:
        if reason := obstacle():
            raise AgentRefusal(reason)
        self.selector = selector
        self.listeners: dict[tuple[int, int], Listener] = {}  # by (descriptor, POLLIN), as `poll` reports a call
        self.names: dict[int, str] = {}
        self.takers: dict[str, list[Callable[[SystemCall], bool]]] = {}

    def watch(self, names: Iterable[str], take: Callable[[SystemCall], bool]) -> None:
        """Ask `take` about these calls of later children. If it returns True, it answers the call itself."""
        for name in names:
            if (number := number_of(name)) is not None:
                self.names[number] = name
                self.takers.setdefault(name, []).append(take)

    def unwatch(self, take: Callable[[SystemCall], bool]) -> None:
        """Undo `watch`. Later children make the calls that nobody else watches without asking."""
        for takers in self.takers.values():
            if take in takers:
                takers.remove(take)
        self.names = {number: name for number, name in self.names.items() if self.takers[name]}

    def spawn(self, argv: list[str], folder: str, **options: Any) -> subprocess.Popen[bytes]:
        """Start a child as `rights.spawn` does, and listen to its calls."""
        agent_end, child_end = socket.socketpair()
        agent_end.setblocking(False)
        listeners: list[Listener] = []

        def listen() -> None:
            """Register the child's listener, if the child has sent it by now."""
            with contextlib.suppress(BlockingIOError):
                listeners.extend(Listener(descriptor, self.names) for descriptor in socket.recv_fds(agent_end, 1, 1)[1])
                self.selector.register(listeners[0].descriptor, selectors.EVENT_READ, lambda: self._take(listeners[0]))
                self.listeners[listeners[0].descriptor, select.POLLIN] = listeners[0]

        def serve() -> None:
            """Handle one call of the child while it is still starting."""
            listen()
            if listeners and listeners[0].descriptor >= 0:
                self._take(listeners[0])

        with agent_end, child_end:
            # If the program cannot be started, the child says so by a write, for which it needs our answer.
            with meanwhile(serve) if "write" in self.takers else contextlib.nullcontext():
                process = spawn(argv, folder, last=lambda: install_filter(self.names, child_end), **options)
            listen()
        return process

    def select(self, timeout_s: float) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait like the selector, but do not return for calls that no part holds: there are thousands a second."""
        poll = select.poll()
        end_s = time.monotonic() + timeout_s
        for key in self.selector.get_map().values():
            reading = select.POLLIN if key.events & selectors.EVENT_READ else 0
            writing = select.POLLOUT if key.events & selectors.EVENT_WRITE else 0
            poll.register(key.fd, reading | writing)
        while (left_s := end_s - time.monotonic()) > 0:
            ready = poll.poll(left_s * 1000)
            # Keep waiting only if the sole event is a system call that no part holds.
            if len(ready) != 1 or ready[0] not in self.listeners or self._handle_call(self.listeners[ready[0]]):
                break
        return self.selector.select(0)

    def _take(self, listener: Listener) -> None:
        """Handle one call, or the end of all processes that this listener covers."""
        for _, event in listener.poll.poll(0):
            if event & select.POLLHUP:
                self.selector.unregister(listener.descriptor)
                del self.listeners[listener.descriptor, select.POLLIN]
                listener.close()
            else:
                self._handle_call(listener)

    def _handle_call(self, listener: Listener) -> bool:
        """Receive a system call, and let it continue unless a part holds it. Return whether the call is held."""
        if call := listener.receive():
            for take in self.takers[call.name]:
                if take(call):
                    return True
            call.answer()
        return False


class Listener:
    """The descriptor by which the kernel asks about the calls of one child and its descendants."""

    def __init__(self, descriptor: int, names: Mapping[int, str]) -> None:
        self.descriptor = descriptor
        self.names = names
        self.connections = ServerSockets()
        self.poll = select.poll()
        self.poll.register(descriptor, select.POLLIN)
        with contextlib.suppress(OSError):  # it only makes the round trip cheaper
            fcntl.ioctl(descriptor, SET_FLAGS, ON_ONE_PROCESSOR)

    def receive(self) -> SystemCall | None:
        """Return the next call; None if it was interrupted, or if it writes to a known connection and has gone on."""
        try:
            data = fcntl.ioctl(self.descriptor, RECEIVE, NO_CALL)
            call_id, thread, number, fd = CALL.unpack(data)
            name = self.names[number]
            sockets = self.connections
            if name in STREAMED and time.monotonic() < sockets.until_s.get((sockets.process_of(thread), fd), 0.0):
                fcntl.ioctl(self.descriptor, SEND, ANSWER.pack(call_id, 0, 0, GO_ON))
                return None
        except (FileNotFoundError, InterruptedError):
            return None
        return SystemCall(self, call_id, thread, name, ARGUMENTS.unpack(data))

    def close(self) -> None:
        os.close(self.descriptor)
        self.descriptor = -1


@contextlib.contextmanager
def meanwhile(function: Callable[[], None]) -> Iterator[None]:
    """Call a function each LOOK_S while the `with` block waits in a system call."""

    def ring(*_: object) -> None:
        function()
        signal.setitimer(signal.ITIMER_REAL, LOOK_S)

    previous_handler = signal.signal(signal.SIGALRM, ring)
    signal.setitimer(signal.ITIMER_REAL, LOOK_S)
    try:
        yield
    finally:
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous_handler)


def obstacle() -> str:
    """Return why the agent cannot hold system calls of this process's descendants; empty if it can."""
    sizes = ctypes.create_string_buffer(6)
    if platform.machine() not in MACHINES or linux_version() < LINUX_MIN or seccomp(GET_NOTIF_SIZES, 0, sizes):
        return NO_NOTIFICATION
    # The kernel's seccomp_notif, seccomp_notif_resp and seccomp_data must have the expected sizes.
    if sizes.raw != struct.pack("HHH", CALL.size, ANSWER.size, 64):
        return NO_NOTIFICATION
    has_inherited_filter = LIBC.prctl(PR_GET_SECCOMP, 0, 0, 0, 0)
    return LISTENER_TAKEN if has_inherited_filter and _has_listener() else ""


def lacks() -> dict[str, str]:
    """Return the parts that nodes below this process cannot have, each with the reason."""
    return dict.fromkeys(PARTS, reason) if (reason := obstacle()) else {}


def _has_listener() -> bool:
    """Return whether an inherited filter has a listener. Only an attempt to install another one shows that."""

    def attempt() -> None:
        try:
            LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
            ours, _theirs = socket.socketpair()
            install_filter({}, ours)
        except OSError as error:
            os._exit(error.errno == errno.EBUSY)
        os._exit(0)

    return subprocess.call(["/bin/true"], preexec_fn=attempt) == 1


def number_of(name: str) -> int | None:
    """Return the number of a system call; None if this machine has no such call."""
    column, _ = MACHINES[platform.machine()]
    return NUMBERS[name][column] if column < len(NUMBERS[name]) else None


def install_filter(names: Mapping[int, str], to: socket.socket) -> None:
    """In a child: filter these calls of this process and its descendants, and send the listener to the agent."""
    allow = (RETURN, 0, 0, ALLOW)
    notify = (RETURN, 0, 0, NOTIFY)
    program = [  # each BPF instruction is (opcode, lines to skip if true, lines to skip if false, operand)
        (LOAD, 0, 0, ARCHITECTURE_AT),
        (JUMP_IF_EQUAL, 1, 0, MACHINES[platform.machine()][1]),
        allow,
        (LOAD, 0, 0, NUMBER_AT),
    ]
    for number, name in names.items():
        lines = [notify]
        if name in CONDITIONS:
            argument, jump, operands = CONDITIONS[name]
            lines = [(LOAD, 0, 0, FIRST_ARGUMENT_AT + 8 * argument)]
            for operand in operands:
                lines += [(jump, 0, 1, operand), notify]
            lines.append(allow)
        program += [(JUMP_IF_EQUAL, 0, len(lines), number), *lines]
    program.append(allow)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in program))
    filters = ctypes.create_string_buffer(struct.pack("HxxxxxxQ", len(program), ctypes.addressof(code)))
    descriptor = seccomp(SET_MODE_FILTER, NEW_LISTENER, filters)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "seccomp")
    socket.send_fds(to, [b"f"], [descriptor])


def seccomp(operation: int, flags: int, argument: Any) -> int:
    """Call seccomp(2)."""
    return int(LIBC.syscall(number_of("seccomp"), operation, flags, argument))
