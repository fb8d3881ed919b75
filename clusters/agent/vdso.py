"""Patches the vDSO of a running process, so that its clock functions return a skewed time.

The vDSO is a page of code that the kernel maps into every process. Programs read clocks by its functions, also static
Go binaries and Java. So no library has to be replaced, and the host's clock stays right.

The patch makes these functions jump to our own code (see payload_*.s), which lies in the unused bytes behind the vDSO's
image. Our code reads the skew from one of several banks of numbers, and a counter says which bank is valid. So a change
of the skew takes two writes, and stops no thread.

Our own process has the same vDSO, which gives us the original bytes. So any later agent can recognise, renew and undo a
patch, even if the agent that made it was killed.

Patching needs root or CAP_SYS_PTRACE. The server's own user is enough where kernel.yama.ptrace_scope is 0, and in a
rootless namespace. It fails, and leaves the process unchanged, in these cases:

- a CPU other than x86_64 and aarch64, or a 32-bit program;
- a thread that does not stop within 5 s, because it is frozen or hangs in the kernel;
- a thread that sleeps in a signal handler, and could return into the bytes that the patch replaces;
- a vDSO with less than 864 free bytes, or 704 on aarch64.

The heal restores the clock functions, and erases our code unless a sleeping thread could still return into it. If the
agent is killed, a server that it did not start keeps running, unless one of its threads was being single-stepped out of
a clock function.
"""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from kingslayer.clusters.agent import architectures
from kingslayer.clusters.agent.architectures import Architecture
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.ptrace import GETPID, StoppedThreads, peek, poke

CLOCKS = {"realtime": time.CLOCK_REALTIME, "monotonic": time.CLOCK_MONOTONIC}
"""The clocks that can be skewed. Related clocks, such as the coarse ones, are skewed with them."""

# The numbers behind the code; the counter uses 4 bytes.
COUNT_BYTES = 64
BANK_BYTES = 64
BANK_COUNT = 4
# ELF's numbers.
LOAD = 1
DYNAMIC = 2
STRING_TABLE = 5
SYMBOL_TABLE = 6
TRIES = 40
RETRY_S = 0.0005
# A reading that was interrupted is repeated.
LOOKS_MAX = 5
SHARP_NS = 400_000


class Skew(NamedTuple):
    """The skew of a clock, in ns: skewed = real + offset + (real - anchor) * rate / 2**32."""

    offset_ns: int = 0
    rate: int = 0
    anchor_ns: int = 0

    def at(self, real_ns: int) -> int:
        """Return the offset at a time."""
        return self.offset_ns + ((real_ns - self.anchor_ns) * self.rate >> 32)


