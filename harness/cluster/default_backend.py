"""Chooses the backend of a run that names none: the one with the most faults on which the server boots.

The first backend of a system that works here is usually that one. The exception is netns without root, which has no
power failures, and only one user for an image. Docker has both, and its nodes see the user's build, but only
read-only. A child process tries whether the engine can show them, and whether the server boots there.

A server that fails there may need a file that Docker hides. It then gets an open view, which shows no more than
netns would, and keeps the power failures.

kingslayer then prints the line `files` that hides the other files again. It takes the path from the server's log, or
looks beside the repository for a missing module. Replay commands and cases name no backend, so that it is chosen in the
same way. `--backend docker` never shows more. A server that writes into its project while it boots gets netns.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, cast

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Backend, System
from kingslayer.clusters.backends.choice import find_backend
from kingslayer.harness.cluster.boot_in_child import try_boot
from kingslayer.options.config import RunConfig

if TYPE_CHECKING:
    from kingslayer.clusters.backends.docker import DockerBackend

_GAP: Final = "netns has no power failures or disk faults without root"


class BackendChoice(NamedTuple):
    """A backend, and the sentence that tells the user why it was chosen. It is empty if there was no choice."""

    backend: Backend
    why: str = ""


def best_backend(first: Backend, config: RunConfig, system: System, run_id: str) -> BackendChoice:
    """Return the backend for a run. `first` is the user's choice, or the system's first backend that works here."""
    if config.has_open_view and config.backend == "docker":  # the process that began this run has chosen
        return BackendChoice(_with_open_view(first))
    if config.backend or first.name not in ("netns", "docker"):
        return BackendChoice(first)
    # netns lacks "disk", the nodes' own disks that power failures need, if it runs without root.
    if first.name == "docker" or "disk" not in first.lacks:
        return BackendChoice(first, f"chose {first.name}: no other backend can inject more faults here")

    docker = find_backend("docker")(run_id)
    if obstacle := _obstacle(docker, system):
        return _despite_gap(first, obstacle)

    purpose = "trying whether the server boots on the backend docker"
    strict = try_boot(replace(config, has_open_view=UNSET), "docker", purpose)
    if not strict.failure:
        return BackendChoice(docker, f"chose docker: the server boots there, and {_GAP}")

    purpose = "trying whether the server boots in Docker if it has your files"
    if strict.how_to_grant and not try_boot(replace(config, has_open_view=True), "docker", purpose).failure:
        why = (
            f"chose docker, because {_GAP}. The server did not boot without your other files, so it can read and write "
            f"them as on netns. To hide them, {strict.how_to_grant}"
        )
        return BackendChoice(_with_open_view(docker), why)

    obstacle = f"the server does not boot there: {strict.failure}. `kingslayer try --backend docker` shows more"
    return _despite_gap(first, obstacle)


def _with_open_view(docker: Backend) -> Backend:
    cast("DockerBackend", docker).has_open_view = True
    return docker


def _despite_gap(netns: Backend, obstacle: str) -> BackendChoice:
    return BackendChoice(netns, f"chose netns, although {_GAP}. The backend docker has them, but {obstacle}")


def _obstacle(docker: Backend, system: System) -> str:
    """Return why a system cannot even be tried on Docker; "" if it can."""
    if "docker" not in system.backends:
        return f"it is not among the `backends` of {system.name}"
    if getattr(system, "needs_node_folders", False):
        return "a command of the description uses {folder}, which only netns shares with this host"
    if unavailable := docker.probe():
        return f"{unavailable.reason} ({unavailable.remedy})"
    try:
        docker.enter()  # here, so that the user sees the progress of the image's build
    except ClusterError as error:
        return error.message
    return ""
