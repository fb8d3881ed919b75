"""Keeps the runs of a test that failed, and prints their paths. pytest removes its own folders after three sessions."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Generator
from pathlib import Path

import pytest

KEPT = Path("build/failed")
RUNS_MAX = 5
"""Of each test, the newest."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Copy the folders of runs below a failed test's `tmp_path`, and name the copies in the test's report."""
    report = yield
    folder = getattr(item, "funcargs", {}).get("tmp_path")
    if report.failed and folder and (runs := runs_below(folder)):
        try:
            told = "\n".join(map(str, keep(runs, item.config.rootpath / KEPT, item.name)))
        except OSError as error:  # the test's own failure matters more
            told = f"they are below {folder}, and could not be copied: {error}"
        report.sections.append(("the runs of this test", told))
    return report


def runs_below(folder: Path) -> list[Path]:
    """Return the newest folders of runs below a folder. A run that ended early may have no history, or no run.json."""
    runs = {file.parent.resolve() for name in ("run.json", "history.jsonl") for file in folder.rglob(name)}
    return sorted(runs, key=lambda run: run.stat().st_mtime_ns)[-RUNS_MAX:]


def keep(runs: list[Path], store: Path, test: str) -> list[Path]:
    """Copy runs into a new folder of the store, and return the copies."""
    store.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=re.sub(r"\W+", "-", test)[:80] + "-", dir=store))
    return [shutil.copytree(run, folder / f"{number}-{run.name}", symlinks=True) for number, run in enumerate(runs, 1)]
