"""The two layers that differ between runs: the servers, and the user's files with what they need of this host."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import sys
from collections.abc import Iterable, Iterator
from importlib import metadata
from pathlib import Path
from typing import Any, Final

from kingslayer.harness.sandboxes.exact import images, system_files, tools
from kingslayer.harness.sandboxes.exact.images import Files, SymbolicLink
from kingslayer.harness.sandboxes.sandbox import SandboxJob
from kingslayer.options.settings_files import read_toml

_IMPORT: Final = re.compile(r"^\s*(?:from|import)\s+(\w+)", re.MULTILINE)


def servers(job: SandboxJob) -> str:
    """Return the name of the layer with the files that the nodes read."""
    return images.layer("the guest's servers", _at_their_paths(job.server_files))


def files(job: SandboxJob) -> str:
    """Return the name of the layer with the user's files, and the programs, libraries and packages that they use."""
    user_files = {**_at_their_paths(job.user_files), **dict(_programs(job))}
    sources = [*user_files.values(), *(Path(name) for name in job.server_files if name.endswith(".py"))]
    paths = [path for path in sources if isinstance(path, Path) and path.is_file()]
    packages = system_files.installed(_distributions(path for path in paths if path.suffix == ".py"))

    def libraries() -> Files:
        return system_files.libraries_of(filter(_is_elf, [*paths, *packages.values()]))

    return images.layer("the guest's copy of your files", {**user_files, **packages}, libraries, system_files.SITE)


def _at_their_paths(names: Iterable[str]) -> dict[str, Path | SymbolicLink]:
    """Return files and folders of this host as the content of a layer, at the same paths in the guest."""
    content: dict[str, Path | SymbolicLink] = {}
    for name in names:
        content |= images.tree(Path(name), _in_guest(name))
    return content


def _in_guest(path: str) -> str:
    """Map /bin, /sbin, /lib and /lib64 into /usr. In Debian they are links, which would hide a file below them."""
    return re.sub(r"^/(?=(s?bin|lib|lib64)/)", "/usr/", path)


def _programs(job: SandboxJob) -> Iterator[tuple[str, Path]]:
    """Yield the programs of this host that a description's commands begin with, unless the guest has its own."""
    if not job.config.system.endswith(".toml"):
        return
    guest_programs = {"python", "python3", *(path.name for path in tools.files_of(tools.PROGRAMS).glob("usr/*bin/*"))}
    for word in _first_words(read_toml(Path(job.config.system), dict[str, Any])):
        if word.startswith("/") and shutil.which(word):
            yield _in_guest(word), Path(word)
        elif "/" not in word and word not in guest_programs and (host_path := shutil.which(word)):
            yield f"/usr/local/bin/{word}", Path(host_path)


def _first_words(value: object) -> Iterator[str]:
    """Yield the first word of each string in a TOML value. In a list, only the first item counts."""
    match value:
        case dict():
            for item in value.values():
                yield from _first_words(item)
        case [first, *_]:
            yield from _first_words(first)
        case str():
            yield from value.split()[:1]


def _distributions(modules: Iterable[Path]) -> list[str]:
    """Return the installed distributions that Python modules import, besides those that every guest has."""
    names = {name for path in modules for name in _IMPORT.findall(path.read_text(errors="replace"))}
    if not (names := names - sys.stdlib_module_names - {"kingslayer"}):
        return []
    providers = metadata.packages_distributions()
    return sorted({dist for name in names for dist in providers.get(name, ())} - {*system_files.DISTRIBUTIONS})


def _is_elf(path: Path) -> bool:
    with contextlib.suppress(OSError), path.open("rb") as file:
        return file.read(4) == b"\x7fELF" and (os.access(path, os.X_OK) or ".so" in path.suffixes)
    return False
