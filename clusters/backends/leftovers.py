"""Removes what killed runs have left: containers and networks of the backend `docker`, and folders.

Process ids cannot tell a killed run from an active one, because several machines can share one Docker engine. Timeouts
cannot either, because kingslayer itself may be paused. But a container exits soon after the pipe to its agent closes,
and each run holds a lock on a file in the cache folder. Each new run on Docker, and `kingslayer clean`, decides so:

- If the other run's lock is held, its network and folder are kept. If it is free, they are removed.
- If it belongs to another user or machine, `clean` waits as long as that run's containers keep exiting. If none exits
  for ENDING_S, the run counts as active.
- If no container of such a run is running, its network is removed once it is STARTING_S old. If the run was still
  starting, it ends with an error.
"""

from __future__ import annotations

import logging
import shutil
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends import engine, engine_runs
from kingslayer.clusters.backends.active_runs import folder_of, known_runs

ENDING_S: Final = 5.0
"""The containers of a killed run end by themselves, one after the other, with at most this time between them."""

STARTING_S: Final = 30.0
"""An active run may need this time from the creation of its network until its first container runs."""

UNUSED_S: Final = STARTING_S + engine_runs.REMOVAL_LIMIT_S
"""After this time, what no running container uses belongs to a killed run and must be gone."""

RETRY_S: Final = 0.1

_log = logging.getLogger(__name__)


class Cleaned(NamedTuple):
    """The names of what `clean` has removed, and of what it has kept because active runs use it."""

    removed: list[str]
    kept: list[str]


def clean() -> Cleaned:
    """Remove what killed runs have left, and wait until it is gone.

    Raises:
        ClusterError: something cannot be removed.
    """
    version_or_problem = engine.look()
    has_docker = isinstance(version_or_problem, str)
    if not isinstance(version_or_problem, str):
        _log.info("looking only for folders, not for containers: %s", version_or_problem.reason)
    names_at_start = look(docker=has_docker).keys()
    wait_s_by_name = _sweep(has_docker, names_at_start)

    # A wait of 0 marks an active run. Sweep until nothing has changed for as long as the longest wait.
    if doubtful := [name for name, wait_s in wait_s_by_name.items() if wait_s]:
        _log.info("waiting for up to %.0f s: active runs may use %s", max(wait_s_by_name.values()), ", ".join(doubtful))
    changed_s = time.monotonic()
    while any(time.monotonic() - changed_s < wait_s for wait_s in wait_s_by_name.values()):
        time.sleep(RETRY_S)
        new_wait_s_by_name = _sweep(has_docker, names_at_start)
        if new_wait_s_by_name != wait_s_by_name:
            wait_s_by_name = new_wait_s_by_name
            changed_s = time.monotonic()

    # Whatever no active run and no running container uses must be gone by now.
    if stuck := [name for name, wait_s in wait_s_by_name.items() if wait_s == UNUSED_S]:
        raise ClusterError(
            f"these leftovers of earlier runs cannot be removed: {', '.join(stuck)}",
            "see the engine's log (journalctl -u docker)",
        )
    return Cleaned(sorted(names_at_start - wait_s_by_name.keys()), sorted(wait_s_by_name))


def _sweep(docker: bool, names: Collection[str]) -> dict[str, float]:
    """Remove what can be removed now, and return what is left of these names, as `look` does."""
    sweep(docker=docker)
    return {name: wait_s for name, wait_s in look(docker=docker).items() if name in names}


def look(*, docker: bool) -> dict[str, float]:
    """Return the names of everything that runs have created, and how long each can exist if its run was killed.

    This is 0 if the run is certainly active, ENDING_S if one of its containers runs, and otherwise UNUSED_S.

    Args:
        docker: whether to ask the Docker engine, too.
    """
    runs = known_runs()
    resources = engine_runs.resources() if docker else []
    waits = {resource.run_id: ENDING_S for resource in resources if resource.running}
    waits |= {run_id: 0.0 for run_id, active in runs.items() if active}
    names = [(run_id, f"folder {folder_of(run_id)}") for run_id in runs]
    names += [(resource.run_id, resource.name) for resource in resources]
    return {name: waits.get(run_id, UNUSED_S) for run_id, name in names}


def sweep(*, docker: bool) -> None:
    """Remove everything of runs that have certainly ended. This does not wait for others.

    Args:
        docker: whether to ask the Docker engine, too.
    """
    runs = known_runs()
    ended = {run_id for run_id, active in runs.items() if not active}
    resources = engine_runs.resources() if docker else []
    ended_in_engine = {resource.run_id for resource in resources} & ended
    unknown_and_unused = _unused(resources) - runs.keys()
    for run_id in ended_in_engine | unknown_and_unused:
        engine_runs.remove(run_id)
    for run_id in ended:
        shutil.rmtree(folder_of(run_id), ignore_errors=True)


def remove_killed(run_id: str) -> None:
    """Remove everything of a run whose process has just died.

    The removal is repeated after ENDING_S, because the engine may still be creating a container for the run.
    """
    for wait_s in (0.0, ENDING_S):
        time.sleep(wait_s)
        engine_runs.remove(run_id)
    shutil.rmtree(folder_of(run_id), ignore_errors=True)


def sweep_files() -> None:
    """Remove the folders of ended runs whose nodes had files there.

    A folder without node files is kept. It may belong to a Docker run, and tells `sweep` that this run has ended, so
    that its network can be removed.
    """
    for run_id, active in known_runs().items():
        folder = folder_of(run_id)
        with suppress(FileNotFoundError):  # another process may be removing it, too
            if not active and any((folder / "nodes").iterdir()):
                shutil.rmtree(folder, ignore_errors=True)


def _unused(resources: Sequence[engine_runs.Resource]) -> set[str]:
    """Return the runs that have no running container, and had enough time to start one."""
    now_s = time.time()  # the engine has the same clock
    used = {resource.run_id for resource in resources if resource.running or now_s - resource.created_s < STARTING_S}
    return {resource.run_id for resource in resources} - used
