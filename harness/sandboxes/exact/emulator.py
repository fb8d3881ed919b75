"""One QEMU process with a guest. It ends with this thread, and its files have no names, so `kill -9` leaves nothing.

A guest boots once, and is saved in the sleep before it reads its job. Every run restores it.

When a guest stops, QEMU may or may not skip ahead to the next timer: two of its threads race. That makes no difference
only if the CPU is idle, because the skip then follows anyway. So a watchdog stops the sleeping guest. It boots with the
slowest CPU: a faster one sets QEMU's clock back, and the same skip hides that from the guest.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO, Any, Final

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.agent.processes import die_with
from kingslayer.clusters.packages.binaries import sha256
from kingslayer.clusters.packages.fetch import find, progress
from kingslayer.harness.sandboxes.exact import images, tools
from kingslayer.harness.sandboxes.exact.images import SLOT_BYTES, Name
from kingslayer.harness.sandboxes.exact.machine import INSTRUCTIONS_NS

MEMORY_MB: Final = 3072
FREE_MB_MIN: Final = 1500
"""A guest uses only the memory that it touches."""
MEMINFO: Final = Path("/proc/meminfo")
POLL_S: Final = 0.05
CONSOLE_BYTES: Final = 1 << 20
ANSWER_S: Final = 300.0
SILENT_CPU_S: Final = 300.0
"""A guest hangs if it says nothing while QEMU computes for this long. CPU time does not depend on the host's load."""
SILENT_S: Final = 1800.0
_KERNEL_LINE: Final = (
    "console=ttyS0 quiet panic=-1 nokaslr mitigations=off tsc=reliable tsc_early_khz=1000000 no_timer_check "
    "init_on_alloc=0 nowatchdog audit=0 cryptomgr.notests transparent_hugepage=never hostname=guest "
    "idle=halt norandmaps psi=0 apparmor=0 lsm=capability randomize_kstack_offset=off hardened_usercopy=off "
    "cgroup_disable=cpu,io,pressure noautogroup"
)
_OPTIONS: Final = (
    "-nodefaults", "-no-user-config", "-nic", "none", "-display", "none", "-no-reboot", "-S",
    "-machine", "pc-i440fx-10.0,nvdimm=on,memory-backend=ram", "-accel", "tcg,tb-size=512",
    "-cpu", "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+aes,+pclmulqdq,+rdrand,+rdtscp", "-smp", "1",
    "-m", f"{MEMORY_MB},slots=5,maxmem=32G", "-rtc", "base=2026-01-01T00:00:00,clock=vm", "-seed", "1",
    "-device", "pvpanic-pci", "-device", "i6300esb", "-action", "panic=pause,watchdog=pause",
    "-append", _KERNEL_LINE,
)  # fmt: skip


class Base(msgspec.Struct, frozen=True, kw_only=True):
    """The images that a guest boots with, by their names in the cache. The last two are layers."""

    kernel: Name
    initramfs: Name
    system: Name
    kingslayer: Name


class GuestImages(Base, frozen=True, kw_only=True):
    """The images of a run: the base, and two more layers."""

    servers: Name
    files: Name


@functools.cache
def identity() -> str:
    """Return the version of QEMU, and a hash of its program, its firmware and its options."""
    files = tools.files_of(tools.QEMU)
    program = tools.command("qemu-system-x86_64")
    # The output begins with "QEMU emulator version X".
    version = tools.call([*program, "--version"], "QEMU's version string").split()[3]
    sums = [sha256(Path(program[-1])), sha256(find(files, "usr/share/seabios/bios-256k.bin")), *_OPTIONS]
    return f"{version} ({hashlib.sha256(' '.join(sums).encode()).hexdigest()[:12]})"


def free_mb(meminfo: Path = MEMINFO) -> int:
    """Return the memory that this host has available."""
    available_kb = int(meminfo.read_text().partition("MemAvailable:")[2].split()[0])
    return available_kb >> 10


def require_memory(meminfo: Path = MEMINFO) -> None:
    """Raise ClusterError if this host has too little free memory for a guest."""
    if (free := free_mb(meminfo)) < FREE_MB_MIN:
        what = f"a run with --exact needs {FREE_MB_MIN:,} MB of free memory, and this machine has {free:,} MB"
        raise ClusterError(what, "close other programs, or do fewer runs in parallel")


