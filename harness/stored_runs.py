"""Reads, checks and reports stored runs. The add-on `histories` does that for the files of other tools."""

from __future__ import annotations

import time
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.checkers import MODEL_NAMES
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.signals.deadline import limited
from kingslayer.harness.run.store import HISTORY, REPORT, VERDICT, RunFolder
from kingslayer.harness.subjects import criteria_of
from kingslayer.history.history import History, HistoryWarning
from kingslayer.history.verdict import Summary
from kingslayer.text import progress
from kingslayer.text.printable import one_line
from kingslayer.text.text_files import name_of

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker
    from kingslayer.options.config import RunRecord


def check_run(
    path: Path,
    warn: Callable[[str], None],
    time_limit_s: float | None = None,
    other_checkers: Callable[[History], Sequence[Checker]] | None = None,
) -> tuple[Summary, History]:
    """Check the folder of a run, and return the verdict and the history.

    Args:
        warn: receives defects of the history.
        time_limit_s: after this time the verdict is unknown; None: the limit of the checker.
        other_checkers: chooses checkers in place of the run's own. The run's promises are then not judged.

    Raises:
        UsageError: the folder does not say what its run is judged by.
        HistoryError: the history is corrupt or empty.
    """
    start = time.perf_counter()
    progress.begin(f"reading {name_of(path)}")
    history = load_run(path, warn)
    parse_s = time.perf_counter() - start

    record = RunFolder(path).record()
    criteria = criteria_of(record) if record else None
    own_criteria = None if other_checkers else criteria
    chosen_checkers = other_checkers(history) if other_checkers else _own_checkers(record)
    summary = judge(
        history,
        watched(chosen_checkers, history, time_limit_s),
        of_run=True,
        stats=criteria.stats if criteria else None,
        remarks=own_criteria.remarks if own_criteria else (),
        promises=own_criteria.promises if own_criteria else None,
        own_promises=own_criteria.own_promises if own_criteria else None,
        design=own_criteria.design if own_criteria else None,
        parse_s=parse_s,
        seed=record.config.seed if record else None,
        store=path,
        warn=warn,
    )
    progress.begin("")
    return summary, history


def _own_checkers(record: RunRecord | None) -> Sequence[Checker]:
    """Return the checkers of a run's workload."""
    if record is None:
        raise no_model()
    if record.config.workload_file():
        from kingslayer.harness.bugs.named_code import load_workload_of  # it imports all of a cluster run

        load_workload_of(record.config)
    return criteria_of(record).checkers()


def no_model() -> UsageError:
    """Return the error for a history of which nothing says how to check it."""
    known = ", ".join(MODEL_NAMES)
    return UsageError("no model was given to check the history against", f"name it with --model, one of {known}")


def watched(chosen_checkers: Sequence[Checker], history: History, time_limit_s: float | None) -> Sequence[Checker]:
    """Show that a check begins, and return its checkers, held to the time limit."""
    at_most = "" if time_limit_s is None else f", for at most {time_limit_s:g} s"
    progress.begin(f"checking {len(history.columns):,} operations{at_most}; Ctrl-C stops it")
    return limited(chosen_checkers, time_limit_s)


def report(path: Path, warn: Callable[[str], None]) -> Path:
    """Write the HTML report of a run again, and return its path. It raises what `report_text` does."""
    return RunFolder(path).write(REPORT, report_text(path, warn))


def report_text(path: Path, warn: Callable[[str], None]) -> str:
    """Return the HTML report of a run. If the run has no verdict, check it first.

    Raises:
        UsageError: the path is not the folder of a run.
        HistoryError: a file in the folder is corrupt.
    """
    if not (path / HISTORY).is_file():
        raise UsageError(
            f"{path} is not the folder of a run: it has no {HISTORY}", "give a folder such as store/latest"
        )
    folder = RunFolder(path)
    summary = folder.summary()
    history = load_run(path, warn)
    if summary is None:
        warn(f"the run has no {VERDICT}, so its history is checked now")
        summary, history = check_run(path, warn)
    from kingslayer.harness.bugs.tickets import published_tickets  # a check must not wait for these imports
    from kingslayer.reports.html import render

    has_moved = summary.store and Path(summary.store).resolve() != path.resolve()  # for example, as a CI artifact
    if has_moved:
        summary = msgspec.structs.replace(summary, store=str(path))

    record = folder.record()
    tickets = folder.tickets() or (published_tickets(record, history, summary) if record else ())
    return render(record, history, summary, folder.logs(), tickets=tickets)


def load_run(path: Path, warn: Callable[[str], None]) -> History:
    """Return the history in the folder of a run.

    Raises:
        HistoryError: the history is corrupt or empty, or events are missing at its beginning or in the middle.
    """
    with warnings_to(warn):
        history = RunFolder(path).history()
    # Indexes always increase, so no event is missing if the first index is 0 and the last one fits the length.
    if history.events[0].index or history.events[-1].index != len(history.events) - 1:
        row, index = next((row, event.index) for row, event in enumerate(history.events) if event.index != row)
        message = (
            f"{path / HISTORY}:{row + 1}: events are missing: this line has the index {index}, but {row} was expected"
        )
        raise HistoryError(
            message, "to check a partial history, copy the file out of the run's folder, and check the copy"
        )
    return history


@contextmanager
def warnings_to(warn: Callable[[str], None]) -> Iterator[None]:
    """Pass the warnings of the block to `warn`, each as one line."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", HistoryWarning)
        yield
    for warning in caught:
        warn(one_line(str(warning.message)))