class VdsoImage:
    """The kernel's vDSO, and the places of our patch in it.

    The patch has four consecutive parts. These attributes are their offsets in the image:

        payload (our code) | count (selects the valid bank) | banks (the skews) | probe (code that reads a clock)

    `entries` locates the kernel's clock functions, which the patch redirects to the payload.

    Args:
        original: the bytes of the whole mapping.

    Raises:
        AgentRefusal: there is no room for our code.
    """

    def __init__(self, architecture: Architecture, original: bytes) -> None:
        self.architecture = architecture
        self.original = original
        functions = symbols(original)
        self.entries = {name: functions[architecture.prefix + name] for name in architecture.stubs}
        data_bytes = COUNT_BYTES + BANK_COUNT * BANK_BYTES
        patch_bytes = len(architecture.code) + data_bytes + len(architecture.probe)
        # The patch goes into the unused bytes behind the image, or else over its section headers, which only debuggers
        # read. Its start is rounded up to a multiple of 64 bytes.
        ends = len(original.rstrip(b"\0")), loaded_bytes(original)
        places = [place for place in (end + 63 & ~63 for end in ends) if place + patch_bytes <= len(original)]
        if not places:
            raise AgentRefusal("this kernel's vDSO has no room for the code that skews clocks")
        self.payload = places[0]
        self.count = self.payload + len(architecture.code)
        self.banks = self.count + COUNT_BYTES
        self.probe = self.count + data_bytes

    @classmethod
    def own(cls) -> VdsoImage:
        """Return the vDSO of this process. Every process has the same one.

        Raises:
            AgentRefusal: clocks cannot be skewed on this machine, or see VdsoImage.
        """
        architecture = architectures.own()
        with open("/proc/self/mem", "rb") as memory:
            start, end = mapping("self")
            memory.seek(start)
            return cls(architecture, memory.read(end - start))

    def skewed(self) -> bytes:
        """Return the image with our patch, without a skew."""
        image = bytearray(self.original)
        image[self.payload : self.probe] = self.architecture.code.ljust(self.probe - self.payload, b"\0")
        for name, (first, last) in zip(self.entries, self.jumps()):
            image[first:last] = self.architecture.jump(self.payload + self.architecture.stubs[name] - first)
        return bytes(image)

    def jumps(self) -> list[tuple[int, int]]:
        """Return the places of the jumps to our code, as (start, end)."""
        starts = (entry + self._landing_bytes(entry) for entry in self.entries.values())
        return [(start, start + self.architecture.jump_bytes) for start in starts]

    def _landing_bytes(self, entry: int) -> int:
        """Return the size of the instruction that must stay at a function's entry; 0 if there is none."""
        return next(
            (len(landing) for landing in self.architecture.landings if self.original.startswith(landing, entry)), 0
        )

    def holds_patch(self, image: bytes) -> bool:
        """Return whether an image has our whole patch, in this version, with any skew."""
        return self.of_code(image) == self.of_code(self.skewed())

    def of_code(self, image: bytes) -> bytes:
        """Return an image without the bytes that change: the counter and the banks."""
        return image[: self.count] + image[self.probe :]

    def known(self, image: bytes) -> bool:
        """Return whether an image differs from the original only in the places of our patch, in any version."""
        actual = bytearray(image)
        expected = bytearray(self.original)
        for content in (actual, expected):
            for start, end in self.jumps():
                content[start:end] = bytes(end - start)
            del content[self.payload :]
        return actual == expected


def segments(image: bytes) -> list[tuple[int, ...]]:
    """Return the program headers of an ELF image: type, flags, offset, address, physical address, size."""
    (start,) = struct.unpack_from("<Q", image, 32)  # e_phoff
    size, count = struct.unpack_from("<HH", image, 54)  # e_phentsize, e_phnum
    return [struct.unpack_from("<IIQQQQ", image, start + size * at) for at in range(count)]


def loaded_bytes(image: bytes) -> int:
    """Return the end of the part of an ELF image that programs use."""
    return max(offset + size for kind, _, offset, _, _, size in segments(image) if kind == LOAD)


def symbols(image: bytes) -> dict[str, int]:
    """Return the offsets of an ELF image's functions, from its dynamic symbol table. Its string table follows that."""
    headers = segments(image)
    base = next(address for kind, _, _, address, _, _ in headers if kind == LOAD)
    dynamic, length = next((offset, length) for kind, _, offset, _, _, length in headers if kind == DYNAMIC)
    tags = dict(struct.iter_unpack("<qQ", image[dynamic : dynamic + length]))
    symbol_table = tags[SYMBOL_TABLE] - base
    string_table = tags[STRING_TABLE] - base
    offsets = {}
    for entry in range(symbol_table, string_table - 23, 24):  # an Elf64_Sym has 24 bytes
        name, _, _, value, _ = struct.unpack_from("<IBxHQQ", image, entry)
        start = string_table + name
        offsets[image[start : image.index(b"\0", start)].decode()] = value - base
    return offsets


def mapping(pid: int | str) -> tuple[int, int]:
    """Return the start and the end of a process's vDSO.

    Raises:
        OSError: the process has ended, or has no vDSO.
    """
    with open(f"/proc/{pid}/maps") as file:
        for line in file:
            if line.endswith("[vdso]\n"):
                start, _, end = line.partition(" ")[0].partition("-")
                return int(start, 16), int(end, 16)
    raise ProcessLookupError(3, "the process has ended, or has no vDSO")


