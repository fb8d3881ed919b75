"""Fits a case to an old commit, which may lack the case, the description, or an operation."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.api.optional_parts import parts_of
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.clusters.systems.described.first_calls import failed_calls
from kingslayer.harness.bugs.cases import RegressionCase, check_script
from kingslayer.harness.bugs.checkout import project_of
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.cluster.registry import system_of
from kingslayer.harness.run.commits import git
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.failures import Failure, failure_of
from kingslayer.history.verdict import LATE
from kingslayer.nemesis.schedule.write import table
from kingslayer.options.config import RunConfig
from kingslayer.options.settings_files import read_toml
from kingslayer.text.printable import one_line
from kingslayer.workloads.scripts.script import script

PREFIX: Final = ".bisect-"
"""Begins the name of a borrowed description. Its paths are relative to it, so it must lie in the checkout."""


class CaseMistake(UsageError):
    """A mistake in the case itself. It ends the search, where any other error only skips a commit."""


def as_before_bisecting(path: Path, scratch: Path, log: Callable[[str], None]) -> Path:
    """Return a copy of a file from the commit on which `git bisect` began, because older commits lack the file.

    If that commit lacks the file too, return `path`.
    """
    text = _text_at_start(path)
    if not text:
        return path
    log(one_line(f"using {path} as it is committed in {_start()}"))
    return RunFolder(scratch).write(path.name, text)


def project_on_commit(config: RunConfig, *starts: Path) -> Path:
    """Return the project's folder, even if only the commit on which `git bisect` began has the description.

    Raises:
        UsageError: this commit lacks the folder.
    """
    folder = project_of(config, *starts, exists=lambda path: path.exists() or bool(_text_at_start(path)))
    if not folder.is_dir():
        raise UsageError(f"this commit has no folder {os.path.relpath(folder)}", "begin with a later good commit")
    return folder


def repeat_on_commit(
    case: RegressionCase, repeat: Callable[..., Repetition], scratch: Path, log: Callable[[str], None]
) -> Repetition:
    """Repeat a case in its project's folder. If the server lacks optional requests, try again without them.

    Args:
        repeat: `until_decided` with all its arguments but the case and `gives_up`.

    Raises:
        CaseMistake: no commit could play the case.
        HarnessError: this commit cannot play the case.
    """
    checked_out = Path(case.config.system)
    if checked_out.suffix != ".toml":  # the system has no description that could be fitted
        if case.config.system in SYSTEMS:
            _check_case(case)
        return repeat(case)

    # Check the case against the description of the commit on which the bisection began.
    log_if_borrowed = (lambda _: None) if checked_out.exists() else log
    newest = as_before_bisecting(checked_out, scratch, log_if_borrowed)
    if not newest.exists():
        raise CaseMistake(f"{checked_out} does not exist", "correct `system` in the case, or commit the description")
    with _borrowing(case, read_toml(newest, dict[str, Any])) as case_with_newest:
        _check_case(case_with_newest)

    description = read_toml(checked_out if checked_out.exists() else newest, dict[str, Any])
    needed_requests = {request.removeprefix(LATE) for request in case.bug.requests}
    needed_requests.update(request.f for request in script(*case.script).requests)

    def dispensable(repetition: Repetition) -> list[str]:
        """Return the optional requests that got only errors, and that the case does not need."""
        return sorted((_unanswered(repetition) & _optional_requests(description)) - needed_requests)

    def gives_up(repetition: Repetition) -> bool:
        return repetition.answer == "not judged" and bool(dispensable(repetition))

    needs_temporary_file = not checked_out.exists()
    while True:
        with _borrowing(case, description) if needs_temporary_file else nullcontext(case) as fitted_case:
            repetition = repeat(fitted_case, gives_up=gives_up)
        if not gives_up(repetition):
            return repetition

        names = dispensable(repetition)
        log(f"this commit answers {' and '.join(names)} only with errors, so the case is tried without")
        _remove_requests(description, names)
        needs_temporary_file = True


def _start() -> str:
    """Return the branch or the commit on which `git bisect` began; an empty string outside of a bisection."""
    with suppress(OSError):
        start_file = (git(Path(), "rev-parse", "--git-path", "BISECT_START") or "").strip()
        return Path(start_file).read_text().strip()
    return ""


def _text_at_start(path: Path) -> str | None:
    """Return a file's text in the commit on which `git bisect` began; None without that file or a bisection."""
    start = _start()
    return git(Path(), "cat-file", "blob", f"{start}:./{os.path.relpath(path)}") if start else None


def _check_case(case: RegressionCase) -> None:
    """Raise CaseMistake if a case's script does not fit the system for which it was written."""
    try:
        system_of(case.config)
    except HarnessError:  # the description may need a file that this commit lacks
        return
    try:
        check_script(case)
    except UsageError as error:
        raise CaseMistake(error.message, error.hint) from None


@contextmanager
def _borrowing(case: RegressionCase, description: dict[str, Any]) -> Iterator[RegressionCase]:
    """Write `description` to a temporary file beside the project's, and yield the case with that file as its system.

    If this process is killed, the next bisection removes the file.
    """
    original = Path(case.config.system)
    path = RunFolder(original.parent).write(
        PREFIX + original.name, table("# `kingslayer replay` removes this.", description)
    )
    try:
        yield case._replace(config=replace(case.config, system=str(path)))
    finally:
        path.unlink(missing_ok=True)


def _unanswered(repetition: Repetition) -> set[str]:
    """Return the operations that got errors and never succeeded in the runs that could not be judged."""
    erred: set[str] = set()
    succeeded = set()
    for outcome in repetition.unjudged:
        erred.update(failed_calls(outcome.summary.error or ""))
        with suppress(HarnessError):  # the server may not even have started
            for operation in RunFolder(Path(outcome.summary.store or "")).history().operations():
                if operation.answer:
                    succeeded.add(operation.invocation.f)
                elif failure_of(operation.events[-1]) in (Failure.ERROR, Failure.REFUSED):
                    erred.add(operation.invocation.f)
    return erred - succeeded


def _facets(description: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the tables under [client] of the facets that have optional parts."""
    return {facet: requests for facet, requests in description.get("client", {}).items() if parts_of(facet)}


def _optional_requests(description: dict[str, Any]) -> set[str]:
    return {name for facet, requests in _facets(description).items() for name in parts_of(facet) if name in requests}


def _remove_requests(description: dict[str, Any], names: Collection[str]) -> None:
    """Remove these optional requests from a description's facets, and from their lists `has`."""
    for facet, requests in _facets(description).items():
        for name in parts_of(facet).keys() & names:
            requests.pop(name, None)
            if name in requests.get("has", ()):
                requests["has"].remove(name)
