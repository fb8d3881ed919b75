"""Decides whether the harness goes into a container of the Docker engine."""

from __future__ import annotations

from typing import Final

from kingslayer.api.errors import ClusterError, HarnessError, UsageError
from kingslayer.api.protocols import System
from kingslayer.clusters.backends import engine, engine_runs
from kingslayer.clusters.backends.choice import SSH, choose_backend
from kingslayer.clusters.packages.sources import machine
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.harness.sandboxes.sandbox import Sandbox
from kingslayer.options.config import RunConfig
from kingslayer.platforms import IS_LINUX, IS_POSIX

DOCKER: Final = "docker"


def sandbox_for(config: RunConfig, system: System) -> Sandbox | None:
    """Return the sandbox if the run's backend is docker, and this machine cannot reach the engine's containers.

    Without a choice of the user's, the order of the system's `backends` decides. But a description or a class of the
    user's stays on this machine if it can, because its clients may need what is installed here.

    Raises:
        UsageError: this is no Linux, and no engine answers.
        ClusterError: the engine has another kind of CPU.
    """
    backends = [config.backend] if config.backend else [name for name in system.backends if name != SSH]
    if not IS_POSIX or config.hosts or DOCKER not in backends or DOCKER not in system.backends:
        return None
    preferred_to_docker = (
        backends[: backends.index(DOCKER)]
        if config.system in SYSTEMS
        else [name for name in backends if name != DOCKER]
    )

    if not engine_runs.is_apart():
        # Either this process can use the engine's containers directly, or no engine answers.
        can_run_here = IS_LINUX or any(_works(name, system) for name in backends)
        if not can_run_here and not isinstance(why := engine.look(), str):
            raise UsageError(f"a real cluster needs Linux or a Docker engine, such as Docker Desktop: {why.reason}")
        return None

    if any(_works(name, system) for name in preferred_to_docker):
        return None
    if (engine_architecture := engine.fact("Architecture")) != machine():
        if any(_works(name, system) for name in backends if name != DOCKER):
            return None
        what = f"the Docker engine runs on the CPU architecture {engine_architecture}, but this machine is {machine()}"
        raise ClusterError(what, "use an engine with the same architecture, or run kingslayer on the engine's machine")
    from kingslayer.harness.sandboxes.engine.sandbox import EngineSandbox  # most runs need not load it

    return EngineSandbox()


def _works(backend: str, system: System) -> bool:
    try:
        choose_backend(backend, system, "0")
    except HarnessError:
        return False
    return True
