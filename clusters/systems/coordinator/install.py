"""The coordinator's files: copies of its Python modules, which the nodes can read."""

from __future__ import annotations

import compileall
import hashlib
import shutil
import tempfile
from pathlib import Path
from typing import Final

from kingslayer import coordinator
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages.installed import Installed

PACKAGE: Final = coordinator.__name__
PARTS: Final = ("raft", "machine", "node", "bugs")


def install() -> Installed:
    """Return the coordinator on this host, after copying it into the cache if this version is missing.

    Nodes need nothing but Python. So the enclosing packages get an empty __init__.py, which imports nothing.
    """
    here = Path(coordinator.__file__).parent
    sources = sorted(path for part in PARTS for path in (here / part).glob("*.py"))
    version = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()[:16]
    folder = cache_folder() / f"coordinator-{version}"
    if not folder.is_dir():
        with tempfile.TemporaryDirectory(dir=folder.parent) as temporary:
            staging = Path(temporary) / "files"
            package = staging.joinpath(*PACKAGE.split("."))
            for part in PARTS:
                shutil.copytree(here / part, package / part, ignore=shutil.ignore_patterns("__pycache__"))
            for parent_package in (package, *package.parents[: PACKAGE.count(".")]):
                (parent_package / "__init__.py").touch()

            compileall.compile_dir(staging, quiet=1)
            for path in (staging, *staging.rglob("*")):
                path.chmod(0o755)  # for the servers' user, whatever the umask is
            try:
                staging.rename(folder)
            except OSError:
                if not folder.is_dir():  # if it exists, another process was faster
                    raise

    command = ("python3", "-m", f"{PACKAGE}.node")
    return Installed((folder,), command, {"PYTHONPATH": str(folder), "PYTHONDONTWRITEBYTECODE": "1"})
