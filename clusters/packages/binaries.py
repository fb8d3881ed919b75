"""A program file of the user's, made ready to run on any node.

A node may have other libraries than this host, and an older C library. So a dynamic program is copied with its
libraries and its loader, and the loader starts it.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.copies import copy_once
from kingslayer.clusters.packages.installed import Installed
from kingslayer.platforms import IS_LINUX

LDD_LIMIT_S: Final = 30
LIBRARY: Final = re.compile(r"^\s*(?:(?P<name>\S+) => )?(?P<path>/.*) \(0x\w+\)$", re.MULTILINE)
_MACH_O: Final = (b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe")
"""How a program for macOS begins: one for one CPU, and a universal one."""
_MISSING: Final = re.compile(r"(\S+) => not found")


def sha256(path: Path) -> str:
    """Return the hash of a file's content, as "sha256:" and hex digits."""
    with path.open("rb") as file:
        return f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"


def content_name(kind: str, files: Sequence[Path]) -> str:
    """Return a name for a copy of files, which changes with their names and their content."""
    content = "".join(f"{path.name} {sha256(path)}\n" for path in files)
    return f"{kind}-{hashlib.sha256(os.fsencode(content)).hexdigest()[:16]}"


@answered_by_caller
def copy_binary(path: Path, library_folders: Sequence[str] = ()) -> Installed:
    """Return a copy of a program that runs on any node. A script stays in its place, and needs its interpreter there.

    Args:
        library_folders: are searched before those of this process's LD_LIBRARY_PATH.

    Raises:
        UsageError: the file is missing, is not a Linux executable, or needs a library that this host lacks.
        ClusterError: the cache cannot be written.
    """
    head = _head(path)
    if head.startswith(b"#!"):
        if not os.access(path, os.X_OK):
            raise UsageError(f"{path} is not executable", "make it executable with chmod +x")
        script = path.resolve()
        return Installed((script,), (str(script),))
    if head in _MACH_O:
        hint = "build it for Linux, as with GOOS=linux, or put it into an image and give --image"
        raise UsageError(f"{path} was built for macOS, and the nodes run Linux", hint)
    if not head.startswith(b"\x7fELF"):
        raise UsageError(f"{path} is not a Linux executable", "give the server's executable file, not an archive")
    libraries = libraries_of(path, library_folders)

    def fill(folder: Path) -> None:
        copies = {f"bin/{path.name}": path} | {f"lib/{name}": file for name, file in libraries.items()}
        for name, source in copies.items():  # the program keeps its name: Redis acts on it
            (folder / name).parent.mkdir(exist_ok=True)
            shutil.copyfile(source, folder / name).chmod(0o755)

    files = copy_once(content_name("binary", [path, *libraries.values()]), path, fill)
    program = str(files / "bin" / path.name)
    # If the program has a dynamic loader, the copy of that loader starts it.
    for loader in (name for name in libraries if name.startswith(("ld-", "ld64"))):
        return Installed((files,), (str(files / "lib" / loader), "--library-path", str(files / "lib"), program))
    return Installed((files,), (program,))


def _head(path: Path) -> bytes:
    """Return the first bytes of a file."""
    try:
        if path.exists() and not path.is_file():
            raise UsageError(f"{path} is not a file", "give the server's executable file")
        with path.open("rb") as file:
            return file.read(4)
    except OSError as error:
        raise UsageError(
            f"cannot read {path}: {error.strerror}", "give the path of the server's executable file"
        ) from error


def libraries_of(path: Path, folders: Sequence[str] = ()) -> dict[str, Path]:
    """Return the shared libraries of a program, its loader included, by the names under which it asks for them."""
    if not IS_LINUX:  # the nodes must have them
        return {}
    argv = ["ldd", str(path.resolve())]
    env = os.environ | {"LC_ALL": "C"}
    if folders:
        env["LD_LIBRARY_PATH"] = ":".join(filter(None, [*folders, env.get("LD_LIBRARY_PATH")]))
    try:
        done = subprocess.run(argv, capture_output=True, errors="replace", timeout=LDD_LIMIT_S, env=env)  # noqa: S603
    except FileNotFoundError:  # then the nodes must have the libraries
        return {}
    if missing := _MISSING.findall(done.stdout):
        what = f"{path} needs shared libraries that are missing on this machine: {', '.join(missing)}"
        raise UsageError(what, "install them, or set LD_LIBRARY_PATH to the folder that contains them")
    return {Path(match["name"] or match["path"]).name: Path(match["path"]) for match in LIBRARY.finditer(done.stdout)}
