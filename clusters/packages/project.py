"""The user's project: the folder and the programs that a server may use besides the files that it names."""

from __future__ import annotations

import functools
import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kingslayer.api.protocols import System
from kingslayer.clusters.packages.environments import installation_of, virtual_environment_of

SHIM_TIMEOUT_S: Final = 30
_VERSION_MANAGERS: Final = ("asdf", "goenv", "jenv", "mise", "nodenv", "pyenv", "rbenv")


@dataclass(frozen=True)
class Project:
    """What a system of the user's takes from this machine.

    Attributes:
        folder: the folder of its description or its module.
        description: the description's name, for messages; "" for a system in Python.
        listed, local: the paths of `files`, and the globs of `local_files`.
        programs: the first word of each command that a node runs outside of an image.
        named: the paths in these commands, and in their variables and configuration files.
        words: all words of these commands.
        sources: the source file of a system in Python, which has its commands.
    """

    folder: Path
    description: str = ""
    listed: Sequence[Path] = ()
    local: Sequence[str] = ()
    programs: Sequence[str] = ()
    named: Sequence[Path] = ()
    words: Sequence[str] = ()
    sources: Sequence[Path] = ()

    def search_path(self) -> str:
        """Return the PATH on which a node of this machine finds the programs that the user's shell finds."""
        folders = os.environ.get("PATH", os.defpath).split(os.pathsep)
        # A start script often calls Python.
        for name in dict.fromkeys([*self.programs, "python3"]):
            found = None if "/" in name else shutil.which(name, path=os.pathsep.join(folders))
            if found and (behind := _behind_shim(Path(found), self.folder)):
                position = [*map(Path, folders)].index(Path(found).parent)
                folders.insert(position, behind)
        return os.pathsep.join(folders)

    def visible_paths(self) -> list[Path]:
        """Return what a node of this machine must see, even if it lies in a folder that is closed to other users."""
        paths = []
        for entry in sorted(self.folder.iterdir()):
            # A closed folder would hide the files in it that the server's command names.
            with suppress(OSError):
                if entry.stat().st_mode & stat.S_IROTH:
                    paths.append(entry)

        for name in self.programs:
            found = None if "/" in name else shutil.which(name, path=self.search_path())
            if found:
                program = Path(found).absolute()
                paths += virtual_environment_of(program) or [*installation_of(program.resolve()), program.parent]
        return paths


def project_of(system: System) -> Project | None:
    """Return the user's project, whose files and programs the nodes need; None if the system has none.

    A description names its project. For a user's System class that prefers netns to Docker, the project is the folder
    of the class's source file.
    """
    project = getattr(system, "project", None)
    if isinstance(project, Project):
        return project

    module = type(system).__module__
    source_file = getattr(sys.modules.get(module), "__file__", None)
    is_built_in = module.startswith("kingslayer.")
    if source_file is None or is_built_in:
        return None

    preferred_backend = next((name for name in system.backends if name in ("netns", "docker")), None)
    if preferred_backend != "netns":
        return None
    source = Path(source_file).resolve()
    return Project(source.parent, programs=["python3"], sources=[source])


@functools.cache
def _behind_shim(program: Path, folder: Path) -> str:
    """Return the folder of the program that a shim of pyenv, asdf, mise or rustup starts; "" for any other program.

    A shim chooses by the working folder and by HOME, and both are different on a node.
    """
    rustup = program.with_name("rustup")
    if rustup.exists() and rustup.samefile(program):
        argv = [str(rustup), "which", program.name]
    elif program.parent.name != "shims":
        return ""
    elif program.name.startswith("python"):
        argv = [str(program), "-Ic", "import sys; print(sys.executable)"]
    elif (manager := program.parent.parent.name.lstrip(".")) in _VERSION_MANAGERS:
        argv = [manager, "which", program.name]
    else:
        return ""

    try:
        done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, timeout=SHIM_TIMEOUT_S)  # noqa: S603
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return os.path.dirname(done.stdout.strip())
