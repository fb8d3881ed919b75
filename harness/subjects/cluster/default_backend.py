"""Chooses the backend of a run that names none: the one with the most faults on which the server boots.

The first backend of a system that works here is usually that one. The exception is netns without root, which has no
power failures, and only one user for an image. Docker has both, and its nodes see the user's build, but only
read-only. A child process tries whether the engine can show them, and whether the server boots there.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Backend, System
from kingslayer.clusters.backends.choice import find_backend
from kingslayer.harness.subjects.cluster.boot_in_child import try_boot
from kingslayer.options.config import RunConfig

_GAP: Final = "netns has no power failures or disk faults without root"


class BackendChoice(NamedTuple):
    """A backend, and the sentence that tells the user why it was chosen. It is empty if there was no choice."""

    backend: Backend
    why: str = ""


def best_backend(first: Backend, config: RunConfig, system: System, run_id: str) -> BackendChoice:
    """Return the backend for a run. `first` is the user's choice, or the system's first backend that works here."""
    if config.backend or first.name not in ("netns", "docker"):
        return BackendChoice(first)
    # netns lacks "disk", the nodes' own disks that power failures need, if it runs without root.
    if first.name == "docker" or "disk" not in first.lacks:
        return BackendChoice(first, f"chose {first.name}: no other backend can inject more faults here")

    docker = find_backend("docker")(run_id)
    obstacle = _obstacle(docker, config, system)
    if obstacle:
        return BackendChoice(first, f"chose netns, although {_GAP}. The backend docker has them, but {obstacle}")
    return BackendChoice(docker, f"chose docker: the server boots there, and {_GAP}")


def _obstacle(docker: Backend, config: RunConfig, system: System) -> str:
    """Return why a system cannot run on Docker; "" if it can."""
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

    failure = try_boot(config, "docker", "trying whether the server boots on the backend docker").failure
    if failure:
        return f"the server does not boot there: {failure}. `kingslayer try --backend docker` shows more"
    return ""