def _fastest_readings(read_clock: Callable[[int], tuple[int, int, int]]) -> dict[str, tuple[int, int, int]]:
    """Read each clock, retry slow readings, and return the fastest one: it has the smallest error."""
    fastest = {}
    for name, clock_id in CLOCKS.items():
        # A reading is (the process's time, our time before, our time after).
        readings = [read_clock(clock_id)]
        while readings[-1][2] - readings[-1][1] > SHARP_NS and len(readings) < LOOKS_MAX:
            readings.append(read_clock(clock_id))
        fastest[name] = min(readings, key=lambda reading: reading[2] - reading[1])
    return fastest


class SkewedProcess:
    """A process whose clocks are skewed. Some methods must be called in `ptrace.in_child`, since they stop the process.

    Args:
        image: the kernel's vDSO.
        pid: the process.
    """

    def __init__(self, image: VdsoImage, pid: int) -> None:
        self.image = image
        self.pid = pid
        self.start, end = mapping(pid)
        self.size = end - self.start

    def read(self) -> bytes:
        """Return the vDSO of the process now."""
        memory = os.open(f"/proc/{self.pid}/mem", os.O_RDONLY)
        try:
            return peek(memory, self.size, self.start)
        finally:
            os.close(memory)

    def intact(self) -> bool:
        """Return whether the process's vDSO equals the kernel's, apart from leftover code to which nothing jumps."""
        return self.read()[: self.image.payload] == self.image.original[: self.image.payload]

    def patched(self) -> bool:
        """Return whether its vDSO has our whole patch, in this version."""
        return self.image.holds_patch(self.read())

    def update(self, realtime: Skew, monotonic: Skew) -> None:
        """Change the skew of a patched process, without stopping it."""
        memory = os.open(f"/proc/{self.pid}/mem", os.O_RDWR)
        try:
            if not self.image.holds_patch(peek(memory, self.size, self.start)):
                raise ProcessLookupError(3, "the process has called exec")  # exec gives it a new vDSO

            # Fill the next bank first, and then make it valid by advancing the counter.
            counter_address = self.start + self.image.count
            (counter,) = struct.unpack("<I", peek(memory, 4, counter_address))
            counter = (counter + 1) & 0xFFFFFFFF
            bank = self.start + self.image.banks + counter % BANK_COUNT * BANK_BYTES
            poke(memory, struct.pack("<3q8x3q8x", *realtime, *monotonic), bank)
            poke(memory, struct.pack("<I", counter), counter_address)
        finally:
            os.close(memory)

    def patch(self) -> None:
        """Insert our patch, without a skew. Must be called in `ptrace.in_child`.

        Raises:
            AgentRefusal: its vDSO is not the kernel's, or a thread never leaves its clock functions.
        """
        image = self.image.skewed()
        code = (self.image.payload, self.image.probe)
        jumps = self.image.jumps()
        if self.read() != self.image.original:
            self.restore()

        # `restore` may leave old code behind. Threads must stay out of it only if it is another version of ours.
        present_code = self.read()[self.image.payload : self.image.count]
        is_harmless = any(
            present_code == content[self.image.payload : self.image.count] for content in (image, self.image.original)
        )
        must_be_unused = jumps if is_harmless else [code, *jumps]
        if not self._replace(image, [code, *jumps], must_be_unused):
            raise AgentRefusal(
                f"cannot patch the vDSO to skew clocks: a thread of process {self.pid} never leaves its clock functions"
            )

    def restore(self) -> None:
        """Restore the kernel's bytes. Must be called in `ptrace.in_child`.

        The jumps to our code are removed first; no thread can be in the middle of one. Our code stays if a sleeping
        thread may return to it. It lies in unused bytes, and nothing enters it any more.

        Raises:
            AgentRefusal: its vDSO is not the kernel's.
        """
        code = (self.image.payload, self.size)
        self._replace(self.image.original, self.image.jumps(), [])
        self._replace(self.image.original, [code], [code])

    def clocks(self) -> dict[str, tuple[int, int, int]]:
        """Read each clock through the process's vDSO. Must be called in `ptrace.in_child`.

        On x86_64, one of its own threads does that. On aarch64, we run a copy of its vDSO; ptrace.py says why.

        Returns:
            By clock: its time, and our time just before and after the reading, in ns.
        """
        if not self.image.architecture.probe:
            return _fastest_readings(self._read_clock_in_copy)
        with StoppedThreads(self.pid, self.image.architecture) as stopped:
            return _fastest_readings(lambda number: self._look(stopped, number))

    def _read_clock_in_copy(self, clock_id: int) -> tuple[int, int, int]:
        """Read a clock while the process's vDSO replaces our own. Return its time, and our time before and after."""
        their_image = self.read()
        start, _ = mapping("self")
        self._require_known(their_image)
        with open("/proc/self/mem", "r+b", buffering=0) as memory:
            before = time.clock_gettime_ns(clock_id)
            poke(memory.fileno(), their_image, start)
            their_ns = time.clock_gettime_ns(clock_id)
            poke(memory.fileno(), self.image.original, start)
            return their_ns, before, time.clock_gettime_ns(clock_id)

    def _require_known(self, image: bytes) -> None:
        if not self.image.known(image):
            raise AgentRefusal(
                f"process {self.pid} does not have this kernel's own 64-bit vDSO: it is a 32-bit program, "
                "or another tool has changed it"
            )

    def _look(self, stopped: StoppedThreads, clock_id: int) -> tuple[int, int, int]:
        """Let a thread of the process read a clock. Return its time, and our time before and after."""
        arguments = struct.pack("<QQ", clock_id, self.start + self.image.entries["clock_gettime"])
        code = self.image.architecture.probe[: self.image.architecture.which] + arguments
        before = time.clock_gettime_ns(clock_id)
        failed, timespec = stopped.visit(code, self.start + self.image.probe, GETPID)
        after = time.clock_gettime_ns(clock_id)
        if failed:
            raise AgentRefusal(f"clock_gettime failed in process {self.pid}")
        seconds, nanoseconds = struct.unpack("<qq", timespec)
        return seconds * 10**9 + nanoseconds, before, after

    def _replace(self, image: bytes, pieces: Sequence[tuple[int, int]], busy: Sequence[tuple[int, int]]) -> bool:
        """Copy pieces of an image into the process, at a moment when no thread is in a place that changes.

        A thread may stand at the start of a jump, since it has not begun that yet. We wait for such a moment, because
        then we may be killed at any time without harm. In the last try, threads are moved out instruction by
        instruction. That is needed if a thread is paused there, or in a signal handler that returns there.

        Args:
            image: the bytes to copy from.
            pieces: the places to copy, in this order, as (start, end).
            busy: the places in which no thread may be.

        Returns:
            Whether there was such a moment.
        """

        jumps = self.image.jumps()

        def in_the_way(place: int) -> bool:
            offset = place - self.start
            # The first byte of a jump does not count.
            return any(first + ((first, last) in jumps) <= offset < last for first, last in busy)

        for tries_left in reversed(range(TRIES)):
            with StoppedThreads(self.pid, self.image.architecture) as stopped:
                self._require_known(peek(stopped.memory, self.size, self.start))

                def is_out(tid: int, stopped: StoppedThreads = stopped) -> bool:
                    return not any(map(in_the_way, stopped.places(tid, self.start, self.start + self.size)))

                if not tries_left:
                    for tid in stopped.tids:
                        stopped.step(tid, is_out)
                if all(map(is_out, stopped.tids)):
                    for first, last in pieces:
                        poke(stopped.memory, image[first:last], self.start + first)
                    return True
            time.sleep(RETRY_S)
        return False
