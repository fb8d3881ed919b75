"""The Docker engine: whether it answers, and a client for it. It is the engine that the command `docker` uses."""

from __future__ import annotations

import functools
import os
import platform
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Final

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Unavailable
from kingslayer.clusters.distributions import install_command

if TYPE_CHECKING:
    from docker import DockerClient

ANSWER_LIMIT_S: Final = 5.0
CALL_TIMEOUT_S: Final = 60.0
_ROOTLESS: Final = re.compile(r'name=rootless|"rootless": ?true')  # as Docker and as Podman say it


def look() -> Unavailable | str:
    """Return the engine's version, or why it cannot be used. This is quick, since it does not load the package."""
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
    remedy = "use --backend netns, or an engine that runs as root on this machine (docker context use default)"
    theirs = re.search(r'"KernelVersion": ?"([^"]+)"', info)
    if _ROOTLESS.search(info):
        kind = "is rootless"
    elif re.search(r'"OperatingSystem": ?"Docker Desktop', info):
        kind = "is Docker Desktop"
    elif host.startswith("ssh://") or (theirs and theirs[1] != kernel):
        kind = "runs on another machine, or in a virtual one"
    else:
        return None
    return Unavailable(
        f"the Docker engine {kind}, so this machine cannot reach the addresses of its containers", remedy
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
        with closing(docker.from_env(timeout=CALL_TIMEOUT_S)) as client:
            yield client
    except (DockerException, OSError) as error:  # an OSError: the connection was cut, or the engine is too slow
        raise explain(getattr(error, "explanation", None) or str(error)) from error


def explain(said: str) -> ClusterError:
    """Return an error that says what to do about an error of Docker's command or package."""
    lower = said.lower()
    if "permission denied while trying to connect" in lower or "permissionerror" in lower:
        hint = "sudo usermod -aG docker $USER, then log in again"
        return ClusterError("this user may not use the Docker engine", hint)
    if any(words in lower for words in ("cannot connect", "is the docker daemon running", "connection aborted")):
        return ClusterError("no Docker engine answers", "start it (systemctl start docker), or set DOCKER_HOST")
    hint = "see the engine's log (journalctl -u docker), or use --backend netns"
    if "no space left" in lower:
        hint = "free space where the engine keeps its data (docker system df), then run again"
    return ClusterError(f"Docker says: {said.strip()}", hint)