class EmulatedMachine:
    """A QEMU process whose guest stands still. `ask("cont")` lets it run.

    Args:
        stack: ends the process, and closes its files.
        parts: the parts of the guest. With a mere base it boots, and writes into `memory`.
        memory: the file with the guest's memory.
        state: the qcow2 file with the state of its devices.
        instruction_ns: how long an instruction takes.

    Attributes:
        box: see box.py.
    """

    def __init__(
        self, stack: contextlib.ExitStack, parts: Base, memory: Path, state: IO[bytes], instruction_ns: int
    ) -> None:
        self.box, self._console, self._errors, kernel, initramfs = (_unnamed(stack) for _ in range(5))
        self.box.truncate(SLOT_BYTES)
        for name, copy in ((parts.kernel, kernel), (parts.initramfs, initramfs)):
            with images.opened(name) as image:
                copy.write(image.read(images.size_of(name)))
        layer_names = msgspec.structs.astuple(parts)[2:]  # all but the kernel and the initramfs
        layers = [stack.enter_context(images.opened(name)) for name in layer_names]
        # A base has only two of the four layers. Empty disks stand in for the others.
        layers += [_unnamed(stack, SLOT_BYTES) for _ in range(4 - len(layers))]
        ram = stack.enter_context(memory.open("rb"))
        ours, theirs = map(stack.enter_context, socket.socketpair())

        is_restored = isinstance(parts, GuestImages)
        sharing = "share=off,readonly=on,rom=off" if is_restored else "share=on"
        firmware = tools.files_of(tools.QEMU) / "usr/share"
        argv = [
            *tools.command("qemu-system-x86_64"), *_OPTIONS, "-L", f"{firmware}/qemu", "-L", f"{firmware}/seabios",
            # Only in the mode `record` does QEMU skip idle time at the same instruction in every run.
            "-icount", f"shift={instruction_ns.bit_length() - 1},sleep=off,rr=record,rrfile=/dev/null",
            "-object", f"memory-backend-file,id=ram,size={MEMORY_MB}M,mem-path={_path(ram)},{sharing}",
            *_disks(layers, self.box), "-kernel", _path(kernel), "-initrd", _path(initramfs),
            "-serial", f"file:{_path(self._console)}",
            "-drive", f"if=none,format=qcow2,file.locking=off,file.filename={_path(state)}",
            "-chardev", f"socket,id=qmp,fd={theirs.fileno()}", "-mon", "qmp,mode=control",
        ]  # fmt: skip

        passed = (self.box, self._console, kernel, initramfs, *layers, ram, state)
        self._process = subprocess.Popen(  # noqa: S603
            argv, stdin=subprocess.DEVNULL, stdout=self._errors, stderr=self._errors, start_new_session=True,
            pass_fds=[theirs.fileno(), *(file.fileno() for file in passed)],
            preexec_fn=functools.partial(die_with, os.getpid()),
            env={"QEMU_MODULE_DIR": f"{firmware.parent}/lib/x86_64-linux-gnu/qemu"},
        )  # fmt: skip
        stack.enter_context(self._process)
        stack.callback(self._process.kill)

        theirs.close()
        ours.settimeout(ANSWER_S)
        self._socket = ours
        self._answers = stack.enter_context(ours.makefile("rb"))
        self._said = 0
        self._heard = (time.monotonic(), 0.0)  # the time and QEMU's CPU time at the last progress
        self.ask("qmp_capabilities")
        # Memory and disks are files, so the saved state need not hold them.
        self.ask("migrate-set-capabilities", capabilities=[{"capability": "x-ignore-shared", "state": True}])

    def ask(self, command: str, **arguments: Any) -> Any:
        """Send a command of QMP, and return its result.

        Raises:
            ClusterError: QEMU refuses it, or has ended.
        """
        with contextlib.suppress(OSError):
            self._socket.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
            for answer in map(json.loads, self._answers):
                if "error" in answer:
                    raise self._failure(
                        f"the emulator (QEMU) rejected the command {command}: {answer['error']['desc']}"
                    )
                if "return" in answer:
                    return answer["return"]
        raise self._failure("the emulator (QEMU) closed its control connection without answering")

    def monitor(self, line: str) -> None:
        """Do a command of QEMU's monitor that prints only errors."""
        if error := self.ask("human-monitor-command", **{"command-line": line}).strip():
            raise self._failure(f"the emulator (QEMU) rejected the monitor command {line}: {error}")

    def is_running(self) -> bool:
        """Return False if the guest stands still."""
        return bool(self.ask("query-status")["running"])

    def check(self, said: int = 0) -> None:
        """Check that the guest is healthy. `said` is a counter that grows while the guest makes progress.

        Raises:
            ClusterError: it has ended, hangs, or has run out of memory.
        """
        if b"Out of memory" in os.pread(self._console.fileno(), CONSOLE_BYTES, 0):
            hint = "use fewer nodes or a shorter run: the nodes' files are also kept in that memory"
            raise ClusterError(f"the emulated machine for --exact has used up its {MEMORY_MB:,} MB of memory", hint)
        if said != self._said:
            self._said = said
            self._heard = (time.monotonic(), self.cpu_s())
        elif (code := self._process.poll()) is not None:
            raise self._failure(
                "the emulator (QEMU) was killed" if code < 0 else "the emulated machine shut down unexpectedly"
            )
        elif time.monotonic() > self._heard[0] + SILENT_S or self.cpu_s() > self._heard[1] + SILENT_CPU_S:
            raise self._failure("the emulated machine for --exact has stopped responding")

    def cpu_s(self) -> float:
        """Return the CPU time of QEMU."""
        with contextlib.suppress(OSError):
            fields_after_name = Path(f"/proc/{self._process.pid}/stat").read_bytes().rpartition(b")")[2].split()
            ticks = fields_after_name[11:13]  # utime, stime
            return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
        return 0.0

    def _failure(self, what: str) -> ClusterError:
        """Return an error with QEMU's last line of output, or else the guest's last line before a kernel panic."""
        errors, console = (os.pread(file.fileno(), CONSOLE_BYTES, 0) for file in (self._errors, self._console))
        lines = (errors or console.partition(b"Kernel panic")[0]).decode(errors="replace").strip().splitlines()
        # Lines that begin with "[" are the kernel's own log.
        last = next((f": {line.strip()}" for line in reversed(lines) if not line.startswith("[")), "")
        return ClusterError(what + last, "the system under test is not to blame; try again, or leave out --exact")


