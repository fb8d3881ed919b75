"""What is left of a run."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from kingslayer.clusters.backends import engine, leftovers


def remains(run_id: str, *, sweep: bool = False) -> list[str]:
    """Return the names of a run's containers, of its network and of its folder, as far as they exist.

    Args:
        run_id: the run's id.
        sweep: before that, remove what killed runs have left, as every new run does.
    """
    docker = isinstance(engine.look(), str)
    if sweep:
        leftovers.sweep(docker=docker)
    return sorted(name for name in leftovers.look(docker=docker) if run_id in name)


def containers(run_id: str) -> list[str]:
    """Return the names of a run's containers."""
    return [name for name in remains(run_id) if name.startswith("container ")]


def servers_on_host(folder: Path) -> list[str]:
    """Return the command lines of the servers whose data is below a folder, as that of a netns run is."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            words = path.read_bytes().replace(b"\0", b" ").decode(errors="replace")
            found += [words] if f"{folder}/" in words and "--data" in words else []
    return found
