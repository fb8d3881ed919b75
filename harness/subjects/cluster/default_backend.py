"""Chooses the backend of a run that names none: the one with the most faults on which the server boots.

The first backend of a system that works here is usually that one. The exception is netns without root, which has no
power failures, and only one user for an image. Docker has both, but its nodes lack the programs of this host. Only a
boot shows whether a server needs those, so a child process tries one.
"""

from __future__ import annotations

import functools
import os
import signal
import subprocess
import sys
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Backend, System
from kingslayer.clusters.backends.choice import find_backend
from kingslayer.clusters.packages.fetch import progress
from kingslayer.options.config import RunConfig

_TRIAL_BOOT: Final = f"import sys; sys.path[:] = sys.argv[1:]; from {__package__}.trial_boot import main; main()"
_PROGRESS_S: Final = 15.0
"""Unlike a download, the trial is part of every session, so it reports less often."""
_GAP: Final = "netns has no power failures or disk faults without root"


class Choice(NamedTuple):
    """A backend, and the sentence that tells the user why it was chosen. It is empty if there was no choice."""

    backend: Backend
    why: str = ""


def best_backend(first: Backend, config: RunConfig, system: System, run_id: str) -> Choice:
    """Return the backend for a run. `first` is the user's choice, or the system's first backend that works here."""
    if config.backend or first.name not in ("netns", "docker"):
        return Choice(first)
    # netns lacks "disk", the nodes' own disks that power failures need, if it runs without root.
    if first.name == "docker" or "disk" not in first.lacks:
        return Choice(first, f"chose {first.name}: no other backend can inject more faults here")

    docker = find_backend("docker")(run_id)
    obstacle = _obstacle(docker, config, system)
    if obstacle:
        return Choice(first, f"chose netns, although {_GAP}. The backend docker has them, but {obstacle}")
    return Choice(docker, f"chose docker: the server boots there, and {_GAP}")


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

    # Leave out what differs between the runs of a batch, so that they share one trial.
    boot = RunConfig(
        system=config.system,
        version=config.version,
        nodes=config.nodes,
        options=config.options,
        backend="docker",
        seed=0,
    )
    failure = _boot_failure(msgspec.json.encode(boot), os.getcwd())
    if failure:
        return f"the server does not boot there: {failure}. `kingslayer try --backend docker` shows more"
    return ""


@functools.cache
def _boot_failure(config: bytes, folder: str) -> str:
    """Boot a system in a child process, and return why that failed; "" if it worked.

    A boot on Docker starts threads, and a process that has threads could no longer fall back to netns.
    """
    from kingslayer.clusters.processes.trees import die_with  # Windows cannot import it

    # Unlike `subprocess.run`, this does not kill the child after Ctrl-C, so the child can remove its containers.
    with (
        subprocess.Popen(  # noqa: S603
            [sys.executable, "-c", _TRIAL_BOOT, *map(str, sys.path)],
            cwd=folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            start_new_session=True,
            preexec_fn=functools.partial(die_with, os.getpid(), signal.SIGTERM),
        ) as child,
        progress("trying whether the server boots on the backend docker", _PROGRESS_S),
    ):
        _, errors = child.communicate(config)

    if child.returncode == 0:
        return ""
    lines = errors.decode(errors="replace").strip().splitlines()
    return lines[-1] if lines else f"the trial ended with exit code {child.returncode}"