def booted(parts: Base) -> tuple[Path, Path]:
    """Return the memory and the state of a guest that waits for its job. The first use of a base boots it.

    Raises:
        ClusterError: QEMU or the guest fails.
    """
    base = Base(**{name: getattr(parts, name) for name in Base.__struct_fields__})
    name = hashlib.sha256(f"{identity()} {base}".encode()).hexdigest()
    memory = images.folder() / f"memory-{name}"
    state = images.folder() / f"state-{name}"
    if not (images.cached(memory.name) and images.cached(state.name)):
        with images.building("the booted guest") as partial:
            if not (memory.exists() and state.exists()):
                _boot(base, partial / "memory", partial / "state")
                (partial / "memory").rename(memory)
                (partial / "state").rename(state)
    return memory, state


@contextlib.contextmanager
def restored(parts: GuestImages, instruction_ns: int) -> Iterator[EmulatedMachine]:
    """Give a guest that waits for its job. It raises what `booted` does."""
    memory, state = booted(parts)
    with contextlib.ExitStack() as stack:
        copy = _unnamed(stack)  # QEMU writes into it
        with state.open("rb") as file:
            shutil.copyfileobj(file, copy)
        guest = EmulatedMachine(stack, parts, memory, copy, instruction_ns)
        guest.monitor("loadvm booted")
        yield guest


def _boot(parts: Base, memory: Path, state: Path) -> None:
    """Boot a guest until it stops to wait for its job, and save it in the files `memory` and `state`."""
    with progress("booting the guest, once for this image"), contextlib.ExitStack() as stack:
        memory.touch()
        os.truncate(memory, MEMORY_MB << 20)
        tools.call(
            [*tools.command("qemu-img"), "create", "-q", "-f", "qcow2", state, "1M"],
            "the emulated machine's state file",
        )
        guest = EmulatedMachine(stack, parts, memory, stack.enter_context(state.open("r+b")), max(INSTRUCTIONS_NS))
        guest.ask("cont")
        while guest.is_running():
            guest.check()
            time.sleep(POLL_S)
        guest.monitor("savevm booted")


def _disks(layers: Sequence[IO[bytes]], box: IO[bytes]) -> Iterator[str]:
    """Yield the options of the disks. They are persistent memory: a block device would answer in the host's time."""
    for slot, file in enumerate((*layers, box)):
        backend_flags, device_flags = ("", "") if file is box else (",readonly=on", ",unarmed=on")
        yield from (
            "-object",
            f"memory-backend-file,id=d{slot},size={SLOT_BYTES},share=on,mem-path={_path(file)}{backend_flags}",
        )
        yield from ("-device", f"nvdimm,memdev=d{slot},slot={slot}{device_flags}")


def _unnamed(stack: contextlib.ExitStack, size: int = 0) -> IO[bytes]:
    """Return a temporary file of this size in the cache. It has no name, so `kill -9` leaves nothing."""
    file = stack.enter_context(tempfile.TemporaryFile(buffering=0, dir=images.folder()))  # noqa: SIM115
    file.truncate(size)
    return file


def _path(file: IO[bytes]) -> str:
    return f"/proc/self/fd/{file.fileno()}"
