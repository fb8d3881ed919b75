"""Finds the own faults that a run may name: those of its system, and the functions in the project's files.

A stored run or a case has only the name of a fault, and has no say in which files are read.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.api.own_faults import HINT, OwnFault, faults_in
from kingslayer.api.system_info import info_of
from kingslayer.harness.run.store import HISTORY, RUN
from kingslayer.history.evidence import ALL, NO_FAULT
from kingslayer.history.timeline import CRASH, FAILOVER, RESTART
from kingslayer.nemesis import FAMILIES, scenarios
from kingslayer.nemesis.families import is_built_in
from kingslayer.nemesis.own.family import family_of_own
from kingslayer.nemesis.schedule.run_plan import GROUPS
from kingslayer.primitives.loading import module_at

FILES: Final = "KINGSLAYER_FAULT_FILES"
"""The environment variable that tells the processes of runs which files `--load` or pytest has supplied."""
CONFTESTS: Final = ("conftest.py", "tests/conftest.py")
_DECORATOR: Final = re.compile(rb"^@(\w+\.)?fault\b", re.MULTILINE)
_OF_NO_SYSTEM: Final = "its function belongs to no system; ask for it by name"

_IMPORTED: Final[dict[Path, ModuleType]] = {}
"""The files that pytest has imported. They must not be executed again."""


def use_faults_of(system: object) -> None:
    """Let this thread's names of faults mean those of a System or its class, and those of the project's files.

    Raises:
        UsageError: a name is taken, or is defined twice.
        ContractError: the code of a file fails.
    """
    of_system = info_of(system).own_faults
    of_files = [fault for path in fault_files() for fault in faults_in(_IMPORTED.get(path) or module_at(path))]

    by_name: dict[str, OwnFault] = {}
    for fault in (*of_system, *of_files):
        _require_free(fault)
        first = by_name.setdefault(fault.name, fault)
        if first.source != fault.source:
            raise UsageError(f"the fault {fault.name} is defined twice: {first.source}, {fault.source}", "rename one")
    FAMILIES.use(
        {name: family_of_own(fault, "" if fault in of_system else _OF_NO_SYSTEM) for name, fault in by_name.items()}
    )


def add_to_test(fault: OwnFault) -> None:
    """Let a fault's name mean this function until the test ends. Raise UsageError if the name is a built-in one."""
    _require_free(fault)
    FAMILIES.of_test[fault.name] = family_of_own(fault, _OF_NO_SYSTEM)


def load_file(path: Path) -> None:
    """Add the faults of a Python file that the command names. Raise UsageError if it has none."""
    if not (path.is_file() and faults_in(module_at(path))):
        raise UsageError(f"{path} is not a Python file with a function that `kingslayer.fault` decorates", HINT)
    _supply([path.resolve()])


@contextmanager
def supplied_by(modules: Iterable[ModuleType]) -> Iterator[None]:
    """Add the faults of some imported modules for the time of a test or a session."""
    by_path = {Path(module.__file__ or "").resolve(): module for module in modules}
    before = os.environ.get(FILES)
    _IMPORTED.update(by_path)
    _supply(by_path)
    try:
        yield
    finally:
        os.environ.pop(FILES, None)
        if before is not None:
            os.environ[FILES] = before


def fault_files() -> list[Path]:
    """Return the Python files whose faults every system gets."""
    return [*dict.fromkeys([*_conftests(), *_supplied()])]


def _supplied() -> list[Path]:
    return [Path(name) for name in os.environ.get(FILES, "").splitlines()]


def _supply(paths: Iterable[Path]) -> None:
    if names := [*map(str, dict.fromkeys([*_supplied(), *paths]))]:
        os.environ[FILES] = "\n".join(names)


def _conftests() -> list[Path]:
    """Return the files of CONFTESTS in the current folder that define a fault. No other is executed."""
    paths = [Path(name).resolve() for name in CONFTESTS if os.path.isfile(name)]
    return [path for path in paths if _DECORATOR.search(path.read_bytes()) and not _is_in_run(path)]


def _is_in_run(path: Path) -> bool:
    return any((folder / RUN).exists() and (folder / HISTORY).exists() for folder in path.parents)


def _require_free(fault: OwnFault) -> None:
    """Raise UsageError if a fault's name already means something in `--nemesis`, after `under`, or in the grid."""
    words = (*GROUPS, *scenarios.FILES, "none", RESTART, FAILOVER, CRASH, ALL, NO_FAULT)
    if fault.name in words or is_built_in(fault.name):
        what = f"{fault.source}: kingslayer itself uses the name {fault.name!r} for faults"
        raise UsageError(what, f"give your fault another name, such as my-{fault.name}")
