"""Chooses whether a cluster run executes in an emulated VM, in a Docker container, or in this process."""

from __future__ import annotations

from kingslayer.api.protocols import System
from kingslayer.harness.sandboxes.exact import choice as exact
from kingslayer.harness.sandboxes.sandbox import Sandbox
from kingslayer.options.config import RunConfig


def sandbox_of(config: RunConfig, system: System) -> Sandbox | None:
    """Return the container or VM that a run needs, without starting it; None if the run stays in this process.

    Raises:
        HarnessError: the sandbox is not available on this machine.
    """
    if guest := exact.sandbox_for(config, system):
        return guest
    from kingslayer.harness.sandboxes.engine import choice as engine  # simulated and exact runs need not load it

    return engine.sandbox_for(config, system)
