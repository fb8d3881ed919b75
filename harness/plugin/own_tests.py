"""Guesses, before pytest imports any test, whether a project's own tests use the cluster.

Such tests talk to the nodes from pytest's process. On netns without root, that process then needs a user namespace, and
the kernel grants one only to a process with a single thread. After the collection it may be too late: an imported
module may have started a thread, and each worker of pytest-xdist has one.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path
from typing import Final

import pytest

from kingslayer.workloads import suite

_FIXTURE: Final = re.compile(rb"(def \w+|usefixtures|getfixturevalue)\([^)]*\b(cluster|run_workload|experiment)\b")


def may_use_cluster(config: pytest.Config) -> bool:
    """Return whether a selected test file or a conftest.py asks for a fixture that uses the cluster."""
    files = [config.rootpath / "conftest.py"]
    for argument in config.args:
        name = argument.partition("::")[0]
        path = config.invocation_params.dir / name
        if name == suite.__name__ or path == Path(suite.__file__):
            continue
        if not path.exists():  # it is a module after --pyargs, which only an import could find
            return True
        files += _test_files(path, config)
    return any(map(_names_fixture, files))


def _test_files(path: Path, config: pytest.Config) -> Iterator[Path]:
    """Yield the files that pytest may load for a path: the path, each conftest.py above it, and the tests below it."""
    yield path
    for parent in path.parents:
        yield parent / "conftest.py"

    patterns = ["conftest.py", *config.getini("python_files")]
    for folder, folders, names in os.walk(path):
        # Like pytest, stay out of virtual environments.
        if "pyvenv.cfg" in names or "conda-meta" in folders:
            folders.clear()
        folders[:] = [name for name in folders if not _matches(name, config.getini("norecursedirs"))]
        yield from (Path(folder, name) for name in names if _matches(name, patterns))


def _matches(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatch(name, pattern) for pattern in patterns)


def _names_fixture(file: Path) -> bool:
    """Return whether a file's source seems to request a fixture of the cluster; False if it cannot be read."""
    with suppress(OSError):
        return _FIXTURE.search(file.read_bytes()) is not None
    return False
