"""A container image of the user's, as a folder on this host.

The engine only supplies the files. Each node's agent runs the server in them (agent/image_root.py), so an image works
on every backend and with every fault.
"""

from __future__ import annotations

import json
import os
import platform
import secrets
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import IO, Any, Final, NamedTuple, cast

import msgspec

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.clusters.agent.processes import OWNERS
from kingslayer.clusters.backends import engine, engine_runs, leftovers
from kingslayer.clusters.backends.active_runs import ActiveRun
from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.copies import copy_once
from kingslayer.clusters.packages.fetch import progress
from kingslayer.clusters.packages.sources import SourceError, go_machine, run

PREFIX: Final = "image-"
LAYOUT: Final = 2
"""Changes with the way in which images are unpacked, so that no copy of an older release is used."""
PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Image(NamedTuple):
    """An unpacked image, and its default command.

    Attributes:
        id: the engine's, which is a hash of the content.
        folder: its files on this host.
        entrypoint, command, environment, workdir, volumes: ENTRYPOINT, CMD, ENV, WORKDIR and VOLUME of its Dockerfile.
        health_check, user: its HEALTHCHECK and USER, as the engine reports them.
    """

    id: str
    folder: Path
    entrypoint: tuple[str, ...]
    command: tuple[str, ...]
    environment: Mapping[str, str]
    workdir: str
    volumes: tuple[str, ...] = ()
    health_check: Mapping[str, Any] = {}
    user: str = ""

    def which(self, name: str) -> str | None:
        """Return the path in the image of a program on its PATH, in its working folder or at its top."""
        for folder in (*self.environment["PATH"].split(":"), self.workdir, "/"):
            path = PurePosixPath("/", folder, name)
            on_host = self.folder / path.relative_to("/")
            if os.path.islink(on_host) or os.path.isfile(on_host):  # a link has its meaning only in the image
                return str(path)
        return None


@answered_by_caller
def unpack_image(name: str) -> Image:
    """Return an image of the Docker engine, after unpacking it into the cache if it is new. It is never pulled.

    Raises:
        UsageError: the engine has no such image, or it is for another kind of machine.
        ClusterError: no engine answers, or the cache cannot be written.
    """
    metadata = _inspect(name)
    if (metadata["Os"], metadata["Architecture"]) != ("linux", go_machine()):
        what = (
            f"the image {name} was built for {metadata['Os']}/{metadata['Architecture']}, "
            f"but the nodes run Linux on {platform.machine()}"
        )
        raise UsageError(what, f"build or pull it with --platform linux/{go_machine()}")
    image_id = metadata["Id"]
    config = metadata.get("Config") or {}

    def fill(folder: Path) -> None:
        # The container is never started, so its program "none" need not exist.
        with progress(f"unpacking the image {name}"), container(image_id, "none") as container_id:
            _export(container_id, folder)

    short_id = image_id.rpartition(":")[2][:16]
    return Image(
        id=image_id,
        folder=copy_once(f"{PREFIX}{short_id}-{LAYOUT}", f"the image {name}", fill),
        entrypoint=tuple(config.get("Entrypoint") or ()),
        command=tuple(config.get("Cmd") or ()),
        environment={"PATH": PATH} | dict(variable.partition("=")[::2] for variable in config.get("Env") or ()),
        workdir=config.get("WorkingDir") or "/",
        volumes=tuple(config.get("Volumes") or ()),
        health_check=config.get("Healthcheck") or {},
        user=config.get("User") or "",
    )


@answered_by_caller
def has_image(name: str) -> bool:
    """Return whether the Docker engine has an image.

    Raises:
        ClusterError: no engine answers.
    """
    try:
        _inspect(name)
    except UsageError:
        return False
    return True


def is_image(path: Path) -> bool:
    """Say whether a path is the folder of an unpacked image."""
    return path.parent.name.startswith(PREFIX) and path.parent.parent.name == "builds"


