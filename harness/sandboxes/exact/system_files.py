"""What every guest is made of: Debian's kernel and programs, this Python with its libraries, and this kingslayer."""

from __future__ import annotations

import contextlib
import lzma
import os
import platform
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from importlib import metadata
from pathlib import Path
from typing import Final

import kingslayer
from kingslayer.clusters.packages.binaries import LIBRARY
from kingslayer.clusters.packages.fetch import find
from kingslayer.harness.sandboxes.exact import images, tools
from kingslayer.harness.sandboxes.exact.images import Files, SymbolicLink, tree

PYTHON: Final = "/opt/python/bin/python3"
SITE: Final = "/opt/site"
ENVIRONMENT: Final = "PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 OPENBLAS_NUM_THREADS=1"
LIBRARIES: Final = "/usr/lib/x86_64-linux-gnu"
DISTRIBUTIONS: Final = (
    "click", "cloudpickle", "docker", "grpcio", "jinja2", "kazoo", "msgspec", "nats-py", "networkx", "numpy", "pyyaml",
    "redis",
)  # fmt: skip
"""What the guest's kingslayer may import, as far as it is installed here."""
MODULES: Final = (
    "nfit", "nd_pmem", "erofs", "overlay", "loop", "null_blk", "bridge", "veth", "sch_netem", "nft_compat", "xt_tcpudp",
    "xt_statistic", "xt_mark", "xt_NFQUEUE", "nfnetlink_queue", "tcp_diag", "i6300esb",
)  # fmt: skip
_NEEDLESS: Final = re.compile(
    r"tests?|idlelib|tkinter|turtledemo|ensurepip|lib2to3|pydoc_data|config-3.*|(site|dist)-packages|_tkinter.*"
    r"|.*\.(a|c|h|pyi|pxd|pyc)"
)
MAIN: Final = "kingslayer.harness.cluster.sandboxed.guest"
"""The module that the guest runs after its boot."""

_INIT: Final = """#!/busybox sh
set -e
/busybox mkdir -p /proc /sys /dev /layers/0 /layers/1 /new
/busybox mount -t proc proc /proc
/busybox mount -t sysfs sys /sys
/busybox mount -t devtmpfs dev /dev
for module in /modules/*; do /busybox insmod $module; done
until set -- /sys/block/pmem?; [ $# = 5 ]; do /busybox sleep 0.01; done
for disk; do /busybox ln -s ${{disk##*/}} /dev/disk$(( ($(/busybox cat $disk/device/resource) >> 32) - 1 )); done
/busybox mount -t erofs -o ro /dev/disk0 /layers/0
/busybox mount -t erofs -o ro /dev/disk1 /layers/1
/busybox mount -t overlay -o lowerdir=/layers/1:/layers/0 root /new
/busybox mount --move /dev /new/dev
/busybox mount --move /proc /new/proc
/busybox mount --move /sys /new/sys
cd /new
/busybox mount --move . /
exec /busybox chroot . /usr/bin/env -i {environment} {python} -c 'from {main} import main; main()'
"""


def kernel() -> str:
    """Return the name of the image that is Debian's kernel."""
    source = find(tools.files_of(tools.KERNEL), "boot/vmlinuz-*")
    return images.once("the guest's kernel", {"": source}, lambda partial: shutil.copyfile(source, partial / "kernel"))


def initramfs() -> str:
    """Return the name of the image that loads the kernel's modules, mounts the first two layers, and starts Python."""
    files = tools.files_of(tools.KERNEL)
    init = _INIT.format(environment=ENVIRONMENT, python=PYTHON, main=MAIN).encode()
    busybox = find(files, "usr/bin/busybox")

    def build(partial: Path) -> Path:
        modules = {f"modules/{position:02}.ko": data for position, data in enumerate(_modules(files))}
        programs = {"init": init, "busybox": busybox.read_bytes(), **modules}
        with (partial / "initramfs").open("wb") as file:
            file.write(_cpio("modules", stat.S_IFDIR))
            file.writelines(_cpio(name, stat.S_IFREG, data) for name, data in programs.items())
            file.write(_cpio("TRAILER!!!", 0))
        return partial / "initramfs"

    return images.once("the guest's initramfs", {"init": init, "busybox": busybox, "": repr(MODULES).encode()}, build)


def system() -> str:
    """Return the name of the layer with Debian's programs, and with this Python and its libraries."""
    debian = tools.files_of(tools.PROGRAMS)
    python = _python()

    def more() -> Files:
        # Of usr/share, only iproute2 is kept.
        programs = tree(debian, "", lambda path: path.parent == debian / "usr/share" and path.name != "iproute2")
        host_libraries = libraries_of(path for path in python.values() if isinstance(path, Path) and _is_program(path))
        has_newer_libc = tuple(map(int, platform.libc_ver()[1].split(".")[:2])) > tools.LIBC
        # The newer C library wins, because it serves both Debian's programs and this Python.
        return {**programs, **host_libraries} if has_newer_libc else {**host_libraries, **programs}

    settings: Files = {
        "/etc/passwd": b"root:x:0:0::/root:/bin/sh\n",
        "/etc/group": b"root:x:0:\n",
        "/etc/hosts": b"127.0.0.1 localhost guest\n",
        "/etc/hostname": b"guest\n",
        "/etc/machine-id": b"",  # each node covers these three files with its own
        "/etc/debian_version": find(debian, "etc/debian_version"),
        "/usr/bin/awk": SymbolicLink("mawk"),
        **{f"/usr/sbin/iptables{end}": SymbolicLink("xtables-nft-multi") for end in ("", "-restore", "-save")},
        **{f"/usr/bin/{name}": SymbolicLink(PYTHON) for name in ("python", "python3")},
    }
    return images.layer("the guest's system", {**python, **settings}, more, "/opt")


