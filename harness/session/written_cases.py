"""Lists the cases in the folder of a session. It loads no code, so a downloaded folder is safe to read."""

from __future__ import annotations

import tomllib
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import SUFFIX, Found, slug
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.unshrunk import CASES


class WrittenCase(msgspec.Struct, frozen=True):
    """The file of a case, with its tables [bug] and [found]."""

    file: str
    bug: Bug
    found: Found

    def is_of(self, bug: Bug, run_folders: Iterable[str]) -> bool:
        """Return whether it was written for a bug that has appeared in these runs."""
        # A case and a run's folder are both named after the system, its version and the workload.
        run_names = {Path(folder).parent.name for folder in run_folders if folder}
        is_of_system = any(Path(self.file).name.startswith(slug(name)) for name in run_names)
        return is_of_system and _identity(self.bug) == _identity(bug)


def _identity(bug: Bug) -> Bug:
    """Return a bug without the kinds that further runs add, and the conditions that shrinking adds."""
    return replace(bug, kinds=(), faults=(), requests=())


def written_in(folder: Path) -> list[WrittenCase]:
    """Return the cases in the folder of a session. A damaged one is left out."""
    written = []
    for path in sorted((folder / CASES).glob(f"*{SUFFIX}")):
        with suppress(HarnessError, OSError, ValueError, RecursionError, msgspec.ValidationError):
            with RunFolder(folder).open(f"{CASES}/{path.name}") as file:
                tables = tomllib.loads(file.read().decode())
            written.append(msgspec.convert(tables | {"file": str(path)}, WrittenCase))
    return written
