"""Debian's ARM kernel in QEMU, with Python, etcd and the agent in its initial RAM disk."""

from __future__ import annotations

import compileall
import py_compile
import re
import shutil
import stat
import subprocess
import tempfile
from pathlib import Path

from kingslayer.clusters.cache import cache_folder, locked
from kingslayer.clusters.packages.debian import Packages
from tests.source import ROOT

QEMU = "qemu-system-aarch64"
PACKAGES = Packages(
    "bookworm", ["linux-image-cloud-arm64", "python3", "etcd-server", "busybox-static"], architecture="arm64"
)
UNPACKED = re.compile(
    r"(linux-image-\d.*|(lib)?python3\.11-.*|libc6|libexpat1|libffi8|zlib1g|etcd-server|busybox-static)_"
)
"""Of these packages and their dependencies, the guest needs only some."""
INIT = """#!/bin/busybox sh
busybox mkdir -p /proc /dev
busybox mount -t proc proc /proc
busybox mount -t devtmpfs dev /dev
busybox ip link set lo up
echo 127.0.0.1 localhost > /etc/hosts
busybox date -s 2030-01-01
busybox unshare --pid --fork --mount-proc python3.11 /guest.py /node "$@"
busybox poweroff -f
"""


def run_on_arm(program: Path, words: list[str], folder: Path) -> Path:
    """Run a Python program as root on the ARM kernel, and return the file with the output of the console.

    The guest's clock counts instructions. So no time limit inside depends on how fast or busy the host is.
    """
    system, own = _system(), folder / "own"
    shutil.copytree(ROOT / "clusters/agent", own / "kingslayer/clusters/agent", ignore=shutil.ignore_patterns("__py*"))
    _compile(own)
    shutil.copy(program, own / "guest.py")
    (own / "init").write_text(INIT)
    (own / "init").chmod(0o755)
    (disk := folder / "initrd").write_bytes((system / "initrd").read_bytes() + _archive(own))
    machine = "-machine virt -cpu max,pauth-impdef=on,sve=off -smp 2 -m 1G -icount shift=2,sleep=off -nic none"
    argv = ["nice", "-n", "5", QEMU, *machine.split(), "-display", "none", "-no-reboot"]
    argv += ["-serial", f"file:{folder / 'console'}", "-kernel", system / "kernel", "-initrd", disk]
    kernel = "quiet panic=-1 cryptomgr.notests PATH=/bin:/usr/bin"
    subprocess.run([*argv, "-append", " ".join([kernel, "--", *words])], stdin=subprocess.DEVNULL, check=True)
    return folder / "console"


def _system() -> Path:
    """Return the folder in the cache that has the kernel and the RAM disk. The first call fetches the packages."""
    system = cache_folder() / f"arm-guest-{PACKAGES.suite}"
    with locked(system.with_suffix(".lock")):
        if not system.exists():
            with tempfile.TemporaryDirectory(dir=system.parent) as name:
                _build(PACKAGES.fetch_all(Path(name)), Path(name)).rename(system)
    return system


def _build(packages: list[Path], folder: Path) -> Path:
    root, made = folder / "root", folder / "made"
    made.mkdir()
    for package in packages:
        if UNPACKED.match(package.name):
            subprocess.run(["dpkg-deb", "--extract", package, root], check=True)
    next(root.glob("boot/vmlinuz-*")).rename(made / "kernel")
    for unused in ("boot", "lib/modules", "usr/share", "usr/lib/aarch64-linux-gnu/gconv"):
        shutil.rmtree(root / unused)
    _compile(root / "usr/lib/python3.11")
    (made / "initrd").write_bytes(_archive(root))
    return made


def _compile(folder: Path) -> None:
    """Save the guest from compiling its modules, if this Python has the same version."""
    compileall.compile_dir(folder, quiet=2, invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH)


def _archive(folder: Path) -> bytes:
    """Return the content of a folder in cpio's format "newc". Everybody may read and run everything."""
    entries = []
    for path in sorted(folder.rglob("*")):
        data = bytes(path.readlink()) if path.is_symlink() else b"" if path.is_dir() else path.read_bytes()
        entries.append(_entry(str(path.relative_to(folder)), stat.S_IFMT(path.lstat().st_mode) | 0o755, data))
    return b"".join([*entries, _entry("TRAILER!!!", 0, b"")])


def _entry(name: str, mode: int, data: bytes) -> bytes:
    fields = (0, mode, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name.encode()) + 1, 0)
    head = f"070701{''.join(f'{field:08x}' for field in fields)}{name}\0".encode()
    return b"".join(part + bytes(-len(part) % 4) for part in (head, data))
