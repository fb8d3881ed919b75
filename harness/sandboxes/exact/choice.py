"""Whether a run is exact. Every run asks, so the rest of this package is imported only if it is."""

from __future__ import annotations

from pathlib import Path

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import System
from kingslayer.harness.sandboxes.sandbox import Sandbox
from kingslayer.options.config import RunConfig
from kingslayer.text.quoting import command_line


def sandbox_for(config: RunConfig, system: System) -> Sandbox | None:
    """Return the guest of an exact run; None for any other run.

    Raises:
        UsageError: the run asks for another backend, or its system has no servers.
        ClusterError: this host cannot do exact runs.
    """
    if not config.exact:
        return None
    if config.hosts or config.backend not in ("", "netns"):
        other = "--hosts" if config.hosts else f"--backend {config.backend}"
        raise UsageError(
            f"--exact runs the nodes in an emulated machine, so it cannot use {other}",
            f"leave out either --exact or {other}",
        )
    if "netns" not in system.backends:
        what = f"--exact needs the backend netns, and {config.system} does not run on it"
        raise UsageError(what, "leave out --exact; a simulated run is already deterministic")
    from kingslayer.harness.sandboxes.exact import tools

    tools.require_host()
    from kingslayer.harness.sandboxes.exact.machine import GuestTraits
    from kingslayer.harness.sandboxes.exact.place import Exact

    return Exact(GuestTraits.of_seed(config.seed))


def replay_command(run: str | Path) -> str:
    """Return the command that repeats the exact run in a folder. Its options alone might give another history."""
    return command_line(["kingslayer", "replay", str(run)])


def guests_max() -> int:
    """Return how many guests fit into this host's free memory. Return at least 1.

    If not even one guest is possible, its run reports why.
    """
    from kingslayer.harness.sandboxes.exact import tools

    if tools.lack():
        return 1
    from kingslayer.harness.sandboxes.exact import emulator

    return max(1, emulator.free_mb() // emulator.FREE_MB_MIN)
