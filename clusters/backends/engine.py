"""The Docker engine: whether it answers, and a client for it. It is the engine that the command `docker` uses."""

from __future__ import annotations

import functools
import os
import platform
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import IO, TYPE_CHECKING, Final

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Unavailable
from kingslayer.clusters.distributions import install_command
from kingslayer.text.extras import install_extra

if TYPE_CHECKING:
    from docker import DockerClient

ANSWER_LIMIT_S: Final = 5.0
CALL_TIMEOUT_S: Final = 60.0
REMEDY: Final = "use --backend netns, or an engine that runs as root on this machine (docker context use default)"
_NO_ENGINE: Final = (
    "cannot connect", "is the docker daemon running", "connection aborted", "failed to connect to the docker api",
)  # fmt: skip
_ROOTLESS: Final = re.compile(r'name=rootless|"rootless": ?true')  # as Docker and as Podman say it


def look() -> Unavailable | str:
    """Return the engine's version, or why it cannot be used. This is quick, because it does not import `docker`."""
    argv = ["docker", "version", "--format", "{{.Server.Version}}"]
    try:
        done = subprocess.run(argv, capture_output=True, text=True, timeout=ANSWER_LIMIT_S)  # noqa: S603
    except FileNotFoundError:
        return Unavailable("the docker command is not installed", install_command("docker"))
    except subprocess.TimeoutExpired:
        return Unavailable(f"the Docker engine does not answer within {ANSWER_LIMIT_S:g} s", "restart the engine")
    if done.returncode == 0:
        return done.stdout.strip()
    error = explain(done.stderr)
    return Unavailable(error.message, error.hint)


def command(*words: str, stdin: IO[bytes] | None = None) -> str:
    """Run the command `docker`, and return its output. Ctrl-C does not reach it, since the engine would go on anyway.

    Raises:
        ClusterError: it failed; the hint says what to do.
    """
    argv = ["docker", *words]
    given = stdin or subprocess.DEVNULL
    done = subprocess.run(argv, stdin=given, capture_output=True, errors="replace", start_new_session=True)  # noqa: S603
    if done.returncode:
        raise explain(done.stderr)
    return done.stdout.strip()


def fact(name: str) -> str:
    """Return a string that `docker info` gives, such as ServerVersion; "" if there is none."""
    return _field(_info(), name)


def _field(info: str, name: str) -> str:
    found = re.search(f'"{name}": ?"([^"]*)"', info)
    return found[1] if found else ""


def is_rootless() -> bool:
    """Say whether the engine runs without root, as rootless Docker and Podman do."""
    return _ROOTLESS.search(_info()) is not None


def why_unreachable() -> Unavailable | None:
    """Return why this machine has no route to the engine's containers; None if it should have one."""
    return judge_engine(_info(), os.environ.get("DOCKER_HOST", ""), platform.release())


def judge_engine(info: str, host: str, kernel: str) -> Unavailable | None:
    """Return why the containers of an engine cannot be reached, or None.

    Args:
        info: what `docker info` says, as JSON.
        host: the value of DOCKER_HOST.
        kernel: the release of this machine's kernel.
    """
    if _ROOTLESS.search(info):
        kind = "is rootless"
    elif _field(info, "OperatingSystem").startswith("Docker Desktop"):
        kind = "is Docker Desktop"
    elif host.startswith("ssh://") or _field(info, "KernelVersion") not in ("", kernel):
        kind = "runs on another machine, or in a virtual one"
    elif _field(info, "DockerRootDir").startswith("/var/snap/") or "name=selinux" in info:
        return Unavailable(
            "the Docker engine is confined by snap or SELinux, so its containers cannot read kingslayer's cache folder",
            REMEDY,
        )
    else:
        return None
    return unreachable(kind)


def unreachable(kind: str) -> Unavailable:
    """Return the reason for an engine of some kind, such as "is rootless"."""
    return Unavailable(
        f"the Docker engine {kind}, so this machine cannot reach the addresses of its containers", REMEDY
    )


@functools.cache
def _info() -> str:
    """Return what the engine says of itself, as JSON; "" if it does not answer."""
    argv = ["docker", "info", "--format", "{{json .}}"]
    try:
        return subprocess.run(argv, capture_output=True, text=True, timeout=CALL_TIMEOUT_S).stdout  # noqa: S603
    except (FileNotFoundError, subprocess.TimeoutExpired):
        return ""


@contextmanager
def connect() -> Iterator[DockerClient]:
    """Connect to the engine of DOCKER_HOST, or else of Docker's current context.

    Raises:
        ClusterError: the engine refuses something, or does not answer; the hint says what to do.
    """
    import docker
    from docker.errors import DockerException

    try:
        with closing(docker.from_env(timeout=CALL_TIMEOUT_S, use_ssh_client=True)) as client:
            yield client
    except (DockerException, OSError) as error:  # an OSError: the connection was cut, or the engine is too slow
        raise explain(getattr(error, "explanation", None) or str(error)) from error


def explain(said: str) -> ClusterError:
    """Return an error that says what to do about an error of Docker's command or package."""
    lower = said.lower()
    if "permission denied while trying to connect" in lower or "permissionerror" in lower:
        hint = "sudo usermod -aG docker $USER, then log in again"
        return ClusterError("this user has no permission to use the Docker engine", hint)
    if any(words in lower for words in _NO_ENGINE):
        return ClusterError("no Docker engine answers", "start it (systemctl start docker), or set DOCKER_HOST")
    if "install paramiko" in lower:
        return ClusterError("a Docker engine at ssh:// needs the package paramiko", install_extra("ssh"))
    hint = "see the engine's log (journalctl -u docker), or use --backend netns"
    if "no space left" in lower:
        hint = "free space where the engine keeps its data (docker system df), then run again"
    return ClusterError(f"Docker says: {said.strip()}", hint)
