"""The user's files that a run needs in a sandbox."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.api.protocols import System
from kingslayer.clusters.packages.project import Project, project_of
from kingslayer.clusters.packages.shipment import Shipment
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.options.config import RunConfig

_WORD: Final = re.compile(r"""[^\s"',=\[\]]+""")


class SandboxFiles(NamedTuple):
    """The absolute paths that a sandbox gets for its nodes, and for its harness."""

    of_servers: list[Path]
    of_user: list[Path]


def files_for(config: RunConfig, system: System, installed: Sequence[Path], store: Path) -> SandboxFiles:
    """Return the files of a run, and log what is left out.

    Nobody knows what a server or a client program reads. So both get what lies beside the description or the module.

    Raises:
        UsageError: the description must decide about a hidden file.
    """
    possible_paths = [config.schedule, config.upgrade_to, *config.nemesis, config.workload_file()]
    named_files = [Path(name) for name in possible_paths if name and os.path.isfile(name)]
    project = project_of(system)
    if config.system.endswith(".toml"):
        named_files += [Path(config.system), *_named_in(Path(config.system).resolve())]
    elif config.system not in SYSTEMS and not config.system.startswith("kingslayer."):
        # The system is a user's class, given as `package.module:Class`.
        top_module = sys.modules[config.system.partition(":")[0].partition(".")[0]]
        # The folder of a package, or else the file of a single module.
        module_path = Path(next(iter(getattr(top_module, "__path__", ())), top_module.__file__ or "")).absolute()
        named_files.append(module_path)
        project = Project(module_path.parent)
    named_files = [Path(os.path.abspath(path)) for path in named_files]
    if project is None:
        return SandboxFiles([*installed], sorted(set(named_files)))

    never_shipped = [*project.local, os.path.relpath(store.resolve(), project.folder)]
    shipment = Shipment(replace(project, local=never_shipped))
    project_files = shipment.of_folder()
    server_files = [*installed]
    if not config.exact:  # an exact run stays on this machine, and its nodes see the files of its harness
        project_files = shipment.of_named(project_files)
        if project.programs:
            server_files = shipment.of_named(installed)
            server_files += [path for path in project_files if not any(map(path.is_relative_to, server_files))]
    user_files = sorted({*project_files, *(path for path in named_files if not shipment.is_local(path))})

    receiver = "the emulator" if config.exact else "the Docker engine"
    reads_folder = project.programs or getattr(system, "has_client_program", False)
    if reads_folder and not config.exact:
        shipment.require_decisions([*server_files, *user_files], receiver)
    shipment.log_omissions([*server_files, *user_files], receiver)
    return SandboxFiles(server_files, user_files)


def _named_in(description: Path) -> Iterator[Path]:
    """Yield the files that the words of a description name by a relative path, such as target/release/client."""
    for word in _WORD.findall(description.read_text(errors="replace")):
        relative = word.removeprefix("{here}/")
        if not relative.startswith("/") and os.path.isfile(description.parent / relative):
            yield description.parent / relative
