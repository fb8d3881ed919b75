"""The init process of the emulated VM. It configures the VM, records one run, and sends the files to the host."""

from __future__ import annotations

import contextlib
import fcntl
import gc
import mmap
import os
import pkgutil
import signal
import struct
import tempfile
import time
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.clusters import agent, systems
from kingslayer.clusters.agent.processes import call, tool
from kingslayer.harness.cluster.sandboxed import frozen, inside
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.sandboxes.exact import box
from kingslayer.harness.sandboxes.exact.backend import GuestBackend
from kingslayer.harness.sandboxes.exact.machine import AT_WAKE_UP, DISKS_US, GuestTraits
from kingslayer.harness.sandboxes.sandbox import SandboxJob

BOX: Final = "/dev/disk4"
"""The disk that the host shares with the VM, for the job, its flags and the messages; see box.py."""
BLOCK_BYTES: Final = 4096
READ_ONLY = 1  # MS_RDONLY
MOVE = 8192  # MS_MOVE
RESEED: Final = 0x5207  # RNDRESEEDCRNG
PVPANIC: Final = "0x0011"
"""The PCI id of QEMU's pvpanic device. A write to it pauses the VM."""
SET_TIMEOUT: Final = 0xC004_5706  # WDIOC_SETTIMEOUT
WATCHDOG_S: Final = 2
SCHEDULER: Final = Path("/sys/kernel/debug/sched")


def main() -> None:
    """Preload modules, wait for the VM snapshot to be restored, and run one job. The VM ends with this process."""
    _import_all()
    _make_disks()
    # The garbage collector need not visit the imported modules again in each run.
    gc.freeze()
    _sleep_until_restored()

    with open(BOX, "rb") as file:
        file.seek(box.JOB_AT)
        job = msgspec.json.decode(file.readline(), type=SandboxJob)
    # The seed also chooses the VM's timing, such as its disk latency, so that runs explore different interleavings.
    machine = GuestTraits.of_seed(job.config.seed)
    runs = Path(job.cache, "kingslayer", "runs")
    job = replace(job, config=replace(job.config, burst_s=machine.burst_ms / 1000))
    _enter_layers()
    _configure_kernel(machine, job.config.seed, runs)

    output = os.open(BOX, os.O_WRONLY | os.O_DSYNC)
    os.lseek(output, box.MESSAGES_AT, os.SEEK_SET)
    is_set = _flag_reader()

    def send(line: bytes) -> None:
        os.write(output, line)

    def wants_evidence() -> bool:
        _pause_vm()  # however long the host checks, no time passes here
        return is_set(box.KEEP_AT)

    # A child does the run, so that this process can freeze it along with the nodes.
    child = os.fork()
    if child == 0:
        inside.serve(job, GuestBackend(machine, len(job.config.machine_names())), send, wants_evidence)
        os._exit(0)
    run = Path(tempfile.gettempdir(), "kingslayer-store", "latest")
    is_frozen = _watch(child, run)
    if is_frozen:
        frozen.hand_out(run, runs, send)


def _import_all() -> None:
    """Import what a run may need before the snapshot, so that no run pays for that on the slow emulated CPU."""
    for package in (agent, systems, import_module("kingslayer.workloads")):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}.", lambda name: None):
            with contextlib.suppress(Exception):  # its client library is not installed
                import_module(module.name)


def _make_disks() -> None:
    """Create and format one in-memory disk for each latency in DISKS_US, because a disk's latency is fixed.

    They need no journal: a node whose power is cut has a file system of its own, in a file on this one.
    """
    _mount("config", "/sys/kernel/config", "configfs")
    minimal_ext4_flags = ["-N", "32768", "-O", "^has_journal,^orphan_file,^metadata_csum,^resize_inode,sparse_super2"]
    for latency_us in DISKS_US:
        disk = Path(f"/sys/kernel/config/nullb/nodes{latency_us}")
        disk.mkdir()
        latency_settings = {"irqmode": 2, "completion_nsec": latency_us * 1000}
        # These are settings of the driver null_blk. "power" creates the device, so it comes last.
        for name, value in {
            "size": 8192,
            "blocksize": BLOCK_BYTES,
            "memory_backed": 1,
            **latency_settings,
            "power": 1,
        }.items():
            (disk / name).write_text(str(value))
        tool(["mkfs.ext4", "-qF", *minimal_ext4_flags, "-E", "lazy_itable_init=1,nodiscard", f"/dev/{disk.name}"])