def own() -> str:
    """Return the name of the layer with this kingslayer."""
    package = Path(kingslayer.__file__).parent
    files: dict[str, Path | SymbolicLink] = {}
    for part in package.iterdir():  # in a clone, some are links to the folders at its top
        if part.name != "__pycache__":
            files |= tree(part.resolve(), f"{SITE}/kingslayer/{part.name}", _is_needless)
    return images.layer("the guest's kingslayer", files, compiled="/opt")


def installed(names: Iterable[str]) -> dict[str, Path]:
    """Return the files of Python distributions and of those that they require. What is not installed is left out."""
    files: dict[str, Path] = {}
    pending_names = list(names)
    seen = {"kingslayer"}
    while pending_names:
        if (name := re.sub(r"[-_.]+", "-", pending_names.pop()).lower()) in seen:
            continue
        seen.add(name)
        with contextlib.suppress(metadata.PackageNotFoundError):
            distribution = metadata.distribution(name)
            pending_names += [
                re.split(r"[^\w.-]", requirement)[0]  # the name, without a version
                for requirement in distribution.requires or ()
                if "extra" not in requirement
            ]

            site_folder = str(distribution.locate_file(""))
            for line in (distribution.read_text("RECORD") or "").splitlines():
                file = line.rsplit(",", 2)[0]  # a line is "path,hash,size"
                is_install_record = ".dist-info/" in file and not file.endswith("/METADATA")
                is_left_out = is_install_record or file.startswith("..") or "/tests/" in file
                if not (is_left_out or _NEEDLESS.fullmatch(file)) and os.path.isfile(f"{site_folder}/{file}"):
                    files[f"{SITE}/{file}"] = Path(site_folder, file)
    return files


def libraries_of(programs: Iterable[Path]) -> dict[str, Path]:
    """Return the shared libraries of this host that programs need, at the guest's place for libraries."""
    paths = sorted({os.path.realpath(path) for path in programs})
    argv = ["ldd", *paths]
    env = os.environ | {"LC_ALL": "C"}
    output = subprocess.run(argv, capture_output=True, errors="replace", env=env).stdout if paths else ""  # noqa: S603
    by_name = {Path(match["name"] or match["path"]).name: Path(match["path"]) for match in LIBRARY.finditer(output)}
    return {f"{LIBRARIES}/{name}": path for name, path in by_name.items() if os.path.realpath(path) not in paths}


def _python() -> Files:
    """Return this Python with its standard library and DISTRIBUTIONS."""
    library = Path(sysconfig.get_path("stdlib"))
    guest_stdlib = str(Path(PYTHON).parents[1] / library.relative_to(sys.base_prefix))
    return {
        PYTHON: Path(sys.executable).resolve(),
        **tree(library, guest_stdlib, _is_needless),
        f"{guest_stdlib}/sitecustomize.py": f"import sys\nsys.path.append({SITE!r})\n".encode(),
        **installed(DISTRIBUTIONS),
        f"{SITE}/cython.py": b"from Cython.Shadow import *\n",
        f"{SITE}/Cython/Shadow.py": Path(str(metadata.distribution("Cython").locate_file("Cython/Shadow.py"))),
    }


def _is_needless(path: Path) -> bool:
    return bool(_NEEDLESS.fullmatch(path.name))


def _is_program(path: Path) -> bool:
    return ".so" in path.suffixes or path.parent.name == "bin"


def _modules(files: Path) -> Iterator[bytes]:
    """Yield MODULES, each after those that it depends on."""
    paths = {path.name.removesuffix(".ko.xz").replace("-", "_"): path for path in files.rglob("*.ko.xz")}

    def load(name: str) -> Iterator[bytes]:
        if path := paths.pop(name.replace("-", "_"), None):  # else it is built in, or loaded already
            data = lzma.decompress(path.read_bytes())
            for names in re.findall(rb"\0depends=([\w,-]+)\0", data):
                for other in names.decode().split(","):
                    yield from load(other)
            yield data

    for name in MODULES:
        yield from load(name)


def _cpio(name: str, kind: int, data: bytes = b"") -> bytes:
    """Return an entry of an archive in the kernel's format, newc."""
    # inode, mode, uid, gid, links, mtime, size, four device numbers, length of the name, checksum
    fields = (0, kind | 0o755, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name) + 1, 0)
    head = b"070701" + b"".join(b"%08X" % field for field in fields) + name.encode() + b"\0"
    return b"".join(part + bytes(-len(part) % 4) for part in (head, data))
