"""Reads the requests of Linux AIO from the memory of a thread that waits in io_submit."""

from __future__ import annotations

import contextlib
import struct

from kingslayer.clusters.agent.ptrace import peek
from kingslayer.clusters.agent.seccomp import SystemCall

AIO = {1: "aio_write", 2: "aio_fsync", 3: "aio_fdatasync", 8: "aio_writev"}
"""The requests in an io_submit that change a file, by opcode."""
AIO_REQUEST = struct.Struct("12xIH2xIQQQ")  # struct iocb: flags, opcode, descriptor, buffer, size, offset
AIO_REQUESTS_MAX = 1024
ADDRESS_BITS = (1 << 63) - 1  # an offset in /proc/PID/mem is signed


def requests_in(call: SystemCall) -> list[SystemCall]:
    """Return the requests in an io_submit that change a file, up to the first one that cannot be read."""
    _, count, address, *_ = call.arguments
    requests = []
    with contextlib.suppress(OSError), open(f"/proc/{call.thread}/mem", "rb", buffering=0) as file:
        pointers = peek(file.fileno(), 8 * min(count, AIO_REQUESTS_MAX), address & ADDRESS_BITS)
        for (pointer,) in struct.iter_unpack("Q", pointers):
            flags, opcode, *arguments = AIO_REQUEST.unpack(
                peek(file.fileno(), AIO_REQUEST.size, pointer & ADDRESS_BITS)
            )
            if opcode in AIO:
                # Give each request the six arguments of pwritev2.
                requests.append(SystemCall(call.listener, call.id, call.thread, AIO[opcode], (*arguments, 0, flags)))
    return requests
