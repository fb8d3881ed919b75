"""What clock skews and breakpoints need to know about a CPU: machine code, registers, and system calls."""

from __future__ import annotations

import platform
import struct
from collections.abc import Callable, Mapping
from typing import NamedTuple

from kingslayer.clusters.agent.processes import AgentRefusal


class Architecture(NamedTuple):
    """One kind of processor."""

    prefix: str
    """How the names of the vDSO's functions begin."""
    stubs: Mapping[str, int]
    """The functions that are replaced, and the offsets of their replacements in `code`."""
    code: bytes
    """payload_*.s, assembled, up to the label `count`."""
    probe: bytes
    """The same, from the label `probe` on. It is written only while a thread reads a clock for us. May be empty."""
    which: int
    """The offset in `probe` of the clock's number. The function's address follows it."""
    jump: Callable[[int], bytes]
    """Returns the instruction that jumps by a distance in bytes, counted from its start."""
    landings: tuple[bytes, ...]
    """Instructions that must stay at the start of a function. The jump then replaces the second one."""
    trap: bytes
    """The instruction of a breakpoint. With `trap_advances`, a thread stops behind it, and otherwise on it."""
    trap_advances: bool
    registers: int
    """The number of registers in NT_PRSTATUS. `pc` and `sp` are the indexes of program counter and stack pointer."""
    pc: int
    sp: int
    syscall: bytes
    """The instruction of a system call. `syscall_number` is the index of the register with the call's number."""
    syscall_number: int
    never_wait: frozenset[int]
    """rt_sigprocmask, rt_sigreturn, getpid, gettimeofday, sigaltstack, gettid, clock_gettime, tgkill, and time."""
    tgkill: int
    """The number of that system call."""

    @property
    def jump_bytes(self) -> int:
        """The size of a jump."""
        return len(self.jump(0))


def _jump_x86_64(distance: int) -> bytes:
    """Encode `jmp rel32`, whose distance counts from the end of its 5 bytes."""
    return b"\xe9" + struct.pack("<i", distance - 5)


def _jump_aarch64(distance: int) -> bytes:
    """Encode the branch `b`, whose low 26 bits hold the distance in 4-byte words."""
    return struct.pack("<I", 0x14000000 | distance >> 2 & 0x3FFFFFF)


X86_64 = Architecture(
    prefix="__vdso_",
    stubs={"clock_gettime": 0x000, "gettimeofday": 0x0A0, "time": 0x140},
    code=bytes.fromhex(
        "b8e40000000f0585c00f858d00000083ff0b0f87840000004531c9b9210900000fa3f97210b9d20200000fa3f9736d41b920"
        "00000048690600ca9a3b48034608448b1d790100004489da83e203c1e2064c8d05a90100004901d04d01c8498b084d8b5008"
        "4d8b4010443b1d5101000075cf4989c14c29c049f7ea480facd0204c01c84801c8790231c031d2b900ca9a3b48f7f1488906"
        "4889560831c0c30f1f00b8600000000f0585c00f85810000004885ff747c4531c948690700ca9a3b48695708e80300004801"
        "d0448b1df00000004489da83e203c1e2064c8d05200100004901d04d01c8498b084d8b50084d8b4010443b1dc800000075cf"
        "4989c14c29c049f7ea480facd0204c01c84801c8790231c031d2b900ca9a3b48f7f148890789d031d2b9e8030000f7f14889"
        "470831c0c366662e0f1f8400000000000f1f40004989f931ff488d7424f0b8e40000000f054c89cf4531c948690600ca9a3b"
        "48034608448b1d570000004489da83e203c1e2064c8d05870000004901d04d01c8498b084d8b50084d8b4010443b1d2f0000"
        "0075cf4989c14c29c049f7ea480facd0204c01c84801c8790231c031d2b900ca9a3b48f7f14885ff7403488907c36690"
    ),
    probe=bytes.fromhex(
        "9c50515256574150415141524153554889e54883e4f04883ec104889e68b3d2d000000ff152f00000089c74889e6b8270000"
        "000f054889ec5d415b415a415941585f5e5a59589dc28000660f1f44000000000000000000000000000000000000"
    ),
    which=0x50,
    jump=_jump_x86_64,
    landings=(),
    trap=b"\xcc",
    trap_advances=True,
    registers=27,
    pc=16,
    sp=19,
    syscall=b"\x0f\x05",
    syscall_number=10,
    never_wait=frozenset((14, 15, 39, 96, 131, 186, 228, 234, 201)),
    tgkill=234,
)
AARCH64 = Architecture(
    prefix="__kernel_",
    stubs={"clock_gettime": 0x000, "gettimeofday": 0x0C0},
    code=bytes.fromhex(
        "ff2003d5ee03002aef0301aa280e80d2010000d400050035df2d0071c8040054495a80522925ce1a29017bd3890000b52a24"
        "81524a25ce1aea030036e00540a90b4099524b73a7722c008052217c0c9b00040b9b620900102901019143fcdf8864040012"
        "2519048ba500028ba61c40a9aa0840f9bf3903d5440040b97f00046be1feff540a000acb447d079b457d479ba480c4930000"
        "048b000006ab00509f9ae10300aa0008cb9a01840b9be00500a900008052c0035fd61f2003d51f2003d5ff2003d5ef0300aa"
        "281580d2010000d4400400352f0400b4090080d2e00540a90b4099524b73a7720c7d8052217c0c9b00040b9b620400102901"
        "019143fcdf88640400122519048ba500028ba61c40a9aa0840f9bf3903d5440040b97f00046be1feff540a000acb447d079b"
        "457d479ba480c4930000048b000006ab00509f9ae10300aa0008cb9a01840b9b2108cc9ae00500a900008052c0035fd61f20"
        "03d51f2003d51f2003d51f2003d51f2003d51f2003d51f2003d51f2003d51f2003d5"
    ),
    probe=b"",
    which=0,
    jump=_jump_aarch64,
    landings=(bytes.fromhex("5f2403d5"), bytes.fromhex("3f2303d5")),  # bti c, paciasp
    trap=bytes.fromhex("000020d4"),  # brk #0
    trap_advances=False,
    registers=34,
    pc=32,
    sp=31,
    syscall=bytes.fromhex("010000d4"),  # svc #0
    syscall_number=8,
    never_wait=frozenset((135, 139, 172, 169, 132, 178, 113, 131)),
    tgkill=131,
)


def own() -> Architecture:
    """Return the architecture of this machine.

    Raises:
        AgentRefusal: it is neither x86_64 nor aarch64, or this Python is a 32-bit program.
    """
    architecture = {"x86_64": X86_64, "aarch64": AARCH64}.get(platform.machine())
    if architecture is None or struct.calcsize("P") != 8:
        raise AgentRefusal(
            f"this fault needs 64-bit programs on x86_64 or aarch64, but this node's CPU is {platform.machine()}"
        )
    return architecture
