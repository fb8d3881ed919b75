"""Collects a TOML file that describes worker programs, rather than servers, as a single pytest test."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.log import PytestLog
from kingslayer.harness.subjects import DESCRIPTIONS, DescribedRun
from kingslayer.options.settings_files import describes_workers


def has_workers(config: pytest.Config) -> bool:
    """Return whether `--cluster-system` names a TOML file that describes worker programs; False if it is invalid."""
    with suppress(HarnessError):
        return describes_workers(options.system(config))
    return False


class DescribedWorkers:
    """The pytest plugin that collects a TOML description of worker programs as a test.

    Raises:
        pytest.UsageError: the file or an option is wrong.
    """

    def __init__(self, config: pytest.Config) -> None:
        file = options.system(config)
        self.path = Path(os.path.abspath(file))
        try:
            values = options.of_runs(config, with_defaults=False)
            self._described = DESCRIPTIONS["workers"](file, values, lambda option: option.pytest_flag)
        except HarnessError as error:
            raise pytest.UsageError(str(error)) from None
        if config.option.cluster_matrix:
            raise pytest.UsageError(
                f"--cluster-matrix cannot be used with {file}, which tests worker programs (it has a [workers] "
                "table): leave out the option"
            )

    def pytest_collect_file(self, file_path: Path, parent: pytest.Collector) -> pytest.Collector | None:
        """Return a collector if this file is the TOML description of the workers."""
        if file_path != self.path:
            return None
        return _File.from_parent(parent, path=file_path, described=self._described)


class _File(pytest.File):
    """The description, as a file with one test."""

    def __init__(self, *, described: DescribedRun, **keywords: Any) -> None:
        super().__init__(**keywords)
        self.described = described

    def collect(self) -> Iterator[pytest.Item]:
        yield _Check.from_parent(self, name=self.described.check)


class _Check(pytest.Item):
    """The test of a description. It has the name of the check that the description asks for."""

    def runtest(self) -> None:
        """Run the worker programs under faults, and raise unless the run is valid."""
        assert isinstance(self.parent, _File)
        self.parent.described.test(options.store(self.config), PytestLog())

    def repr_failure(self, excinfo: pytest.ExceptionInfo[BaseException], style: Any = None) -> Any:
        """Show verdicts and harness errors without a traceback, which would contain none of the user's code."""
        if isinstance(excinfo.value, AnomalyFound | Inconclusive | HarnessError):
            return str(excinfo.value)
        return super().repr_failure(excinfo, style)

    def reportinfo(self) -> tuple[Path, None, str]:
        """Return the file, no line, and the title of a failure."""
        return self.path, None, f"{self.path.name}: {self.name}"
