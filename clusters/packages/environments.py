"""Programs that run only in their place: those of a Python virtual environment, or of an installation like conda's."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.places import MixedFolders, real

_SYSTEM_PREFIXES: Final = (Path("/"), Path("/usr"), Path("/usr/local"))
"""Every node has its own."""


def installation_of(program: Path) -> list[Path]:
    """Return a program's installation prefix, which has `bin` and `lib`; empty if it has none, or a system-wide one."""
    prefix = program.parent.parent
    is_separate_prefix = program.parent.name == "bin" and (prefix / "lib").is_dir() and prefix not in _SYSTEM_PREFIXES
    return [prefix] if is_separate_prefix else []


@answered_by_caller
def virtual_environment_of(program: Path) -> list[Path]:
    """Return the virtual environment of a program, its interpreter and its editable packages; empty if it has none."""
    venv = program.parent.parent
    if not (settings := venv / "pyvenv.cfg").is_file():
        return []
    homes = re.findall(r"(?m)^home\s*=\s*(/.*?)\s*$", settings.read_text(errors="replace"))
    interpreters = [(venv / "bin/python").resolve(), *(Path(home, "python") for home in homes)]  # uv's home is a link
    folders = [venv, *(prefix for interpreter in interpreters for prefix in installation_of(interpreter))]
    folders += editable_sources(venv)
    return [path for path in dict.fromkeys(folders) if path.exists()]


def modules_in(folder: Path) -> list[Path]:
    """Return the modules and packages that Python can import from a folder."""
    # One script in ~/Documents does not make that folder a package.
    pattern = "*/__init__.py" if real(folder) in MixedFolders() else "*/*.py"
    packages = {file.parent for file in folder.glob(pattern) if file.parent.name.isidentifier()}
    return sorted(path for path in {*folder.glob("*.py"), *packages} if path.exists())


def editable_sources(prefix: Path) -> list[Path]:
    """Return the source folders of the packages that a Python has installed in editable mode."""
    folders = [*prefix.glob("lib/*/site-packages"), *prefix.glob("local/lib/*/dist-packages")]
    return [source for folder in folders for source in _editable_sources(folder)]


def _editable_sources(site_packages: Path) -> Iterator[Path]:
    for file in site_packages.glob("*.pth"):
        yield from (Path(line) for line in file.read_text(errors="replace").splitlines() if line.startswith("/"))
    for file in site_packages.glob("*.dist-info/direct_url.json"):  # setuptools uses an import hook instead of a path
        with suppress(ValueError, LookupError, TypeError):
            if (origin := json.loads(file.read_bytes()))["dir_info"]["editable"]:
                yield Path(unquote(urlsplit(origin["url"]).path))
