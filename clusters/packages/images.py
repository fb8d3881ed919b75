"""The image of a Docker node. It is built once, and its tag is a hash of what it is made of.

Where a registry answers, it is Debian's image with a few tools; the image's digest is fixed. Elsewhere it is made of
Debian packages from the mirror that this host uses, and apt checks their signatures. They are unpacked and not
installed, which takes seconds and needs no root.
"""

from __future__ import annotations

import hashlib
import os
import tarfile
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.cache import cache_folder, locked
from kingslayer.clusters.packages.base_image import base_image, exists
from kingslayer.clusters.packages.debian import Packages
from kingslayer.clusters.packages.fetch import partial_folder, progress
from kingslayer.clusters.packages.sources import PROXIES, SourceError, run

FOLDER = Path(__file__).with_name("image")
PACKAGES: Final = Packages(
    "bookworm",
    (
        "base-files", "base-passwd", "bash", "coreutils", "dash", "e2fsprogs", "findutils", "grep", "iproute2",
        "iptables", "libc-bin", "mount", "procps", "python3", "sed", "tar", "usr-is-merged", "util-linux",
    ),
)  # fmt: skip
HINT: Final = (
    "check that a Docker registry or a Debian mirror is reachable, and that Docker has 500 MB of free space; "
    "or copy the image {} from another machine (docker save, docker load), or use --backend netns"
)


def node_tag() -> str:
    """Return the image's name, which changes with its Dockerfiles and packages."""
    parts = [path.read_bytes() for path in sorted(FOLDER.iterdir())]
    return f"kingslayer-node:{hashlib.sha256(b''.join(parts) + repr(PACKAGES).encode()).hexdigest()[:12]}"


def ensure() -> None:
    """Build the image of the nodes where the engine does not have it.

    Raises:
        ClusterError: neither a registry nor a Debian mirror answers, or the build failed.
    """
    tag = node_tag()
    build_once(tag, "the image of the nodes", partial(_build, tag), HINT.format(tag))


def build_once(tag: str, what: str, build: Callable[[Path], None], hint: str) -> None:
    """Call `build` with an empty folder, unless the image `tag` exists. One process builds, and others wait.

    Raises:
        ClusterError: `build` raised a SourceError. The message speaks of `what`.
    """
    if exists(tag):
        return
    folder = cache_folder() / f"{tag.partition(':')[0].removeprefix('kingslayer-')}-image"
    folder.mkdir(parents=True, exist_ok=True)
    with locked(folder / "lock"):
        if not exists(tag):
            with progress(f"making {what}, once"), partial_folder(folder) as context:
                try:
                    build(context)
                except SourceError as error:
                    raise ClusterError(f"{what} cannot be built: {error}", hint) from error


def _build(tag: str, context: Path) -> None:
    """Build the image from Debian's, or else from packages."""
    try:
        base_image()
        docker_build(tag, (FOLDER / "Dockerfile").read_text(), context)
    except SourceError as first:
        try:
            build_unpacked(tag, PACKAGES, context)
        except SourceError as second:
            raise SourceError(f"{first}; building it from Debian packages instead also failed: {second}") from second


def build_unpacked(tag: str, packages: Packages, context: Path) -> None:
    """Build an image from Debian packages, which are unpacked into the empty folder `context`.

    Raises:
        SourceError: a package cannot be fetched, or the build failed.
    """
    (context / "files").mkdir()
    (context / "packages").mkdir()
    for package in packages.fetch_all(context / "packages"):
        run(package.name, ["dpkg-deb", "--extract", str(package), str(context / "files")], cwd=context)
    docker_build(tag, (FOLDER / "unpacked.Dockerfile").read_text(), context)


def docker_build(tag: str, dockerfile: str, context: Path) -> None:
    """Build an image from the text of a Dockerfile, which may copy the folder `files` of the context.

    The context is sent on stdin, because Docker's snap cannot read the cache. If this process has proxy variables, the
    build gets them, and uses the host's network so that it can reach a proxy on localhost.

    Raises:
        SourceError: the build failed.
    """
    (context / "Dockerfile").write_text(dockerfile)
    proxies = [f"--build-arg={name}" for name in PROXIES if os.environ.get(name)]
    argv = [
        "docker",
        "build",
        "--quiet",
        "--force-rm",
        *proxies,
        *(["--network=host"] if proxies else []),
        "--tag",
        tag,
        "-",
    ]
    with tempfile.TemporaryFile() as packed:
        with tarfile.open(
            fileobj=packed, mode="w", format=tarfile.GNU_FORMAT
        ) as archive:  # Docker mistakes PAX for text
            for name in ("Dockerfile", "files"):
                if (context / name).exists():
                    archive.add(context / name, name, filter=_readable_by_all)
        packed.seek(0)
        run(tag, argv, cwd=Path("/"), stdin=packed)


def _readable_by_all(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Let a file belong to root, and let all users read it, whatever the umask was."""
    member.uid = 0
    member.gid = 0
    is_executable = member.mode & 0o100
    member.mode |= 0o055 if is_executable else 0o044
    return member