def _sleep_until_restored() -> None:
    """Sleep until the watchdog pauses the VM, so that the host snapshots it while it is idle; see emulator.py."""
    with open("/dev/watchdog", "r+b", buffering=0) as watchdog:
        fcntl.ioctl(watchdog, SET_TIMEOUT, struct.pack("i", WATCHDOG_S))
        time.sleep(WATCHDOG_S + 0.5)
        watchdog.write(b"V")  # lets the close disarm it


def _pause_vm() -> None:
    """Pause the VM until the host resumes it. The clock may jump, so call this only after the history is complete."""
    device = next(path for path in Path("/sys/bus/pci/devices").iterdir() if PVPANIC in (path / "device").read_text())
    with (device / "resource0").open("r+b") as file, mmap.mmap(file.fileno(), 2) as register:
        register[0] = 1


def _mount(source: str, path: str, kind: str, flags: int = 0, options: str = "") -> None:
    """Create a mount point, and call mount(2)."""
    os.makedirs(path, exist_ok=True)
    call("mount", source.encode(), path.encode(), kind.encode(), flags, options.encode())


def _enter_layers() -> None:
    """Switch the root to a writable overlay of the four image layers.

    Disks 0 to 3 hold the operating system, kingslayer, the servers and the user's files. In `lowerdir`, an earlier
    layer hides a later one. The new root also gets the entries of /dev that programs expect.
    """
    _mount("run", "/run", "tmpfs", options="mode=755")
    for slot in range(4):
        _mount(f"/dev/disk{slot}", f"/run/{slot}", "erofs", READ_ONLY)
    for name in ("upper", "work"):
        os.mkdir(f"/run/{name}")
    layers = "lowerdir=/run/1:/run/0:/run/2:/run/3,upperdir=/run/upper,workdir=/run/work"
    _mount("root", "/run/root", "overlay", options=layers)

    for path in ("/dev", "/proc", "/sys"):
        _mount(path, f"/run/root{path}", "", MOVE)
    os.chdir("/run/root")
    _mount(".", "/", "", MOVE)
    os.chroot(".")

    os.mkdir("/dev/shm")  # noqa: S108
    for path in ("/tmp", "/dev/shm"):  # noqa: S108
        os.chmod(path, 0o1777)  # noqa: S103
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        os.symlink(f"/proc/self/fd/{number}", f"/dev/{name}")
    os.symlink("/proc/self/fd", "/dev/fd")


def _configure_kernel(machine: GuestTraits, seed: int, runs: Path) -> None:
    """Seed the kernel's random generator, configure its scheduler, and mount the nodes' disk."""
    with open("/dev/urandom", "wb", buffering=0) as random:
        random.write(str(seed).encode())
        fcntl.ioctl(random, RESEED)
    _mount("debug", str(SCHEDULER.parent), "debugfs")
    (SCHEDULER / "features").write_text(f"{'' if machine.preemption == AT_WAKE_UP else 'NO_'}WAKEUP_PREEMPTION")
    (SCHEDULER / "base_slice_ns").write_text(str(machine.slice_us * 1000))
    Path("/proc/self/timerslack_ns").write_text(str(machine.slack_us * 1000))  # all other processes inherit it
    _mount(f"/dev/nodes{machine.disk_us}", str(runs), "ext4", options="noinit_itable")


def _flag_reader() -> Callable[[int], bool]:
    """Return a function that reads a flag byte from the disk shared with the host, bypassing the cache."""
    descriptor = os.open(BOX, os.O_RDONLY | os.O_DIRECT)
    block = mmap.mmap(-1, BLOCK_BYTES, mmap.MAP_PRIVATE)

    def is_set(offset: int) -> bool:
        os.preadv(descriptor, [block], offset - offset % BLOCK_BYTES)
        return bool(block[offset % BLOCK_BYTES])

    return is_set


def _watch(child: int, run: Path) -> bool:
    """Wait for the child to exit. If the host requests a freeze first, stop all processes and return True."""
    is_set = _flag_reader()
    # The host has set a flag for the tick at which to freeze. Ticks count from the start of the history, which is
    # unknown (0) until the run has written its record.
    epoch_s = 0.0
    tick = 0
    while True:
        time.sleep(max(0.0, epoch_s + tick * box.TICK_S - time.time()) if epoch_s else box.TICK_S)
        if epoch_s and is_set(box.TICKS_AT + tick):
            # PID -1 means all processes of the VM but this one.
            os.kill(-1, signal.SIGSTOP)
            return True
        if epoch_s:
            tick += 1
        elif record := RunFolder(run).record():
            epoch_s = record.epoch_ns / 1e9

        # This is the init process, so it reaps orphans as well as its child.
        while pid := os.waitpid(-1, os.WNOHANG)[0]:
            if pid == child:
                return False