@contextmanager
def container(image: str, program: str, *arguments: str) -> Iterator[str]:
    """Create a container without a network, and give its id. It is removed at the end, or by the next run.

    Raises:
        SourceError: the engine refuses it.
    """
    leftovers.sweep(docker=True)
    run_id = secrets.token_hex(4)
    active = ActiveRun(run_id)
    try:
        argv = ["docker", "create", "--pull=never", "--network=none", f"--label={engine_runs.LABEL}={run_id}"]
        yield run(image, [*argv, f"--entrypoint={program}", image, *arguments], cwd=Path("/")).strip()
    finally:
        engine_runs.remove(run_id)
        active.end()


def _inspect(name: str) -> dict[str, Any]:
    """Return what `docker image inspect` reports about an image."""
    if not isinstance(state := engine.look(), str):
        raise ClusterError(f"the image {name} cannot be read: {state.reason}", state.remedy)
    done = subprocess.run(["docker", "image", "inspect", "--", name], capture_output=True)  # noqa: S603, S607
    if done.returncode:
        raise UsageError(f"the Docker engine has no image {name}", "get it with docker build or docker pull")
    metadata: dict[str, Any] = msgspec.json.decode(done.stdout)[0]
    return metadata


def _export(container_id: str, folder: Path) -> None:
    """Write the files of a container into a folder. They belong to this user, and devices are left out.

    The file OWNERS lists the owners and modes that are lost here or in the cache, for the nodes to restore.

    The data passes through this process, so that tar stops writing if this process gets `kill -9`.
    """
    no_devices = ["--anchored", "--exclude=dev/*"] if sys.platform == "linux" else ["--exclude=^dev/*"]  # BSD's tar
    argv = ["tar", "-x", "--no-same-owner", *no_devices, "-C", str(folder)]
    lost_permissions = None
    with tempfile.TemporaryFile("w+", errors="replace") as errors:
        with (
            suppress(BrokenPipeError),  # tar has ended, and says why
            subprocess.Popen(["docker", "export", container_id], stdout=subprocess.PIPE, stderr=errors) as export,  # noqa: S603, S607
            subprocess.Popen(argv, stdin=subprocess.PIPE, stderr=errors) as tar,  # noqa: S603
        ):
            assert export.stdout is not None
            assert tar.stdin is not None
            with suppress(tarfile.TarError):  # tar says what is wrong
                lost_permissions = _lost_permissions(cast(IO[bytes], _Tee(export.stdout, tar.stdin)))
            shutil.copyfileobj(export.stdout, tar.stdin)
        if tar.wait() or export.wait() or lost_permissions is None:
            errors.seek(0)
            raise SourceError(errors.readline().strip() or "docker export failed")
    (folder / OWNERS).unlink(missing_ok=True)
    (folder / OWNERS).write_text(json.dumps(lost_permissions))


def _lost_permissions(stream: IO[bytes]) -> list[tuple[str, int, int, int]]:
    """Return (name, uid, gid, mode) of each archived file that root does not own, or whose mode the cache changes."""
    with tarfile.open(fileobj=stream, mode="r|") as archive:
        lost = []
        for member in archive:
            if member.name.startswith(("dev/", OWNERS)):
                continue
            belongs_to_root = member.uid == 0 and member.gid == 0
            keeps_mode = member.issym() or member.mode in _kept_modes(member)
            if not (belongs_to_root and keeps_mode):
                lost.append((member.name, member.uid, member.gid, member.mode))
        return lost


def _kept_modes(member: tarfile.TarInfo) -> tuple[int, ...]:
    """Return the modes that survive the copy into the cache unchanged."""
    return (0o755,) if member.isdir() else (0o644, 0o755)


class _Tee(NamedTuple):
    """A stream that copies what is read from it."""

    source: IO[bytes]
    copy: IO[bytes]

    def read(self, size: int) -> bytes:
        self.copy.write(data := self.source.read(size))
        return data
