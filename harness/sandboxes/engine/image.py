"""The image of the harness: that of a node, with the packages that kingslayer needs and with this very kingslayer.

The caller may be a Mac, or have another Python. So nothing compiled is copied: pip fetches wheels for the image.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from pkgutil import resolve_name
from typing import Final

from kingslayer import release
from kingslayer.clusters.backends import engine
from kingslayer.clusters.packages import images
from kingslayer.clusters.packages.base_image import exists
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.sources import linux_wheels, pip, run
from kingslayer.clusters.packages.unpack import unpack
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.clusters.systems.shared.server import ServerSystem
from kingslayer.text.extras import CLIENTS

MAIN: Final = "kingslayer.harness.cluster.sandboxed.container"
PYTHON: Final = "3.11"
SITE: Final = "usr/lib/python3/dist-packages"
KEEP_HOURS: Final = 7 * 24
"""An image of another build of kingslayer is removed when it is so old."""
_LABEL: Final = "kingslayer.harness"
_PACKAGE: Final = Path(release.__file__).parent
_CPP: Final = Packages("bookworm", ("libstdc++6", "libgcc-s1"))
"""Wheels expect these, and an image that was made of packages lacks them."""
_FOR_OLD_PYTHON: Final = ("async-timeout>=4.0.3", "typing-extensions>=4.12")
"""Other packages need these on the image's Python 3.11.2. pip evaluates their markers for the caller's Python."""
_USED: Final = "numpy msgspec yaml grpc kazoo nats redis"
"""The packages that runs import. Each container would compile them anew."""
_HINT: Final = "check that pip can reach a package index, and that the Docker engine has 1 GB of free disk space"


def ensure() -> str:
    """Build the image where the engine does not have it, and return its name.

    Raises:
        ClusterError: a package cannot be fetched, or a build failed.
    """
    pinned = sorted({*requirements()})
    sources = sorted(_sources())
    base_tag = _tag("kingslayer-python", [images.node_tag().encode(), *map(str.encode, pinned)])
    harness_tag = _tag(
        "kingslayer-harness", [base_tag.encode(), *(bytes(name) + (_PACKAGE / name).read_bytes() for name in sources)]
    )

    def build_base_image(context: Path) -> None:
        install = [*pip("install"), "--no-compile", "--python-version", PYTHON, *linux_wheels()]
        run("the packages of kingslayer", [*install, "--target", str(context / "files" / SITE), *pinned], cwd=context)
        if not _has_cpp():
            (context / "packages").mkdir()
            for package in _CPP.fetch(context / "packages"):
                unpack(package, context / "unpacked")
            for library in context.glob("unpacked/**/lib*.so.[0-9]"):
                shutil.copy(library, context / "files/usr/lib")
        precompile = f"cd /{SITE} && python3 -m compileall -q -j 0 -x /tests/ {_USED}"
        images.docker_build(base_tag, f"FROM {images.node_tag()}\nCOPY files/ /\nRUN {precompile}\n", context)

    def build_harness_image(context: Path) -> None:
        for name in sources:
            (copy := context / "files" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(_PACKAGE / name, copy)
        modules = ", ".join([MAIN, *client_modules()])  # a missing library fails the build, and not a later run
        precompile = f"python3 -m compileall -q -j 0 /{SITE}/kingslayer && python3 -c 'import {modules}'"
        recipe = f"FROM {base_tag}\nLABEL {_LABEL}=1\nCOPY files/ /{SITE}/kingslayer/\nRUN {precompile}\n"
        with engine.connect() as client:
            client.api.prune_images({"dangling": False, "label": _LABEL, "until": f"{KEEP_HOURS}h"})
        images.docker_build(harness_tag, recipe, context)

    if not exists(harness_tag):
        images.ensure()
        images.build_once(base_tag, "the image with kingslayer's packages", build_base_image, _HINT)
        images.build_once(harness_tag, "the image of the harness", build_harness_image, _HINT)
    return harness_tag


def requirements() -> Iterator[str]:
    """Yield what pip installs: the caller's version of each package, or an older one for the image's Python."""
    yield from _FOR_OLD_PYTHON
    for line in metadata.requires("kingslayer") or ():
        requirement, _, marker = line.partition(";")
        is_needed = not marker or any(f'"{extra}"' in marker for extra in CLIENTS)
        if is_needed:
            try:
                package = re.split(r"[^-.A-Za-z0-9_]", requirement)[0]
                yield f"{requirement.strip()},<={metadata.version(package)}"
            except metadata.PackageNotFoundError:
                yield requirement.strip()


def client_modules() -> list[str]:
    """Return the module of each client of each built-in server."""
    servers = (system for system in map(resolve_name, SYSTEMS.values()) if issubclass(system, ServerSystem))
    modules = {f"{system.name}.{facet.partition('=')[0]}" for system in servers for facet in system.clients}
    return [f"kingslayer.clusters.systems.{module}" for module in sorted(modules)]


def _sources() -> Iterator[Path]:
    """Yield the files of this kingslayer, relative to its folder. Its kernels also run as plain Python."""
    for folder, folders, names in os.walk(_PACKAGE, followlinks=True):
        folders[:] = (name for name in folders if name != "__pycache__")
        paths = (Path(folder, name).relative_to(_PACKAGE) for name in names)
        yield from (path for path in paths if path.suffix not in (".so", ".pyd", ".c"))


def _tag(name: str, parts: list[bytes]) -> str:
    return f"{name}:{hashlib.sha256(b''.join(parts)).hexdigest()[:12]}"


def _has_cpp() -> bool:
    """Return whether the image of the nodes has the C++ standard library."""
    argv = ["docker", "run", "--rm", "--network=none", images.node_tag(), "find", "/usr/lib", "-name", "libstdc++.so.6"]
    return bool(run("the image of the nodes", argv, cwd=Path("/")).strip())
