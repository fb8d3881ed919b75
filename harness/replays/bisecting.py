"""Fits a case to an old commit, which may lack the case, the description, or an operation."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError
from kingslayer.api.features import PARTS
from kingslayer.harness.batch.repeats import Repetition
from kingslayer.harness.findings.cases import RegressionCase
from kingslayer.harness.run.commits import git
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.verdict import LATE
from kingslayer.nemesis.schedule.write import table
from kingslayer.options.settings_files import read_toml
from kingslayer.text.printable import one_line

PREFIX: Final = ".bisect-"
"""Begins the name of a borrowed description. Its paths are relative to it, so it must lie in the checkout."""


def as_before_bisecting(path: Path, scratch: Path, log: Callable[[str], None]) -> Path:
    """Return a copy of a file as the commit has it on which `git bisect` began. Older commits lack the file.

    If that commit does not have it either, return the path itself.
    """
    with suppress(OSError):
        start = Path((git(Path(), "rev-parse", "--git-path", "BISECT_START") or "").strip()).read_text().strip()
        text = git(Path(), "cat-file", "blob", f"{start}:./{os.path.relpath(path)}")
        if text:
            log(one_line(f"using {path} as it is committed in {start}"))
            return RunFolder(scratch).write(path.name, text)
    return path


def repeat_on_commit(
    case: RegressionCase, repeat: Callable[[RegressionCase], Repetition], scratch: Path, log: Callable[[str], None]
) -> Repetition:
    """Repeat a case in its project's folder, and again without each optional request that the server does not know."""
    own = Path(case.config.system)
    if own.suffix != ".toml":
        return repeat(case)
    source = own if own.exists() else as_before_bisecting(own, scratch, log)
    description = read_toml(source, dict[str, Any])

    needed = {request.removeprefix(LATE) for request in case.bug.requests}
    is_changed = source != own
    while True:
        if is_changed:
            with _borrowed(own, description) as path:
                repetition = repeat(case._replace(config=replace(case.config, system=str(path))))
        else:
            repetition = repeat(case)

        removed = _remove_requests(description, _unanswered(repetition) - needed)
        if repetition.answer in ("back", "gone") or not removed:
            return repetition
        log(f"this commit answers {' and '.join(removed)} only with errors, so the case is tried without")
        is_changed = True


@contextmanager
def _borrowed(own: Path, description: dict[str, Any]) -> Iterator[Path]:
    """Write a description beside the project's own. The next bisection removes one that a kill has left."""
    path = RunFolder(own.parent).write(PREFIX + own.name, table("# `kingslayer replay` removes this.", description))
    try:
        yield path
    finally:
        path.unlink(missing_ok=True)


def _unanswered(repetition: Repetition) -> set[str]:
    """Return the operations that got errors and never succeeded in the runs that could not be judged."""
    erred = set()
    succeeded = set()
    for outcome in repetition.unjudged:
        with suppress(HarnessError):  # the server may not even have started
            for operation in RunFolder(Path(outcome.summary.store or "")).history().operations():
                if operation.answer:
                    succeeded.add(operation.invocation.f)
                elif failure_of(operation.events[-1]) in (Failure.ERROR, Failure.REFUSED):
                    erred.add(operation.invocation.f)
    return erred - succeeded


def _remove_requests(description: dict[str, Any], names: Collection[str]) -> list[str]:
    """Remove those of these requests that are optional, and return their names."""
    removed = []
    for facet, requests in description.get("client", {}).items():
        for name in names:
            if name in PARTS.get(facet, ()) and requests.pop(name, None):
                removed.append(name)
    return sorted(removed)
