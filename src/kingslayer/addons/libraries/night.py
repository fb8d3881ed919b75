"""The key `tests` in the file of a night."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from kingslayer.addons.libraries.shared.kind import whole_test
from kingslayer.harness.session.sources.night_file import Runs
from kingslayer.options.config import RunConfig


def runs_of(table: Runs, folder: Path) -> Iterator[RunConfig]:
    """Yield one run for each test of a [[runs]] table. Its paths are relative to `folder`."""
    for test in table.tests:
        file, colons, name = test.partition("::")
        yield whole_test(os.path.relpath(folder / file) + colons + name)
